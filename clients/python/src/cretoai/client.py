"""The HTTP API of a node or a gateway.

The retry policy is that of all clients of the project: a request moves to the next server if one
opens no connection within a second, is unavailable, or has not finalized a payload after half a
second. Every attempt of a submission that can have arrived has the same bytes, `Idempotency-Key`
and `Valid-Until`, so the payload executes at most once.
"""

import os
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import Any, Literal, Self, TypeVar, Unpack, cast
from uuid import UUID

import httpx

from ._arguments import authorization
from ._calls import ANSWER, CONNECT, PAUSE, PAYLOAD_STATUS, Call, Follower, Outcome, Request
from ._coalescing import Batch, Coalescer
from ._connections import Verify, on_request, refuse_cleartext, settings
from ._events import EventCalls, Pages, exporting, replacing, verify_and_set_version
from ._reentry import current_scope, muted
from ._responses import document, evidence_bytes, is_export, octets
from .api import (
    BatchAnswer,
    BatchedPayload,
    EvidenceList,
    NodeStatus,
    PayloadStatus,
    RecordPage,
    RecordView,
    SourceList,
    ValidatorList,
    VertexView,
)
from .counts import Counts
from .extract import Extract
from .search import Filters, LogEntry, Time

T = TypeVar("T")


class Client(EventCalls):
    """A client of one chain. `servers` are base URLs, such as `http://prod-api:8080`.

    `token` is a bearer token, or a function that is called for the token of each request. `verify`
    is a PEM file with the trusted CAs, or a TLS context, which may also hold a client certificate.
    A token or a password goes to another host only over TLS, unless `allow_http` is true.

    With `stale`, a server that cannot prove that it is current may respond to reads all the same.
    Such a read warns with its age, and sets `stale_since`.

    Threads may share a client. After a fork or unpickling it opens connections of its own.
    Concurrent `submit` calls share batch requests, unless `coalesce` is false.
    """

    def __init__(
        self,
        *servers: str,
        token: str | Callable[[], str] | None = None,
        verify: Verify = None,
        coalesce: bool = True,
        stale: bool = False,
        allow_http: bool = False,
    ) -> None:
        super().__init__(servers, stale=stale)
        if not allow_http:
            refuse_cleartext(self.servers, token)
        self._token, self._verify, self._coalesce = token, verify, coalesce
        self._allow_http = allow_http
        self._connect()

    def _connect(self) -> None:
        self.http = httpx.Client(**settings(self.servers, self._token, self._verify))
        self.http.event_hooks["request"].append(on_request)
        self._closed = threading.Event()
        self._streams: set[httpx.Response] = set()
        self._coalescer = Coalescer(self._coalesce, self._clock)
        self._pid = os.getpid()

    def _session(self) -> httpx.Client:
        # On a connection shared with its parent, a process could read the other's response.
        if self._pid != os.getpid():
            headers = self.http.headers
            self._connect()
            self.http.headers = headers
        return self.http

    def _reopened(self) -> Self:
        """A client with the same settings, and connections of its own."""
        twin = object.__new__(type(self))
        vars(twin).update(vars(self))
        twin._connect()
        twin.http.headers = self.http.headers
        return twin

    def __reduce__(self) -> tuple[Any, ...]:
        if isinstance(self._verify, ssl.SSLContext):
            raise TypeError("an SSLContext cannot be pickled; pass the CA file's path as verify")
        options: dict[str, Any] = {"token": self._token, "verify": self._verify}
        # A subclass need not know these arguments.
        options |= {} if self._coalesce else {"coalesce": False}
        options |= {"stale": True} if self._stale else {}
        options |= {"allow_http": True} if self._allow_http else {}
        return partial(type(self), **options), tuple(self.servers)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Closes all connections, and ends the streams that other threads are reading."""
        if self._pid != os.getpid():
            return
        self._closed.set()
        for response in self._streams.copy():
            # Closing a socket does not wake the thread that reads it.
            with suppress(KeyError, OSError):
                connection = response.extensions["network_stream"].get_extra_info("socket")
                socket.socket.shutdown(connection, socket.SHUT_RDWR)
        self.http.close()

    def submit(
        self,
        data: bytes | bytearray | memoryview | str,
        *,
        topic: str | None = None,
        idempotency_key: str | UUID | None = None,
        valid_until: int | None = None,
    ) -> PayloadStatus:
        """Submits a payload until it is final, or until it can no longer execute.

        The status is then `final`, or `pending` if no server reported the outcome in time. Pass the
        `idempotencyKey` and `validUntil` of a pending payload to continue with its submission. Both
        are part of the payload's id, so a key needs its time beside it. If no server can say what
        became of the payload, they stand in a note of the exception.

        The key is a UUID or any other short string. A `str` as data is sent in UTF-8.
        """
        return self._run(self._submit(data, topic, idempotency_key, valid_until))

    def submit_batch(
        self,
        payloads: Iterable[BatchedPayload],
        *,
        topic: str | None = None,
        idempotency_key: str | UUID | None = None,
        valid_until: int | None = None,
    ) -> list[BatchAnswer]:
        """Submits payloads as `submit` does. The results are in their order.

        `data` has the bytes of a payload in Base64. Each result has the state of its `payload`, or
        the `problem` for which that one was refused. The keyword arguments apply to the payloads
        that lack their own values. Equal payloads stay separate.

        To resume pending payloads, or after an exception, repeat the call with the same list: they
        execute at most once. For that, without `idempotency_key`, each payload gets an
        `idempotencyKey` and a `validUntil` here, and a dict that is in the list more than once is
        replaced there by copies.
        """
        return self._run(self._submit_batch(payloads, topic, idempotency_key, valid_until))

    def log(
        self,
        event: object,
        topic: str,
        *,
        subject: str | None = None,
        idempotency_key: str | UUID | None = None,
        valid_until: int | None = None,
    ) -> str:
        """Stores a JSON value or bytes as one entry, and returns its id once it is final.

        `subject` overrides the event's own and the topic's rule. Retries add no copy; to retry from
        another call, pass the same `idempotency_key` and `valid_until`, as for `submit`.
        """
        return self._run(self._log(event, topic, subject, idempotency_key, valid_until))

    def search(
        self, *, newest_first: bool = False, **filters: Unpack[Filters]
    ) -> Iterator[LogEntry]:
        """The entries that match, fetched page by page.

        After the last one, it raises `Incomplete` if matches may be missing.
        """
        pages = Pages(filters, newest_first=newest_first)
        while entry := self._run(self._next_entry(pages)):
            yield entry

    def follow(self, **filters: Unpack[Filters]) -> Iterator[LogEntry]:
        """The entries that match, from now on or from `since` or `cursor`, until `close`.

        Once a server has responded, it waits out any outage. If a restore has discarded records
        that it has passed, it warns with `ChainRestored`, and resumes at the restore point. It
        raises `Incomplete` instead of skipping records that the server cannot read.
        """
        pages = Pages(filters, follows=True)
        self._run(self._start(pages))
        return self._poll(pages)

    def _poll(self, pages: Pages) -> Iterator[LogEntry]:
        try:
            while not self._closed.wait(PAUSE):
                while entry := self._run(self._next_entry(pages)):
                    yield entry
        except RuntimeError:
            # httpx raises this if another thread closes the client between two attempts.
            if not self._closed.is_set():
                raise

    def count(
        self,
        *,
        by: str | Sequence[str] = (),
        top: int = 10,
        interval: timedelta | None = None,
        time: Literal["record", "event"] = "record",
        group_by: str | Sequence[str] = (),
        max_groups: int | None = None,
        time_zone: str | None = None,
        **filters: Unpack[Filters],
    ) -> Counts:
        """The number of matches, and the `top` values of each field in `by`.

        `group_by` adds the largest `max_groups`, or else `top`, combinations of up to four fields.
        `interval` adds a histogram, whose days and weeks follow `time_zone`. Both go by the
        records' or the events' `time`. If matches may be missing, it raises `Incomplete`.
        """
        call = self._count(filters, by, top, interval, time, group_by, max_groups, time_zone)
        return self._run(call)

    def export(
        self,
        *,
        format: Literal["jsonl", "csv"] = "jsonl",
        columns: str | Sequence[str] = (),
        newest_first: bool = False,
        **filters: Unpack[Filters],
    ) -> Iterator[bytes]:
        """All matches as one file, in chunks that may end within a line. `columns` are fields.

        If the response breaks off, it raises `Unreachable`: discard the chunks. After the last
        chunk, it raises `Incomplete` if matches may be missing.
        """
        response = self._run(self._export(filters, format, columns, newest_first))
        with closing(response), exporting(response):
            yield from response.iter_bytes()

    def sources(self, **filters: Unpack[Filters]) -> SourceList:
        """Topics and senders with their counts, by `topic`, `sender`, `since` and `until`."""
        return self._run(self._sources(filters))

    def extract(
        self,
        topic: str,
        path: str | os.PathLike[str],
        *,
        since: Time | None = None,
        until: Time | None = None,
        margin: timedelta | None = None,
        genesis: bytes | str | None = None,
        pin: str | None = None,
        allow_erased: bool = False,
    ) -> Extract:
        """Writes the extract of a topic and period to `path`, if it verifies.

        The result names the period that is proved. The default `genesis` is the server's.
        The records reach `margin` past `until`, so that they include an auditor's anchor.
        Erased rows raise `ErasedContent` unless `allow_erased` is set.
        """
        with replacing(path) as file:
            self._run(self._download(topic, {"since": since, "until": until}, margin, file))
            return verify_and_set_version(
                file, self.genesis() if genesis is None else genesis, topic, pin, allow_erased
            )

    def payload(self, id: str) -> PayloadStatus:
        """The state of a payload. An executed one has its bytes in `data`, in Base64."""
        return cast(PayloadStatus, self._run(self._about("payloads", id, PAYLOAD_STATUS)))

    def receipt(self, id: str) -> bytes:
        """The receipt of a payload, for `verify`. It exists a moment after the payload is final."""
        return self._run(self._about("receipts", id, octets))

    def short_receipt(self, id: str) -> bytes:
        """The receipt without its epochs. `verify` needs the trust file from `fetch_epochs`."""
        return self._run(self._about("receipts", id, octets, "short"))

    def genesis(self) -> bytes:
        """The genesis of the chain, for `verify`. Trusting it means trusting this server.

        Compare the chain id with the one that the chain's operators name.
        """
        return self._run(self._get("/v1/genesis", octets))

    def records(
        self,
        start: int | None = None,
        limit: int = 256,
        *,
        topic: str | None = None,
        time: int | None = None,
        vertex: str | None = None,
    ) -> RecordPage:
        """Records in order, at first from the oldest one. The next page starts at `next`.

        With `topic` it gives only records with such payloads. `time`, in Unix milliseconds, and
        `vertex`, such as `2/77`, leave out the records before them.
        """
        query = {"limit": limit, "topic": topic, "time": time, "vertex": vertex}
        call = self._get("/v1/records", document("records"), start, **query)
        return cast(RecordPage, self._run(call))

    def record(self, sequence: int) -> RecordView:
        """The record with this sequence."""
        call = self._get(f"/v1/records/{sequence}", document("chainHash"))
        return cast(RecordView, self._run(call))

    def proposal(self, sequence: int) -> bytes:
        """The proposal of a record, encoded as in a proof file."""
        return self._run(self._get(f"/v1/records/{sequence}/proposal", octets))

    def vertex(self, author: int, height: int) -> VertexView:
        """The vertex at a height of a validator's lane."""
        call = self._get(f"/v1/vertices/{author}/{height}", document("height"))
        return cast(VertexView, self._run(call))

    def validators(self) -> ValidatorList:
        """The validators of the newest epoch that the server knows."""
        return cast(ValidatorList, self._run(self._get("/v1/validators", document("validators"))))

    def evidence(self, start: int = 0) -> EvidenceList:
        """The evidence that the chain counted against its validators, the oldest first."""
        return cast(EvidenceList, self._run(self._get("/v1/evidence", document("chainId"), start)))

    def evidence_file(self, number: int) -> bytes:
        """One piece of evidence, counted from 0, for `cretoai-node verify evidence`."""
        return self._run(self._get(f"/v1/evidence/{number}", evidence_bytes))

    def epochs(self, start: int = 0) -> bytes:
        """The epoch-change certificates from `start` on, encoded as in a receipt."""
        return self._run(self._get("/v1/epochs", octets, start))

    def status(self) -> NodeStatus:
        """The status that one server reports. No other server confirms it."""
        return cast(NodeStatus, self._run(self._get("/v1/status", document("keyFingerprint"))))

    def stream(
        self, start: int | None = None, topic: str | None = None, *, chain: str | None = None
    ) -> Iterator[RecordView]:
        """Follows the chain: every record once and in order, until the client is closed.

        Without `start` it begins with the next decision. With `topic` it gives only records with
        such payloads. A broken stream continues after its last record, at the next server. If the
        chain has another record there by then, it raises `OtherHistory`.

        If a restore has discarded records that it has passed, it warns with `ChainRestored`, and
        resumes with the first record of the new chain. `chain` is the chain of a saved `start`.
        """
        if start is None:
            start, chain = self.status()["sequence"] + 1, None
        follower = Follower(self, start, topic, chain)
        while True:
            url, params = follower.request()
            request = self._session().build_request(
                "GET",
                url,
                params=params,
                headers=self._authorization(),
                timeout=httpx.Timeout(ANSWER, connect=CONNECT),
            )
            with suppress(httpx.RequestError):
                response = self.http.send(request, stream=True)
                self._streams.add(response)
                try:
                    if not response.is_success:
                        response.read()
                    follower.begin(response)
                    if follower.is_open and not self._closed.is_set():
                        for text in response.iter_text():
                            yield from follower.feed(text)
                finally:
                    self._streams.discard(response)
                    response.close()
            if self._closed.is_set() or self._closed.wait(follower.backoff()):
                return

    def _authorization(self) -> dict[str, str]:
        # What the token function logs for a handler's request is not an event of its own.
        with muted(callable(self._token) and current_scope() is not None):
            return authorization(self._token()) if callable(self._token) else {}

    def _run(self, call: Call[T]) -> T:
        outcome: Outcome = None
        while True:
            try:
                step = call.send(outcome)
            except StopIteration as done:
                return cast(T, done.value)
            if not isinstance(step, Request):
                outcome = None
                time.sleep(step)
                continue
            options = step.options | {"headers": step.options["headers"] | self._authorization()}
            outcome = self._attempt(Request(step.method, step.url, options))

    def _attempt(self, request: Request) -> Outcome:
        # After a fork, this also replaces the parent's batches and lock.
        self._session()
        coalescer = self._coalescer
        with coalescer.offer(request) as (reply, opened):
            if opened is not None:
                self._send_batch(coalescer, opened)
            outcome = None if reply is None else reply.result()
            return self._send(request) if outcome is None else outcome

    def _send_batch(self, coalescer: Coalescer, batch: Batch) -> None:
        """If this thread is interrupted, the others send their own requests."""
        outcome: Outcome = None
        try:
            time.sleep(max(0.0, batch.departure - time.monotonic()))
            if request := coalescer.depart(batch):
                outcome = self._send(request)
        finally:
            coalescer.complete(batch, outcome)

    def _send(self, request: Request) -> Outcome:
        try:
            session, options = self._session(), dict(request.options)
            if not options.pop("stream", False):
                return session.request(request.method, request.url, **options)
            built = session.build_request(request.method, request.url, **options)
            response = session.send(built, stream=True)
            if not is_export(response):
                with closing(response):
                    response.read()
            return response
        except httpx.RequestError as error:
            return error
