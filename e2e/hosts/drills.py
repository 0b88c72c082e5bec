"""Causes each loss of the recovery page under load, and runs the commands of that page.

`make drills` runs this file, and then e2e/failover for the lost region. After each test, the
fixture `writer` compares the ledger with what was acknowledged.
"""

import json
import time
from pathlib import Path
from typing import Any

import pytest
from harness.manual import commands
from ledger import (
    NAMESPACE,
    Writer,
    archived_until,
    condition,
    get,
    is_settled,
    kubectl,
    run,
    status,
    until,
)


@pytest.fixture(autouse=True)
def recovery_file(writer: Writer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    until("settled cluster", is_settled, 700)
    follow("Save the file")


def execute(command: list[str]) -> None:
    print("$", *command)
    print(run(*command, f"--namespace={NAMESPACE}"))


def follow(heading: str, **variables: str) -> None:
    for command in commands(heading, **variables):
        execute(command)


def finish_restore(writer: Writer) -> None:
    for command in commands("After a restore"):
        execute(["prod" if word == "NEW" else word for word in command])
    until("settled cluster", is_settled, 700)
    with writer.writing():
        kubectl("creto", "backup", "prod", "--wait")


def test_pod(writer: Writer) -> None:
    with writer.writing():
        kubectl("delete", "pod", "prod-1", "--grace-period=1")
        follow("A pod")


def test_volume(writer: Writer) -> None:
    replace, wait = commands("A volume", POD="prod-2")
    epoch = status()["epoch"]
    with writer.writing():
        execute([*replace, "--yes"])
        until("new validator", lambda: status()["epoch"] > epoch and is_settled(), 700)
        execute(wait)


def test_backup_key(writer: Writer) -> None:
    ring = get("secret", "prod-backup-keyring")["data"]
    with writer.writing():
        kubectl("delete", "secret", "prod-backup-key")
        until("new key", lambda: get("secret", "prod-backup-keyring")["data"] != ring)
        follow("The backup key")


def test_bucket(manifest: Any, writer: Writer) -> None:
    """The old objects are abandoned in place. The later restores read only the new prefix."""
    old = manifest.resource["spec"]["backup"]["destination"]["s3"]
    lost = f"{old['endpoint']}/{old['bucket']}"
    with writer.writing():
        follow("The bucket", LOST=lost, BUCKET=old["bucket"], PREFIX="second")


def test_quorum(writer: Writer) -> None:
    with writer.writing():
        kubectl("delete", "pvc", "data-prod-2", "data-prod-3", "--wait=false")
        kubectl("delete", "pod", "prod-2", "prod-3", "--grace-period=1")
        until("lost quorum", lambda: condition("Ready")[0] == "False")
    follow("The quorum")
    [journal] = Path().glob("*.imported")
    lines = map(json.loads, journal.read_text().splitlines())
    new_ids = {line["old"]["id"]: line["id"] for line in lines}
    writer.acknowledged = {new_ids.get(old, old) for old in writer.acknowledged}
    finish_restore(writer)
    until("end of the reminder", lambda: "resubmit" not in condition("ConfigWarning")[1])


def test_namespace(writer: Writer) -> None:
    with writer.writing():
        archived, written = set(writer.acknowledged), time.time()
        until("archive", lambda: archived_until() > written + 2)
        run("kubectl", "delete", "namespace", NAMESPACE)
    follow("The namespace")
    after_last_upload = writer.acknowledged - archived
    finish_restore(writer)
    writer.acknowledged -= writer.missing() & after_last_upload
