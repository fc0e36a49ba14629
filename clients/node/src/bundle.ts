/* eslint-disable @typescript-eslint/no-require-imports -- this is about require itself */

// esbuild leaves calls of require in a bundle that is an ES module, where they fail: ours, and those of node-postgres.
// Each entry point imports this file first. Anywhere else it does nothing.
try {
  require('node:module');
} catch {
  require('./require.mjs');
}
