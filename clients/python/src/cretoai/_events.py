"""The calls that log, search, count, export and extract events, without network I/O."""

import base64
import dataclasses
import json
import math
import os
import time
import warnings
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, cast
from urllib.parse import quote, unquote
from uuid import UUID

import httpx

from . import _arguments as arguments
from ._calls import CONNECT, PATIENCE, PAUSE, Call, Calls, Request, upload
from ._omissions import Omissions
from ._private_files import create_private
from ._responses import (
    Parser,
    Refused,
    UnexpectedResponse,
    Unreachable,
    document,
    is_export,
    octets,
)
from ._restores import CHAIN_HEADER, restore_of
from .api import EntryView, SourceList
from .counts import (
    MAX_GROUPS,
    MAX_TOP,
    Counts,
    add_groups,
    add_up,
    check_max_groups,
    check_top,
    doubtful_in,
    lacks_groups,
    largest,
)
from .encoding import InvalidReceipt
from .extract import ERASED_VERSION, EXTRACT_MAGIC, VERSION, Extract, verify_extract
from .search import (
    Filters,
    IncompleteResult,
    LackingField,
    LogEntry,
    QueryAdvice,
    log_entry,
    parameters,
)

# The codes of a server that lags behind the others.
EARLY = ("receipt_not_ready", "unknown_record", "unknown_payload")
POSTED_READS = ("/v1/entries", "/v1/counts", "/v1/export")
# The first page has the server's small default size, for a caller who wants only a few entries.
LATER_PAGE_SIZE = 1000
# A server counts for about ten seconds before it responds with a part.
COUNT_TIMEOUT = httpx.Timeout(30.0, connect=CONNECT)
# An export is silent while the server reads entries that do not match.
EXPORT_TIMEOUT = httpx.Timeout(600.0, connect=CONNECT)


def to_json(value: object) -> object:
    """The JSON form of the standard types that `json` does not know."""
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, UUID | Decimal):
        return str(value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"an event cannot hold a {type(value).__name__}")


def encode_event(event: object) -> bytes:
    """A value as one line of JSON."""
    text = json.dumps(
        event, separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=to_json
    )
    return text.encode(errors="backslashreplace")


def topic_path(route: str, topic: object) -> str:
    """The path of a topic."""
    if not isinstance(topic, str):
        raise arguments.wrong_type("topic", topic, "a str")
    return f"/v1/{route}/{quote(topic, safe='')}"


def topic_parameter(topic: object) -> dict[str, str]:
    """Repeats a topic with a slash for the query, because a proxy may decode it in the path."""
    return {"topic": topic} if isinstance(topic, str) and "/" in topic else {}


def resolved_times(response: httpx.Response) -> httpx.QueryParams:
    """The times of a request, as the server resolved them."""
    return httpx.QueryParams(response.headers.get("x-creto-times", ""))


@contextmanager
def replacing(path: str | os.PathLike[str]) -> Iterator[Path]:
    """A temporary file that takes the place of `path`, unless the block raises."""
    partial = Path(f"{os.fspath(path)}.{arguments.random_key()}.partial")
    try:
        yield partial
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)


def verify_and_set_version(
    file: Path, genesis: bytes | str, topic: str, pin: str | None, allow_erased: bool
) -> Extract:
    """Verifies a downloaded extract, and gives the file the version that its rows need."""
    extract = verify_extract(file, genesis, pin=pin, allow_erased=allow_erased)
    if extract.topic != topic:
        raise InvalidReceipt("the server sent the extract of another topic")
    # An order can arrive after the header.
    with file.open("r+b") as out:
        out.write(EXTRACT_MAGIC + bytes([ERASED_VERSION if extract.erased else VERSION]))
    return extract


def names(argument: str, value: str | Sequence[str]) -> list[str]:
    """One name of a field, or several."""
    listed = [value] if isinstance(value, str) else value
    if not isinstance(listed, list | tuple) or not all(isinstance(name, str) for name in listed):
        raise arguments.wrong_type(argument, value, "a str or a list of them")
    return list(listed)


def warn(
    kind: type[IncompleteResult | QueryAdvice], text: str, codes: Sequence[str], stacklevel: int
) -> None:
    """Issues a warning with its codes. `stacklevel` counts from the caller."""
    warning = kind(text)
    warning.codes = tuple(codes)
    warnings.warn(warning, stacklevel=stacklevel + 1)


def report(page: dict[str, Any], stacklevel: int = 5) -> None:
    """Warns the caller of a public method whose call got this page or count."""
    if text := page.get("warning"):
        count = f" (unevaluated: {page['unevaluated']})" if page.get("unevaluated") else ""
        warn(IncompleteResult, text + count, page.get("warningCodes") or (), stacklevel)
    if text := page.get("advice"):
        warn(QueryAdvice, text, page.get("adviceCodes") or (), stacklevel)


@contextmanager
def exporting(export: httpx.Response) -> Iterator[None]:
    """Reports the warnings of an export before its body is read, and its failure afterwards."""
    notices: dict[str, Any] = {"complete": export.headers.get("x-creto-complete") != "false"}
    for kind in "warning", "advice":
        notices[kind] = unquote(export.headers.get(f"x-creto-{kind}", ""))
        notices[f"{kind}Codes"] = export.headers.get_list(f"x-creto-{kind}-codes", True)
    report(notices)

    try:
        yield
    except httpx.RequestError as error:
        raise Unreachable(f"the export broke off, and is incomplete: {error}") from error

    omissions = Omissions()
    omissions.add(notices)
    omissions.check()


class Pages:
    """The position of a search."""

    def __init__(self, filters: Filters, *, newest_first: bool = False, follows: bool = False):
        self.query = parameters(filters) | ({"order": "desc"} if newest_first else {})
        if follows and "until" in self.query:
            raise TypeError("follow has no until; use search")
        if follows and "sort" in self.query:
            raise TypeError("follow has no sort; use search")
        self.follows = follows
        # The chain that the position belongs to.
        self.chain: str | None = self.query.pop("chain", None)
        # `follow` waits out outages only after a first response, so a wrong address still fails.
        self.is_endless = False
        self.is_at_end = False
        self.warns_of_fields = "q" in self.query
        self.views: deque[EntryView] = deque()
        self.omissions = Omissions()


class EventCalls(Calls):
    """The calls about entries."""

    def _log(
        self, event: object, topic: object, subject: str | None, key: object, valid_until: object
    ) -> Call[str]:
        until = arguments.milliseconds("valid_until", valid_until)
        if key is not None and until is None:
            raise ValueError("pass valid_until with idempotency_key, the same two in every retry")
        if isinstance(event, bytes | bytearray | memoryview):
            kind, body = "octet-stream", bytes(event)
        else:
            # The intake splits only the outer array, so any value is one entry.
            kind, body = "json", b"[%b]" % encode_event(event)
        name = arguments.hex_key("idempotency_key", key) or arguments.random_key()
        headers = {"Idempotency-Key": name, "Content-Type": f"application/{kind}"}
        options = upload(body, headers)
        options["params"] = {"ids": "true"}
        if arguments.text("subject", subject):
            options["params"] |= {"subject": subject, "overrideSubject": "true"}
        options["params"] |= topic_parameter(topic)
        request = Request("POST", topic_path("intake", topic), options)
        try:
            result = yield from self._write(request, document("entries"), until)
        except (Refused, Unreachable) as error:
            until = int(headers["Valid-Until"])
            error.add_note(f"a retry with idempotency_key={name!r}, valid_until={until} is safe")
            raise
        if not result.get("ids"):
            raise UnexpectedResponse("the server stored the event, but did not return its id")
        return str(result["ids"][0])

    def _query(
        self,
        path: str,
        parse: Parser[Any],
        query: dict[str, Any],
        is_endless: bool = False,
        **options: object,
    ) -> Call[Any]:
        """Also waits for a server that lags behind the others."""
        options = options | {"params": self._read_parameters(), "headers": {}}
        if path in POSTED_READS:
            # A proxy logs URLs, and a query may be the very secret that somebody looks for.
            request = Request("POST", path, options | {"data": dict(query)})
        else:
            request = Request("GET", path, options | {"params": query | self._read_parameters()})
        end = math.inf if is_endless else time.monotonic() + PATIENCE
        lag_end = end

        while True:
            try:
                return (yield from self._ask(request, parse, end))
            except Refused as refused:
                lag_end = min(lag_end, time.monotonic() + PATIENCE)
                if refused.problem["code"] not in EARLY or time.monotonic() >= lag_end:
                    raise
            self.first += 1
            yield PAUSE

    def _start(self, pages: Pages) -> Call[None]:
        if not pages.query.keys() & {"since", "cursor"}:

            def noting_chain(field: str) -> Parser[Any]:
                def parse(response: httpx.Response) -> Any:
                    pages.chain = response.headers.get(CHAIN_HEADER)
                    return document(field)(response)

                return parse

            status = yield from self._get("/v1/status", noting_chain("sequence"))
            newest = status["sequence"]
            if newest == 0 and status.get("ready") is False:
                # A starting server reports sequence 0, but refuses a search until it knows better.
                call = self._get("/v1/entries", noting_chain("to"), order="desc", limit=1)
                newest = (yield from call)["to"]
            pages.query["from"] = newest + 1
            pages.is_endless = True

    def _page(self, pages: Pages) -> Call[Any]:
        """The next page. If a restore has discarded the position, the first one after that."""
        served: str | None = None

        def parse(response: httpx.Response) -> Any:
            nonlocal served
            served = response.headers.get(CHAIN_HEADER)
            # A relative time must not move from page to page.
            pages.query.update(resolved_times(response))
            return document("entries")(response)

        while True:
            query = pages.query | ({"chain": pages.chain} if pages.chain else {})
            try:
                page = yield from self._query("/v1/entries", parse, query, pages.is_endless)
            except Refused as refused:
                # In any other order, the entries so far are not those of the older records.
                is_in_order = query.get("order") != "desc" and query.get("sort") != "eventTime"
                if (restored := restore_of(refused)) is None or not is_in_order:
                    raise
                pages.query.pop("cursor", None)
                pages.query["from"], pages.chain = restored.start, restored.chain
                warnings.warn(restored, stacklevel=5)
            else:
                pages.chain = served or pages.chain
                return page
            yield PAUSE

    def _next_entry(self, pages: Pages) -> Call[LogEntry | None]:
        """The next entry, or `None` at the current end of the ledger."""
        while (entry := (yield from self._pop_entry(pages))) is None:
            if pages.is_at_end:
                pages.is_at_end = False
                pages.omissions.check()
                return None
            page = yield from self._page(pages)
            report(page)
            # A follower has no end at which to fail. One costly event must not stop it for good,
            # so it only warns of those.
            pages.omissions.add(page, with_unevaluated=not pages.follows)
            if pages.follows:
                pages.omissions.check()
            for field, topics in doubtful_in(page).items() if pages.warns_of_fields else ():
                lacking = f"the newest entries of {', '.join(topics)} lack the field {field}"
                warnings.warn(lacking, LackingField, stacklevel=4)
            pages.warns_of_fields = False
            pages.query["limit"] = LATER_PAGE_SIZE
            pages.is_endless = pages.follows
            pages.views.extend(page["entries"])
            pages.is_at_end = not page.get("next")
            if pages.is_at_end:
                # A server that is behind covers less than the one before it.
                pages.query["from"] = max(page["from"], page["to"] + 1)
            else:
                pages.query["cursor"] = page["next"]
                if pages.follows:
                    # A server that no longer has this record then refuses, and skips nothing.
                    pages.query["from"] = int(page["next"].partition("-")[0])
        return entry

    def _is_discarded(self, view: EntryView, pages: Pages) -> Call[bool]:
        """Whether a restore has discarded the record of an entry since it was listed."""
        query = {"cursor": f"{view['sequence']}-{view['index']}", "chain": pages.chain, "limit": 1}
        try:
            if pages.chain:
                yield from self._query("/v1/entries", document("entries"), query, pages.is_endless)
        except Refused as refused:
            return restore_of(refused) is not None
        return False

    def _pop_entry(self, pages: Pages) -> Call[LogEntry | None]:
        """The next entry of the current page. One in parts may have been hidden since."""
        while pages.views:
            view = pages.views.popleft()
            if not view.get("parts") or view.get("incomplete"):
                data = view.get("data")
                decoded = None if data is None else base64.b64decode(data)
                return log_entry(view, decoded, pages.chain)
            path = f"/v1/entries/{quote(view['id'], safe='')}"
            try:
                event = yield from self._query(path, octets, {}, pages.is_endless)
                return log_entry(view, event, pages.chain)
            except Refused as refused:
                if refused.problem["code"] == "missing_part":
                    return dataclasses.replace(log_entry(view, None, pages.chain), incomplete=True)
                may_be_gone = refused.problem["code"] == "unknown_payload" and pages.follows
                if may_be_gone and (yield from self._is_discarded(view, pages)):
                    # The request for the next page learns where to resume.
                    pages.views.clear()
                    break
                if refused.problem["code"] != "erased":
                    raise
            warn(IncompleteResult, f"entry {view['id']} is erased", ["hidden_entries"], 5)
        return None

    def _count(
        self,
        filters: Filters,
        by: str | Sequence[str],
        top: int,
        interval: timedelta | None,
        clock: str,
        group_by: str | Sequence[str],
        max_groups: int | None,
        time_zone: str | None,
    ) -> Call[Counts]:
        check_top(top)
        # The sum of several parts is exact only if each has all values.
        query = parameters(filters) | {"by": names("by", by), "top": MAX_TOP}
        if interval is not None:
            if not isinstance(interval, timedelta):
                raise arguments.wrong_type("interval", interval, "a timedelta")
            query |= {"interval": interval // timedelta(milliseconds=1), "time": clock}
        most = top if max_groups is None else check_max_groups(max_groups)
        if grouped := names("group_by", group_by):
            # The sum of several parts is exact only if each has all groups.
            query |= {"groupBy": grouped, "maxGroups": MAX_GROUPS, "time": clock}
        if time_zone is not None:
            query["timeZone"] = time_zone

        def parse(response: httpx.Response) -> Any:
            query.update(resolved_times(response))
            return document("total")(response)

        parts, groups = [], None
        omissions = Omissions()
        while True:
            part = yield from self._query("/v1/counts", parse, query, timeout=COUNT_TIMEOUT)
            report(part)
            omissions.add(part)
            if more := part.pop("groups", None):
                groups = add_groups(groups, more)
            parts.append(part)
            if not part.get("next"):
                break
            query |= {"cursor": part["next"], "to": part["to"]}

        counts = add_up(parts, top, groups and largest(groups, most))
        if lacks_groups(counts, most):
            omissions.add_dropped_groups()
        omissions.check(counts)
        return counts

    def _export(
        self, filters: Filters, format: str, columns: str | Sequence[str], newest_first: bool
    ) -> Call[httpx.Response]:
        """The response with its body unread. The caller must close it."""

        def parse(response: httpx.Response) -> httpx.Response:
            if not is_export(response):
                raise ValueError("not an export")
            return response

        query = parameters(filters) | {"format": format, "column": names("columns", columns)}
        query |= {"order": "desc"} if newest_first else {}
        call = self._query("/v1/export", parse, query, timeout=EXPORT_TIMEOUT, stream=True)
        return cast(httpx.Response, (yield from call))

    def _sources(self, filters: Filters) -> Call[SourceList]:
        call = self._query("/v1/sources", document("sources"), parameters(filters))
        return cast(SourceList, (yield from call))

    def _download(
        self, topic: str, period: Filters, margin: timedelta | None, file: Path
    ) -> Call[None]:
        def parse(response: httpx.Response) -> tuple[bytes, str | None]:
            return octets(response), response.headers.get("x-creto-cursor")

        path, query = topic_path("extracts", topic), parameters(period) | topic_parameter(topic)
        if margin is not None:
            query["margin"] = margin // timedelta(milliseconds=1)
        if "until" in query:
            # A quiet chain needs a later record. Without one, the extract says that it is open.
            options = {"params": parameters(period), "headers": {}}
            with suppress(Refused, Unreachable):
                request = Request("POST", "/v1/periods:close", options)
                times = yield from self._ask(request, resolved_times, 0)
                query.update(times)
        with create_private(file) as out:
            while query.get("cursor", "first page"):
                content, query["cursor"] = yield from self._query(path, parse, query)
                out.write(content)
