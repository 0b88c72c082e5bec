"""The two text files of anchors. `docs/reference/anchors.md` specifies them."""

import re
from hashlib import sha256
from typing import NoReturn

from .encoding import quoted, refuse, u64
from .policy import Policy, text_of
from .records import Anchor

MONITOR_HEADER, WITNESSED_HEADER = "creto anchors v1", "creto witnessed anchors v1"
NUMBER, HASH = "([0-9]{1,15})", "([0-9a-fA-F]{64})"
SPACES = " \t\r\n\f"


def parse_anchor(text: str) -> Anchor | None:
    it = re.fullmatch(f"{HASH} {NUMBER} {NUMBER} {HASH}", text)
    if not it:
        return None
    return Anchor(bytes.fromhex(it[1]), int(it[2]), bytes.fromhex(it[4]), int(it[3]))


def damaged(line: int) -> NoReturn:
    refuse(f"line {line} is damaged, or an anchor before it was removed")


def fold(peaks: list[bytes]) -> bytes:
    """The RFC 6962 root over complete subtrees."""
    root = peaks[-1]
    for left in reversed(peaks[:-1]):
        root = sha256(b"\1" + left + root).digest()
    return root


class Anchors:
    """Consecutive anchors, and when each observer saw them."""

    def __init__(self, data: bytes | str, policy: Policy | None) -> None:
        self.leaves: list[Anchor] = []
        self.sightings: list[list[tuple[int, int]]] = [[]]
        """For each observer: a number of leaves, and when it had seen exactly those."""
        self.is_from_start = True
        self.policy: Policy | None = None
        text = text_of(data)
        header, *lines = (line.rstrip(SPACES) for line in text.rstrip(SPACES).split("\n"))
        if header == MONITOR_HEADER:
            self._monitored(lines, not text.endswith("\n"))
        elif header == WITNESSED_HEADER and lines:
            self.policy = policy or refuse("witnessed anchors need a policy")
            self._witnessed(lines[0], lines[1:], self.policy)
        else:
            refuse("it is not a file of anchors")

    def _monitored(self, lines: list[str], may_be_torn: bool) -> None:
        for nth, line in enumerate(lines):
            found = re.fullmatch(f"{NUMBER} {NUMBER} (.*)", line)
            anchor = parse_anchor(found[3]) if found else None
            if found and anchor and int(found[1]) == nth:
                self.leaves.append(anchor)
                self.sightings[0].append((nth + 1, int(found[2])))
            elif anchor or not may_be_torn or nth + 1 < len(lines):
                damaged(nth + 2)

    def _witnessed(self, start: str, lines: list[str], policy: Policy) -> None:
        found = re.fullmatch(f"([^ ]*) {NUMBER}((?: {HASH})*)", start) or damaged(2)
        origin, size, peaks = found[1], int(found[2]), list(map(bytes.fromhex, found[3].split()))
        if origin != policy.log.name:
            refuse(f"its origin is {quoted(origin)}, not the policy's {quoted(policy.log.name)}")
        if size.bit_count() != len(peaks):
            damaged(2)
        keys = [*policy.witnesses, policy.log]
        self.is_from_start, self.sightings = size == 0, [[] for _ in keys]
        for nth, line in enumerate(lines, 3):
            if it := parse_anchor(line):
                self.leaves.append(it)
                fields = it.chain_id + u64(it.sequence) + it.chain_hash + u64(it.time_ms)
                peaks.append(sha256(b"\0creto anchor v1" + fields).digest())
                size += 1
                kept = size.bit_count() - 1
                peaks[kept:] = [fold(peaks[kept:])]
                continue
            if not self.leaves or not line.startswith("— "):
                damaged(nth)
            for key, seen in zip(keys, self.sightings, strict=True):
                if (signature := key.signature(line)) is not None:
                    time_ms = key.verify(origin, size, fold(peaks), signature)
                    seen.append((len(self.leaves), damaged(nth) if time_ms is None else time_ms))
        if self.sightings.pop()[-1:] != [(len(self.leaves), 0)]:
            refuse("the policy's log did not sign its last anchor")
