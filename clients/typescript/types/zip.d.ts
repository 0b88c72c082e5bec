/** @param {Blob} file */
export function membersOf(file: Blob): Promise<Member[]>;
/**
 * @param {Blob} file
 * @param {Member} member
 * @param {(bytes: number) => unknown} [onRead] Gets the number of compressed bytes of each read.
 * @returns {AsyncGenerator<Uint8Array>}
 */
export function readMember(file: Blob, member: Member, onRead?: (bytes: number) => unknown): AsyncGenerator<Uint8Array>;
export type Member = {
    name: string;
    method: number;
    isEncrypted: boolean;
    offset: number;
    size: number;
    unpacked: number;
    crc: number;
};
