// Audits the extracts that `clients/python/tests/test_alterations.py` writes into the working
// directory, and prints each report, or the refusal as the verifier's page shows it.

import { readFileSync } from "node:fs";
import { describeFailure } from "../src/failures.js";
import { InvalidReceipt, auditExtract } from "../src/index.js";

const [names, ...files] = process.argv.slice(2);
const anchors = Object.fromEntries(JSON.parse(names).map((name) => [name, readFileSync(name)]));
const reports = [];
for (const file of files) {
  try {
    const options = { anchors, allowErased: true };
    reports.push((await auditExtract(readFileSync(file), readFileSync("genesis"), options)).report);
  } catch (error) {
    if (!(error instanceof InvalidReceipt)) throw error;
    reports.push(describeFailure(error));
  }
}
console.log(JSON.stringify(reports));
