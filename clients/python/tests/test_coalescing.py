"""Concurrent submissions share batch requests, and each keeps its own result."""

import asyncio
import json
import os
import pickle
import threading
from base64 import b64decode, b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

import pytest
from cretoai import AsyncClient, Client, Refused, _coalescing


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Ledger

    def do_POST(self) -> None:
        body, url = self.rfile.read(int(self.headers["Content-Length"])), urlsplit(self.path)
        if url.path.startswith("/v1/intake"):
            status, document = self.intake(url.path, dict(parse_qsl(url.query)), body)
        elif url.path.endswith(":batch"):
            payloads = json.loads(body)["payloads"]
            self.server.batches.append((self.headers["Authorization"], payloads))
            status, document = self.server.batch_status, {}
            if status == 200:
                results = map(self.server.result, payloads)
                document["answers"] = [
                    {"status": code, "payload" if code < 300 else "problem": one}
                    for code, one in results
                ]
        else:
            payload = {
                "data": b64encode(body).decode(),
                "idempotencyKey": self.headers["Idempotency-Key"],
                "validUntil": int(self.headers["Valid-Until"]),
            }
            topic = {name: value for name, value in parse_qsl(url.query) if name == "topic"}
            status, document = self.server.result(payload | topic)
        content = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def intake(self, path: str, query: dict[str, str], body: bytes) -> tuple[int, Any]:
        """The id of an entry is its topic and its request's body."""

        def result(topic: str, data: str) -> tuple[int, Any]:
            status, problem = self.server.result({"data": data})
            stored = {"entries": 1, "ids": [f"{topic} {b64decode(data).decode()}"]}
            return status, stored if status == 200 else problem

        if not path.endswith(":batch"):
            return result(unquote(path.rpartition("/")[2]), b64encode(body).decode())
        if self.server.batch_status != 200:
            return self.server.batch_status, {}

        requests = json.loads(body)["requests"]
        self.server.batches.append((self.headers["Authorization"], requests))
        results = [result(query["topic"], request["data"]) for request in requests]
        answers = [{"status": n, "result" if n == 200 else "problem": one} for n, one in results]
        return 200, {"answers": answers}


class Ledger(ThreadingHTTPServer):
    """A server whose result for a payload depends on its data."""

    request_queue_size = 128
    batch_status = 200

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.batches: list[tuple[str | None, list[Any]]] = []
        self.seen: dict[bytes, list[Any]] = {}
        self.stuck, self.release = threading.Event(), threading.Event()

    def result(self, payload: Any) -> tuple[int, Any]:
        data = b64decode(payload["data"])
        self.seen.setdefault(data, []).append(payload)
        if data == b"stuck":
            self.stuck.set()
            self.release.wait(20)
        if data in (b"", b"forbidden"):
            return 403 if data else 400, {"code": data.decode() or "empty", "detail": "no"}
        if data == b"limited" and len(self.seen[data]) <= 2:
            return 429, {"code": "rate_limited", "detail": "no"}
        if data == b"pending" and len(self.seen[data]) == 1:
            return 202, payload | {"status": "pending"}
        return 200, payload | {"status": "final"}


@pytest.fixture
def ledger(monkeypatch: pytest.MonkeyPatch) -> Iterator[Ledger]:
    # Long enough for all calls of a test to begin on a busy machine.
    monkeypatch.setattr(_coalescing, "LINGER", 0.2)
    monkeypatch.setattr(_coalescing, "MAX_LINGER", 0.2)
    with Ledger() as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.release.set()
        server.shutdown()


def submit_all(url: str, data: list[bytes], **options: Any) -> list[Any]:
    async def main() -> list[Any]:
        async with AsyncClient(url, **options) as client:
            calls = [client.submit(one, topic=f"t{n}") for n, one in enumerate(data)]
            return await asyncio.gather(*calls, return_exceptions=True)

    return asyncio.run(main())


def test_equal_calls_share_a_batch_and_stay_separate(ledger: Ledger) -> None:
    results = submit_all(ledger.url, [b"equal"] * 10)
    assert [result["topic"] for result in results] == [f"t{n}" for n in range(10)]
    assert len({result["idempotencyKey"] for result in results}) == 10
    assert [len(payloads) for _, payloads in ledger.batches] == [9]


def test_errors_and_retries_affect_only_their_own_call(ledger: Ledger) -> None:
    results = submit_all(ledger.url, [b"first", b"forbidden", b"", b"pending", b"last"])
    words = [one.problem["code"] if isinstance(one, Refused) else one["status"] for one in results]
    assert words == ["final", "forbidden", "empty", "final", "final"]
    first, retry = ledger.seen[b"pending"]
    assert first == retry
    assert len(ledger.seen[b"last"]) == 1


def test_missing_batch_route_falls_back_to_single_requests(ledger: Ledger) -> None:
    ledger.batch_status = 404
    assert all(result["status"] == "final" for result in submit_all(ledger.url, [b"a"] * 5))
    assert len(ledger.batches) == 1


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_batch_with_unknown_outcome_is_retried_with_the_same_validity(
    ledger: Ledger, monkeypatch: pytest.MonkeyPatch, is_interrupted: bool
) -> None:
    send_batch = AsyncClient._send_batch

    async def interrupted(client: AsyncClient, batch: Any) -> None:
        await send_batch(client, batch)
        raise RuntimeError

    if is_interrupted:
        monkeypatch.setattr(AsyncClient, "_send_batch", interrupted)
    else:
        ledger.batch_status = 203
    results = submit_all(ledger.url, [b"first", b"limited", b"last"])
    [(_, [batched, _])] = ledger.batches
    assert results[1] == batched | {"status": "final"}


def test_coalescing_can_be_turned_off(ledger: Ledger) -> None:
    assert len(submit_all(ledger.url, [b"a"] * 5, coalesce=False)) == len(ledger.seen[b"a"])
    copy = pickle.loads(pickle.dumps(Client(ledger.url, coalesce=False)))
    with ThreadPoolExecutor(5) as pool:
        list(pool.map(copy.submit, [b"a"] * 5))
    assert not ledger.batches


def test_cancelled_call_is_not_sent_and_its_batch_leaves(ledger: Ledger) -> None:
    async def main() -> None:
        async with AsyncClient(ledger.url) as client:
            data = [b"first", b"cancelled", b"a", b"b"]
            tasks = [asyncio.create_task(client.submit(one)) for one in data]
            await asyncio.sleep(0)
            tasks.pop(1).cancel()
            await asyncio.gather(*tasks)

    asyncio.run(main())
    assert set(ledger.seen) == {b"first", b"a", b"b"}
    assert len(ledger.batches) == 1


def test_calls_with_different_tokens_share_no_batch(ledger: Ledger) -> None:
    tenant: ContextVar[str] = ContextVar("tenant")

    async def main() -> None:
        async with AsyncClient(ledger.url, token=tenant.get) as client:

            async def submit(name: str) -> None:
                tenant.set(name)
                await client.submit(name)

            await asyncio.gather(*map(submit, "ab" * 4))

    asyncio.run(main())
    sent = {token: {b64decode(one["data"]) for one in batch} for token, batch in ledger.batches}
    assert sent == {"Bearer a": {b"a"}, "Bearer b": {b"b"}}


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_threads_and_a_forked_child_pass_a_pending_request(ledger: Ledger) -> None:
    with Client(ledger.url) as client, ThreadPoolExecutor(9) as pool:
        stuck = pool.submit(client.submit, b"stuck")
        assert ledger.stuck.wait(20)
        calls = [pool.submit(client.submit, f"{n}") for n in range(8)]
        # The child inherits a lock that nobody will release.
        with client._coalescer.lock:
            if not (child := os.fork()):
                try:
                    os._exit(client.submit(b"child")["status"] != "final")
                finally:
                    os._exit(1)
        assert [b64decode(call.result()["data"]) for call in calls] == [b"%d" % n for n in range(8)]
        assert os.waitpid(child, 0)[1] == 0
        assert ledger.batches
        assert not stuck.done()
        ledger.release.set()
    assert all(len(payloads) == 1 for payloads in ledger.seen.values())


def log_all(url: str, calls: list[tuple[Any, str, str | None]]) -> list[Any]:
    async def main() -> list[Any]:
        async with AsyncClient(url) as client:
            logs = [client.log(event, topic, subject=subject) for event, topic, subject in calls]
            return await asyncio.gather(*logs, return_exceptions=True)

    return asyncio.run(main())


def test_logs_of_a_topic_share_a_batch_and_keep_their_own_results(ledger: Ledger) -> None:
    events = [{"n": 1}, {"n": 2}, b"forbidden", b"bytes"]
    calls = [(event, "a/b", "order" if event == b"bytes" else None) for event in events]
    results = log_all(ledger.url, [*calls, ({"n": 3}, "other", None)])

    words = [one.problem["code"] if isinstance(one, Refused) else one for one in results]
    assert words == ['a/b [{"n":1}]', 'a/b [{"n":2}]', "forbidden", "a/b bytes", 'other [{"n":3}]']
    [(_, requests)] = ledger.batches
    kinds = [(one["contentType"].split("/")[1], one["subject"]) for one in requests]
    assert kinds == [("json", None), ("octet-stream", None), ("octet-stream", "order")]
    assert len({one["idempotencyKey"] for one in requests}) == 3


def test_logs_go_alone_to_a_server_without_their_batch_route(ledger: Ledger) -> None:
    ledger.batch_status = 404
    results = log_all(ledger.url, [(number, "t", None) for number in range(4)])
    assert results == [f"t [{number}]" for number in range(4)]
    assert [len(attempts) for attempts in ledger.seen.values()] == [1] * 4


def test_submissions_stay_coalesced_if_only_logs_lack_their_batch_route(ledger: Ledger) -> None:
    async def main() -> None:
        async with AsyncClient(ledger.url) as client:
            ledger.batch_status = 404
            await asyncio.gather(*(client.log(number, "t") for number in range(4)))
            ledger.batch_status = 200
            await asyncio.gather(*(client.submit(b"%d" % number) for number in range(4)))

    asyncio.run(main())
    assert ledger.batches
