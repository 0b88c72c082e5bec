"""Upgrades a ledger from each manifest of 0.9 under a writer, as docs/how-to/upgrade.md says.

CRETO_OLD_SOURCE names the sources of that release, whose `target` has its programs and images.
"""

import json
import os
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from threading import Event, Thread
from typing import Any
from uuid import uuid4

import pytest
import yaml
from harness import ROOT, background
from hosts.conftest import CREDENTIALS, S3_HOST, S3_PORTS, install_operator
from ledger import GATEWAY, NAMESPACE, Client, condition, get, kubectl, run, status, until

OLD = Path(os.environ["CRETO_OLD_SOURCE"])
ENDPOINT = f"http://{S3_HOST}:{S3_PORTS[0]}"
TEST_TIMING = "--set=extraArgs={--test-timing}"


class Shipper:
    """Sends each event until it is acknowledged, and drops it after a 4xx, as real shippers do."""

    def __init__(self, client: Client | None = None) -> None:
        self.client = client
        self.uses_tls = client is not None
        self.acknowledged: set[str] = set()
        self.dropped: list[tuple[int, bytes]] = []

    def send(self, event: bytes) -> tuple[int, bytes]:
        """Returns the status and the body, or 0 and the cause if there is no response."""
        headers = {"Content-Type": "text/plain"}
        connection = HTTPConnection(GATEWAY, 8080, timeout=10)
        if self.client:
            headers["Authorization"] = f"Bearer {self.client.token}"
        if self.client and self.uses_tls:
            connection = HTTPSConnection(GATEWAY, 8080, timeout=10, context=self.client.tls)
        try:
            with closing(connection):
                connection.request("POST", "/v1/intake/audit?ids=true", event, headers)
                response = connection.getresponse()
                return response.status, response.read()
        except (OSError, HTTPException) as error:
            return 0, repr(error).encode()

    def run(self, stop: Event) -> None:
        event = uuid4().hex.encode()
        while not stop.wait(0.25):
            code, body = self.send(event)
            if code == 0 or code >= 500:
                continue
            if code == 200:
                self.acknowledged.update(json.loads(body)["ids"])
            else:
                self.dropped.append((code, body))
            event = uuid4().hex.encode()

    @contextmanager
    def running(self) -> Iterator[None]:
        stop = Event()
        thread = Thread(target=self.run, args=[stop])
        thread.start()
        try:
            self.await_writes()
            yield
            self.await_writes()
        finally:
            stop.set()
            thread.join()

    def await_writes(self) -> None:
        before = len(self.acknowledged)
        until("further writes", lambda: len(self.acknowledged) > before + 10, 60)

    def check_nothing_is_lost(self) -> None:
        assert not self.dropped
        assert not self.acknowledged - Client("auditor").event_ids()
        print(f"all {len(self.acknowledged)} acknowledged events are there, and none was dropped")


def install_old_operator() -> None:
    names = dict(line.split("=") for line in (OLD / "target/images/names").read_text().split())
    flags = ["--namespace=creto-system", "--create-namespace", "--wait", "--set=crds.install=true"]
    for value, image in {"image": "OPERATOR", "nodeImage": "NODE", "gatewayImage": "API"}.items():
        repository, tag = names[f"CRETO_{image}_IMAGE"].rsplit(":", 1)
        flags.append(f"--set-string={value}.repository={repository},{value}.tag={tag}")
    run("helm", "install", "creto", OLD / "charts/creto-operator", *flags, TEST_TIMING)


@pytest.fixture(autouse=True)
def old_release(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Installs the old CRDs and operator beside an empty bucket, and removes everything again."""
    monkeypatch.chdir(tmp_path)
    os.environ.update(CREDENTIALS, CRETO_RECOVERY_PASSPHRASE="six words only for these tests")
    (tmp_path / "s3").mkdir()
    server = [ROOT / "scripts/lib/s3-server", S3_HOST, tmp_path / "s3", "chains", *S3_PORTS]
    with background(["sh", "-c", 'exec "$@" 2>>"$0"', tmp_path / "s3.log", *server]):
        install_old_operator()
        run("kubectl", "create", "namespace", NAMESPACE)
        literals = [f"--from-literal={name}={value}" for name, value in CREDENTIALS.items()]
        kubectl("create", "secret", "generic", "bucket", *literals)
        yield
        run("kubectl", "delete", "namespace", NAMESPACE)
        run("helm", "uninstall", "creto", "--namespace=creto-system", "--wait")
        run("kubectl", "delete", "crd", "cretoclusters.cretoai.io", "cretobackups.cretoai.io")


def apply(resource: Any) -> None:
    kubectl("apply", "--filename=-", stdin=json.dumps(resource))


def create_old_ledger(resource: Any) -> None:
    resource["spec"]["backup"]["destination"]["s3"]["endpoint"] = ENDPOINT
    apply(resource)
    until("first backup", lambda: condition("BackupHealthy")[0] == "True")
    until("ready ledger", lambda: condition("Ready")[0] == "True")
    run(OLD / "target/debug/kubectl-creto", "recovery-file", "prod", f"--namespace={NAMESPACE}")


def await_reconciled() -> None:
    def is_reconciled() -> bool:
        resource = get("creto", "prod")
        is_seen = resource["status"]["observedGeneration"] == resource["metadata"]["generation"]
        return is_seen and condition("Reconciling")[0] == "False"

    until("end of the rollout", is_reconciled, 600)


def upgrade(resource: Any) -> None:
    """Upgrades the CRDs, the operator and the nodes."""
    old_version = status()["version"]
    install_operator(TEST_TIMING)
    until("status of the new operator", lambda: "safeguards" in status())

    resource["spec"]["image"] = os.environ["CRETO_NODE_IMAGE"]
    apply(resource)
    until("new nodes", lambda: status()["version"] != old_version, 600)
    await_reconciled()


def degraded_reason() -> str:
    [degraded] = (one for one in status()["conditions"] if one["type"] == "Degraded")
    return str(degraded["reason"]) if degraded["status"] == "True" else ""


def move_to_tokens_and_tls(resource: Any, shipper: Shipper) -> None:
    """Takes the steps of "Move writers to tokens and TLS"."""
    page = (ROOT / "docs/how-to/upgrade.md").read_text().partition("### Move writers")[2]
    example = re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)[0]
    resource["spec"]["api"] = api = yaml.safe_load(example)["spec"]["api"]
    apply(resource)
    await_reconciled()
    until("tokens", lambda: condition("CredentialsApplied")[0] == "True")
    until("decided ledger", lambda: degraded_reason() == "")
    shipper.await_writes()

    shipper.client = Client("shipper")
    shipper.await_writes()

    del api["anonymous"]
    apply(resource)
    await_reconciled()
    until("closed gateway", lambda: all(Shipper().send(b"x")[0] == 401 for _ in range(8)), 60)
    shipper.await_writes()

    del api["tls"]
    apply(resource)
    await_reconciled()
    until("URL with TLS", lambda: Client("shipper").url.startswith("https:"))
    shipper.client = Client("shipper")
    shipper.uses_tls = True

    kubectl("creto", "recovery-file", "prod", "--force")
    until("current recovery file", lambda: condition("RecoveryFileCurrent")[0] == "True", 60)


def test_readme_ledger_stays_open_until_its_writers_have_moved() -> None:
    manifest = re.findall(r"<<EOF\n(.*?)\nEOF", (OLD / "README.md").read_text(), re.DOTALL)[0]
    resource = yaml.safe_load(manifest)
    create_old_ledger(resource)

    shipper = Shipper()
    with shipper.running():
        upgrade(resource)
        assert degraded_reason() == "Undecided"
        print(message := condition("Degraded")[1])
        assert "disabled: true" in message
        assert condition("Ready")[0] == "True"
        until("archiver", lambda: condition("ContinuousArchiving")[0] == "True")
        shipper.await_writes()
        move_to_tokens_and_tls(resource, shipper)

    shipper.check_nothing_is_lost()
    first, *_, last = Client("auditor").entries()
    assert (first["sender"], last["sender"]) == ("anonymous", "shipper")
    assert Shipper().send(b"in the clear")[0] != 200


def test_production_ledger_needs_no_decision_and_its_old_file_restores() -> None:
    resource = yaml.safe_load((OLD / "config/samples/production.yaml").read_text())
    resource["spec"]["replicas"] = 4
    create_old_ledger(resource)
    until("tokens", lambda: condition("CredentialsApplied")[0] == "True")

    shipper = Shipper(Client("shipper"))
    with shipper.running():
        upgrade(resource)
        until("healthy ledger", lambda: degraded_reason() == "", 60)
    shipper.check_nothing_is_lost()

    assert condition("RecoveryFileCurrent")[0] == "True"
    kubectl("creto", "backup", "prod", "--wait")
    run("kubectl", "delete", "namespace", NAMESPACE)
    kubectl("creto", "restore", "--recovery-file=prod.recovery.age", "--wait-ready")
    assert get("creto", "prod")["spec"]["image"] == os.environ["CRETO_NODE_IMAGE"]
    until("history", lambda: condition("HistoryAvailable")[0] == "True")
    until("restored token", Client("shipper").is_admitted)
    shipper.check_nothing_is_lost()
