// The rules for all JavaScript. Paths begin at the root of the repository, where tests/all calls eslint.
"use strict";

const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  { ignores: ["server/web/assets/uplot-*"] },
  js.configs.recommended,
  { rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" } },
  {
    files: ["server/web/assets/*.js"],
    languageOptions: { globals: { ...globals.browser, uPlot: "readonly" } },
    rules: {
      "no-restricted-properties": [
        "error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property, message: "Texts stay text." })),
      ],
    },
  },
  { files: ["tests/clients/**/*.js", "packages/npm/*.js"], languageOptions: { sourceType: "commonjs", globals: globals.node } },
  { files: ["tests/packaging/packages/*.mjs"], languageOptions: { globals: globals.nodeBuiltin } },
];
