"""Two regions with an operator each. The progress is saved, so that a later run can continue."""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from region import CREDENTIALS, Region
from replication import Replication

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
    return Replication(east.bucket, west.bucket)


@pytest.fixture
def state(request: pytest.FixtureRequest) -> Iterator[Any]:
    """What the earlier phases have recorded. A phase runs once the one before it has passed."""
    file = DIRECTORY / "state.json"
    state = json.loads(file.read_text()) if file.exists() else {"passed": [], "acknowledged": {}}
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
