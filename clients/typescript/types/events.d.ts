/** The calls about entries. */
export class Events {
    /**
     * @param {Ask} ask
     * @param {Write} write
     */
    constructor(ask: Ask, write: Write);
    /**
     * @param {unknown} event
     * @param {LogOptions} options
     * @returns {Promise<string>}
     */
    log(event: unknown, options: LogOptions): Promise<string>;
    /**
     * @param {Filters | undefined} options
     * @param {boolean} follows
     * @returns {AsyncGenerator<LogEntry, void, void>}
     */
    entries(options: Filters | undefined, follows: boolean): AsyncGenerator<LogEntry, void, void>;
    /** @param {CountOptions} [options] */
    count(options?: CountOptions): Promise<import("./counts.js").Counts>;
    /**
     * @param {ExportOptions} [options]
     * @returns {AsyncGenerator<Uint8Array, void, void>}
     */
    export(options?: ExportOptions): AsyncGenerator<Uint8Array, void, void>;
    /** @param {Filters} [options] */
    sources(options?: Filters): Promise<any>;
    /**
     * The bytes of an extract, unverified.
     *
     * @param {string} topic
     * @param {Filters & { margin?: number }} options
     */
    download(topic: string, { signal, ...period }: Filters & {
        margin?: number;
    }): Promise<Blob>;
    /**
     * The witnessed anchors of a period, unverified, unless the server has none.
     *
     * @param {{ since: number, until: number }} period
     * @param {(page: string) => string} thin
     * @param {Waiting} waiting
     */
    anchors(period: {
        since: number;
        until: number;
    }, thin: (page: string) => string, waiting: Waiting): Promise<Blob | undefined>;
    #private;
}
export type EntryView = components["schemas"]["EntryView"];
/**
 * A date, Unix milliseconds, or text such as `1h`.
 */
export type Time = Date | number | string;
/**
 * An entry must match all of them.
 */
export type Filters = {
    /**
     * Such as `actor:alice AND NOT result:success`.
     */
    query?: string | undefined;
    /**
     * `kql` reads `query` as Kibana does. `lucene` is the
     * default, but without advice where KQL differs.
     */
    syntax?: "kql" | "lucene" | undefined;
    topic?: string | string[] | undefined;
    subject?: string | undefined;
    /**
     * False leaves out the `deletecollection` of a Kubernetes object.
     */
    related?: boolean | undefined;
    subjectPrefix?: string | undefined;
    sender?: string | undefined;
    actor?: string | undefined;
    action?: string | undefined;
    outcome?: string | undefined;
    /**
     * The normalized outcome.
     */
    result?: "success" | "failure" | "denied" | undefined;
    target?: string | undefined;
    address?: string | undefined;
    /**
     * By dotted path or JSON Pointer.
     */
    fields?: Record<string, string | number | boolean> | undefined;
    contains?: string | undefined;
    sha256?: string | undefined;
    since?: Time | undefined;
    until?: Time | undefined;
    eventSince?: Time | undefined;
    eventUntil?: Time | undefined;
    /**
     * Continues after the entry with this `cursor`.
     */
    cursor?: string | undefined;
    /**
     * The `chain` of that entry. Without it, a saved `cursor` skips events
     * after a restore.
     */
    chain?: string | undefined;
    newestFirst?: boolean | undefined;
    sort?: "recordTime" | "eventTime" | undefined;
    /**
     * It has no effect, because integers are always exact.
     */
    exactIntegers?: boolean | undefined;
    /**
     * Hears of hidden entries and stale reads, which fields of a
     * `query` a topic lacks, when `follow` waits for a server, and when it resumes after a restore.
     * The default is `console.warn`.
     */
    onWarning?: Listener | undefined;
    /**
     * Hears why the query may not ask what was meant, although its
     * result is complete. The default is `console.warn`.
     */
    onAdvice?: Listener | undefined;
    signal?: AbortSignal | undefined;
};
/**
 * Takes a message for people, and its codes for programs, such as `hidden_entries`. With
 * `chain_restored`, `chain` and `from` are the place at which the reader resumes.
 */
export type Listener = (message: string, details: {
    codes: string[];
    chain?: string;
    from?: number;
}) => void;
/**
 * An entry as a server reports it. `event` is a JSON value, the text of a line, or else `data`.
 * An integer in it that a number would round, such as a 64-bit id, is a `bigint`.
 */
export type LogEntry = Omit<EntryView, "data"> & {
    cursor: string;
    chain?: string;
    time: Date;
    eventTime?: Date;
    data?: Uint8Array;
    event: any;
};
export type LogOptions = {
    topic: string;
    /**
     * It overrides the event's own and the topic's rule.
     */
    subject?: string | undefined;
    idempotencyKey?: string | undefined;
    validUntil?: number | undefined;
    signal?: AbortSignal | undefined;
};
export type CountOptions = Omit<Filters, "newestFirst" | "sort" | "exactIntegers"> & {
    by?: string | string[];
    top?: number;
    intervalMs?: number;
    time?: "record" | "event";
    groupBy?: string | string[];
    maxGroups?: number;
    timeZone?: string;
};
export type ExportOptions = Omit<Filters, "exactIntegers"> & {
    format?: "jsonl" | "csv";
    columns?: string | string[];
};
export type Ask = (call: any, parse: Parser, end: number) => Promise<any>;
export type Write = (call: any, parse: Parser, validUntil?: number) => Promise<any>;
export type Waiting = {
    signal?: AbortSignal | undefined;
    onOutage?: ((message: string) => void) | undefined;
    /**
     * Replaces the usual time that a server has to respond.
     */
    silenceMs?: number | undefined;
    /**
     * Takes the body of an export.
     */
    onExport?: ((body: AsyncIterable<Uint8Array>) => void) | undefined;
};
import type { components } from "./api.js";
import type { Parser } from "./bodies.js";
