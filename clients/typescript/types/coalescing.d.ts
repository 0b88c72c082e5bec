/** The open batches of a client. */
export class Coalescer {
    /** @param {{ now(): number }} [clock] The clock by which payloads expire. */
    constructor(clock?: {
        now(): number;
    });
    /**
     * Makes an attempt, alone or as part of a batch.
     *
     * @param {string} destination The route, and the token, which may differ between callers.
     * @param {Payload} payload
     * @param {() => Promise<Reply>} sendAlone
     * @param {SendBatch} sendBatch
     * @param {AbortSignal} [signal]
     * @returns {Promise<Reply>}
     */
    submit(destination: string, payload: Payload, sendAlone: () => Promise<Reply>, sendBatch: SendBatch, signal?: AbortSignal): Promise<Reply>;
    #private;
}
/**
 * The payload of `submit`, or the request of `log`, which has a `contentType`.
 */
export type Payload = {
    data: Uint8Array;
    topic?: string;
    contentType?: string;
    subject?: string;
    idempotencyKey: string;
    validUntil: number;
};
export type Head = Pick<Response, "ok" | "status" | "headers" | "redirected" | "url">;
/**
 * A response that was read to its end.
 */
export type Reply = {
    response: Head;
    body: Uint8Array;
};
export type SendBatch = (body: Uint8Array<ArrayBuffer>, signal: AbortSignal) => Promise<Reply>;
/**
 * Without a reply, its caller sends a request of its own.
 */
export type Attempt = {
    payload: Payload;
    signal?: AbortSignal;
    resolve: (reply: Reply | undefined) => void;
    reject: (error: unknown) => void;
};
export type Batch = {
    attempts: Attempt[];
    bytes: number;
    unwanted: AbortController;
};
export type Lane = {
    inFlight: number;
    departure: number;
    open?: Batch;
};
