// ESLint's recommended rules, for the pages' script and its tests. tools/lint_javascript.sh runs it.
const { recommended } = require("@eslint/js").configs;
const globals = require("globals");

module.exports = [
  { ...recommended, files: ["cli/**/*.js"], languageOptions: { sourceType: "script", globals: globals.browser } },
  // a test also has functions that run in the page
  { ...recommended, files: ["test/cli/*.js", "test/docs/*.js", "test/compatibility/**/*.js", "test/steps/**/*.js"], languageOptions: { sourceType: "commonjs", globals: { ...globals.node, ...globals.browser } } },
  { ...recommended, files: ["test/orders/**/*.mjs"], languageOptions: { globals: globals.node } },
];
