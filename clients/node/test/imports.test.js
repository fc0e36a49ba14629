const assert = require('node:assert/strict');
const { readFileSync } = require('node:fs');
const { dirname, join } = require('node:path');
const { test } = require('node:test');

test('the library has no import cycles, not even through types', () => {
  const checked = new Set();
  function visit(name, path) {
    assert.ok(!path.includes(name), [...path, name].join(' imports '));
    if (checked.has(name)) return;
    checked.add(name);
    const source = readFileSync(join(__dirname, '..', 'src', `${name}.ts`.replace('.mjs.ts', '.mts')), 'utf8');
    for (const [, imported] of source.matchAll(/(?:from|import|require)[ (]'(\.[^']+)'/g)) {
      visit(join(dirname(name), imported), [...path, name]);
    }
  }
  for (const entry of ['index', 'testing', 'cli']) visit(entry, []);
  assert.ok(checked.has(join('worker', 'protocol')));
});
