"""Coalesces concurrent `submit` and `log` calls into batch requests, without I/O.

The unit is one attempt, not one call. An attempt gets the response that a request of its own would
have got, so retries, deadlines and cancellation stay with each call.

An attempt is sent at once unless a request is in flight and another one has just left. The interval
between requests grows with the number in flight, so nothing waits for an earlier response.
"""

import json
import threading
import time
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

import httpx

from ._arguments import MOST
from ._calls import Outcome, Request, upload
from ._clock import ServerClock
from ._responses import is_passing

PATH = "/v1/payloads"
# Seconds that each request in flight adds to the interval between requests.
LINGER = 0.001
MAX_LINGER = 0.01
# The limit of payloads in a batch doubles with each full batch that is accepted, and 429 resets it:
# a gateway admits a batch on credit, and then refuses its caller until the rate has paid.
INITIAL_PAYLOADS = 32
# A larger payload gains little from a batch, and Base64 adds a third.
MAX_PAYLOAD_BYTES = 32 << 10
# A batch is closed when its payloads reach this size, which keeps it below the limits of proxies.
BATCH_BYTES = 256 << 10
# The server takes longer to judge a payload that is about to expire, and would delay its batch.
MIN_VALIDITY = 1.0
# How long coalescing stays off after a server or proxy has rejected the batch route.
SUSPENSION = 60.0

# The URL, and the Authorization header: a token function may give each caller another token. The
# URL of `log` has its topic.
Destination = tuple[str, str | None]
# An attempt's part of a batch response. None tells the caller to send a request of its own.
Reply = Future[Outcome]


@dataclass(eq=False)
class Batch:
    """Attempts that share a request."""

    destination: Destination
    departure: float
    attempts: list[tuple[dict[str, Any], Reply]] = field(default_factory=list)
    size: int = 0
    is_sent: bool = False


@dataclass
class Lane:
    """The requests to one destination. It exists while any is in flight or queued."""

    departure: float
    in_flight: int = 0
    open: Batch | None = None


def is_log(options: dict[str, Any]) -> bool:
    """Whether a write is that of `log`. No other asks for the ids of its entries."""
    return "ids" in options["params"]


def is_batchable(request: Request, clock: ServerClock) -> bool:
    """The batch route also reports an empty or oversized payload with another error code."""
    options = request.options
    if request.method != "POST" or "content" not in options:
        return False
    if not (request.url.endswith(PATH) or is_log(options)):
        return False
    is_fresh = int(options["headers"]["Valid-Until"]) >= clock.now_ms() + MIN_VALIDITY * 1000
    return is_fresh and 0 < len(options["content"]) <= MAX_PAYLOAD_BYTES


def on_wire(options: dict[str, Any]) -> dict[str, Any]:
    """The item of a batch request for one attempt, with the key and validity of its call."""
    payload = {
        "data": b64encode(options["content"]).decode(),
        "idempotencyKey": options["headers"]["Idempotency-Key"],
        "validUntil": int(options["headers"]["Valid-Until"]),
    }
    if is_log(options):
        content_type, subject = options["headers"]["Content-Type"], options["params"].get("subject")
        return payload | {"contentType": content_type, "subject": subject}
    topic = options["params"].get("topic")
    return payload if topic is None else payload | {"topic": topic}


def split(response: httpx.Response) -> list[Outcome]:
    """The responses that separate requests would have got, if this is the response to a batch."""
    try:
        return [
            httpx.Response(
                int(result["status"]),
                # A result in a batch has no headers.
                headers={"Retry-After": "1"} if is_passing(result["status"]) else None,
                json=result.get("payload") or result.get("result") or result["problem"],
            )
            for result in (response.json()["answers"] if response.status_code == 200 else [])
        ]
    except ValueError, LookupError, TypeError:
        return []


class Coalescer:
    """The open batches of a client. Threads may share it."""

    def __init__(self, enabled: bool, clock: ServerClock) -> None:
        self.enabled, self.clock = enabled, clock
        self.lock = threading.Lock()
        self.lanes: dict[Destination, Lane] = {}
        self.max_payloads = INITIAL_PAYLOADS
        # A server may have one batch route and lack the other. The key is the result of `is_log`.
        self.suspended_until = {False: 0.0, True: 0.0}

    @contextmanager
    def offer(self, request: Request) -> Iterator[tuple[Reply | None, Batch | None]]:
        """Queues an attempt. Without a reply to wait for, the caller sends it within the context.

        A caller that gets a batch has opened it, and has it sent at its departure.
        """
        may_share = self.enabled and is_batchable(request, self.clock)
        if not may_share or time.monotonic() < self.suspended_until[is_log(request.options)]:
            yield None, None
            return
        destination = (request.url, request.options["headers"].get("Authorization"))
        reply, opened = self._enqueue(destination, request.options)
        try:
            yield reply, opened
        finally:
            if reply is None:
                self._release(destination)
            else:
                reply.cancel()

    def _enqueue(
        self, destination: Destination, options: dict[str, Any]
    ) -> tuple[Reply | None, Batch | None]:
        with self.lock:
            now, opened = time.monotonic(), None
            lane = self.lanes.setdefault(destination, Lane(now))
            if lane.open is None:
                linger = min(LINGER * lane.in_flight, MAX_LINGER)
                lane.departure = max(now, min(lane.departure, now) + linger)
                lane.in_flight += 1
                if lane.departure == now:
                    return None, None
                lane.open = opened = Batch(destination, lane.departure)
            batch, reply = lane.open, Reply()
            batch.attempts.append((options, reply))
            batch.size += len(options["content"])
            if len(batch.attempts) >= self.max_payloads or batch.size >= BATCH_BYTES:
                lane.open = None
            return reply, opened

    def _release(self, destination: Destination) -> None:
        with self.lock:
            lane = self.lanes[destination]
            lane.in_flight -= 1
            if not lane.in_flight:
                del self.lanes[destination]

    def _close(self, batch: Batch) -> None:
        with self.lock:
            lane = self.lanes[batch.destination]
            if lane.open is batch:
                lane.open = None

    def depart(self, batch: Batch) -> Request | None:
        """The request of a batch, unless fewer than two of its attempts are still wanted."""
        self._close(batch)
        batch.attempts = [attempt for attempt in batch.attempts if not attempt[1].cancelled()]
        if len(batch.attempts) < 2:
            return None
        batch.is_sent = True
        url, authorization = batch.destination
        items = [on_wire(options) for options, _ in batch.attempts]
        headers = {"Content-Type": "application/json"}
        if authorization is not None:
            headers["Authorization"] = authorization
        if not is_log(batch.attempts[0][0]):
            content = json.dumps({"payloads": items}).encode()
            return Request("POST", f"{url}:batch", upload(content, headers))

        intake, _, topic = url.rpartition("/")
        options = upload(json.dumps({"requests": items}).encode(), headers)
        return Request("POST", f"{intake}:batch", options | {"params": {"topic": unquote(topic)}})

    def complete(self, batch: Batch, outcome: Outcome) -> None:
        """Gives each attempt its part of the outcome. Called exactly once for every batch."""
        self._close(batch)
        self._release(batch.destination)
        outcomes = self._outcomes(batch, outcome)
        for (_, reply), own in zip(batch.attempts, outcomes, strict=True):
            if reply.set_running_or_notify_cancel():
                reply.set_result(own)

    def _outcomes(self, batch: Batch, outcome: Outcome) -> list[Outcome]:
        count = len(batch.attempts)
        if outcome is None and batch.is_sent:
            return [self._unknown(batch)] * count
        if not isinstance(outcome, httpx.Response):
            return [outcome] * count
        if len(responses := split(outcome)) == count:
            if count >= self.max_payloads:
                self.max_payloads = min(MOST, 2 * count)
            return responses
        if outcome.is_success:
            return [self._unknown(batch)] * count
        if outcome.status_code == 429:
            self.max_payloads = INITIAL_PAYLOADS
        if is_passing(outcome.status_code) or outcome.status_code == 401:
            return [outcome] * count
        # 400 may be the fault of one payload.
        if outcome.status_code != 400:
            self._suspend(batch)
        return [None] * count

    def _suspend(self, batch: Batch) -> None:
        """Stops using the route of this batch for a while."""
        options, _ = batch.attempts[0]
        self.suspended_until[is_log(options)] = time.monotonic() + SUSPENSION

    def _unknown(self, batch: Batch) -> Outcome:
        """Fails the attempts of a batch that may have executed. Their retries go alone.

        A call that saw no failure would renew its validity after a rate limit, and execute twice.
        """
        self._suspend(batch)
        return httpx.RequestError("the outcome of a batch request is unknown")
