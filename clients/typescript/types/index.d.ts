export { verifyExtract } from "./extract.js";
export { fetchEpochs } from "./trust.js";
export { Client, OtherHistory, Refused, UnexpectedResponse, Unreachable } from "./client.js";
export { fetchProof, notarize, verifyProof } from "./proof.js";
export { InvalidReceipt, payloadId, verify } from "./receipt.js";
