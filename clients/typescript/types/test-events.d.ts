export class TestSearch {
    /** @param {{ text: string, timeMs: number }[]} events */
    constructor(events: {
        text: string;
        timeMs: number;
    }[]);
    /** Whether any content was too long to search. */
    hasSkipped: boolean;
    /** The distances to the nearest earlier and later match, which are infinite if none. */
    events: {
        text: string;
        timeMs: number;
        folded: string;
        earlierMs: number;
        laterMs: number;
    }[];
    /** @param {Entry} entry */
    add(entry: Entry): void;
}
import type { Entry } from "./envelope.js";
