// Verifies the cases that `clients/python/tests/test_differential.py` writes into a directory, and
// prints each report, or null for a refusal.

import { readFileSync } from "node:fs";
import { InvalidReceipt, verify } from "../src/index.js";

const read = (name) => name && readFileSync(`${process.argv[2]}/${name}`);
const reports = JSON.parse(read("index.json")).map(({ file, genesis, pin, epochs }) => {
  try {
    return verify(read(file), read(genesis), { pin, epochs: read(epochs) }).report;
  } catch (error) {
    if (error instanceof InvalidReceipt) return null;
    throw error;
  }
});
console.log(JSON.stringify(reports));
