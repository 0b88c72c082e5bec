"""The filters and the results of a search."""

import json
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from email.message import Message
from typing import Any, Literal, TypedDict

from .api import EntryView

Time = datetime | date | timedelta | int | str
"""An aware datetime, a date in UTC, an age, Unix milliseconds, or text such as "yesterday"."""


class Filters(TypedDict, total=False):
    """An entry must match all filters. `None` is no filter."""

    query: str | None
    """A query such as `actor:alice AND NOT result:success`."""
    syntax: Literal["kql", "lucene"] | None
    """`kql` reads `query` as Kibana does. `lucene` is the default, but without advice where KQL
    differs."""
    topic: str | list[str] | None
    subject: str | None
    related: bool | None
    """False leaves out the `deletecollection` that removed a Kubernetes object."""
    subject_prefix: str | None
    sender: str | None
    actor: str | None
    action: str | None
    outcome: str | None
    result: str | None
    """The normalized outcome: "success", "failure" or "denied"."""
    target: str | None
    address: str | None
    fields: dict[str, str | int | float | bool] | None
    """Values by dotted path or JSON Pointer."""
    contains: str | None
    sha256: str | None
    since: Time | None
    until: Time | None
    event_since: Time | None
    event_until: Time | None
    sort: Literal["recordTime", "eventTime"] | None
    """The order of `search` and `export`."""
    cursor: str | None
    """Continues after the entry with this `cursor`."""
    chain: str | None
    """The `chain` of that entry. Without it, a saved `cursor` skips events after a restore."""


class IncompleteResult(UserWarning):
    """A result may lack what the caller expects, for example because entries are hidden."""

    codes: tuple[str, ...] = ()
    """The causes, such as `hidden_entries` or `stale`."""


class QueryAdvice(UserWarning):
    """A result is complete, but its query may not ask what was meant."""

    codes: tuple[str, ...] = ()
    """The causes, such as `value_outside_field`."""


class LackingField(UserWarning):
    """A query names a field that a searched topic does not have. It may be misspelt."""


@dataclass(frozen=True)
class LogEntry:
    """An entry as a server reports it. Only a proof or an extract is verified."""

    id: str
    cursor: str
    time: datetime
    topic: str
    sender: str | None
    subject: str | None
    actor: str | None
    action: str | None
    outcome: str | None
    event_time: datetime | None
    message: str | None
    content_type: str | None
    data: bytes | None
    """The event as it was sent, unless the topic stores digests only."""
    result: str | None = None
    """The normalized outcome: "success", "failure" or "denied"."""
    target: str | None = None
    address: str | None = None
    actor_ids: tuple[str, ...] = ()
    """All identifiers of the actor, the most readable first."""
    profile: str | None = None
    """The source profile that recognized the event."""
    incomplete: bool = False
    """True if the event is stored in parts, and one of them is pruned or hidden. `data` is None."""
    chain: str | None = None
    """The chain that `cursor` belongs to."""

    @property
    def event(self) -> Any:
        """The value of a JSON event, the text of a line, or else `data`."""
        header = Message()
        header["content-type"] = self.content_type or "application/octet-stream"
        with suppress(ValueError, LookupError, RecursionError):
            if self.data is not None:
                text = self.data.decode(header.get_content_charset("utf-8"))
                if header.get_content_type().endswith("json"):
                    return json.loads(text)
                if header.get_content_maintype() == "text":
                    return text
        return self.data


def log_entry(view: EntryView, data: bytes | None, chain: str | None = None) -> LogEntry:
    """The entry of a view."""
    epoch, event_ms = datetime.fromtimestamp(0, UTC), view.get("eventTimeMs")
    return LogEntry(
        id=view["id"],
        cursor=f"{view['sequence']}-{view['index']}",
        time=epoch + timedelta(milliseconds=view["timeMs"]),
        topic=view["topic"],
        sender=view.get("sender"),
        subject=view.get("subject"),
        actor=view.get("actor"),
        action=view.get("action"),
        outcome=view.get("outcome"),
        event_time=None if event_ms is None else epoch + timedelta(milliseconds=event_ms),
        message=view.get("message"),
        content_type=view.get("contentType"),
        data=data,
        result=view.get("result"),
        target=view.get("target"),
        address=view.get("address"),
        actor_ids=tuple(view.get("actorIds", ())),
        profile=view.get("profile"),
        incomplete=view.get("incomplete", False),
        chain=chain,
    )


def parameter(name: str, value: object) -> str:
    """A filter's value in a query."""
    if isinstance(value, timedelta):
        value = datetime.now(UTC) - abs(value)
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise ValueError(f"{name} has no time zone; use datetime.now(UTC) or astimezone()")
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, str | int | float):
        return value if isinstance(value, str) else json.dumps(value)
    raise TypeError(f"{name} must not be a {type(value).__name__}")


def parameters(filters: Filters) -> dict[str, Any]:
    """The query of some filters."""
    query: dict[str, Any] = {}
    for name, value in filters.items():
        if name not in Filters.__annotations__:
            raise TypeError(f"unknown filter {name!r}; use {', '.join(Filters.__annotations__)}")
        if name == "fields" and isinstance(value, dict):
            query["field"] = [f"{path}={parameter(path, one)}" for path, one in value.items()]
        elif name == "topic" and isinstance(value, list | tuple | set):
            if not value:
                raise ValueError("topic is empty; pass None to search all topics")
            query[name] = [parameter(name, topic) for topic in value]
        elif name == "query" and value is not None:
            if not isinstance(value, str):
                raise TypeError(f"query must be a str, not {type(value).__name__}")
            query["q"] = value
        elif value is not None:
            first, _, second = name.partition("_")
            query[first + second.title()] = parameter(name, value)
    if "/" in query.get("subject", query.get("subjectPrefix", "")):
        query.setdefault("related", "true")
    return query
