"""Finds the auditor's test events as a search finds text: decoded, and in any case."""

import json
import re
from collections.abc import Sequence
from contextlib import suppress

from .entries import Entry

# Longer content is not searched.
MAX_SEARCHED = 64 << 10
ESCAPES = re.compile(r'(?:\\(?:u[0-9a-fA-F]{4}|["\\/bfnrt]))+')
COLOUR = re.compile(r"\x1b\[[0-9;]*m")
# The Encoding Standard, which the other verifiers follow, reads these as Windows-1252.
WESTERN = ("iso-8859-1", "latin1", "us-ascii", "ascii")


def folded(text: str) -> str:
    """Lower case that does not depend on a letter's place in its word, without colour codes."""
    return COLOUR.sub("", text).lower().replace("\u03c2", "\u03c3")


def unescaped(text: str) -> str:
    return ESCAPES.sub(lambda escapes: json.loads(f'"{escapes[0]}"'), text)


def decodings(entry: Entry) -> list[str]:
    """The texts that an entry's content can stand for."""
    if not entry.data or len(entry.data) > MAX_SEARCHED:
        return []
    texts = [entry.data.decode(errors="replace")]
    if "\ufffd" in texts[0]:
        texts.append(entry.data.decode("latin1"))
    if label := re.search('charset="*([^"; ]*)', (entry.content_type or "").lower()):
        # An unknown charset leaves the other decodings.
        with suppress(LookupError, ValueError):
            texts.append(
                entry.data.decode("cp1252" if label[1] in WESTERN else label[1], "replace")
            )
    # An event may be JSON in a string of JSON.
    once = [unescaped(text) for text in texts if "\\" in text]
    return [*texts, *once, *map(unescaped, once)]


class TestSearch:
    def __init__(self, events: Sequence[tuple[str, int]]) -> None:
        self._sought = [(folded(text), time_ms) for text, time_ms in events]
        # For each event, the delays of its nearest matches, by whether they are earlier than it.
        self._nearest: list[dict[bool, int]] = [{} for _ in events]
        self.has_skipped = False
        """Whether any content was too long to search."""

    def delays(self, max_delay_ms: int) -> list[int | None]:
        """For each event, the delay of its nearest match. One that is too early ranks last."""
        return [
            min(sides.values(), key=lambda ms: (-ms > max_delay_ms, abs(ms), ms), default=None)
            for sides in self._nearest
        ]

    def add(self, entry: Entry) -> None:
        self.has_skipped |= entry.kind == "incomplete" or len(entry.data or b"") > MAX_SEARCHED
        texts: list[str] = []
        for nth, (wanted, time_ms) in enumerate(self._sought):
            delay = entry.time_ms - time_ms
            nearest = self._nearest[nth].get(delay < 0)
            if nearest is not None and abs(delay) >= abs(nearest):
                continue
            if not texts:
                named = entry.subject or "", *entry.attributes.values()
                texts = [folded(text) for text in (*decodings(entry), *named)]
            if any(wanted in text for text in texts):
                self._nearest[nth][delay < 0] = delay
