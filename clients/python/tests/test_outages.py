"""`follow` and `stream` through outages that are longer than any other call waits."""

import asyncio
from typing import Any

import httpx
import pytest
from cretoai import AsyncClient, Client, Refused, Unreachable


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ["_calls.PATIENCE", "_events.PATIENCE", "_calls.PAUSE"]:
        monkeypatch.setattr(f"cretoai.{name}", 0)


def outage() -> list[httpx.Response | None]:
    return [None, httpx.Response(503), httpx.Response(200, html="maintenance"), None]


def scripted(*responses: httpx.Response | None) -> httpx.MockTransport:
    left = list(responses)

    def respond(request: httpx.Request) -> httpx.Response:
        if response := left.pop(0):
            return response
        raise httpx.ConnectError("refused")

    return httpx.MockTransport(respond)


def page(sequence: int, **more: Any) -> httpx.Response:
    entry = {"id": str(sequence), "sequence": sequence, "index": 0, "timeMs": 1, "topic": "t"}
    body = {"entries": [entry | more], "complete": True, "from": sequence, "to": sequence}
    return httpx.Response(200, json=body)


def two_entries() -> httpx.MockTransport:
    event = httpx.Response(200, text="large", headers={"content-type": "application/octet-stream"})
    return scripted(page(1), *outage(), page(2, parts=2), *outage(), event, httpx.Response(401))


def client_of(transport: httpx.MockTransport) -> Client:
    client = Client("http://127.0.0.1")
    client.http = httpx.Client(transport=transport)
    return client


def test_follow_warns_and_resumes_but_raises_a_refusal(caplog: pytest.LogCaptureFixture) -> None:
    entries = client_of(two_entries()).follow(since="1h")
    assert (next(entries).id, next(entries).data) == ("1", b"large")
    assert [record.levelname for record in caplog.records] == ["WARNING"] * 2
    with pytest.raises(Refused):
        next(entries)


def test_async_follow_resumes() -> None:
    async def run() -> None:
        client = AsyncClient("http://127.0.0.1")
        client.http = httpx.AsyncClient(transport=two_entries())
        entries = client.follow(since="1h")
        assert [(await anext(entries)).id for _ in range(2)] == ["1", "2"]

    asyncio.run(run())


def test_stream_resumes() -> None:
    def stream(sequence: int) -> httpx.Response:
        text = f'id: {sequence}\nevent: record\ndata: {{"sequence":{sequence}}}\n\n'
        return httpx.Response(200, text=text, headers={"content-type": "text/event-stream"})

    records = client_of(scripted(stream(1), *outage(), stream(2))).stream(1)
    assert [next(records)["sequence"] for _ in range(2)] == [1, 2]


def test_follow_does_not_begin_at_the_sequence_of_a_starting_server() -> None:
    starting = httpx.Response(200, json={"sequence": 0, "ready": False})
    assert next(client_of(scripted(starting, page(7), page(8))).follow()).id == "8"


def test_follow_of_a_wrong_address_fails() -> None:
    with pytest.raises(Unreachable):
        next(client_of(scripted(None)).follow(since="1h"))
