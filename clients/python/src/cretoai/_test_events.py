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
        self.delays: list[int | None] = [None] * len(events)
        """For each event, the milliseconds until the matching entry that is nearest in time."""

    def add(self, entry: Entry) -> None:
        texts: list[str] = []
        for nth, (wanted, time_ms) in enumerate(self._sought):
            delay, nearest = entry.time_ms - time_ms, self.delays[nth]
            if nearest is not None and abs(delay) >= abs(nearest):
                continue
            if not texts:
                named = entry.subject or "", *entry.attributes.values()
                texts = [folded(text) for text in (*decodings(entry), *named)]
            if any(wanted in text for text in texts):
                self.delays[nth] = delay
