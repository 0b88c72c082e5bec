"""The result of `count`, which a server may send in several parts."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any

MAX_TOP = 10_000
MAX_GROUPS = 100_000
EPOCH = datetime.fromtimestamp(0, UTC)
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
class Group:
    """The matches that have the same value in each field of `group_by`."""

    count: int
    first: datetime | None
    """The earliest time of a match. None if the count goes by event time and no match names one."""
    last: datetime | None


@dataclass(frozen=True)
class Groups:
    """The combinations of values that the matches have in several fields."""

    rows: dict[tuple[str | None, ...], Group]
    """The largest groups, in that order. None stands for a missing field."""
    distinct: int
    """The number of groups. If `rows` has fewer, it is cut."""
    other: int
    """The matches in the groups that `rows` lacks."""
    approximate: bool
    """Whether there were too many groups to count, so that the numbers are lower bounds, a group
    may have earlier and later matches than it says, and any group may be absent."""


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
    """False if records of the period have expired. In `Incomplete`, also if some are unread."""
    unevaluated: int = 0
    """The events that no other number includes, because a profile exceeded its budget on them."""
    missing_event_time: int = 0
    """The events that a period by event time leaves out, because they name none."""
    groups: Groups | None = None


def check_top(top: int) -> None:
    if isinstance(top, bool) or not isinstance(top, int) or not 1 <= top <= MAX_TOP:
        raise ValueError(f"top must be an int from 1 to {MAX_TOP}")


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


def check_max_groups(most: int) -> int:
    if isinstance(most, bool) or not isinstance(most, int) or most < 1:
        raise ValueError("max_groups must be an int from 1 on")
    return most


def time_of(ms: int | None) -> datetime | None:
    return None if ms is None else EPOCH + timedelta(milliseconds=ms)


def largest(groups: Groups, most: int) -> Groups:
    def order(row: tuple[tuple[str | None, ...], Group]) -> Any:
        return -row[1].count, [(value is not None, value) for value in row[0]]

    rows = sorted(groups.rows.items(), key=order)
    other = groups.other + sum(group.count for _, group in rows[most:])
    return replace(groups, rows=dict(rows[:most]), other=other)


def add_groups(before: Groups | None, part: Part) -> Groups:
    """Adds the groups of a further part. The result takes over the rows of `before`."""
    before = before or Groups({}, 0, 0, approximate=False)
    rows = before.rows
    for row in part["rows"]:
        known = rows.get(values := tuple(row["values"]), Group(0, None, None))
        ends = known.first, known.last, time_of(row.get("firstMs")), time_of(row.get("lastMs"))
        times = [time for time in ends if time]
        first, last = min(times, default=None), max(times, default=None)
        rows[values] = Group(known.count + row["count"], first, last)
    other = before.other + part["other"]
    # A group that one side has left out may be listed by the other.
    is_doubtful = min(before.distinct, part["distinct"], other) > 0
    approximate = before.approximate or part["approximate"] or is_doubtful
    distinct = max(before.distinct, part["distinct"], len(rows))
    return Groups(rows, distinct, other, approximate)


def lacks_groups(counts: Counts, most: int) -> bool:
    """Whether a server has dropped values, or groups that may be among the `most` largest."""
    if any(field.approximate for field in counts.fields.values()):
        return True
    groups = counts.groups
    if groups is None:
        return False
    return groups.approximate or (groups.other > 0 and len(groups.rows) < most)


def lacking_in(part: Part) -> dict[str, list[str]]:
    return {one["field"]: one["topics"] for one in part.get("lacking") or ()}


def doubtful_in(part: Part) -> dict[str, list[str]]:
    """The fields that all searched topics lack, and the event time if any does."""
    return {
        one["field"]: one["topics"]
        for one in part.get("lacking") or ()
        if not one.get("elsewhere") or one["field"] == "eventTime"
    }


def add_up(parts: Sequence[Part], top: int, groups: Groups | None = None) -> Counts:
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
    return Counts(
        total=sum(part["total"] for part in parts),
        fields={name: add_field(own, top) for name, own in fields.items()},
        histogram={EPOCH + timedelta(milliseconds=ms): n for ms, n in sorted(starts.items())},
        untimed=sum(part.get("untimed") or 0 for part in parts),
        lacking={name: topics for name, topics in lacking.items() if topics},
        complete=all(part["complete"] for part in parts),
        unevaluated=sum(part.get("unevaluated") or 0 for part in parts),
        missing_event_time=sum(part.get("missingEventTime") or 0 for part in parts),
        groups=groups,
    )
