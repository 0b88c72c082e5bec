// For test_verdicts.py: checks the bundle or the extract in the working directory. It prints the
// verdict and the report, and exits as the other verifiers do.

import { existsSync, openAsBlob, readFileSync } from "node:fs";
import { Conflict, auditBundle, auditExtract } from "../src/index.js";
import { openDirectory } from "./directory.js";

const present = (...names) => names.filter((name) => existsSync(name));

async function check(form) {
  if (form === "bundle") {
    return auditBundle(await openDirectory("own"), await openAsBlob("audit.zip"));
  }
  const anchors = present("own/monitor.anchors").map((name) => [name, readFileSync(name)]);
  return auditExtract(readFileSync("audit.extract"), readFileSync("own/genesis"), {
    anchors: Object.fromEntries(anchors),
    restored: present("audit.extract.genesis").map((name) => readFileSync(name)),
  });
}

try {
  const { verdict, report, isComplete } = await check(process.argv[2]);
  console.log(JSON.stringify([verdict, `${report}\n`]));
  process.exitCode = isComplete ? 0 : 3;
} catch (error) {
  if (!(error instanceof Conflict)) throw error;
  console.log(JSON.stringify(["conflict", ""]));
  process.exitCode = 1;
}
