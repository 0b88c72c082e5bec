"""The API's calls and their retries, without I/O, for the blocking and the asynchronous client.

A call is a generator. It yields a `Request` and is sent the response or the transport error, or it
yields seconds to sleep.
"""

import json
import logging
import math
import time
import warnings
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, TypeVar, cast
from urllib.parse import quote

import httpx

from . import _arguments as arguments
from ._clock import ServerClock, refuses_validity
from ._responses import (
    OtherHistory,
    Parser,
    Refused,
    Unreachable,
    document,
    events,
    is_passing,
    lines,
    media_type,
    problem_of,
    redacted,
    retry_after,
    unexpected,
)
from ._restores import CHAIN_HEADER, ChainRestored, restore_of
from .api import BatchAnswer, BatchedPayload, PayloadStatus, Problem, RecordView
from .search import IncompleteResult

# Seconds.
CONNECT = 1.0
HANDSHAKE = 10.0
# A server that is cut off from the others accepts payloads, and none of them becomes final.
WAIT = 0.5
ANSWER = 4.0
PAUSE = 0.2
VALID = 30.0
PATIENCE = 15.0
# A server may be behind the one that called a payload final.
BEHIND = 2.0
# A server sends something on a stream every ten seconds, even if nothing is new.
SILENCE = 25.0
# The longest `Retry-After` of a rate limit that a submission or a stream waits for.
LONGEST_WAIT = 60.0
# Bytes that a slow link takes in a second.
SLOW = 32_000
# These judge a payload. Any other refusal, such as that of a token that expired between two tries,
# does not say whether an earlier try executed.
JUDGEMENTS = (400, 410, 413, 415)
# A request that fails with one of these has not left this host.
UNSENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)

LOGGER = logging.getLogger("cretoai.client")
PAYLOAD_STATUS = document("status", lambda status: status in ("final", "pending"))


@dataclass
class Request:
    """The arguments of `httpx.Client.request`, and what became of the attempts so far."""

    method: str
    url: str
    options: dict[str, Any]
    # The attempts that may have reached a server and passed its rate limit.
    arrivals: int = 0
    # The seconds for which the last attempt asks the next one to wait.
    delay: float = 0.0


T = TypeVar("T")
Outcome = httpx.Response | httpx.RequestError | None
Call = Generator[Request | float, Outcome, T]


def upload(content: bytes, headers: dict[str, str], topic: str | None = None) -> dict[str, Any]:
    """The options of a submission."""
    return {
        "params": {"wait": str(int(WAIT * 1000))} | ({} if topic is None else {"topic": topic}),
        "headers": headers,
        "content": content,
        "timeout": httpx.Timeout(ANSWER + len(content) / SLOW, connect=CONNECT),
    }


def stale_since(response: httpx.Response) -> datetime | None:
    """The time after which a stale response may lack events."""
    since = response.headers.get("x-creto-stale-since")
    return None if since is None else datetime.fromisoformat(since)


def warn_of_stale_read(since: datetime) -> None:
    """Tells the age of a response whose body has no place for a warning."""
    age = max(0.0, (datetime.now(UTC) - since).total_seconds())
    warning = IncompleteResult(
        f"this is a stale read: what happened after {since} ({age:.0f} s ago) may be missing"
    )
    warning.codes = ("stale",)
    warnings.warn(warning, stacklevel=6)


class Rotation:
    """The servers in the order in which one call tries them. Calls share none of this state."""

    def __init__(self, servers: list[str], first: int) -> None:
        self.servers = servers
        self.at = first % len(servers)
        self.ready = [0.0] * len(servers)

    @property
    def server(self) -> str:
        """The server of the next attempt."""
        return self.servers[self.at]

    def advance(self, backoff: float) -> float:
        """Rests the current server, turns to the next one, and returns how long to wait for it."""
        now, count = time.monotonic(), len(self.servers)
        self.ready[self.at] = now + max(backoff, PAUSE)
        order = [(self.at + step) % count for step in range(1, count + 1)]
        self.at = min(order, key=self.ready.__getitem__)
        return max(0.0, self.ready[self.at] - now)

    def __str__(self) -> str:
        return ", ".join(map(redacted, self.servers))


class Calls:
    """The servers of a client, and the calls to them."""

    def __init__(self, servers: Iterable[str], *, stale: bool = False) -> None:
        self.servers = [arguments.base(server) for server in servers]
        if not self.servers:
            raise ValueError("name at least one server, such as http://prod-api:8080")
        # The server that a new call tries first. Threads may race for it without harm.
        self.first = 0
        self._clock = ServerClock()
        self._stale = stale
        self.stale_since: datetime | None = None
        """If a read was stale: the time after which the latest such read may lack events."""

    def _read_parameters(self) -> dict[str, str]:
        """The parameters that every read has."""
        return {"stale": "true"} if self._stale else {}

    def _default_validity(self) -> int:
        """The `Valid-Until` of a payload that is first sent now."""
        return self._clock.now_ms() + int(VALID * 1000)

    def _set_clock(self, refused: Request) -> Call[bool]:
        """Asks for the time with a request that can store nothing. Returns whether it got one.

        The route is that of the refused request, because the token may permit no other.
        """
        headers = {"Content-Type": refused.options["headers"]["Content-Type"], "Valid-Until": "0"}
        options = {"params": refused.options["params"], "headers": headers}
        try:
            yield from self._ask(Request("POST", refused.url, options), lambda _: None, 0)
        except (Refused, Unreachable) as error:
            return isinstance(error, Refused) and self._clock.set_from(error.problem)
        return False

    def _may_renew(
        self, request: Request, problem: Problem, valid_until: int, began: float
    ) -> Call[bool]:
        """Corrects the clock after a refusal. Returns whether no attempt can have been accepted."""
        if not refuses_validity(problem):
            return False
        if not (self._clock.set_from(problem) or (yield from self._set_clock(request))):
            return False
        return (
            request.arrivals == 1
            or self._clock.is_too_early(valid_until)
            or self._clock.was_expired(valid_until, began)
        )

    def _write(self, request: Request, parse: Parser[T], valid_until: int | None) -> Call[T]:
        """Sends a request with the caller's `Valid-Until`, or with one by the server's clock."""
        headers, began = request.options["headers"], time.monotonic()

        def stamp() -> float:
            stamped = self._default_validity() if valid_until is None else valid_until
            headers["Valid-Until"] = str(stamped)
            return self._clock.deadline(stamped)

        if valid_until is not None:
            return (yield from self._ask(request, parse, stamp()))
        try:
            return (yield from self._ask(request, parse, stamp(), stamp))
        except Refused as refused:
            stamped = int(headers["Valid-Until"])
            if not (yield from self._may_renew(request, refused.problem, stamped, began)):
                raise
        return (yield from self._ask(request, parse, stamp(), stamp))

    def _submit(
        self, data: object, topic: object, idempotency_key: object, valid_until: object
    ) -> Call[PayloadStatus]:
        key = arguments.hex_key("idempotency_key", idempotency_key)
        until = arguments.milliseconds("valid_until", valid_until)
        if key is not None and until is None:
            raise ValueError("pass valid_until with idempotency_key, the same two in every retry")
        key = key or arguments.random_key()
        headers = {"Content-Type": "application/octet-stream", "Idempotency-Key": key}
        options = upload(arguments.payload_bytes(data), headers, arguments.text("topic", topic))
        request = Request("POST", "/v1/payloads", options)
        try:
            return cast(PayloadStatus, (yield from self._write(request, PAYLOAD_STATUS, until)))
        except (Refused, Unreachable) as error:
            if isinstance(error, Unreachable) or error.problem["status"] not in JUDGEMENTS:
                # Under another key the same bytes might execute twice.
                error.add_note(
                    f"submit the same bytes again with idempotency_key={key!r} and "
                    f"valid_until={headers['Valid-Until']}: they execute at most once"
                )
            raise

    def _submit_batch(
        self,
        payloads: Iterable[BatchedPayload],
        topic: object,
        idempotency_key: object,
        valid_until: object,
    ) -> Call[list[BatchAnswer]]:
        default_topic = arguments.text("topic", topic)
        key = arguments.hex_key("idempotency_key", idempotency_key)
        until = arguments.milliseconds("valid_until", valid_until)
        if key is not None and until is None:
            raise ValueError("pass valid_until with idempotency_key, the same two in every retry")
        results: list[BatchAnswer] = []
        for part in arguments.parts(arguments.batch(payloads, default_topic, key, until)):
            results += yield from self._submit_part(part, default_topic)
        return results

    def _submit_part(
        self, payloads: list[BatchedPayload], topic: str | None, renews: bool = True
    ) -> Call[list[BatchAnswer]]:
        """Submits payloads that one request takes. Their validity begins only now."""
        unstamped = [at for at, payload in enumerate(payloads) if payload.get("validUntil") is None]
        began = time.monotonic()
        for payload in payloads:
            if payload.get("idempotencyKey") is None:
                payload["idempotencyKey"] = arguments.random_key()
        newest: dict[int, BatchAnswer] = {}
        left = list(range(len(payloads)))
        request = Request("POST", "/v1/payloads:batch", {})

        def encode() -> float:
            batch = [arguments.on_wire(payloads[index], topic) for index in left]
            content = json.dumps({"payloads": batch}).encode()
            request.options = upload(content, {"Content-Type": "application/json"})
            latest = max((payload["validUntil"] or 0 for payload in batch), default=0)
            return self._clock.deadline(latest)

        def stamp() -> float:
            until = self._default_validity()
            for index in unstamped:
                payloads[index]["validUntil"] = until
            return encode()

        def is_complete(results: object) -> bool:
            return isinstance(results, list) and len(results) == len(left)

        parse = document("answers", is_complete)
        end, restamp = stamp(), stamp if unstamped else None
        while True:
            try:
                body = yield from self._ask(request, parse, end, restamp, accepted=bool(newest))
            except Refused, Unreachable:
                if not newest:
                    raise
                break
            results = dict(zip(left, body["answers"], strict=True))
            for index, one in results.items():
                # A server that accepted a payload says more than one that is unavailable now.
                if not is_passing(one["status"]) or newest.get(index, one)["status"] != 202:
                    newest[index] = one
            left = [
                index
                for index, one in results.items()
                if one["status"] == 202 or is_passing(one["status"])
            ]
            end, restamp = encode(), None
            if not left or time.monotonic() >= end:
                break
            self.first += 1
            yield PAUSE
        refused = [index for index in unstamped if refuses_validity(newest[index].get("problem"))]
        if refused and renews:
            again = [payloads[index] for index in refused]
            problem = cast(Problem, newest[refused[0]]["problem"])
            until = cast(int, again[0]["validUntil"])
            if (yield from self._may_renew(request, problem, until, began)):
                for payload in again:
                    del payload["validUntil"]
                renewed = yield from self._submit_part(again, topic, renews=False)
                newest.update(zip(refused, renewed, strict=True))
        return [newest[index] for index in range(len(payloads))]

    def _about(self, what: str, id: str, parse: Parser[T], form: str | None = None) -> Call[T]:
        """What a server knows about a payload, even if it learns that only now."""
        path = f"/v1/{what}/{quote(id, safe='')}"
        begin = time.monotonic()
        limits = {"receipt_not_ready": PATIENCE, "unknown_payload": BEHIND}
        while True:
            try:
                return (yield from self._get(path, parse, form=form))
            except Refused as refused:
                if time.monotonic() >= begin + limits.get(refused.problem["code"], 0):
                    raise
            # Another server may hold older or newer records.
            self.first += 1
            yield min(PAUSE, (time.monotonic() - begin) / 2)

    def _get(self, path: str, parse: Parser[T], start: int | None = None, **query: Any) -> Call[T]:
        arguments.text("topic", query.get("topic"))
        params = {name: one for name, one in (query | {"from": start}).items() if one is not None}
        params |= self._read_parameters()
        options = {"params": params, "headers": {"Accept": "application/json"}}

        def parse_and_warn(response: httpx.Response) -> T:
            result = parse(response)
            if since := stale_since(response):
                warn_of_stale_read(since)
            return result

        return self._ask(Request("GET", path, options), parse_and_warn, time.monotonic() + PATIENCE)

    def _ask(
        self,
        request: Request,
        parse: Parser[T],
        end: float,
        restamp: Callable[[], float] | None = None,
        *,
        accepted: bool = False,
    ) -> Call[T]:
        """Tries one server after the other until a response will not change, or until `end`.

        Each server is tried once, even if that takes longer. While a rate limit has stopped every
        attempt, no payload can have executed, so `restamp` may renew their validity. A submission
        waits out a rate limit beyond `end` if it can be restamped or was `accepted`.
        """
        rotation = Rotation(self.servers, self.first)
        pending: list[T] = []
        failure: Refused | Unreachable | None = None
        foreign: set[str] = set()
        tries, restamped = 0, end
        is_endless, warn_at = end == math.inf, time.monotonic() + PATIENCE
        while True:
            server = rotation.server
            response = yield Request(request.method, server + request.url, request.options)
            backoff, limited = 0.0, False
            request.arrivals += not isinstance(response, UNSENT)
            if not isinstance(response, httpx.Response):
                if not isinstance(failure, Refused):
                    failure = Unreachable(f"no server of {rotation} responds: {response}")
                    failure.__cause__ = response
            elif response.is_success:
                try:
                    result = parse(response)
                except ValueError:
                    foreign.add(server)
                    failure = unexpected(server, response)
                else:
                    if request.method == "GET" or response.status_code != 202:
                        self.first = rotation.at
                        self.stale_since = stale_since(response) or self.stale_since
                        return result
                    pending, accepted = [result], True
            else:
                failure = Refused(problem_of(response))
                if not is_passing(response.status_code):
                    raise failure
                backoff = retry_after(response)
                limited = response.status_code == 429 and failure.problem["code"] == "rate_limited"
            if limited:
                request.arrivals -= 1
            else:
                end, restamp = restamped, None
            tries += 1
            delay, now = rotation.advance(backoff), time.monotonic()
            self.first, request.delay = rotation.at, delay
            if is_endless and now + delay >= warn_at:
                LOGGER.warning("waiting for a server: %s", failure)
                warn_at = math.inf
            is_worth_it = limited and delay <= LONGEST_WAIT and (accepted or restamp is not None)
            if (
                (foreign.issuperset(self.servers) and not is_endless)
                or (now >= end and tries >= len(self.servers))
                or (delay > 2 * PAUSE and now + delay > end and not is_worth_it)
            ):
                break
            yield delay
            if restamp is not None:
                restamped = restamp()
        # A server that accepted a payload says more than one that is unavailable now.
        if failure is None or pending:
            return pending[0]
        raise failure


class Follower:
    """The position of a stream, across its connections."""

    def __init__(self, calls: Calls, start: int, topic: str | None, chain: str | None) -> None:
        self.rotation = Rotation(calls.servers, calls.first)
        self.next, self.topic = start, arguments.text("topic", topic)
        self.chain = arguments.text("chain", chain)
        # The chain that has taken the place of that of `last`, until it has sent a record.
        self.successor: str | None = None
        self.last: RecordView | None = None
        self.heard = time.monotonic()
        self.foreign: set[str] = set()
        self.response: httpx.Response | None = None
        self.text = ""
        self.is_open = self.has_opened = False

    def request(self) -> tuple[str, dict[str, str]]:
        """The URL and the query of the next connection."""
        self.response, self.text, self.is_open = None, "", False
        # The last record comes once more, to be compared. No server can tell that its own chain was
        # rolled back.
        again = self.last is not None and self.last["sequence"] == self.next - 1
        query = {"from": str(self.next - again), "topic": self.topic, "chain": self.chain}
        given = {name: value for name, value in query.items() if value is not None}
        return f"{self.rotation.server}/v1/stream", given

    def begin(self, response: httpx.Response) -> None:
        """Takes a response. The body of an error must have been read."""
        self.response = response
        self.is_open = response.is_success and media_type(response) == "text/event-stream"
        if not response.is_success and not is_passing(response.status_code):
            refused = Refused(problem_of(response))
            if (restored := restore_of(refused)) is None:
                raise refused
            self.next, self.chain, self.last = restored.start, restored.chain, None
            warnings.warn(restored, stacklevel=3)
        served = response.headers.get(CHAIN_HEADER)
        if served and self.chain not in (None, served):
            self.successor = served
        self.chain = served or self.chain
        # The timeout for the headers is not the one for the pause between events.
        response.request.extensions["timeout"]["read"] = SILENCE

    def feed(self, text: str) -> Iterator[RecordView]:
        """The new records that this part of the body completes."""
        whole, end, self.text = (self.text + text).rpartition("\n\n")
        for name, id, data in events(lines(iter([whole + end]))):
            if name == "end" or not id.isdecimal():
                continue
            self.next = int(id) + 1
            if not data:
                continue
            record = cast(RecordView, json.loads(data))
            successor, self.successor = self.successor, None
            if self.last is not None and record["sequence"] == self.last["sequence"]:
                if record["chainHash"] == self.last["chainHash"]:
                    continue
                if successor is None:
                    raise OtherHistory(
                        f"record {self.next - 1} is another one than before; begin again with a "
                        "record that you know"
                    )
                # The server has confirmed the records before this one.
                warnings.warn(ChainRestored(successor, record["sequence"]), stacklevel=3)
            self.last = record
            yield record

    def backoff(self) -> float:
        """The seconds until the next connection. Only a stream that never opened gives up."""
        response, server, now = self.response, self.rotation.server, time.monotonic()
        delay = self.rotation.advance(0.0 if response is None else retry_after(response))
        if self.is_open:
            self.heard, self.has_opened = now, True
        if self.has_opened:
            if now + delay > self.heard + PATIENCE:
                LOGGER.warning("waiting for a server of %s to resume the stream", self.rotation)
                self.heard = math.inf
            return max(delay, PAUSE)
        if response is not None and response.is_success:
            self.foreign.add(server)
            if self.foreign.issuperset(self.rotation.servers):
                raise unexpected(server, response)
        if response is not None and delay > LONGEST_WAIT:
            raise Refused(problem_of(response))
        if now > self.heard + PATIENCE:
            raise Unreachable(f"no server of {self.rotation} opens a stream")
        return max(delay, PAUSE)
