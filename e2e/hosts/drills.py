"""Causes each loss of the recovery page under load, and runs the commands of that page.

`make suite NAME=drills` runs this file with six validators on three Nodes, each of which is a
zone, and then e2e/failover for the lost region. The fixture `bystanders` runs a sync and a follower
beside each test. Afterwards it checks that all clients work, and the fixture `writer` compares the
ledger with what was acknowledged.
"""

import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Event
from typing import Any

import pytest
from harness.bystanders import Follower, repeating
from harness.manual import commands
from ledger import (
    GATEWAY,
    NAMESPACE,
    Client,
    Writer,
    archived_until,
    condition,
    get,
    is_healthy,
    is_settled,
    kubectl,
    pods,
    report,
    run,
    status,
    until,
)
from outages import partitioned, powered_off, validators_of_two_hosts, wait_until_unschedulable

is_deleting_namespace = Event()
# The second run recovers the chain that the first one has restored.
twice = pytest.mark.parametrize("attempt", ["first", "second"])


@pytest.fixture(autouse=True)
def recovery_file(writer: Writer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    until("settled cluster", is_settled, 700)
    follow("Save the file")


@pytest.fixture(autouse=True)
def bystanders(manifest: Any, recovery_file: None) -> Iterator[None]:
    def sync() -> None:
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
        flags = "--server-side", "--force-conflicts", "--field-manager=sync", "--filename=-"
        resources = {"apiVersion": "v1", "kind": "List", "items": [namespace, manifest.resource]}
        try:
            kubectl("apply", *flags, stdin=json.dumps(resources))
        except RuntimeError:
            # A namespace takes no new object while it is being deleted.
            if not is_deleting_namespace.is_set():
                raise

    # Both clients keep the URL, the token and the CA that they have now.
    shipper, follower = Client("shipper"), Follower(Client("auditor").request)
    with repeating(sync, 3), repeating(follower.poll, 1):
        yield
        until("healthy cluster", is_healthy)
        assert shipper.request("/v1/intake/audit", b"%d" % time.time_ns())[0] == 200
        entries = Client("auditor").entries()
        ids = {entry["id"] for entry in entries}
        until("follower with all events", lambda: ids <= follower.seen, 60)
    # The writer never retries, so no event may be there twice.
    assert len({entry["data"] for entry in entries}) == len(entries)
    check_closed()


def execute(command: list[str]) -> None:
    print("$", *command, flush=True)
    subprocess.run([*command, f"--namespace={NAMESPACE}"], check=True, timeout=600)


def follow(heading: str, **variables: str) -> None:
    for command in commands(heading, **variables):
        execute(command)


def await_writes(writer: Writer) -> None:
    before = len(writer.acknowledged)
    until("further writes", lambda: len(writer.acknowledged) > before + 20)


def finish_restore(writer: Writer) -> None:
    assert "bootstrap" not in get("creto", "prod")["spec"]
    until("settled cluster", is_settled, 700)
    with writer.writing():
        until("the operator's first backup", lambda: "lastBackup" in status(), 600)


def replace_volume(pod: str) -> None:
    (replace, wait), epoch = commands("A volume", POD=pod), status()["epoch"]
    execute([*replace, "--yes"])
    until("new validator", lambda: status()["epoch"] > epoch and is_settled(), 700)
    execute(wait)


def spread_out() -> None:
    """Moves the validators that were placed while only one zone was left."""
    assert condition("FailureDomains")[0] == "False"
    # Their volumes bind them to that zone, where a required spread would not let them restart.
    kubectl("delete", "pod", "prod-5", "--grace-period=1")
    until("restart", lambda: len(pods("name=cretoai-node")) == 6 and is_settled())
    for ordinal in range(4):
        replace_volume(f"prod-{ordinal}")
    assert condition("FailureDomains")[0] == "True"


def test_pod(writer: Writer) -> None:
    with writer.writing():
        kubectl("delete", "pod", "prod-1", "--grace-period=1")
        follow("A pod")


def test_volume(writer: Writer) -> None:
    with writer.writing():
        replace_volume("prod-2")


@pytest.mark.skipif("ZONES" in os.environ, reason="it is for four validators on four Nodes")
@pytest.mark.parametrize("outage", [partitioned, powered_off])
def test_two_hosts_that_return(writer: Writer, outage: Any) -> None:
    def losses() -> int:
        return len(get("events", "--field-selector=reason=QuorumLost")["items"])

    nodes, earlier_losses = list(validators_of_two_hosts().values()), losses()
    with writer.writing():
        with outage(nodes):
            started = time.monotonic()
            until("lost quorum", lambda: condition("QuorumAvailable")[0] == "False", 30)
            print(f"the status shows the loss after {time.monotonic() - started:.0f} s")
            until("Event", lambda: losses() > earlier_losses, 10)
            columns = " ".join(kubectl("get", "creto", "prod", "--no-headers").split()[1:8])
            assert columns in [f"False {count}/4 no (needs 3) 0 faulty" for count in range(3)]
            wait_until_unschedulable(nodes)
            kubectl("creto", "backup", "prod", "--wait", "--timeout=5m")
            assert condition("Ready")[0] == "False"
        await_writes(writer)


@pytest.mark.parametrize("outage", [partitioned, powered_off])
def test_two_zones_that_return(writer: Writer, outage: Any) -> None:
    nodes = sorted(set(validators_of_two_hosts().values()))
    with writer.writing():
        with outage(nodes):
            started = time.monotonic()
            # The zone that is left cannot tell whether the other two are down or cut off from it.
            until("doubt", lambda: condition("QuorumAvailable")[0] == "Unknown", 90)
            print(f"the status shows the outage after {time.monotonic() - started:.0f} s")
            wait_until_unschedulable(nodes)
            kubectl("creto", "backup", "prod", "--wait", "--timeout=5m")
            assert condition("Ready")[0] != "True" and "--lost-quorum" in report()
        await_writes(writer)


@contextmanager
def lost_volumes(validators: dict[str, str]) -> Iterator[list[str]]:
    kubectl("delete", "pvc", *(f"data-{pod}" for pod in validators), "--wait=false")
    kubectl("delete", "pod", *validators, "--grace-period=1")
    until("empty validators", lambda: "--lost-quorum" in condition("QuorumAvailable")[1])
    yield []


@contextmanager
def lost_hosts(validators: dict[str, str]) -> Iterator[list[str]]:
    """The hosts return after the recovery, with the validators of the old chain still running."""
    nodes = sorted(set(validators.values()))
    with partitioned(nodes):
        wait_until_unschedulable(nodes)
        with pytest.raises(RuntimeError, match="may hold acknowledged events"):
            kubectl("creto", "restore", "--lost-quorum", "--yes")
        yield [f"--lost={pod}" for pod in validators]


def interrupt(command: list[str], text: str) -> None:
    """Kills a command as soon as it prints this text."""
    words = [*command, f"--namespace={NAMESPACE}"]
    # kubectl replaces itself with the plugin, so the signal reaches that.
    with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr
        for line in process.stderr:
            print(line, end="", flush=True)
            if text in line:
                process.kill()
                return
    pytest.fail(f"the command has ended without printing {text!r}")


def kept_objects() -> set[str]:
    names = ["creto/prod", "service/prod-api", "secret/prod-admin-key", "secret/prod-api-seed"]
    return {item["metadata"]["uid"] for item in get(*names)["items"]}


def anonymous_read(url: str) -> Any:
    flags = ["--silent", "--insecure", "--noproxy", "*", "--max-time", "9"]
    return json.loads(run("curl", *flags, f"{url}/v1/entries?topic=audit"))


def check_closed() -> None:
    assert anonymous_read(f"https://{GATEWAY}:8080")["status"] == 401
    for pod in pods("name=cretoai-node"):
        # A forwarded port passes the NetworkPolicies, so the node itself has to refuse.
        forward = ["kubectl", "port-forward", pod["metadata"]["name"], ":8080", "-n", NAMESPACE]
        with subprocess.Popen(forward, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert process.stdout
                address = process.stdout.readline().split()[2]
                assert anonymous_read(f"http://{address}")["code"] == "gateway_only"
            finally:
                process.kill()


@twice
@pytest.mark.parametrize("loss", [lost_volumes, lost_hosts])
def test_quorum(writer: Writer, loss: Any, attempt: str) -> None:
    (restore,) = commands("The quorum")
    kept, old_chain = kept_objects(), status()["chainId"]
    with pytest.raises(RuntimeError, match="reports a quorum"):
        kubectl(*restore[1:], "--yes")
    with writer.writing():
        with loss(validators_of_two_hosts()) as flags:
            assert "--lost-quorum" in report()
            execute([*restore, *flags, "--dry-run"])
            command = [*restore, *flags, "--yes"]
            for step in ("saved prod.recovery.age", "deleting the volumes", "attested"):
                interrupt(command, step)
            execute(command)
        await_writes(writer)
        until("healthy cluster", is_healthy)
    # There is no tail, and so no journal, if the last record happens to have a checkpoint.
    for journal in Path().glob("*.imported"):
        lines = map(json.loads, journal.read_text().splitlines())
        new_ids = {line["old"]["id"]: line["id"] for line in lines}
        writer.acknowledged = {new_ids.get(old, old) for old in writer.acknowledged}
    assert status()["restored"]["chainId"] == old_chain and kept_objects() == kept
    finish_restore(writer)
    until("end of the reminder", lambda: "resubmit" not in condition("ConfigWarning")[1])
    if loss is lost_hosts:
        spread_out()


@twice
def test_all_volumes(writer: Writer, attempt: str) -> None:
    (restore,) = commands("The quorum")
    with writer.writing():
        archived, written = set(writer.acknowledged), time.time()
        until("archive", lambda: archived_until() > written + 2)
        with lost_volumes({pod["metadata"]["name"]: "" for pod in pods("name=cretoai-node")}):
            reported, after_last_upload = status()["sequence"], writer.acknowledged - archived
            output = kubectl(*restore[1:], "--yes")
        await_writes(writer)
    is_loss_named = "are LOST" in output.splitlines()[-1]
    assert is_loss_named or status()["restored"]["sequence"] >= reported, output
    finish_restore(writer)
    writer.acknowledged -= writer.missing() & after_last_upload


@twice
def test_namespace(writer: Writer, attempt: str) -> None:
    """The admin's machine cannot reach the bucket, so the restore has to read it in a pod."""
    with writer.writing():
        archived, written = set(writer.acknowledged), time.time()
        until("archive", lambda: archived_until() > written + 2)
        is_deleting_namespace.set()
        run("kubectl", "delete", "namespace", NAMESPACE)
        until("synchronized manifest", lambda: get("creto")["items"], 60)
        is_deleting_namespace.clear()
        after_last_upload = writer.acknowledged - archived
        with socket.socket() as closed, pytest.MonkeyPatch.context() as environment:
            closed.bind(("127.0.0.1", 0))
            environment.setenv("HTTP_PROXY", f"http://127.0.0.1:{closed.getsockname()[1]}")
            environment.setenv("NO_PROXY", "localhost")
            follow("The namespace")
        await_writes(writer)
    assert "creto-relay-" in kubectl("get", "events")
    finish_restore(writer)
    writer.acknowledged -= writer.missing() & after_last_upload


def s3_status(method: str, url: str) -> int:
    flags = ["--silent", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]
    flags += ["--user", f"{os.environ['AWS_ACCESS_KEY_ID']}:{os.environ['AWS_SECRET_ACCESS_KEY']}"]
    flags += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--output", os.devnull]
    return int(run("curl", *flags, "--write-out", "%{http_code}", "--request", method, url))


def test_bucket(manifest: Any, writer: Writer) -> None:
    old = manifest.resource["spec"]["backup"]["destination"]["s3"]
    lost = f"{old['endpoint']}/{old['bucket']}"
    with writer.writing():
        # Unlike AWS, SeaweedFS deletes a bucket together with its objects.
        until("lost bucket", lambda: s3_status("DELETE", lost) == 404, 60)
        assert s3_status("PUT", f"{old['endpoint']}/second") == 200
        # The page asks for the same change in the manifest, or else the sync would undo it.
        backup = manifest.resource["spec"]["backup"]
        destination = {"s3": old | {"bucket": "second", "prefix": "ledgers"}}
        backup |= {"destination": destination, "abandonedDestinations": [lost]}
        follow("The bucket", LOST=lost, BUCKET="second", PREFIX="ledgers")


def test_backup_key(writer: Writer) -> None:
    ring = get("secret", "prod-backup-keyring")["data"]
    with writer.writing():
        kubectl("delete", "secret", "prod-backup-key")
        until("new key", lambda: get("secret", "prod-backup-keyring")["data"] != ring)
        follow("The backup key")
