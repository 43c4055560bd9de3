// ESLint's recommended rules, for files of JavaScript and for the scripts in HTML pages.
const globals = require("globals");

module.exports = [
  require("@eslint/js").configs.recommended,
  { files: ["**/*.html"], plugins: { html: require("eslint-plugin-html") } },
  { languageOptions: { globals: globals.browser } },
];
