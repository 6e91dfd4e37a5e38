// ESLint's recommended rules for the scripts of the console and of chaos reports.
import js from "@eslint/js";
import globals from "globals";

export default [js.configs.recommended, { languageOptions: { globals: globals.browser } }];
