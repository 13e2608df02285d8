// The rules for the scripts of the page, and for those that Node.js runs. `.ci/run lints` installs ESLint, and runs it.
const js = require("@eslint/js");
const globals = require("globals");

// These scripts are older than this check. Add none to the list.
const unchecked = [
  "account", "activity", "api", "chart", "cluster", "compare", "directory", "dom", "edit", "events", "first",
  "gateway", "history", "key", "keys", "latest", "leases", "live", "main", "mirror", "revert", "system",
  "text", "time", "top", "tree", "unsaved", "users", "views", "when", "writes",
];

module.exports = [
  { ignores: unchecked.map((name) => `src/server/page/${name}.js`) },
  js.configs.recommended,
  { files: ["src/server/page/**/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["examples/javascript/*.mjs", "benches/pipeline/*.mjs"], languageOptions: { globals: globals.nodeBuiltin } },
];
