"""Shippers write to a ledger with the settings of production.yaml, also while it has no quorum."""

import asyncio
from itertools import pairwise

import pytest
from conftest import BINARIES
from harness import body_of, wait_for
from harness.production import manifest
from shippers import Fleet, FleetChain, ship_through_outage


@pytest.fixture(scope="module")
def chain(tmp_path_factory):
    chain = FleetChain(tmp_path_factory.mktemp("fleet"), "127.0.84", BINARIES)
    try:
        chain.start()
        yield chain
    finally:
        chain.stop()


def records_of(chain, send):
    """The records of the topic that the coroutine `send` causes."""
    before = max(chain.node_metric("cretoai_sequence"))
    asyncio.run(send)
    return chain.call("auditor", f"/v1/records?topic=audit&from={int(before) + 1}")["records"]


def test_each_event_is_stored_once_through_an_outage_that_outlasts_its_payloads(chain):
    gateway = chain.urls[:1]
    fleets = [Fleet(chain, "late", gateway, delay=60), Fleet(chain, "lingering", gateway)]

    async def give_up_before_the_end():
        await asyncio.sleep(12)
        impatient = Fleet(chain, "abandoned", gateway, timeout=1)
        assert await impatient.attempt(0, gateway[0], b"{}\n") == (0, 1)

    async def run():
        await asyncio.gather(ship_through_outage(chain, fleets, 13), give_up_before_the_end())

    asyncio.run(run())
    assert chain.stored("abandoned") == 0
    for fleet in fleets:
        assert fleet.statuses[503] >= 20
        assert chain.stored(fleet.subject) == fleet.acknowledged, fleet.subject


def test_equal_requests_that_each_get_a_200_are_separate_events(chain):
    fleet = Fleet(chain, "heartbeats", chain.urls[:1])
    asyncio.run(fleet.drain(1, [b"alive\n"] * 3))
    assert chain.stored("heartbeats") == 3


def test_lingering_requests_of_many_tokens_share_a_record(chain):
    records = records_of(chain, Fleet(chain, "lingering", chain.urls).flush_at_random(30, 1, 2))
    assert max(len(record["payloads"]) for record in records) >= 10


def test_sender_that_is_behind_gets_several_requests_through_in_one_period(chain):
    fleet = Fleet(chain, "behind", chain.urls, delay=10)

    def is_faster_than_lingering():
        records = records_of(chain, fleet.drain(1, [fleet.body(1) for _ in range(20)]))
        gaps = sorted(later["timeMs"] - earlier["timeMs"] for earlier, later in pairwise(records))
        # Another write, such as one of the access record, can cut a few periods short.
        return gaps[len(gaps) // 2] < chain.spec["api"]["intake"]["topics"][0]["lingerMs"] * 0.8

    # A busy host can slow one attempt down. Lingering slows each of them down.
    assert any(is_faster_than_lingering() for _ in range(3))


def test_scheduled_backup_and_history_reader_run_with_the_operators_settings(chain):
    chain.write_marker()
    assert chain.back_up()["sequence"] >= 1
    metrics = f"http://{chain.address('gateway-0')}:9090/metrics"
    wait_for("the reader", lambda: "\ncretoai_api_history_available 1" in body_of(metrics))


def test_only_a_field_of_the_manifest_can_be_scaled():
    assert manifest({"api.replicas": 9}, {})["spec"]["api"]["replicas"] == 9
    with pytest.raises(KeyError):
        manifest({"api.replica": 9}, {})
