"""The client with wrong arguments, proxies, rate limits, threads, processes and asyncio."""

import asyncio
import json
import logging
import os
import pickle
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path
from typing import Any
from uuid import UUID

import httpx
import pytest
from cretoai import AsyncClient, Client, LedgerHandler, Refused, UnexpectedResponse, Unreachable

Respond = Callable[[httpx.Request], httpx.Response]
FINAL = {"status": "final"}
LIMITED = {"code": "rate_limited", "detail": "too many requests"}


class Clock:
    """A clock that only sleeping advances."""

    now = 1_767_225_600.0

    def sleep(self, seconds: float) -> None:
        self.now += seconds


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(time, "time", lambda: clock.now)
    monkeypatch.setattr(time, "monotonic", lambda: clock.now)
    monkeypatch.setattr(time, "sleep", clock.sleep)
    return clock


class Handler(BaseHTTPRequestHandler):
    """Echoes what it knows of a request. Its streams have one record, and then stay quiet."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        seen = {"path": self.path, "port": self.client_address[1], "keyFingerprint": ""}
        body = json.dumps(seen | {"sequence": 7, "token": self.headers["Authorization"]})
        self.send_response(200)
        if "/v1/stream" in self.path:
            self.send_header("Content-Type", "text/event-stream")
            body = f"id: 7\nevent: record\ndata: {body}\n\n"
        else:
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


@pytest.fixture
def server() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as http:
        threading.Thread(target=http.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{http.server_port}"
        http.shutdown()


def mocked(respond: Respond, *servers: str, **options: Any) -> Any:
    ledger = Client(*servers or ["http://ledger.test"], **options)
    ledger.http = httpx.Client(transport=httpx.MockTransport(respond))
    return ledger


def recording(sent: list[httpx.Request]) -> Respond:
    def respond(request: httpx.Request) -> httpx.Response:
        sent.append(request)
        if not request.url.path.endswith(":batch"):
            return httpx.Response(200, json=FINAL)
        batch = json.loads(request.content)["payloads"]
        return httpx.Response(200, json={"answers": [{"status": 200, "payload": p} for p in batch]})

    return respond


def keys(results: list[Any]) -> list[str]:
    return [result["payload"]["idempotencyKey"] for result in results]


def test_tls_handshake_may_outlast_the_connect_timeout() -> None:
    pem = Path(__file__).parents[3] / "crates/client/tests/certificates/server.pem"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem, pem.with_suffix(".key"))
    context.sni_callback = lambda *_: time.sleep(1.5)
    trusted = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusted.load_verify_locations(pem)

    async def run(url: str) -> None:
        with Client(url, verify=trusted) as blocking:
            assert (await asyncio.to_thread(blocking.status))["sequence"] == 7
        async with AsyncClient(url, verify=trusted) as ledger:
            assert (await ledger.status())["sequence"] == 7

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as http:
        http.socket = context.wrap_socket(http.socket, server_side=True)
        threading.Thread(target=http.serve_forever, args=[0.01], daemon=True).start()
        try:
            asyncio.run(run(f"https://127.0.0.1:{http.server_port}"))
        finally:
            http.shutdown()


def test_handler_overrides_the_subject_only_if_the_record_has_one() -> None:
    queries: list[bytes] = []

    def respond(request: httpx.Request) -> httpx.Response:
        queries.append(request.url.query)
        return httpx.Response(200, json={"entries": 1, "ids": ["1"]})

    handler = LedgerHandler(mocked(respond), "orders", spool=None)
    for subject in (7, "", None):
        handler.handle(logging.makeLogRecord({"name": "shop", "subject": subject}))
    assert queries == [b"ids=true&subject=7&overrideSubject=true", b"ids=true", b"ids=true"]


def test_wrong_types_raise_before_anything_is_sent() -> None:
    sent: list[httpx.Request] = []
    ledger = mocked(recording(sent))
    for data in [4711, None, {"a": 1}, [1, 2]]:
        with pytest.raises(TypeError, match="data"):
            ledger.submit(data)
    for options in [{"topic": b"a"}, {"valid_until": 1.5}, {"idempotency_key": 7}]:
        with pytest.raises(TypeError, match=next(iter(options))):
            ledger.submit(b"a", **options)
    for last in [b"a", {"data": b"a"}, {"data": "YQ==", "topics": "a"}, {"data": "", "topic": 1}]:
        with pytest.raises(TypeError, match=r"payloads\[300\]"):
            ledger.submit_batch([{"data": "YQ=="}] * 300 + [last])
    assert not sent
    for data in [bytearray(b"a"), memoryview(b"a"), "a"]:
        ledger.submit(data)
    assert [request.content for request in sent] == [b"a"] * 3


def test_repeated_dict_gives_separate_payloads_that_a_retry_keeps() -> None:
    ledger = mocked(recording([]))
    payloads = [{"data": "aGk="}] * 3
    first = keys(ledger.submit_batch(payloads))
    assert len(set(first)) == 3
    assert keys(ledger.submit_batch(payloads)) == first
    assert len(set(keys(ledger.submit_batch({"data": "aGk="} for _ in range(3))))) == 3


def test_batch_options_derive_the_keys_that_a_server_does() -> None:
    payloads = [{"data": "YQ=="}, {"data": "YQ=="}, {"data": "YQ==", "topic": "own"}]
    results = mocked(recording([])).submit_batch(
        payloads, topic="orders", idempotency_key="abc", valid_until=5
    )
    key = "6437b3ac38465133ffb63b75273a8db5"
    assert keys(results) == [key, "47b1ba3f45c4c234d71acd047b6a26d9", key]
    assert [result["payload"]["topic"] for result in results] == ["orders", "orders", "own"]
    assert payloads[0] == {"data": "YQ=="}


def test_uuid_key_is_sent_as_its_digits() -> None:
    sent: list[httpx.Request] = []
    key = UUID("8e03978e-40d5-43e8-bc93-6894a57f9324")
    for form in [key, str(key).upper()]:
        mocked(recording(sent)).submit(b"a", idempotency_key=form, valid_until=5)
    assert {request.headers["idempotency-key"] for request in sent} == {key.hex}


@pytest.mark.parametrize("body", [{"html": "<p>Sign in"}, {"json": {"status": "ok"}}, {"text": ""}])
def test_foreign_success_is_never_a_result(body: dict[str, Any]) -> None:
    ledger = mocked(lambda _: httpx.Response(200, **body))
    calls: list[Callable[[], object]] = [
        lambda: ledger.submit(b"a"),
        lambda: ledger.submit_batch([{"data": "YQ=="}]),
        lambda: ledger.receipt("aa"),
        lambda: ledger.evidence_file(0),
        lambda: next(ledger.stream(1)),
        ledger.genesis,
        ledger.status,
        ledger.records,
    ]
    for call in calls:
        with pytest.raises(UnexpectedResponse):
            call()


def test_errors_name_a_redirect_target_and_no_password(clock: Clock) -> None:
    moved = httpx.Response(301, headers={"location": "https://new.test/v1?code=secret"})
    with pytest.raises(Refused, match="https://new.test/v1;"):
        mocked(lambda _: moved).submit(b"a")

    def fail(_: httpx.Request) -> httpx.Response:
        raise httpx.ConnectError("refused")

    with pytest.raises(Unreachable, match=r"of https://\*\*\*@ledger.test responds"):
        mocked(fail, "https://u:secret@ledger.test").status()


def test_rate_limit_is_waited_out_and_only_unsent_payloads_are_restamped(clock: Clock) -> None:
    limited = httpx.Response(429, json=LIMITED, headers={"retry-after": "50"})
    pending = httpx.Response(202, json={"status": "pending"})
    responses = [limited, pending, limited, httpx.Response(200, json=FINAL)]
    begin, sent = clock.now, []

    def respond(request: httpx.Request) -> httpx.Response:
        until = int(request.headers["valid-until"]) / 1000
        sent.append((round(clock.now - begin), round(until - begin)))
        return responses.pop(0)

    assert mocked(respond).submit(b"a") == FINAL
    assert sent == [(0, 30), (50, 80), (50, 80), (100, 80)]


def test_rate_limited_batch_still_learns_its_outcomes(clock: Clock) -> None:
    def results(status: int) -> httpx.Response:
        return httpx.Response(200, json={"answers": [{"status": status}]})

    limited = httpx.Response(429, json=LIMITED, headers={"retry-after": "50"})
    responses = [limited, results(202), limited, results(200)]
    ledger = mocked(lambda _: responses.pop(0))
    assert ledger.submit_batch([{"data": "YQ=="}]) == [{"status": 200}]


def test_retry_after_beyond_the_deadline_fails_without_a_retry(clock: Clock) -> None:
    responses = [httpx.Response(429, json=LIMITED, headers={"retry-after": "3600"})]
    with pytest.raises(Refused, match="too many"):
        mocked(lambda _: responses.pop()).status()


def test_token_function_is_called_for_each_request(server: str) -> None:
    numbers = count()
    with Client(server, token=lambda: f"t{next(numbers)}\n") as ledger:
        seen: list[Any] = [ledger.status(), next(ledger.stream(7))]
    assert [one["token"] for one in seen] == ["Bearer t0", "Bearer t1"]


def test_proxy_is_used_except_for_loopback(server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("http_proxy", server)
    with Client("http://ledger.test/a") as remote, Client(server) as local:
        seen: list[Any] = [remote.status(), local.status()]
    assert [one["path"] for one in seen] == ["http://ledger.test/a/v1/status", "/v1/status"]


def test_close_ends_a_quiet_stream_in_another_thread(server: str) -> None:
    with ThreadPoolExecutor() as threads, Client(server) as ledger:
        stream = ledger.stream(7)
        next(stream)
        rest = threads.submit(list, stream)
        ledger.status()
        ledger.close()
        assert rest.result(timeout=20) == []


def test_forked_process_opens_its_own_connection(server: str) -> None:
    ledger: Any = Client(server)
    with ledger:
        port = ledger.status()["port"]
        if (child := os.fork()) == 0:
            try:
                os._exit(ledger.status()["port"] == port)
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
        assert ledger.status()["port"] == port


def test_client_and_errors_survive_pickling(server: str) -> None:
    with Client(server, token="t") as ledger, pickle.loads(pickle.dumps(ledger)) as copy:
        assert copy.status()["token"] == "Bearer t"
    with pytest.raises(Refused) as raised:
        mocked(lambda _: httpx.Response(401, json={"detail": "no"})).submit(b"a")
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.problem, error.__notes__) == (raised.value.problem, raised.value.__notes__)


def test_async_client_submits_and_its_stream_is_cancellable(server: str) -> None:
    async def token() -> str:
        return "t"

    async def use() -> None:
        async with AsyncClient(server, token=token) as ledger:
            stream = ledger.stream()
            record: Any = await anext(stream)
            assert (record["path"], record["token"]) == ("/v1/stream?from=8", "Bearer t")
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(stream), 0.05)
        async with AsyncClient(server) as ledger:
            ledger.http = httpx.AsyncClient(transport=httpx.MockTransport(recording([])))
            done: list[Any] = await asyncio.gather(*(ledger.submit(b"a") for _ in range(3)))
            assert done == [FINAL] * 3

    asyncio.run(use())
