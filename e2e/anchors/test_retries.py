"""Shippers retry unnamed requests through a gateway, while four nodes lose their quorum."""

import asyncio

import pytest
from conftest import BINARIES
from harness import request
from shippers import Fleet, FleetChain, ship_through_outage


@pytest.fixture(scope="module")
def chain(tmp_path_factory):
    flags = ["--intake-linger=lingering=1s"]
    chain = FleetChain(tmp_path_factory.mktemp("fleet"), "127.0.80.61", BINARIES, *flags)
    try:
        chain.start()
        yield chain
    finally:
        chain.stop()


def test_each_event_is_stored_once_through_an_outage_that_outlasts_its_payloads(chain):
    fleets = [Fleet(chain, topic, [chain.port]) for topic in ("audit", "lingering")]

    async def give_up_before_the_end():
        await asyncio.sleep(12)
        impatient = Fleet(chain, "abandoned", [chain.port], timeout=1)
        assert await impatient.attempt(0, chain.port, b"{}\n") == (0, 1)

    async def run():
        await asyncio.gather(ship_through_outage(chain, fleets, 13), give_up_before_the_end())

    asyncio.run(run())
    assert chain.stored("abandoned") == 0
    for fleet in fleets:
        assert fleet.statuses[503] >= 20
        assert chain.stored(fleet.topic) == fleet.acknowledged, fleet.topic


def test_equal_requests_that_each_get_a_200_are_separate_events(chain):
    fleet = Fleet(chain, "heartbeats", [chain.port])
    asyncio.run(fleet.drain(1, [b"alive\n"] * 3))
    assert chain.stored("heartbeats") == 3


def test_lingering_requests_of_many_tokens_share_a_record(chain):
    fleet = Fleet(chain, "lingering", [chain.port])
    before = max(chain.node_metric("cretoai_sequence"))
    asyncio.run(fleet.flush_at_random(30, 1, 2))
    url = f"http://{chain.host}:{chain.port}/v1/records?topic=lingering&from={int(before) + 1}"
    records = request("GET", url, {"Authorization": f"Bearer {chain.token}"}).json()["records"]
    assert max(len(record["payloads"]) for record in records) >= 10
