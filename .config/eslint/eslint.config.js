// ESLint's recommended rules. `scripts/check/lint javascript` runs them from the repository's root.
import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import globals from "globals";

const pages = ["crates/http-api/page/**", "clients/typescript/verifier/**", "**/*.jsx"];
// These run in Node.js, and pass functions to a browser.
const browserDrivers = ["clients/typescript/test/**", "e2e/pictures/**"];

export default defineConfig([
  js.configs.recommended,
  { files: ["**/*.jsx"], languageOptions: { parserOptions: { ecmaFeatures: { jsx: true } } } },
  { ignores: pages, languageOptions: { globals: globals.nodeBuiltin } },
  { files: [...pages, ...browserDrivers], languageOptions: { globals: globals.browser } },
]);
