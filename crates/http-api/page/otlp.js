/**
 * Decodes OTLP logs from protobuf, for display. The page shows the bytes that it has verified, so
 * it cannot leave this to the server.
 *
 * @module
 */

/** The names and types of each message's fields, from number 1 on. A star marks a repeated one. */
const MESSAGES = {
  Request: ["resourceLogs ResourceLogs *"],
  ResourceLogs: ["resource Resource", "scopeLogs ScopeLogs *", "schemaUrl text"],
  Resource: ["attributes Pair *", "droppedAttributesCount"],
  ScopeLogs: ["scope Scope", "logRecords Record *", "schemaUrl text"],
  Scope: ["name text", "version text", "attributes Pair *", "droppedAttributesCount"],
  Record: [
    ...["timeUnixNano", "severityNumber", "severityText text", "name text", "body Value"],
    ...["attributes Pair *", "droppedAttributesCount", "flags", "traceId", "spanId"],
    ...["observedTimeUnixNano", "eventName text"],
  ],
  Pair: ["key text", "value Value"],
  Value: ["string text", "bool bool", "int", "double double", "array List", "map Map", "bytes"],
  List: ["values Value *"],
  Map: ["values Pair *"],
};

/** Yields the number, the wire type and the value of each field. */
function* fields(bytes) {
  let at = 0;
  const take = (size) => {
    if (size < 0 || at + size > bytes.length) throw new RangeError("truncated");
    return bytes.subarray(at, (at += size));
  };
  const varint = () => {
    let value = 0n;
    for (let shift = 0n; shift < 70n; shift += 7n) {
      const [byte] = take(1);
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return BigInt.asIntN(64, value);
    }
    throw new RangeError("not a varint");
  };
  while (at < bytes.length) {
    const key = Number(varint());
    const wire = key & 7;
    const size = wire === 2 ? Number(varint()) : ({ 1: 8, 5: 4 }[wire] ?? -1);
    yield [key >>> 3, wire, wire === 0 ? varint() : take(size)];
  }
}

function decodeValue(wire, value, type, decodeText) {
  if (wire === 0) return type === "bool" ? value !== 0n : `${value}`;
  const view = new DataView(value.buffer, value.byteOffset, value.length);
  if (wire === 5) return view.getUint32(0, true);
  if (wire === 1) return `${view[type === "double" ? "getFloat64" : "getBigUint64"](0, true)}`;
  if (type === "text") return decodeText(value);
  if (!MESSAGES[type]) return Array.from(value, (it) => it.toString(16).padStart(2, "0")).join("");
  const message = {};
  for (const [number, ...field] of fields(value)) {
    const [name, inner, isRepeated] = (MESSAGES[type][number - 1] ?? `field${number}`).split(" ");
    const decoded = decodeValue(...field, inner, decodeText);
    if (isRepeated) (message[name] ??= []).push(decoded);
    else message[name] = decoded;
  }
  const values = Object.values(message);
  return type === "Value" && values.length === 1 ? values[0] : message;
}

/** An export request as an object, unless it is malformed. */
export function decodeOtlp(bytes, decodeText) {
  try {
    return decodeValue(2, bytes, "Request", decodeText);
  } catch {
    return undefined;
  }
}
