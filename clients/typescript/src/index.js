/**
 * Client of a CretoAI ledger.
 *
 * `Client` speaks the HTTP API of a node or a gateway. `verify` checks a receipt without any
 * server.
 *
 * @module
 */

export { auditExtract, auditReceipt } from "./audit.js";
export { auditBundle } from "./bundle.js";
export { Client, OtherHistory, Refused, UnexpectedResponse, Unreachable } from "./client.js";
export { ErasedContent } from "./erased.js";
export { verifyExtract } from "./extract.js";
export { Conflict } from "./history.js";
export { Incomplete } from "./omissions.js";
export { fetchProof, notarize, verifyProof } from "./proof.js";
export { InvalidReceipt, payloadId, verify } from "./receipt.js";
export { fetchEpochs } from "./trust.js";
