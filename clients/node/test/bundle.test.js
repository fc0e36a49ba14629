const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const { mkdtempSync, rmSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { test } = require('node:test');
const { needs, unique } = require('./support');

const PROGRAM = `
  import { Queen, Worker } from 'pg-queen';
  const worker = new Worker({ logger: { info() {}, warn: console.log } });
  worker.work(process.argv[2], (job) => console.log(job.message, 'require' in globalThis));
  new Queen().enqueue(process.argv[2], 'bundled').then(() => worker.run({ burst: true }));`;
const BANNER = "import { createRequire } from 'module'; const require = createRequire(import.meta.url);";

for (const [name, file, options] of [
  ['an ES module', 'app.mjs', { format: 'esm', minify: true }],
  ['an ES module with a banner that defines require', 'app.mjs', { format: 'esm', banner: { js: BANNER } }],
  ['CommonJS', 'app.cjs', { format: 'cjs' }],
]) {
  test(`a bundle of esbuild works as ${name}`, needs('esbuild'), async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'bundle-'));
    const outfile = join(directory, file);
    t.after(() => rmSync(directory, { recursive: true }));
    const stdin = { contents: PROGRAM, resolveDir: __dirname };
    await require('esbuild').build({ stdin, outfile, bundle: true, platform: 'node', logLevel: 'error', ...options });
    const needsGlobal = options.format === 'esm' && !options.banner;
    assert.equal(execFileSync(process.execPath, [outfile, unique()], { encoding: 'utf8' }), `bundled ${needsGlobal}\n`);
  });
}
