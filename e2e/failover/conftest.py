"""Two regions with an operator each. The progress is saved, so that a later run can continue."""

import ctypes
import json
import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from forger import LOG
from harness import serving
from harness.replication import CLOUDS, Replication
from harness.witness import Witness
from region import CREDENTIALS, WITNESS, WITNESS_PORT, Region

DIRECTORY = Path(os.environ["CRETO_FAILOVER"])


@pytest.fixture(scope="session", autouse=True)
def environment() -> None:
    os.chdir(DIRECTORY)
    os.environ.update(CREDENTIALS, CRETO_RECOVERY_PASSPHRASE="six words only for these tests")
    os.environ["CRETO_HOME"] = str(DIRECTORY / "home")
    os.environ["KUBECONFIG"] = f"{DIRECTORY}/east.kubeconfig:{DIRECTORY}/west.kubeconfig"


def prepared(name: str, address: str) -> Region:
    region = Region(name, address)
    region.write_kubeconfig(DIRECTORY / f"{name}.kubeconfig")
    region.install_operator()
    return region


@pytest.fixture(scope="session")
def east() -> Region:
    return prepared("east", "203.0.113.10")


@pytest.fixture(scope="session")
def west() -> Region:
    return prepared("west", "203.0.113.11")


@pytest.fixture(scope="session")
def replication(east: Region, west: Region) -> Replication:
    replication = Replication(CLOUDS["s3"], east.bucket, west.bucket)
    # A run that continues an earlier one cannot tell what that has copied.
    for rule in replication.rules:
        for key in rule.handled.keys() - rule.target.objects().keys():
            del rule.handled[key]
    return replication


def listen_in(region: Region) -> Witness:
    """Pods reach only the addresses of their own region. This moves the calling thread there."""
    with open(f"/run/netns/{region.name}") as network:
        assert ctypes.CDLL(None).setns(network.fileno(), 0) == 0
    return Witness((region.address, WITNESS_PORT), LOG.text, [WITNESS])


@pytest.fixture(scope="session")
def witness(east: Region, west: Region) -> Iterator[Witness]:
    """One witness with an address in each region, so it also cosigns for one that is cut off."""
    with ThreadPoolExecutor(1) as thread:
        one, other = thread.map(listen_in, (east, west))
    other.logs, other.heads = one.logs, one.heads
    with serving(one), serving(other):
        yield one


@pytest.fixture
def state(request: pytest.FixtureRequest, witness: Witness) -> Iterator[Any]:
    """What the earlier phases have recorded. A phase runs once the one before it has passed."""
    file = DIRECTORY / "state.json"
    state = json.loads(file.read_text()) if file.exists() else {"passed": [], "acknowledged": {}}
    for key in state.setdefault("logs", []):
        witness.register(key)
    phases = [name for name in vars(request.module) if name.startswith("test_")]
    name = request.node.name
    if name in state["passed"]:
        pytest.skip("it passed in an earlier run")
    if phases[: phases.index(name)] != state["passed"]:
        pytest.skip("an earlier phase has not passed")
    failures = request.session.testsfailed
    yield state
    if request.session.testsfailed == failures:
        state["passed"].append(name)
    file.write_text(json.dumps(state))
