/**
 * Records the digest of a file, and offers its proof. The file stays in this browser.
 *
 * @module
 */

import { Refused } from "./client.js";
import { ledger } from "./ledger.js";
import { download } from "./payload.js";
import { notarize, verifyProof } from "./proof.js";
import { at, escaped, payloadLink, showResult } from "./text.js";

/** Handles the form. `askForToken` is called if the current token may not do this. */
export function acceptDocuments(askForToken) {
  const [form, result] = [at("notarize"), at("notarized")];
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (result.ariaBusy === "true") return;
    const [file, topic] = [at("notarize-file").files[0], at("notarize-topic").value.trim()];
    const name = escaped(file.name);
    [result.hidden, result.ariaBusy] = [false, true];
    at("notarized-proof").replaceChildren();
    showResult(result, "waits", `Notarizing ${name}`);
    try {
      const proof = await notarize(ledger, file, { topic: topic || undefined });
      const { payload, report } = await verifyProof(proof, await ledger.genesis(), file);
      const keep = "Keep the proof with the file. It was verified with this server's genesis.";
      showResult(result, "good", `Notarized ${name}`, report, keep);
      const button = download("Save proof", `${file.name}.proof`, () => proof);
      at("notarized-proof").append(button, payloadLink(payload));
    } catch (error) {
      showResult(result, "bad", `${name} has no proof`, error.message);
      if (error instanceof Refused && [401, 403].includes(error.problem.status)) askForToken();
    }
    result.ariaBusy = false;
  });
}
