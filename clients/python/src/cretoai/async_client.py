"""The HTTP API for asyncio. Cancelling a task ends its call or stream at once."""

import asyncio
import inspect
import os
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing, suppress
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import Literal, Self, TypeVar, Unpack, cast
from uuid import UUID

import httpx

from ._arguments import authorization
from ._calls import PAUSE, PAYLOAD_STATUS, Call, Follower, Outcome, Request
from ._coalescing import Batch, Coalescer
from ._connections import Verify, on_async_request, refuse_cleartext, settings
from ._events import EventCalls, Pages, exporting, replacing, verify_and_set_version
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


class AsyncClient(EventCalls):
    """As `Client`, for one event loop. The `token` function may be asynchronous."""

    def __init__(
        self,
        *servers: str,
        token: str | Callable[[], str | Awaitable[str]] | None = None,
        verify: Verify = None,
        coalesce: bool = True,
        stale: bool = False,
        allow_http: bool = False,
    ) -> None:
        super().__init__(servers, stale=stale)
        if not allow_http:
            refuse_cleartext(self.servers, token)
        self._token = token
        self._coalescer = Coalescer(coalesce, self._clock)
        self._batches: set[asyncio.Task[Outcome]] = set()
        self.http = httpx.AsyncClient(**settings(self.servers, token, verify))
        self.http.event_hooks["request"].append(on_async_request)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None
    ) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Closes all connections."""
        for task in self._batches:
            task.cancel()
        await asyncio.gather(*self._batches, return_exceptions=True)
        await self.http.aclose()

    async def submit(
        self,
        data: bytes | bytearray | memoryview | str,
        *,
        topic: str | None = None,
        idempotency_key: str | UUID | None = None,
        valid_until: int | None = None,
    ) -> PayloadStatus:
        """As `Client.submit`."""
        return await self._run(self._submit(data, topic, idempotency_key, valid_until))

    async def submit_batch(
        self,
        payloads: Iterable[BatchedPayload],
        *,
        topic: str | None = None,
        idempotency_key: str | UUID | None = None,
        valid_until: int | None = None,
    ) -> list[BatchAnswer]:
        """As `Client.submit_batch`."""
        return await self._run(self._submit_batch(payloads, topic, idempotency_key, valid_until))

    async def log(
        self,
        event: object,
        topic: str,
        *,
        subject: str | None = None,
        idempotency_key: str | UUID | None = None,
        valid_until: int | None = None,
    ) -> str:
        """As `Client.log`."""
        return await self._run(self._log(event, topic, subject, idempotency_key, valid_until))

    async def search(
        self, *, newest_first: bool = False, **filters: Unpack[Filters]
    ) -> AsyncGenerator[LogEntry]:
        """As `Client.search`."""
        pages = Pages(filters, newest_first=newest_first)
        while entry := await self._run(self._next_entry(pages)):
            yield entry

    async def follow(self, **filters: Unpack[Filters]) -> AsyncGenerator[LogEntry]:
        """As `Client.follow`, from the start of the iteration on."""
        pages = Pages(filters, follows=True)
        await self._run(self._start(pages))
        try:
            while not self.http.is_closed:
                while entry := await self._run(self._next_entry(pages)):
                    yield entry
                await asyncio.sleep(PAUSE)
        except RuntimeError:
            # httpx raises this if another task closes the client between two attempts.
            if not self.http.is_closed:
                raise

    async def count(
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
        """As `Client.count`."""
        call = self._count(filters, by, top, interval, time, group_by, max_groups, time_zone)
        return await self._run(call)

    async def export(
        self,
        *,
        format: Literal["jsonl", "csv"] = "jsonl",
        columns: str | Sequence[str] = (),
        newest_first: bool = False,
        **filters: Unpack[Filters],
    ) -> AsyncGenerator[bytes]:
        """As `Client.export`."""
        response = await self._run(self._export(filters, format, columns, newest_first))
        async with aclosing(response):
            with exporting(response):
                async for chunk in response.aiter_bytes():
                    yield chunk

    async def sources(self, **filters: Unpack[Filters]) -> SourceList:
        """As `Client.sources`."""
        return await self._run(self._sources(filters))

    async def extract(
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
        """As `Client.extract`."""
        with replacing(path) as file:
            await self._run(self._download(topic, {"since": since, "until": until}, margin, file))
            trusted = await self.genesis() if genesis is None else genesis
            checks = trusted, topic, pin, allow_erased
            return await asyncio.to_thread(verify_and_set_version, file, *checks)

    async def payload(self, id: str) -> PayloadStatus:
        """As `Client.payload`."""
        return cast(PayloadStatus, await self._run(self._about("payloads", id, PAYLOAD_STATUS)))

    async def receipt(self, id: str) -> bytes:
        """As `Client.receipt`."""
        return await self._run(self._about("receipts", id, octets))

    async def short_receipt(self, id: str) -> bytes:
        """As `Client.short_receipt`."""
        return await self._run(self._about("receipts", id, octets, "short"))

    async def genesis(self) -> bytes:
        """As `Client.genesis`."""
        return await self._run(self._get("/v1/genesis", octets))

    async def records(
        self,
        start: int | None = None,
        limit: int = 256,
        *,
        topic: str | None = None,
        time: int | None = None,
        vertex: str | None = None,
    ) -> RecordPage:
        """As `Client.records`."""
        query = {"limit": limit, "topic": topic, "time": time, "vertex": vertex}
        call = self._get("/v1/records", document("records"), start, **query)
        return cast(RecordPage, await self._run(call))

    async def record(self, sequence: int) -> RecordView:
        """As `Client.record`."""
        call = self._get(f"/v1/records/{sequence}", document("chainHash"))
        return cast(RecordView, await self._run(call))

    async def proposal(self, sequence: int) -> bytes:
        """As `Client.proposal`."""
        return await self._run(self._get(f"/v1/records/{sequence}/proposal", octets))

    async def vertex(self, author: int, height: int) -> VertexView:
        """As `Client.vertex`."""
        call = self._get(f"/v1/vertices/{author}/{height}", document("height"))
        return cast(VertexView, await self._run(call))

    async def validators(self) -> ValidatorList:
        """As `Client.validators`."""
        call = self._get("/v1/validators", document("validators"))
        return cast(ValidatorList, await self._run(call))

    async def evidence(self, start: int = 0) -> EvidenceList:
        """As `Client.evidence`."""
        call = self._get("/v1/evidence", document("chainId"), start)
        return cast(EvidenceList, await self._run(call))

    async def evidence_file(self, number: int) -> bytes:
        """As `Client.evidence_file`."""
        return await self._run(self._get(f"/v1/evidence/{number}", evidence_bytes))

    async def epochs(self, start: int = 0) -> bytes:
        """As `Client.epochs`."""
        return await self._run(self._get("/v1/epochs", octets, start))

    async def status(self) -> NodeStatus:
        """As `Client.status`."""
        call = self._get("/v1/status", document("keyFingerprint"))
        return cast(NodeStatus, await self._run(call))

    async def stream(
        self, start: int | None = None, topic: str | None = None, *, chain: str | None = None
    ) -> AsyncGenerator[RecordView]:
        """As `Client.stream`."""
        if start is None:
            start, chain = (await self.status())["sequence"] + 1, None
        follower = Follower(self, start, topic, chain)
        while True:
            url, params = follower.request()
            headers = await self._authorization()
            with suppress(httpx.RequestError):
                async with self.http.stream("GET", url, params=params, headers=headers) as response:
                    if not response.is_success:
                        await response.aread()
                    follower.begin(response)
                    if follower.is_open:
                        async for text in response.aiter_text():
                            for record in follower.feed(text):
                                yield record
            await asyncio.sleep(follower.backoff())
            if self.http.is_closed:
                return

    async def _authorization(self) -> dict[str, str]:
        if not callable(self._token):
            return {}
        token = self._token()
        return authorization(await token if inspect.isawaitable(token) else token)

    async def _run(self, call: Call[T]) -> T:
        outcome: Outcome = None
        while True:
            try:
                step = call.send(outcome)
            except StopIteration as done:
                return cast(T, done.value)
            if not isinstance(step, Request):
                outcome = None
                await asyncio.sleep(step)
                continue
            headers = step.options["headers"] | await self._authorization()
            options = step.options | {"headers": headers}
            outcome = await self._attempt(Request(step.method, step.url, options))

    async def _attempt(self, request: Request) -> Outcome:
        with self._coalescer.offer(request) as (reply, opened):
            if opened is not None:
                # A task of its own, so that cancelling this call leaves the others alone.
                task = asyncio.create_task(self._send_batch(opened))
                self._batches.add(task)
                task.add_done_callback(partial(self._complete, opened))
            outcome = None if reply is None else await asyncio.wrap_future(reply)
            return await self._send(request) if outcome is None else outcome

    async def _send_batch(self, batch: Batch) -> Outcome:
        await asyncio.sleep(batch.departure - time.monotonic())
        request = self._coalescer.depart(batch)
        return None if request is None else await self._send(request)

    def _complete(self, batch: Batch, task: asyncio.Task[Outcome]) -> None:
        self._batches.discard(task)
        # Each call then sends its own request, and gets its own exception.
        has_failed = task.cancelled() or task.exception() is not None
        self._coalescer.complete(batch, None if has_failed else task.result())

    async def _send(self, request: Request) -> Outcome:
        try:
            options = dict(request.options)
            if not options.pop("stream", False):
                return await self.http.request(request.method, request.url, **options)
            built = self.http.build_request(request.method, request.url, **options)
            response = await self.http.send(built, stream=True)
            if not is_export(response):
                async with aclosing(response):
                    await response.aread()
            return response
        except httpx.RequestError as error:
            return error
