"""Writes from a host whose clock is wrong."""

import asyncio
import os
import time

import httpx
import pytest
from cretoai import AsyncClient, Client, Refused

SERVERS = os.environ.get("CRETO_SERVERS", "").split()[:2]


@pytest.mark.skipif(not SERVERS, reason="CRETO_SERVERS names no server")
@pytest.mark.parametrize("skew", [25, 3600, -3600])
def test_each_write_executes_once(skew: int, monkeypatch: pytest.MonkeyPatch) -> None:
    topic, real = f"python-skew-{time.time_ns()}", time.time
    monkeypatch.setattr(time, "time", lambda: real() + skew)
    with Client(*SERVERS) as ledger:
        assert ledger.submit("a")["status"] == "final"
    with Client(*SERVERS) as ledger:
        results = ledger.submit_batch([{"data": "YQ=="}, {"data": "YQ=="}])
        assert [result["status"] for result in results] == [200, 200]

    async def run() -> None:
        async with AsyncClient(*SERVERS) as ledger:
            statuses = await asyncio.gather(*(ledger.submit("a") for _ in range(5)))
            assert {status["status"] for status in statuses} == {"final"}

    asyncio.run(run())
    with Client(*SERVERS) as ledger:
        ids = [ledger.log(number, topic) for number in range(2)]
        assert [entry.id for entry in ledger.search(topic=topic)] == ids


def refusing(lost: int, ahead_ms: int) -> tuple[Client, list[int]]:
    """A client whose server loses some responses and then refuses, and each `Valid-Until`."""
    stamps: list[int] = []

    def respond(request: httpx.Request) -> httpx.Response:
        stamps.append(int(request.headers["Valid-Until"]))
        if len(stamps) <= lost:
            raise httpx.ReadError("reset")
        detail = f"by the validators' clocks it is {stamps[0] - ahead_ms}"
        return httpx.Response(400, json={"field": "Valid-Until", "detail": detail})

    client = Client("http://127.0.0.1")
    client.http = httpx.Client(transport=httpx.MockTransport(respond))
    return client, stamps


@pytest.mark.parametrize(
    ("lost", "ahead_ms", "valid_until", "distinct"),
    [
        (0, -1, None, 2),
        (1, -1, None, 1),
        (1, 45_001, None, 1),
        (1, 3_600_000, None, 2),
        (1, -3_600_000, None, 2),
        (0, 3_600_000, 2_000_000_000_000, 1),
    ],
)
def test_validity_changes_only_if_it_is_the_default_and_cannot_have_been_accepted(
    lost: int, ahead_ms: int, valid_until: int | None, distinct: int
) -> None:
    client, stamps = refusing(lost, ahead_ms)
    with pytest.raises(Refused):
        client.log({}, "orders", valid_until=valid_until)
    assert len(set(stamps)) == distinct
