/**
 * Parsers of the bodies that the ledger sends.
 *
 * @module
 */

/**
 * Gives no result for a foreign body.
 *
 * @typedef {(body: Uint8Array, type: string, headers?: Headers) => any} Parser
 */

/** @type {Parser} */
export const octets = (body, type) => (type === "application/octet-stream" ? body : undefined);

/**
 * A parser for JSON objects that have this field.
 *
 * @param {string} field
 * @param {(value: any) => boolean} isValid
 * @returns {Parser}
 */
export function json(field, isValid = (value) => value !== undefined) {
  return (body) => {
    try {
      const value = JSON.parse(new TextDecoder().decode(body));
      return isValid(value[field]) ? value : undefined;
    } catch {
      return undefined;
    }
  };
}

/** @param {string} type */
export const isExport = (type) =>
  ["text/csv", "application/x-ndjson", "application/jsonl"].includes(type);

export const payloadStatus = json("status", (status) => status === "final" || status === "pending");

/**
 * The server-sent events in a body.
 *
 * @param {AsyncIterable<Uint8Array>} body
 */
export async function* events(body) {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of body) {
    const whole = (rest + decoder.decode(chunk, { stream: true })).split("\n\n");
    rest = whole.pop() ?? "";
    for (const event of whole) {
      // A regular expression would also end a line at U+2028, which a topic may have.
      const lines = event.split("\n");
      const field = (/** @type {string} */ name) =>
        lines.find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2) ?? "";
      const fields = { event: field("event"), id: field("id"), data: field("data") };
      if (fields.event || fields.id) yield fields;
    }
  }
}
