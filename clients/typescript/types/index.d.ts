export { auditBundle } from "./bundle.js";
export { ErasedContent } from "./erased.js";
export { verifyExtract } from "./extract.js";
export { Conflict } from "./history.js";
export { fetchEpochs } from "./trust.js";
export { auditExtract, auditReceipt } from "./audit.js";
export { Client, OtherHistory, Refused, UnexpectedResponse, Unreachable } from "./client.js";
export { fetchProof, notarize, verifyProof } from "./proof.js";
export { InvalidReceipt, payloadId, verify } from "./receipt.js";
