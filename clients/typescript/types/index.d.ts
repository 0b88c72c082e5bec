export { Client, OtherHistory, Refused, Unreachable } from "./client.js";
export { fetchProof, notarize, verifyProof } from "./proof.js";
export { InvalidReceipt, payloadId, verify } from "./receipt.js";
