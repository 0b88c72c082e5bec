"""The two text files of anchors. `docs/reference/anchors.md` specifies them."""

import io
import os
import re
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from hashlib import sha256
from typing import BinaryIO, NoReturn

from .encoding import quoted, refuse, u64
from .files import UTF16_MARKS
from .policy import FOREVER, Policy, text_of
from .records import Anchor

MONITOR_HEADER, WITNESSED_HEADER = "creto anchors v1", "creto witnessed anchors v1"
NUMBER, HASH = "([0-9]{1,15})", "([0-9a-fA-F]{64})"
SPACES = " \t\r\n\f"
MAX_LINE = 16 << 10
# Only headers and blank lines are shorter. Their limit ties the work to the size of a file.
SHORT_LINE, MAX_SHORT_LINES = 64, 1000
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
    """Consecutive anchors of one monitor or origin, and when each observer saw them."""

    def __init__(self, policy: Policy | None = None) -> None:
        self.leaves: list[Anchor] = []
        self.sightings: list[list[tuple[int, int]]] = [[]]
        """For each observer: a number of leaves, and when it had seen exactly those."""
        self.is_from_start = True
        self.policy = policy
        self.untrusted: str | None = None
        """The first origin in the file that no policy names."""
        self.sha256 = ""

    def counts_at(self, time_ms: int) -> bool:
        """Whether these anchors count for a moment. Only a monitor's do, and its own origin's."""
        return not self.policy or self.policy.window[0] <= time_ms < self.policy.window[1]

    def add(self, anchor: Anchor) -> None:
        if len(self.leaves) >= MAX_LEAVES:
            refuse(f"it has more than {MAX_LEAVES} anchors")
        # A quiet chain repeats its head, so equal leaves share one object.
        self.leaves.append(self.leaves[-1] if self.leaves[-1:] == [anchor] else anchor)


def read_ranges(source: AnchorSource, policies: Sequence[Policy]) -> list[Anchors]:
    """A monitor's file, or the range of each policy's origin that the file has.

    The file is read line by line.
    """
    if isinstance(source, os.PathLike):
        with open(source, "rb") as file:
            return read_ranges(file, policies)
    if isinstance(source, str | bytes | bytearray | memoryview):
        source = io.BytesIO(source.encode() if isinstance(source, str) else source)
    digest = sha256()
    lines = read_lines(source, digest.update)
    header = next(lines, (1, "", False))[1]
    if header == MONITOR_HEADER:
        ranges = [monitored(lines)]
    elif header == WITNESSED_HEADER:
        ranges = witnessed(lines, policies or refuse("witnessed anchors need a policy"))
    else:
        refuse("it is not a file of anchors")
    for anchors in ranges:
        anchors.sha256 = digest.hexdigest()
    return ranges


def read_lines(file: BinaryIO, on_read: Callable[[bytes], None]) -> Iterator[Line]:
    """Blank lines may only end the file."""
    line, nth, blank, short = file.readline(MAX_LINE), 1, 0, 0
    is_utf16 = line.startswith(UTF16_MARKS)
    if is_utf16:
        data = line + file.read(MAX_UTF16)
        if len(data) > MAX_UTF16:
            refuse("it is too large for UTF-16; save it as UTF-8")
        on_read(data)
        file = io.BytesIO(text_of(data).encode())
        line = file.readline(MAX_LINE)
    while line:
        on_read(b"" if is_utf16 else line)
        text = (text_of(line) if nth == 1 else line.decode(errors="replace")).rstrip(SPACES)
        short += len(line.rstrip(SPACES.encode())) < SHORT_LINE
        if short > MAX_SHORT_LINES:
            refuse(f"it has more than {MAX_SHORT_LINES} blank or short lines")
        if nth > 1 and (len(line) == MAX_LINE or (text and blank)):
            damaged(blank or nth)
        if text or nth == 1:
            yield nth, text, not line.endswith(b"\n")
        else:
            blank = blank or nth
        line, nth = file.readline(MAX_LINE), nth + 1


def monitored(lines: Iterator[Line]) -> Anchors:
    file = Anchors()
    for nth, line, is_torn in lines:
        found = re.fullmatch(f"{NUMBER} {NUMBER} (.*)", line)
        anchor = parse_anchor(found[3]) if found else None
        if found and anchor and int(found[1]) == len(file.leaves):
            file.add(anchor)
            file.sightings[0].append((len(file.leaves), int(found[2])))
        elif anchor or not is_torn:
            damaged(nth)
    return file


def witnessed(lines: Iterator[Line], policies: Sequence[Policy]) -> list[Anchors]:
    by_origin = {policy.log.name: policy for policy in policies}
    ranges: dict[str, Anchors] = {}
    untrusted: str | None = None
    header: int | None = 1

    def body() -> Iterator[Line]:
        nonlocal header
        for line in lines:
            if line[1] == WITNESSED_HEADER:
                header = line[0]
                return
            yield line

    while header:
        nth, start, _ = next(lines, (header + 1, "", False))
        (origin, space, rest), header = start.partition(" "), None
        if not space or origin in ranges:
            damaged(nth)
        if origin in by_origin:
            ranges[origin] = read_range((nth, rest), body(), by_origin[origin])
        else:
            untrusted = origin if untrusted is None else untrusted
            deque(body(), maxlen=0)
    if not ranges:
        wanted = quoted(policies[0].log.name)
        refuse(f"its origin is {quoted(untrusted or '')}, not the policy's {wanted}")
    next(iter(ranges.values())).untrusted = untrusted
    return list(ranges.values())


def read_range(start: tuple[int, str], lines: Iterator[Line], policy: Policy) -> Anchors:
    """`start` is the number of the range's second line, and its text after the origin."""
    found = re.fullmatch(f"{NUMBER}((?: {HASH})*)", start[1]) or damaged(start[0])
    size, peaks = int(found[1]), list(map(bytes.fromhex, found[2].split()))
    if size.bit_count() != len(peaks):
        damaged(start[0])
    file, keys = Anchors(policy), [*policy.witnesses, policy.log]
    file.is_from_start, file.sightings = size == 0, [[] for _ in keys]
    for nth, line, is_torn in lines:
        if leaf := parse_anchor(line):
            file.add(leaf)
            fields = leaf.chain_id + u64(leaf.sequence) + leaf.chain_hash + u64(leaf.time_ms)
            peaks.append(sha256(b"\0creto anchor v1" + fields).digest())
            size += 1
            kept = size.bit_count() - 1
            peaks[kept:] = [fold(peaks[kept:])]
            continue
        if not file.leaves or not line.startswith("— "):
            damaged(nth, is_torn)
        for key, seen in zip(keys, file.sightings, strict=True):
            if (signature := key.signature(line)) is not None:
                time_ms = key.verify(policy.log.name, size, fold(peaks), signature)
                if time_ms is None:
                    damaged(nth, is_torn)
                seen.append((len(file.leaves), time_ms))
                if len(seen) > MAX_LEAVES:
                    refuse(f"it has more than {MAX_LEAVES} signatures of one key")
    # The key of a replaced origin may be lost. Only cosignatures vouch for anything.
    if file.sightings.pop()[-1:] != [(len(file.leaves), 0)] and policy.window[1] == FOREVER:
        refuse("the policy's log did not sign its last anchor; it may be cut short")
    return file
