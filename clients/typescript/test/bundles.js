// For test_model.py: reads the paths of directories, and prints each one's report or conflict.

import { createInterface } from "node:readline";
import { Conflict, auditBundle } from "../src/index.js";
import { openDirectory } from "./directory.js";

for await (const path of createInterface({ input: process.stdin })) {
  const files = await openDirectory(path);
  const report = await auditBundle(files, files["bundle.zip"], { allowErased: true }).then(
    (audit) => audit.report,
    (error) => (error instanceof Conflict ? error.message : error.stack),
  );
  console.log(JSON.stringify(report));
}
