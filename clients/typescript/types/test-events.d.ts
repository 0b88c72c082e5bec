export class TestSearch {
    /** @param {{ text: string, timeMs: number }[]} events */
    constructor(events: {
        text: string;
        timeMs: number;
    }[]);
    /** `delayMs` leads to the matching entry that is nearest in time, and is infinite if none. */
    events: {
        text: string;
        timeMs: number;
        folded: string;
        delayMs: number;
    }[];
    /** @param {Entry} entry */
    add(entry: Entry): void;
}
import type { Entry } from "./envelope.js";
