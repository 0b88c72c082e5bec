/**
 * Decodes the envelope of an entry from the payload's bytes, which a receipt covers.
 *
 * @module
 */

import { fromBase64 } from "./text.js";

const PREFIX = '{"specversion":"1.0","type":"ai.creto.entry.v1"';
const JSON_TYPE = /^\s*(application\/json|[^;]*\+json)\s*(;|$)/i;
const STRINGS = ["sender", "subject", "datacontenttype", "attributes", "sha256", "hmacsha256"];

/**
 * The members of an envelope, with the bytes of an inline event as `event`. Any other payload has
 * no result.
 */
export function decodeEnvelope(bytes) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    if (!text.startsWith(PREFIX)) return undefined;
    const members = JSON.parse(text);
    if (STRINGS.some((name) => typeof (members[name] ?? "") !== "string")) return undefined;
    let event;
    if ("data_base64" in members) event = fromBase64(members.data_base64);
    else if (!("data" in members)) event = undefined;
    // A JSON event is embedded verbatim, just before the closing brace.
    else if (JSON_TYPE.test(members.datacontenttype)) event = bytes.slice(-1 - members.size, -1);
    else event = new TextEncoder().encode(members.data);
    return { ...members, event, parts: members.parts?.split(" ") };
  } catch {
    return undefined;
  }
}
