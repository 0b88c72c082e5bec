/**
 * A base URL. Its user and password become a header, because `fetch` rejects and prints them.
 *
 * @param {string | URL} address
 * @returns {Server}
 */
export function parseServer(address: string | URL): Server;
/** @param {unknown} token */
export function bearer(token: unknown): string | undefined;
/** @typedef {{ base: string, basic?: string }} Server */
/** The least time between two attempts at one server, in milliseconds. */
export const PAUSE: 200;
/** The servers in the order in which one call tries them. Calls share none of this state. */
export class Rotation {
    /**
     * @param {Server[]} servers
     * @param {number} first
     */
    constructor(servers: Server[], first: number);
    at: number;
    get server(): Server;
    /**
     * Rests the current server, turns to the next one, and returns how long to wait for it.
     *
     * @param {number} backoff
     */
    advance(backoff: number): number;
    toString(): string;
    #private;
}
export type Server = {
    base: string;
    basic?: string;
};
