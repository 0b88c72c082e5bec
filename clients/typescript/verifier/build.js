/**
 * Builds the standalone verifier: `node verifier/build.js FILE`. The result depends only on the
 * sources and package-lock.json.
 *
 * @module
 */

import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { buildSync } from "esbuild";

const read = (/** @type {string} */ name) => readFileSync(new URL(name, import.meta.url), "utf8");
const hash = (/** @type {string} */ text) => createHash("sha256").update(text).digest("base64");

/**
 * Not minified, so that an auditor can read it.
 *
 * @param {string} entry
 */
function bundle(entry) {
  const { outputFiles } = buildSync({
    absWorkingDir: fileURLToPath(new URL("..", import.meta.url)),
    entryPoints: [`verifier/${entry}`],
    bundle: true,
    write: false,
    preserveSymlinks: true,
    target: "es2022",
    external: ["undici", "node:*"],
  });
  return outputFiles.map((file) => file.text).join("");
}

const [script, style] = [bundle("page.js"), read("style.css")];
const { version } = JSON.parse(read("../package.json"));
// The Python package holds the report's files, because it alone reads them at run time.
const report = "../../python/src/cretoai/report";
const template = read(`${report}/template.html`);
const wording = JSON.parse(read(`${report}/wording.json`));
/** @type {Record<string, string>} */
const parts = {
  script,
  style,
  worker: bundle("worker.js"),
  version,
  assets: JSON.stringify({ template, wording, version }).replaceAll("<", "\\u003c"),
  licence: read("../node_modules/@noble/post-quantum/LICENSE"),
  wasmLicence: read("../node_modules/hash-wasm/LICENSE"),
  policy:
    `default-src 'none'; script-src 'sha256-${hash(script)}' 'wasm-unsafe-eval'; ` +
    `style-src 'sha256-${hash(style)}'; ` +
    "worker-src blob:; base-uri 'none'; form-action 'none'",
};
const page = read("index.html").replace(/\{\{(\w+)\}\}/g, (_, name) => parts[name] ?? "");
writeFileSync(process.argv[2] ?? "creto-verifier.html", page);
