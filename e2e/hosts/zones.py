"""Takes each of three zones away from the six validators of production.yaml.

`make suite NAME=drills` runs this file with ZONES=3, which gives it three Nodes with a zone each.
The fixtures of the other drills run a follower beside it, and check that no acknowledged event is
missing.
"""

import subprocess
import time
from collections import Counter
from typing import Any

import pytest
from drills import await_writes, bystanders  # noqa: F401
from ledger import (
    NAMESPACE,
    Writer,
    archived_until,
    condition,
    hosts,
    is_healthy,
    kubectl,
    run,
    status,
    until,
)
from outages import (
    partitioned,
    powered_off,
    split_off,
    validators_of_two_hosts,
    wait_until_unschedulable,
)

READY = ["cretoai-node", "ready"]
OUTAGES = [(powered_off, zone) for zone in (1, 2, 3)] + [(partitioned, 1)]


def all_respond() -> bool:
    try:
        for ordinal in range(6):
            run("kubectl", "exec", f"prod-{ordinal}", "-n", NAMESPACE, "--", *READY)
    except RuntimeError:
        return False
    return True


@pytest.fixture
def recovery_file() -> None:
    """No drill here needs one. Saving it would wait ten minutes after each restarted container."""


@pytest.mark.parametrize(("outage", "zone"), OUTAGES)
def test_ledger_goes_on_without_a_zone(writer: Writer, outage: Any, zone: int) -> None:
    until("protocol 4", lambda: status()["quorum"]["required"] == 4)
    assert list(Counter(hosts("name=cretoai-node")).values()) == [2, 2, 2]
    chain = status()["chainId"]
    with writer.writing():
        with outage([f"worker-{zone}"]):
            started = time.monotonic()
            await_writes(writer)
            print(f"20 further writes through the Service took {time.monotonic() - started:.0f} s")
            # The archiver and the operator move if they were in that zone.
            written = time.time()
            until("archive", lambda: condition("Ready")[0] != "True" or archived_until() > written)
            assert condition("Ready")[0] == "True"
            with pytest.raises(RuntimeError, match="reports a quorum"):
                kubectl("creto", "restore", "--lost-quorum", "--yes")
        await_writes(writer)
    # The status is old if the operator was in that zone, so the validators are asked.
    until("all validators", all_respond)
    until("healthy cluster", is_healthy)
    assert status()["chainId"] == chain


def test_recovery_refuses_inside_the_zone_that_is_cut_off(writer: Writer) -> None:
    """The API server and the operator reach two validators, and the other four go on."""
    others, chain = validators_of_two_hosts(), status()["chainId"]
    nodes, restore = sorted(set(others.values())), ["creto", "restore", "--lost-quorum"]
    with writer.writing():
        with split_off(nodes):
            wait_until_unschedulable(nodes)
            with pytest.raises(RuntimeError, match="may hold acknowledged events"):
                kubectl(*restore, "--yes")
            restore += [f"--lost={pod}" for pod in others]
            with pytest.raises(RuntimeError, match="--yes"):
                kubectl(*restore, stdin="")
            # A dry run prints all its questions.
            command = ["kubectl", *restore, "--dry-run", "-n", NAMESPACE]
            questions = subprocess.run(command, capture_output=True, text=True, timeout=300).stderr
            assert "POWERED OFF" in questions, questions
        await_writes(writer)
    until("all validators", all_respond)
    until("healthy cluster", is_healthy)
    assert status()["chainId"] == chain
