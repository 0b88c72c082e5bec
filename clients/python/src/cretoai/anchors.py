"""The two text files of anchors. `docs/reference/anchors.md` specifies them."""

import io
import os
import re
from collections.abc import Iterator
from hashlib import sha256
from typing import BinaryIO, NoReturn

from .encoding import quoted, refuse, u64
from .files import UTF16_MARKS
from .policy import Policy, text_of
from .records import Anchor

MONITOR_HEADER, WITNESSED_HEADER = "creto anchors v1", "creto witnessed anchors v1"
NUMBER, HASH = "([0-9]{1,15})", "([0-9a-fA-F]{64})"
SPACES = " \t\r\n\f"
MAX_LINE = 16 << 10
# 28 years at one a minute.
MAX_LEAVES = 15_000_000
MAX_UTF16 = 256 << 20

AnchorSource = bytes | str | BinaryIO | os.PathLike[str]
Line = tuple[int, str, bool]
"""A line's number, its text, and whether it lacks its line break."""


def parse_anchor(text: str) -> Anchor | None:
    it = re.fullmatch(f"{HASH} {NUMBER} {NUMBER} {HASH}", text)
    if not it:
        return None
    return Anchor(bytes.fromhex(it[1]), int(it[2]), bytes.fromhex(it[4]), int(it[3]))


def damaged(line: int, is_torn: bool = False) -> NoReturn:
    if is_torn:
        refuse("it is cut short; copy or download it again")
    refuse(f"line {line} is damaged, or an anchor before it was removed")


def fold(peaks: list[bytes]) -> bytes:
    """The RFC 6962 root over complete subtrees."""
    root = peaks[-1]
    for left in reversed(peaks[:-1]):
        root = sha256(b"\1" + left + root).digest()
    return root


class Anchors:
    """Consecutive anchors, and when each observer saw them. The file is read line by line."""

    def __init__(self, source: AnchorSource, policy: Policy | None) -> None:
        self.leaves: list[Anchor] = []
        self.sightings: list[list[tuple[int, int]]] = [[]]
        """For each observer: a number of leaves, and when it had seen exactly those."""
        self.is_from_start = True
        self.policy: Policy | None = None
        self._digest = sha256()
        if isinstance(source, os.PathLike):
            with open(source, "rb") as file:
                self._read(file, policy)
        elif isinstance(source, str | bytes | bytearray | memoryview):
            self._read(io.BytesIO(source.encode() if isinstance(source, str) else source), policy)
        else:
            self._read(source, policy)
        self.sha256 = self._digest.hexdigest()

    def _read(self, file: BinaryIO, policy: Policy | None) -> None:
        lines = self._lines(file)
        header = next(lines, (1, "", False))[1]
        if header == MONITOR_HEADER:
            self._monitored(lines)
        elif header == WITNESSED_HEADER:
            self.policy = policy or refuse("witnessed anchors need a policy")
            self._witnessed(next(lines, (2, "", False))[1], lines, self.policy)
        else:
            refuse("it is not a file of anchors")

    def _lines(self, file: BinaryIO) -> Iterator[Line]:
        """Blank lines may only end the file."""
        line, nth, blank = file.readline(MAX_LINE), 1, 0
        is_utf16 = line.startswith(UTF16_MARKS)
        if is_utf16:
            data = line + file.read(MAX_UTF16)
            if len(data) > MAX_UTF16:
                refuse("it is too large for UTF-16; save it as UTF-8")
            self._digest.update(data)
            file = io.BytesIO(text_of(data).encode())
            line = file.readline(MAX_LINE)
        while line:
            self._digest.update(b"" if is_utf16 else line)
            text = (text_of(line) if nth == 1 else line.decode(errors="replace")).rstrip(SPACES)
            if nth > 1 and (len(line) == MAX_LINE or (text and blank)):
                damaged(blank or nth)
            if len(self.leaves) > MAX_LEAVES:
                refuse(f"it has more than {MAX_LEAVES} anchors")
            if text or nth == 1:
                yield nth, text, not line.endswith(b"\n")
            else:
                blank = blank or nth
            line, nth = file.readline(MAX_LINE), nth + 1

    def _add(self, anchor: Anchor) -> None:
        # A quiet chain repeats its head, so equal leaves share one object.
        self.leaves.append(self.leaves[-1] if self.leaves[-1:] == [anchor] else anchor)

    def _monitored(self, lines: Iterator[Line]) -> None:
        for nth, line, is_torn in lines:
            found = re.fullmatch(f"{NUMBER} {NUMBER} (.*)", line)
            anchor = parse_anchor(found[3]) if found else None
            if found and anchor and int(found[1]) == len(self.leaves):
                self._add(anchor)
                self.sightings[0].append((len(self.leaves), int(found[2])))
            elif anchor or not is_torn:
                damaged(nth)

    def _witnessed(self, start: str, lines: Iterator[Line], policy: Policy) -> None:
        found = re.fullmatch(f"([^ ]*) {NUMBER}((?: {HASH})*)", start) or damaged(2)
        origin, size, peaks = found[1], int(found[2]), list(map(bytes.fromhex, found[3].split()))
        if origin != policy.log.name:
            refuse(f"its origin is {quoted(origin)}, not the policy's {quoted(policy.log.name)}")
        if size.bit_count() != len(peaks):
            damaged(2)
        keys = [*policy.witnesses, policy.log]
        self.is_from_start, self.sightings = size == 0, [[] for _ in keys]
        for nth, line, is_torn in lines:
            if it := parse_anchor(line):
                self._add(it)
                fields = it.chain_id + u64(it.sequence) + it.chain_hash + u64(it.time_ms)
                peaks.append(sha256(b"\0creto anchor v1" + fields).digest())
                size += 1
                kept = size.bit_count() - 1
                peaks[kept:] = [fold(peaks[kept:])]
                continue
            if not self.leaves or not line.startswith("— "):
                damaged(nth, is_torn)
            for key, seen in zip(keys, self.sightings, strict=True):
                if (signature := key.signature(line)) is not None:
                    time_ms = key.verify(origin, size, fold(peaks), signature)
                    if time_ms is None:
                        damaged(nth, is_torn)
                    seen.append((len(self.leaves), time_ms))
                    if len(seen) > MAX_LEAVES:
                        refuse(f"it has more than {MAX_LEAVES} signatures of one key")
        if self.sightings.pop()[-1:] != [(len(self.leaves), 0)]:
            refuse("the policy's log did not sign its last anchor; it may be cut short")
