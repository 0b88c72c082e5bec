import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { fromBase64 } from "../src/envelope.js";

test("only canonical Base64 is decoded", () => {
  assert.deepEqual(fromBase64("+/8="), Uint8Array.of(0xfb, 0xff));
  assert.deepEqual(fromBase64(""), new Uint8Array(0));

  for (const text of ["+/8", "+/9=", "-_8=", "+/ 8=", "+/8=\n", "+/8==", "=", undefined]) {
    assert.throws(() => fromBase64(text), SyntaxError, JSON.stringify(text));
  }
});

test("a runtime without Uint8Array.fromBase64 is refused", () => {
  const module = JSON.stringify(import.meta.resolve("../src/envelope.js"));
  const script = `delete Uint8Array.fromBase64; await import(${module});`;

  const { status, stderr } = spawnSync(process.execPath, ["--input-type=module", "-e", script]);

  assert.equal(status, 1);
  assert.match(`${stderr}`, /Error: Creto needs Node\.js 26/);
});
