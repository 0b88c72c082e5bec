/** @param {string | undefined} text */
export function fromBase64(text: string | undefined): Uint8Array<ArrayBuffer>;
/**
 * The envelope of an entry or of a part. Any other payload has none, which includes an envelope
 * that is malformed or whose event does not match its digest.
 *
 * @param {Uint8Array} payload
 */
export function decodeEnvelope(payload: Uint8Array): Envelope | {
    part: string;
    event: Uint8Array;
} | undefined;
/**
 * Whether an entry describes an imported file. Any sender can write such an entry.
 *
 * @param {{ kind?: string | null, data?: Uint8Array }} entry
 */
export function isFileEntry({ kind, data }: {
    kind?: string | null;
    data?: Uint8Array;
}): boolean;
/** Turns payloads into entries. */
export class Entries {
    /**
     * @param {Extracted} payload
     * @returns {Generator<Entry>}
     */
    add(payload: Extracted): Generator<Entry>;
    /**
     * Yields the oldest unclaimed parts, until the rest is within these limits.
     *
     * @returns {Generator<Entry>}
     */
    release(bytes?: number, parts?: number): Generator<Entry>;
    #private;
}
/**
 * An entry of an extract. It is proved only once the whole file has verified.
 */
export type Entry = {
    /**
     * The sequence of its record.
     */
    sequence: bigint;
    /**
     * Its position in that record.
     */
    index: number;
    /**
     * The record's Unix time.
     */
    timeMs: number;
    /**
     * The id of its payload.
     */
    id: string;
    /**
     * What it holds.
     */
    kind: "event" | "withheld" | "raw" | "incomplete" | "part" | "erased";
    /**
     * `sha256:HEX`, or `hmac-sha256:HEX` if the event is withheld. Empty if
     * it is erased.
     */
    digest: string;
    /**
     * The content, unless the event is withheld, incomplete or erased.
     */
    data?: Uint8Array<ArrayBufferLike> | undefined;
    /**
     * The id of its envelope.
     */
    envelope?: string | undefined;
    /**
     * The caller, as the gateway named it.
     */
    sender?: string | undefined;
    /**
     * What the event is about.
     */
    subject?: string | undefined;
    /**
     * The event's media type.
     */
    contentType?: string | undefined;
    /**
     * The attributes of a binary CloudEvent.
     */
    attributes?: Record<string, string> | undefined;
};
/**
 * The members of an entry's envelope, with the bytes of an inline event as `event`.
 */
export type Envelope = {
    id: string;
    sender: string;
    datacontenttype: string;
    subject?: string;
    attributes?: Record<string, string>;
    sha256?: string;
    hmacsha256?: string;
    size?: number;
    parts?: string[];
    event?: Uint8Array;
};
import type { Extracted } from "./extract.js";
