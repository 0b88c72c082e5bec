/**
 * What the observers of an extract saw, as its report states it.
 *
 * @module
 */

/** @import { Scan } from "./scan.js" */
/** @import { Comparison } from "./sightings.js" */

/**
 * The records that a chain had after the last one that a restore kept. `newest` is the newest of
 * them that an observer saw.
 *
 * @typedef {{ lastKept: number, newest?: { sequence: number, timeMs: number } }} LostTail
 */

/**
 * The earliest sighting, which may be outside the period, and the earliest of the longest intervals
 * of the period without any.
 *
 * @param {Scan} scan
 * @param {Comparison[]} files
 */
export function observe({ start, end }, files) {
  const sightings = files.flatMap((file) => file.tracks).flatMap((track) => track.sightings);
  const times = sightings.map(({ seenMs }) => seenMs).sort((a, b) => a - b);
  const inside = times.filter((time) => start <= time && time < end);

  let pause = { pauseFromMs: start, pauseToMs: start };
  let previous = start;
  for (const time of [...inside, end]) {
    if (time - previous > pause.pauseToMs - pause.pauseFromMs) {
      pause = { pauseFromMs: previous, pauseToMs: time };
    }
    previous = time;
  }
  return { firstSightingMs: times[0] ?? null, ...pause };
}

/**
 * One tail for each restore in the period.
 *
 * @param {Scan} scan
 * @param {Comparison[]} files
 * @returns {LostTail[]}
 */
export function lostTails(scan, files) {
  const lost = files.flatMap((file) => file.lost);
  lost.sort((a, b) => Number(a.sequence - b.sequence) || a.timeMs - b.timeMs);
  return scan.extract.restores.map(({ chainId, lastKept }) => {
    const seen = lost.findLast((anchor) => anchor.chainId === chainId);
    return { lastKept, newest: seen && { sequence: Number(seen.sequence), timeMs: seen.timeMs } };
  });
}
