"""The six validators of production.yaml lose each of three zones in turn, under a writer."""

import asyncio

from conftest import BINARIES
from harness.production import manifest
from shippers import Fleet, FleetChain


def test_writes_go_on_without_any_one_zone_and_none_is_lost(tmp_path):
    replicas = manifest({}, {})["spec"]["replicas"]
    chain = FleetChain(tmp_path, "127.0.86", BINARIES, {"replicas": replicas})
    try:
        chain.start()
        fleet = Fleet(chain, "zones", chain.urls[:1])
        for zone in range(3):
            with chain.without(*chain.nodes[zone::3]):
                asyncio.run(asyncio.wait_for(fleet.flush_at_random(5, 10, 3), 60))
            chain.await_ready(*chain.nodes)
        assert chain.stored("zones") == fleet.acknowledged == 3 * 5 * 10 * 3
    finally:
        chain.stop()
