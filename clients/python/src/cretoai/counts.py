"""The result of `count`, which a server may send in several parts."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

MAX_TOP = 10_000
Part = Mapping[str, Any]


@dataclass(frozen=True)
class FieldCounts:
    """The values of one field among the matches."""

    values: dict[str, int]
    """The most frequent values, in that order."""
    missing: int
    """The matches without the field."""
    other: int
    """The occurrences that `values` does not count."""
    approximate: bool
    """Whether the counts are lower bounds, so that a frequent value may be absent."""


@dataclass(frozen=True)
class Counts:
    """The matches of a search, as a server counts them."""

    total: int
    fields: dict[str, FieldCounts]
    histogram: dict[datetime, int]
    """The matches by the start of their interval, oldest first. Empty intervals are absent."""
    untimed: int
    """The matches without an event time, if the histogram is by event time."""
    lacking: dict[str, list[str]]
    """For each field that the filters name, the searched topics in which no entry has it."""
    complete: bool
    """False if records of the period are pruned or damaged."""
    unevaluated: int = 0
    """The events that no other number includes, because a profile exceeded its budget on them."""
    missing_event_time: int = 0
    """The events that a period by event time leaves out, because they name none."""


def requested_top(top: int) -> int:
    """More values than are wanted, so that the sum of several parts is more often exact."""
    if isinstance(top, bool) or not isinstance(top, int) or not 1 <= top <= MAX_TOP:
        raise ValueError(f"top must be an int from 1 to {MAX_TOP}")
    return min(10 * top, MAX_TOP)


def add_field(parts: Sequence[Part], top: int) -> FieldCounts:
    values: Counter[str] = Counter()
    for part in parts:
        values.update({one["value"]: one["count"] for one in part["values"]})
    listed = dict(sorted(values.items(), key=lambda pair: (-pair[1], pair[0]))[:top])
    unlisted = sum(part["other"] for part in parts)
    return FieldCounts(
        values=listed,
        missing=sum(part["missing"] for part in parts),
        other=unlisted + values.total() - sum(listed.values()),
        # A value that one part lists may be among the others of the next.
        approximate=any(part["approximate"] for part in parts) or (len(parts) > 1 and unlisted > 0),
    )


def lacking_in(part: Part) -> dict[str, list[str]]:
    return {one["field"]: one["topics"] for one in part.get("lacking") or ()}


def doubtful_in(part: Part) -> dict[str, list[str]]:
    """The fields that all searched topics lack, and the event time if any does."""
    return {
        one["field"]: one["topics"]
        for one in part.get("lacking") or ()
        if not one.get("elsewhere") or one["field"] == "eventTime"
    }


def add_up(parts: Sequence[Part], top: int) -> Counts:
    """The sum of the parts of one count."""
    fields: dict[str, list[Part]] = {}
    starts: Counter[int] = Counter()
    lacking = lacking_in(parts[0])
    for part in parts:
        for name, field in {field["field"]: field for field in part.get("fields") or ()}.items():
            fields.setdefault(name, []).append(field)
        starts.update({one["startMs"]: one["count"] for one in part.get("histogram") or ()})
        # A server examines the fields only for the first part.
        own = lacking_in(part) if "lacking" in part else lacking
        lacking = {
            name: [topic for topic in topics if topic in own.get(name, ())]
            for name, topics in lacking.items()
        }
    epoch = datetime.fromtimestamp(0, UTC)
    return Counts(
        total=sum(part["total"] for part in parts),
        fields={name: add_field(own, top) for name, own in fields.items()},
        histogram={epoch + timedelta(milliseconds=ms): n for ms, n in sorted(starts.items())},
        untimed=sum(part.get("untimed") or 0 for part in parts),
        lacking={name: topics for name, topics in lacking.items() if topics},
        complete=all(part["complete"] for part in parts),
        unevaluated=sum(part.get("unevaluated") or 0 for part in parts),
        missing_event_time=sum(part.get("missingEventTime") or 0 for part in parts),
    )
