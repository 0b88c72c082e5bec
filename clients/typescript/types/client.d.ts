/**
 * @typedef {Abortable & {
 *   from?: number, chain?: string, topic?: string, onWarning?: import("./events.js").Listener,
 * }} StreamOptions
 */
/** A server has rolled back: it has another record than the one that it served before. */
export class OtherHistory extends Error {
    /** @param {number} sequence */
    constructor(sequence: number);
}
/** A client of one chain. */
export class Client {
    /**
     * @param {string | URL | (string | URL)[]} servers Base URLs, such as `http://prod-api:8080`.
     * @param {{
     *   token?: string | (() => string | Promise<string>),
     *   fetch?: (url: URL, request: RequestInit) => Promise<Response>,
     *   coalesce?: boolean,
     *   stale?: boolean,
     *   allowHttp?: boolean,
     * }} [options] A `token` function is called for each request. `fetch` replaces the default one,
     *   for example to present a client certificate. Concurrent `submit` calls share batch requests,
     *   unless `coalesce` is false. With `stale`, a server that cannot prove that it is current may
     *   respond to reads all the same; such a read warns with its age, and sets `staleSince`. A token
     *   or a password goes to another host only over TLS, unless `allowHttp` is true.
     */
    constructor(servers: string | URL | (string | URL)[], options?: {
        token?: string | (() => string | Promise<string>);
        fetch?: (url: URL, request: RequestInit) => Promise<Response>;
        coalesce?: boolean;
        stale?: boolean;
        allowHttp?: boolean;
    });
    /** If a read was stale: the time after which the latest such read may lack events. */
    get staleSince(): Date | undefined;
    /**
     * Submits a payload until it is final, or until it can no longer execute.
     *
     * The status is then `final`, or `pending` if no server reported the outcome in time. Pass the
     * `idempotencyKey` and `validUntil` of a pending payload to continue with its submission. Both
     * are part of the payload's id, so a key needs its time beside it. If no server can say what
     * became of the payload, the message of the error names them.
     *
     * The key is a UUID or any other short string. An aborted submission may still execute.
     *
     * @param {Uint8Array | ArrayBuffer | string} data
     * @param {SubmitOptions} [options]
     * @returns {Promise<PayloadStatus>}
     */
    submit(data: Uint8Array | ArrayBuffer | string, options?: SubmitOptions): Promise<PayloadStatus>;
    /**
     * Submits payloads as `submit` does. The results are in their order.
     *
     * `data` has the bytes of a payload in Base64. Each result has the state of its `payload`, or the
     * `problem` for which that one was refused. The options apply to the payloads that lack their own
     * values. Equal payloads stay separate.
     *
     * To resume pending payloads, or after an error, repeat the call with the same array: they
     * execute at most once. For that, without the option `idempotencyKey`, each payload gets an
     * `idempotencyKey` and a `validUntil` here, and an object that is in the array more than once is
     * replaced there by copies.
     *
     * @param {Iterable<BatchedPayload>} payloads
     * @param {SubmitOptions} [options]
     * @returns {Promise<BatchAnswer[]>}
     */
    submitBatch(payloads: Iterable<BatchedPayload>, options?: SubmitOptions): Promise<BatchAnswer[]>;
    /**
     * Stores a JSON value or bytes as one entry, and resolves to its id once it is final.
     *
     * Retries add no copy. To retry from another call, pass the same `idempotencyKey` and
     * `validUntil`, as for `submit`.
     *
     * @param {unknown} event
     * @param {LogOptions} options
     */
    log(event: unknown, options: LogOptions): Promise<string>;
    /**
     * The entries that match, fetched page by page.
     *
     * @param {Filters} [filters]
     * @returns {AsyncGenerator<LogEntry, void, void>}
     */
    search(filters?: Filters): AsyncGenerator<LogEntry, void, void>;
    /**
     * The entries that match, from the start of the iteration on, or from `since` or `cursor`. It
     * waits for new ones until `signal` aborts. Once a server has responded, it waits out any outage.
     *
     * @param {Omit<Filters, "until" | "newestFirst" | "sort">} [filters]
     * @returns {AsyncGenerator<LogEntry, void, void>}
     */
    follow(filters?: Omit<Filters, "until" | "newestFirst" | "sort">): AsyncGenerator<LogEntry, void, void>;
    /**
     * The number of matches, and the `top` values of each field in `by`. `groupBy` adds the largest
     * `maxGroups`, or else `top`, combinations of up to four fields. `intervalMs` adds a histogram,
     * whose days and weeks follow `timeZone`. Both go by the records' or the events' `time`.
     *
     * @param {CountOptions} [options]
     */
    count(options?: CountOptions): Promise<import("./counts.js").Counts>;
    /**
     * All matches as one file, in chunks that may end within a line. `columns` are fields. If the
     * response breaks off, it throws `Unreachable`: discard the chunks.
     *
     * @param {ExportOptions} [options]
     * @returns {AsyncGenerator<Uint8Array, void, void>}
     */
    export(options?: ExportOptions): AsyncGenerator<Uint8Array, void, void>;
    /**
     * Topics and senders with their counts.
     *
     * @param {Pick<Filters, "topic" | "sender" | "since" | "until" | "signal">} [filters]
     * @returns {Promise<components["schemas"]["SourceList"]>}
     */
    sources(filters?: Pick<Filters, "topic" | "sender" | "since" | "until" | "signal">): Promise<components["schemas"]["SourceList"]>;
    /**
     * Downloads and verifies the extract of a topic and period. The result has the period that is
     * proved, and the `file`. The default `genesis` is the server's. The records reach `marginMs`
     * past `until`, so that they include an auditor's anchor.
     *
     * @param {string} topic
     * @param {Abortable & {
     *   since?: Time, until?: Time, genesis?: Uint8Array | ArrayBuffer | string, pin?: string,
     *   marginMs?: number, allowErased?: boolean,
     * }} [options]
     */
    extract(topic: string, options?: Abortable & {
        since?: Time;
        until?: Time;
        genesis?: Uint8Array | ArrayBuffer | string;
        pin?: string;
        marginMs?: number;
        allowErased?: boolean;
    }): Promise<import("./extract.js").Extract & {
        file: Blob;
    }>;
    /**
     * Makes an auditor's bundle of one topic and a past period: a ZIP `file` with the verified
     * `extract`, the witnessed anchors, the geneses of restored chains and the orders that its erased
     * rows cite. Unlike `cretoai audit bundle` it waits for no witness, so make it some minutes after
     * the period. `unprovedOrders` lists the orders that the server did not prove, as it does not
     * for a client without the role `read` and the topic `creto.erasure`.
     *
     * @param {string} topic
     * @param {Abortable & { since?: Time, until?: Time, maxDelayMs?: number,
     *   allowErased?: boolean }} options
     */
    bundle(topic: string, options: Abortable & {
        since?: Time;
        until?: Time;
        maxDelayMs?: number;
        allowErased?: boolean;
    }): Promise<{
        extract: import("./extract.js").Extract & {
            file: Blob;
        };
        file: Blob;
        unprovedOrders: number[];
    }>;
    /**
     * The state of a payload. An executed one has its bytes in `data`, in Base64.
     *
     * @param {string} id
     * @param {Abortable} [options]
     * @returns {Promise<PayloadStatus>}
     */
    payload(id: string, options?: Abortable): Promise<PayloadStatus>;
    /**
     * The receipt of a payload, for `verify`. It exists a moment after the payload is final.
     *
     * @param {string} id
     * @param {Abortable} [options]
     * @returns {Promise<Uint8Array>}
     */
    receipt(id: string, options?: Abortable): Promise<Uint8Array>;
    /**
     * The receipt without its epochs. `verify` needs the trust file from `fetchEpochs`.
     *
     * @param {string} id
     * @param {Abortable} [options]
     * @returns {Promise<Uint8Array>}
     */
    shortReceipt(id: string, options?: Abortable): Promise<Uint8Array>;
    /**
     * The genesis of the chain, for `verify`. Trusting it means trusting this server. Compare the
     * chain id with the one that the chain's operators name.
     *
     * @returns {Promise<Uint8Array>}
     */
    genesis(): Promise<Uint8Array>;
    /**
     * Records in order. The next page starts at `next`.
     *
     * With `topic` it gives only records with such payloads. `time`, in Unix milliseconds, and
     * `vertex`, such as `2/77`, leave out the records before them.
     *
     * @param {Abortable & {
     *   from?: number,
     *   limit?: number,
     *   topic?: string,
     *   time?: number,
     *   vertex?: string,
     * }} [options]
     * @returns {Promise<RecordPage>}
     */
    records(options?: Abortable & {
        from?: number;
        limit?: number;
        topic?: string;
        time?: number;
        vertex?: string;
    }): Promise<RecordPage>;
    /**
     * The record with this sequence.
     *
     * @param {number} sequence
     * @returns {Promise<RecordView>}
     */
    record(sequence: number): Promise<RecordView>;
    /**
     * The proposal of a record, encoded as in a proof file.
     *
     * @param {number} sequence
     * @returns {Promise<Uint8Array>}
     */
    proposal(sequence: number): Promise<Uint8Array>;
    /**
     * The vertex at a height of a validator's lane.
     *
     * @param {number} author
     * @param {number} height
     * @returns {Promise<VertexView>}
     */
    vertex(author: number, height: number): Promise<VertexView>;
    /**
     * The validators of the newest epoch that the server knows.
     *
     * @returns {Promise<ValidatorList>}
     */
    validators(): Promise<ValidatorList>;
    /**
     * The evidence that the chain counted against its validators, the oldest first.
     *
     * @param {Abortable & { from?: number }} [options]
     * @returns {Promise<EvidenceList>}
     */
    evidence(options?: Abortable & {
        from?: number;
    }): Promise<EvidenceList>;
    /**
     * One piece of evidence, counted from 0, for `cretoai-node verify evidence`.
     *
     * @param {number} number
     * @returns {Promise<Uint8Array>}
     */
    evidenceFile(number: number): Promise<Uint8Array>;
    /**
     * The epoch-change certificates from `from` on, encoded as in a receipt.
     *
     * @param {Abortable & { from?: number }} [options]
     * @returns {Promise<Uint8Array>}
     */
    epochs(options?: Abortable & {
        from?: number;
    }): Promise<Uint8Array>;
    /**
     * The status that one server reports. No other server confirms it.
     *
     * @param {Abortable} [options]
     * @returns {Promise<NodeStatus>}
     */
    status(options?: Abortable): Promise<NodeStatus>;
    /**
     * Follows the chain: every record once and in order.
     *
     * Without `from` it begins with the next decision. With `topic` it gives only records with such
     * payloads. A broken stream continues after its last record, at the next server. If the chain has
     * another record there by then, it throws `OtherHistory`. `return()` ends it at once, and so does
     * `signal`, by throwing its reason.
     *
     * If a restore has discarded records that it has passed, it tells `onWarning` (by default
     * `console.warn`), and resumes with the first record of the new chain. `chain` is the chain of a
     * saved `from`.
     *
     * @param {StreamOptions} [options]
     * @returns {AsyncGenerator<RecordView, never, void>}
     */
    stream(options?: StreamOptions): AsyncGenerator<RecordView, never, void>;
    #private;
}
/**
 * `arrivals` counts the attempts that may have reached a server and passed its rate limit.
 */
export type Call = Abortable & {
    path: string;
    query: Record<string, unknown>;
    method?: string;
    headers?: Record<string, string>;
    body?: Uint8Array<ArrayBuffer>;
    payload?: Payload;
    batchRoute?: {
        path: string;
        query: Record<string, string | undefined>;
    };
    arrivals?: number;
    onOutage?: (message: string) => void;
    silenceMs?: number;
    onExport?: (body: AsyncIterable<Uint8Array>) => void;
};
export type PayloadStatus = components["schemas"]["PayloadStatus"];
export type BatchedPayload = components["schemas"]["BatchedPayload"];
export type BatchAnswer = components["schemas"]["BatchAnswer"];
export type RecordPage = components["schemas"]["RecordPage"];
export type RecordView = components["schemas"]["RecordView"];
export type VertexView = components["schemas"]["VertexView"];
export type ValidatorList = components["schemas"]["ValidatorList"];
export type EvidenceList = components["schemas"]["EvidenceList"];
export type NodeStatus = components["schemas"]["NodeStatus"];
export type Problem = components["schemas"]["Problem"];
export type Abortable = {
    signal?: AbortSignal;
};
export type SubmitOptions = Abortable & {
    topic?: string | null;
    idempotencyKey?: string | null;
    validUntil?: number | null;
};
export type StreamOptions = Abortable & {
    from?: number;
    chain?: string;
    topic?: string;
    onWarning?: import("./events.js").Listener;
};
import type { LogOptions } from "./events.js";
import type { Filters } from "./events.js";
import type { LogEntry } from "./events.js";
import type { CountOptions } from "./events.js";
import type { ExportOptions } from "./events.js";
import type { components } from "./api.js";
import type { Time } from "./events.js";
import type { Payload } from "./coalescing.js";
export { Refused, UnexpectedResponse, Unreachable } from "./transport.js";
