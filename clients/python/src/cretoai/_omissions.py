"""Decides whether a search, a count or an export has left out matches.

Records that have expired as planned, and entries that an order hides, are no longer part of the
ledger. A result without them is complete.
"""

from collections.abc import Mapping
from typing import Any

from .counts import Counts


class Incomplete(Exception):
    """A search, a count or an export has left out events that may match."""

    codes: tuple[str, ...] = ()
    """The causes: `pruned`, `damaged_records`, `unevaluated` or `too_many_groups`."""
    counts: Counts | None = None
    """What a count has counted. Its numbers are lower bounds."""


class Omissions:
    """What the responses to one search, count or export could not read."""

    def __init__(self) -> None:
        # A sentence for each code.
        self._causes: dict[str, str] = {}
        self._has_expired = False

    def add(self, response: Mapping[str, Any], *, with_unevaluated: bool = True) -> None:
        """Takes a page or a count."""
        codes = response.get("warningCodes") or ()
        self._has_expired |= "records_expired" in (response.get("adviceCodes") or ())
        if with_unevaluated and (response.get("unevaluated") or "unevaluated" in codes):
            self._causes["unevaluated"] = (
                "events that may match were too costly to evaluate in full; narrow the query by "
                "topic, sender or period"
            )

        if skipped := [code for code in codes if code in ("damaged_records", "catching_up")]:
            self._causes[skipped[0]] = response.get("warning") or skipped[0]
        elif not response["complete"] and not self._has_expired:
            self._causes["pruned"] = (
                "the server has pruned the oldest records of the period; start the period later, "
                "or ask a gateway that has a history reader"
            )

    def add_dropped_groups(self) -> None:
        """Notes that a server has dropped values or groups that a count needs."""
        self._causes["too_many_groups"] = (
            "the server has dropped some values or groups, so the counts are lower bounds; count "
            "fewer fields, or fields with fewer values"
        )

    def check(self, counts: Counts | None = None) -> None:
        """Raises `Incomplete` if matches may be missing."""
        if not self._causes:
            return
        error = Incomplete("the result is incomplete: " + "; ".join(self._causes.values()))
        error.codes = tuple(self._causes)
        error.counts = counts
        raise error
