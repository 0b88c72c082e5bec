/**
 * A base URL. Its user and password become a header, because `fetch` rejects and prints them.
 *
 * @param {string | URL} address
 * @returns {Server}
 */
export function parseServer(address: string | URL): Server;
/**
 * Throws if a token or a password would go to another host without TLS.
 *
 * @param {Server[]} servers
 * @param {boolean} hasToken
 */
export function refuseCleartext(servers: Server[], hasToken: boolean): void;
/** @param {unknown} token */
export function bearer(token: unknown): string | undefined;
/** @typedef {{ base: string, basic?: string }} Server */
/** The least time between two attempts at one server, in milliseconds. */
export const PAUSE: 200;
/**
 * The validators' clock, by which a server judges `Valid-Until`. It names that time when it refuses
 * the header. `Date` is no substitute: the clock of a gateway or proxy may be wrong too.
 */
export class ServerClock {
    now(): number;
    /**
     * A server's time on this host's clock.
     *
     * @param {number} time
     */
    local(time: number): number;
    /**
     * Adopts the time in a refusal, and returns whether it has one.
     *
     * @param {{ detail: string, fix?: string | null }} problem
     */
    setFrom({ detail, fix }: {
        detail: string;
        fix?: string | null;
    }): boolean;
    /**
     * Whether every server has refused this `Valid-Until` for the last `elapsed` milliseconds.
     *
     * @param {number} validUntil
     * @param {number} elapsed
     */
    wasNeverValid(validUntil: number, elapsed: number): boolean;
    #private;
}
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
