// ESLint's recommended rules, for the page and for the scripts of the tests.
const { readFileSync, readdirSync } = require('node:fs');
const { configs } = require('@eslint/js');
const { parse } = require('espree');
const globals = require('globals');

const PAGE = 'src/admin/routes/page';
const scripts = readdirSync(PAGE).filter((name) => name.endsWith('.js')).map((name) => `${PAGE}/${name}`);

// The scripts of the page share one scope: each may use what another one declares.
function declaredIn(script) {
  const { body } = parse(readFileSync(script, 'utf8'), { ecmaVersion: 'latest' });
  const names = (node) => (node.declarations ?? [node]).flatMap((one) => one.id?.name ?? []);
  return body.flatMap((node) => names(node).map((name) => [name, node.kind === 'let' ? 'writable' : 'readonly']));
}

module.exports = [
  { ignores: ['**/target/'] },
  configs.recommended,
  { files: ['tests/**/*.js'], languageOptions: { sourceType: 'commonjs', globals: globals.node } },
  ...scripts.map((script) => ({
    files: [script],
    languageOptions: {
      sourceType: 'script',
      globals: { ...globals.browser, ...Object.fromEntries(scripts.filter((other) => other !== script).flatMap(declaredIn)) },
    },
    rules: { 'no-unused-vars': ['error', { vars: 'local' }] },
  })),
];
