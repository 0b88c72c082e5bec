"""Losses without Kubernetes, each under a writer and a follower.

`make suite NAME=drills` runs this file. The lost quorum is in test_lost_quorum.py.
"""

import json
import os
import shutil
import signal
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path

import pytest
from conftest import GATEWAY, HOST, Lab
from harness import request, wait_for
from harness.bystanders import Follower, repeating
from harness.manual import commands
from test_lost_quorum import NEW_HOSTS, TOKEN, Disaster, entries, status

pytestmark = pytest.mark.long


def read(path):
    with suppress(OSError, HTTPException):
        response = request("GET", GATEWAY + path, TOKEN)
        return response.status, response.body
    return 0, b""


def await_writes(disaster):
    before = len(disaster.acknowledged)
    wait_for("writes with the old token", lambda: len(disaster.acknowledged) >= before + 40)


def lose_process(disaster, _follower):
    disaster.lab.kill("node-1")
    await_writes(disaster)
    disaster.lab.start_node(1)
    return disaster.lab.hosts


def lose_disk(disaster, _follower):
    lab, home = disaster.lab, Path("chain/node-2")
    lab.kill("node-2")
    config = (home / "node.toml").read_text()
    shutil.rmtree(home)
    home.mkdir()
    (home / "node.toml").write_text(config)
    await_writes(disaster)
    lab.start_node(2)
    wait_for("the new key", lambda: status(lab.hosts[2]).get("keyFingerprint"))
    key = status(lab.hosts[2])["keyFingerprint"]
    lab.run("cretoai-node", "members", "replace", "node-2", f"--key={key}", "--dir=chain")
    return lab.hosts


def back_up(lab: Lab) -> None:
    created = json.loads(lab.run("cretoai-backup", "create", "--dir=chain"))
    lab.run("cretoai-backup", "verify", created["id"], f"--chain-id={lab.chain_id}")
    lab.run("cretoai-backup", "check", f"--chain-id={lab.chain_id}")


def back_up_survivors(lab: Lab) -> None:
    wait_for("the lost quorum", lambda: status(HOST).get("ready") is False)
    back_up(lab)


def power_off_two_hosts(disaster: Disaster, _follower: Follower) -> list[str]:
    disaster.lab.kill("node-2", "node-3")
    back_up_survivors(disaster.lab)
    for nth in (2, 3):
        disaster.lab.start_node(nth)
    return disaster.lab.hosts


def cut_off_two_hosts(disaster: Disaster, _follower: Follower) -> list[str]:
    """A stopped process keeps its connections and sends nothing, as behind a partition."""
    silent = [disaster.lab.processes[f"node-{nth}"] for nth in (2, 3)]
    for process in silent:
        process.send_signal(signal.SIGSTOP)
    back_up_survivors(disaster.lab)
    for process in silent:
        process.send_signal(signal.SIGCONT)
    return disaster.lab.hosts


def lose_bucket(disaster: Disaster, _follower: Follower) -> list[str]:
    back_up(disaster.lab)
    shutil.rmtree("bucket")
    Path("second").mkdir()
    disaster.monkeypatch.setenv("CRETO_BACKUP_BUCKET", Path("second").resolve().as_uri())
    back_up(disaster.lab)
    return disaster.lab.hosts


def replace_backup_key(disaster: Disaster, _follower: Follower) -> list[str]:
    back_up(disaster.lab)
    disaster.monkeypatch.setenv("CRETO_BACKUP_OLD_KEYS", os.environ["CRETO_BACKUP_KEY"])
    disaster.monkeypatch.setenv("CRETO_BACKUP_KEY", "6f" * 32)
    back_up(disaster.lab)
    return disaster.lab.hosts


def lose_region(disaster: Disaster, follower: Follower) -> list[str]:
    def fail_over() -> list[str]:
        replica = Path("bucket").rename("replica").resolve()
        return [f"--bucket={replica.as_uri()}", "--newest=256", "--wait=2m"]

    return lose_all_hosts(disaster, follower, fail_over)


def lose_all_hosts(
    disaster: Disaster, follower: Follower, restore_flags: Callable[[], list[str]] = list
) -> list[str]:
    """The follower has read beyond the last backup, so it has to go back."""
    lab, backed_up = disaster.lab, set(disaster.acknowledged_subjects)
    lab.run("cretoai-backup", "create", "--dir=chain")
    await_writes(disaster)
    unsaved = set(disaster.acknowledged)
    wait_for("the follower", lambda: unsaved <= follower.seen)
    lab.kill(*lab.processes)
    known = {"OLD": lab.chain_id, "HOSTS": ",".join(NEW_HOSTS)}
    init, _, restore, resubmit = commands("Restore without Kubernetes", **known)
    lab.run(*(word for word in init if not word.startswith("--data-dir")))
    disaster.monkeypatch.setenv("SECONDS_AGO", "0")
    for nth in range(4):
        disaster.start_new_node(nth)
    lab.run(*restore, *restore_flags())
    lab.run(*resubmit)
    # The recovery page says that the events after the last backup are lost.
    disaster.acknowledged_subjects = backed_up
    disaster.start_gateway("new", NEW_HOSTS)
    return NEW_HOSTS


@pytest.mark.parametrize(
    "recover",
    [
        lose_process,
        lose_disk,
        power_off_two_hosts,
        cut_off_two_hosts,
        lose_all_hosts,
        lose_bucket,
        replace_backup_key,
        lose_region,
    ],
)
def test_recovery_ends_with_working_clients(lab, monkeypatch, recover):
    disaster, follower = Disaster(lab, monkeypatch), Follower(read)
    with repeating(follower.poll, 0.2):
        with disaster.load():
            await_writes(disaster)
            hosts = recover(disaster, follower)
            await_writes(disaster)

        def subjects():
            return [entry["subject"] for entry in entries(HOST, port=8000)]

        wait_for("every event", lambda: disaster.acknowledged_subjects <= set(subjects()))
        ids = {entry["id"] for entry in entries(HOST, port=8000)}
        wait_for("the follower", lambda: ids <= follower.seen)
    # The writer retries nothing, so no event may be there twice.
    stored = subjects()
    assert len(stored) == len(set(stored))
    assert request("GET", f"{GATEWAY}/v1/entries", {}).status == 401
    for host in hosts:
        wait_for(host, lambda host=host: status(host).get("ready"))
        assert request("GET", f"http://{host}:8080/v1/entries", {}).json()["code"] == "gateway_only"
