/**
 * Returns the record that a quorum signed within its epoch, and the line of `cretoai verify`.
 *
 * @param {Uint8Array} bytes
 * @param {Uint8Array | string} genesis
 * @param {string} [pin]
 */
export function verifyRecord(bytes: Uint8Array, genesis: Uint8Array | string, pin?: string): {
    record: Required<import("./record.js").Point>;
    report: string;
};
