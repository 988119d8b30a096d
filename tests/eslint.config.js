// ESLint's recommended rules, for the web UI and for the scripts of the tests.
const { configs } = require('@eslint/js');
const globals = require('globals');

module.exports = [
  { ignores: ['**/target/'] },
  configs.recommended,
  { files: ['tests/**/*.js'], languageOptions: { sourceType: 'commonjs', globals: globals.node } },
  { files: ['src/admin/routes/page/**/*.js'], languageOptions: { sourceType: 'module', globals: globals.browser } },
];
