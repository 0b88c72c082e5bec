"""Nodes are lost under load, and the ledger is recovered with the commands of the manual.

CRETO_MOMENTS=N adds N seeded moments, with two or three lost nodes, with and without an archiver.
"""

import json
import os
import random
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from hashlib import sha256
from http.client import HTTPException
from pathlib import Path
from threading import Event, Thread
from typing import Any

import pytest
from conftest import BINARIES, GATEWAY, HOST, Feed, Lab, get
from harness import preloadable, request, wait_for
from harness.manual import commands

NEW_HOSTS = [f"127.0.80.{number}" for number in range(51, 55)]
TOKEN = {"Authorization": "Bearer token"}


def status(host: str) -> Any:
    return json.loads(get(f"http://{host}:8080/v1/status") or "{}")


def entries(host: str, topic: str = "audit", port: int = 8080, stale: bool = False) -> list[Any]:
    found, cursor = [], ""
    while True:
        url = f"http://{host}:{port}/v1/entries?topic={topic}&order=asc&from=1&limit=1000{cursor}"
        page = request("GET", url + "&stale=true" * stale, TOKEN).json()
        found += page["entries"]
        if not page.get("next"):
            return found
        cursor = f"&cursor={page['next']}"


def events(listed: list[Any]) -> list[tuple[str, ...]]:
    return [(entry["subject"], entry["sender"], entry["sha256"]) for entry in listed]


class Disaster:
    """Four nodes with a gateway. Their clocks are set back, so that a restore need not wait."""

    def __init__(self, lab: Lab, monkeypatch: pytest.MonkeyPatch, restores: int = 1) -> None:
        self.lab, self.monkeypatch, self.restores = lab, monkeypatch, restores
        self.url = GATEWAY
        self.acknowledged: list[str] = []
        self.acknowledged_subjects: set[str] = set()
        self.requests = 0
        Path("bucket").mkdir()
        monkeypatch.setenv("LD_PRELOAD", str(preloadable("clock.c", Path.cwd())))
        monkeypatch.setenv("SECONDS_AGO", str(200 * restores))
        monkeypatch.setenv("CRETO_BACKUP_BUCKET", f"file://{Path('bucket').resolve()}")
        monkeypatch.setenv("CRETO_BACKUP_KEY", "5e" * 32)
        lab.init(4)
        digest = sha256(b"token").hexdigest()
        roles = ["submit", "read", "extract"]
        Path("tokens").write_text(f"[[token]]\nname = 'app'\nsha256 = '{digest}'\nroles = {roles}")
        Path("key").write_bytes(os.urandom(32))
        self.start_gateway("chain", lab.hosts)
        log, fingerprint = Path("gateway.log"), re.compile("loaded the key.*?([0-9a-f]{64})")
        wait_for("the gateway's key", lambda: bool(fingerprint.search(log.read_text())))
        for nth in range(4):
            Path(f"chain/node-{nth}/gateway").write_text(fingerprint.findall(log.read_text())[0])
            lab.start_node(nth)
        wait_for("the nodes", lambda: all(status(host).get("ready") for host in lab.hosts))
        wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))
        self.make_checkpoint(lab.hosts)

    def make_checkpoint(self, hosts: list[str]) -> None:
        """Gives a new chain its first checkpoint, without which it cannot be restored."""
        wait_for("the nodes", lambda: all(status(host).get("ready") for host in hosts))
        start = status(hosts[0])["sequence"]
        headers = {"Content-Type": "text/plain", "Authorization": "Bearer token"}
        url = f"{self.url}/v1/intake/setup"
        wait_for("a write", lambda: request("POST", url, headers, "first").status == 200)
        wait_for("a checkpoint", lambda: all(status(host)["stable"] > start for host in hosts))

    def start_gateway(self, directory: str, hosts: list[str]) -> None:
        flags = [f"--node=node-{nth}=https://{host}:8080" for nth, host in enumerate(hosts)]
        flags += [f"--listen={HOST}:8000", f"--metrics-listen={HOST}:8001", "--tokens=tokens"]
        flags += [f"--genesis={directory}/genesis", "--key=key"]
        self.lab.spawn("gateway", "cretoai-api", *flags)

    def ship(self, topic: str = "audit") -> None:
        """Sends five events. In every tenth request, one of them needs parts."""
        self.requests += 1
        batch = [{"subject": f"{self.requests}-{nth}"} for nth in range(5)]
        batch[0]["text"] = "a" * (140_000 if self.requests % 10 == 0 else 1)
        headers = {"Content-Type": "application/x-ndjson", "Authorization": "Bearer token"}
        url, body = f"{self.url}/v1/intake/{topic}?ids=true", "\n".join(map(json.dumps, batch))
        with suppress(OSError, HTTPException):
            response = request("POST", url, headers, body, 3)
            if response.status == 200 and topic == "audit":
                self.acknowledged += response.json()["ids"]
                self.acknowledged_subjects |= {event["subject"] for event in batch}

    @contextmanager
    def load(self) -> Iterator[None]:
        def write() -> None:
            while not stop.wait(0.03):
                self.ship()

        stop, thread = Event(), Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def back_up(self, host: str) -> Any:
        """Backs up one node by its address."""
        chain = f"--chain-id={self.lab.chain_id}"
        node = f"--node={host}:9000", f"--node-key={status(host)['keyFingerprint']}"
        flags = "--open", "--reader=chain/control/control.key", chain, *node
        created = json.loads(self.lab.run("cretoai-backup", "create", *flags))
        self.lab.run("cretoai-backup", "verify", created["id"], chain)
        return created

    def entries_of(self, host: str) -> list[Any]:
        """Restarts a survivor so that it serves others than the gateway, and lists its entries."""
        nth, last = self.lab.hosts.index(host), status(host)["sequence"]
        self.lab.kill(f"node-{nth}")
        Path(f"chain/node-{nth}/gateway").unlink()
        self.lab.start_node(nth)
        url = f"http://{host}:8080/v1/entries?topic=audit&from=1&limit=1&stale=true"
        wait_for("the survivor", lambda: json.loads(get(url) or "{}").get("to", 0) >= last)
        return entries(host, stale=True)

    def start_new_node(self, nth: int) -> None:
        flags = f"--config=new/node-{nth}/node.toml", f"--api-listen={NEW_HOSTS[nth]}:8080"
        self.lab.spawn(f"new-{nth}", "cretoai-node", "run", *flags)

    def restore(self) -> tuple[Any, list[str]]:
        """Returns the result of the restore, and the command that follows it."""
        self.lab.kill(*self.lab.processes)
        self.restores -= 1
        self.monkeypatch.setenv("SECONDS_AGO", str(200 * self.restores))
        known = {"OLD": self.lab.chain_id, "HOSTS": ",".join(NEW_HOSTS)}
        init, _, restore, resubmit = commands("Restore without Kubernetes", **known)
        # All nodes share this machine, so each keeps its data in its own directory. They stay open,
        # so that a test can ask each one.
        init = [word for word in init if not word.startswith(("--data-dir", "--like"))]
        self.lab.run(*init, "--anonymous")
        for nth in range(4):
            self.start_new_node(nth)
        return json.loads(self.lab.run(*restore)), resubmit

    def restore_again(self) -> tuple[Any, list[str]]:
        """Backs up the restored chain, and restores it in turn."""
        shutil.copy("new/genesis", "chain")
        shutil.copy("new/control/control.key", "chain/control")
        self.back_up(NEW_HOSTS[0])
        self.lab.kill(*self.lab.processes)
        shutil.rmtree("new")
        return self.restore()


def stop_with_a_tail(lab: Lab, prefix: str, hosts: list[str]) -> bool:
    """A slow machine pauses, which causes checkpoints. So the moment is tried out first."""
    lost = [lab.processes[f"{prefix}-{nth}"] for nth in (2, 3)]
    for process in lost:
        process.send_signal(signal.SIGSTOP)
    time.sleep(0.3)
    has_tail = all(node["sequence"] - node["stable"] >= 3 for node in map(status, hosts[:2]))
    for process in lost:
        process.send_signal(signal.SIGKILL if has_tail else signal.SIGCONT)
    return has_tail


def pending_tail(host: str) -> Any:
    wait_for("the storage status", lambda: "storage" in status(host) and status(host)["ready"])
    return status(host)["storage"].get("pendingTail")


def restored_entries(expected: int) -> list[Any]:
    url = f"http://{NEW_HOSTS[0]}:8080/v1/entries?topic=audit&limit=1"
    wait_for("a current node", lambda: request("GET", url, TOKEN).status == 200)
    with suppress(TimeoutError):
        wait_for("the search index", lambda: len(entries(NEW_HOSTS[0])) >= expected)
    return entries(NEW_HOSTS[0])


def check_extracts(lab: Lab, host: str) -> None:
    for server in (GATEWAY, f"http://{host}:8080"):
        flags = f"--server={server}", "--token=token", "--topic=audit", "-ojson", "--stale"
        result = lab.attempt("cretoai", "extract", *flags)
        assert result.returncode == 0, result.stderr
        last = json.loads(result.stdout)["lastSequence"]
        assert last == status(host)["sequence"] or "lacks a quorum" in result.stderr


def check_refusals(lab: Lab, resubmit: list[str]) -> None:
    """Neither an import, nor another file, nor the old admin writes anything."""
    before = status(NEW_HOSTS[0])["sequence"]
    lab.run("cretoai-node", "db", "--config=chain/node-0/node.toml", "export", "export")
    server = f"--server=http://{NEW_HOSTS[0]}:8080"
    refusal = lab.attempt("cretoai-node", "db", "import", server, "export")
    assert refusal.returncode == 1 and "resubmit" in refusal.stderr, refusal.stderr
    export = "cretoai-backup", "export-tail", f"--chain-id={lab.chain_id}", "--include-hidden"
    lab.run(*export, "tail")
    own = Path("tail").read_bytes()
    Path("foreign").write_bytes(own.replace(bytes.fromhex(lab.chain_id), bytes(32)))
    for flag in ("--tail=export", "--tail=foreign", "--admin-key=chain/admin/admin.key"):
        assert lab.attempt(*resubmit, flag).returncode == 1, flag
    assert status(NEW_HOSTS[0])["sequence"] == before and not list(Path().glob("*.imported"))


def recover_as_the_manual_says(disaster: Disaster) -> Any:
    """Runs the section on the lost quorum. Returns the result of the restore."""
    lab, known = disaster.lab, {"OLD": disaster.lab.chain_id, "HOSTS": ",".join(NEW_HOSTS)}
    section = commands("The quorum, without Kubernetes", **known)
    create, init, restore, resubmit = (words for words in section if words[0].startswith("cretoai"))
    lab.kill("gateway")
    created = json.loads(lab.run(*create))
    assert created["chainId"] == lab.chain_id and len(created["survivors"]) == 2
    assert created["unreachable"] == [f"{host}:9000" for host in lab.hosts[2:]]
    lab.run(*(word for word in init if not word.startswith("--data-dir")))
    lab.kill("node-0", "node-1")
    disaster.monkeypatch.setenv("SECONDS_AGO", "0")
    for nth in range(4):
        disaster.start_new_node(nth)
    planned = json.loads(lab.run(*restore, "--dry-run"))
    assert not Path("new/genesis").exists() and not list(Path("bucket").glob("*/verified/*"))
    result = json.loads(lab.run(*restore))
    assert result["warningCodes"] == planned["warningCodes"] == ["tail_pending"]
    assert result["sequence"] == planned["sequence"] == created["sequence"]
    assert list(Path("bucket").glob(f"*/verified/{planned['id']}"))
    assert "would resubmit" in lab.run(*resubmit, "--dry-run")
    assert pending_tail(NEW_HOSTS[0]) and not list(Path().glob("*.imported"))
    lab.run(*resubmit)
    disaster.start_gateway("new", NEW_HOSTS)
    return result


def test_four_commands_recover_a_closed_ledger_under_a_writer_and_followers(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    disaster = Disaster(lab, monkeypatch)
    # The directory of the chain is a copy from before the gateway, so only the nodes know that.
    for file in Path("chain").glob("*/gateway"):
        file.unlink()
    disaster.ship()
    wait_for("a checkpoint", lambda: status(HOST)["stable"] == status(HOST)["sequence"])
    follow = "tail", f"--server={GATEWAY}", "--token=token", "--topic=audit", "--from=1", "-ojson"
    lab.spawn("entries", "cretoai", *follow, "--entries", CRETO_HOME="entries")
    lab.spawn("records", "cretoai", *follow, CRETO_HOME="records")
    logs = [Path("entries.log"), Path("records.log")]
    wait_for("the followers", lambda: all(log.read_text() for log in logs))
    selection = f"--server={GATEWAY}", "--token=token", "--topic=audit", "--since=1d"
    running, paused = Feed(lab, "running", *selection), Feed(lab, "paused", *selection)
    with disaster.load():
        wait_for("a large event", lambda: disaster.requests > 10)
        running.kill()
        running.start()
        wait_for("a tail", lambda: stop_with_a_tail(lab, "node", lab.hosts))
        paused.kill()
        result = recover_as_the_manual_says(disaster)
        paused.start()
        before = len(disaster.acknowledged)
        wait_for("writes with the old token", lambda: len(disaster.acknowledged) >= before + 40)

    def subjects() -> list[str]:
        return [entry["subject"] for entry in entries(HOST, port=8000)]

    wait_for("every acknowledged event", lambda: disaster.acknowledged_subjects <= set(subjects()))
    # The writer retries nothing, so no event may be there twice.
    stored = subjects()
    assert len(stored) == len(set(stored))
    assert request("GET", f"{GATEWAY}/v1/entries", {}).status == 401
    for host in NEW_HOSTS:
        assert request("GET", f"http://{host}:8080/v1/entries", {}).json()["code"] == "gateway_only"

    resume = {"chain": result["chainId"], "from": result["sequence"] + 1}
    saved = f"from={resume['from'] + 1}&chain={lab.chain_id}"
    assert request("GET", f"{GATEWAY}/v1/entries?{saved}", TOKEN).json()["resume"] == resume
    ids = {entry["id"] for entry in entries(HOST, port=8000)}
    for feed in running, paused:
        wait_for(feed.name, lambda feed=feed: ids <= set(feed.ids()))
    for log in logs:
        wait_for(log.name, lambda log=log: ids <= set(re.findall("[0-9a-f]{64}", log.read_text())))
        # A follower that had read a part of the tail goes back, and says so at that point.
        for lines in log.read_text().split(f"resuming at record {resume['from']} "):
            order = [int(found) for found in re.findall(r'"sequence": ?(\d+)', lines)]
            assert order == sorted(order), log.name


def test_events_of_two_survivors_reach_the_restored_ledger_once(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    disaster = Disaster(lab, monkeypatch)
    disaster.ship("leak")
    disaster.ship()
    wait_for("a checkpoint", lambda: status(HOST)["stable"] == status(HOST)["sequence"])
    Path("token").write_text("token")
    gateway = f"--server={GATEWAY}", "--token-file=token"
    lab.run("cretoai-node", "erase", "plan", *gateway, "--all", "--topic=leak")

    with disaster.load():
        wait_for("a large event", lambda: disaster.requests > 10)
        lab.run("cretoai-node", "erase", "hide", "--dir=chain", "--no-bucket", *gateway)
        wait_for("a tail", lambda: stop_with_a_tail(lab, "node", lab.hosts))
    host = max(lab.hosts[:2], key=lambda host: status(host)["sequence"])
    held, created, survivor = disaster.entries_of(host), disaster.back_up(host), status(host)
    tail = {"first": survivor["stable"] + 1, "last": survivor["sequence"]}
    assert created["tail"] == tail | {"executed": tail["last"]} and created["warnings"]
    check_extracts(lab, host)

    result, resubmit = disaster.restore()
    assert result["warningCodes"] == ["tail_pending"] and " ".join(resubmit) in result["warning"]
    check_refusals(lab, resubmit)
    lab.kill("new-0")
    disaster.start_new_node(0)
    assert pending_tail(NEW_HOSTS[0]) == tail
    assert restored_entries(5) and not entries(NEW_HOSTS[0], "leak")

    with subprocess.Popen([BINARIES / resubmit[0], *resubmit[1:]]) as killed:
        while killed.poll() is None and not any(map(os.path.getsize, Path().glob("*.imported"))):
            time.sleep(0.005)
        killed.kill()
    [journal] = Path().glob("*.imported")
    lab.attempt(*resubmit, "--journal=another")
    for flags in ([], [], ["--tail=tail", "--journal=another"]):
        print(lab.run(*resubmit, *flags))

    restored = restored_entries(len(held))
    assert events(restored) == events(held)
    lines = [json.loads(line) for line in journal.read_text().splitlines()]
    new_ids = {line["old"]["id"]: line["id"] for line in lines}
    assert [new_ids.get(old["id"], old["id"]) for old in held] == [new["id"] for new in restored]
    assert not entries(NEW_HOSTS[0], "leak") and not any(map(pending_tail, NEW_HOSTS))
    assert "resubmit.finish" in json.dumps(entries(NEW_HOSTS[0], "creto.admin")[-1])
    # The verifier assembles each large event from its parts.
    lab.run("cretoai", "extract", f"--server=http://{NEW_HOSTS[0]}:8080", "--topic=audit")
    flags = "--genesis=chain/genesis", "--unanchored", "--entries=proved"
    result = lab.attempt("cretoai", "verify", "audit.extract", *flags)
    lost = f"lost tail: a restore discarded any records after record {survivor['stable']};"
    assert result.returncode == 3 and lost in result.stdout, result.stderr
    large = sum(entry["size"] > 140_000 for entry in held)
    assert Path("proved").read_text().count("a" * 140_000) == large > 0


def test_one_of_two_simultaneous_resubmissions_is_refused(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    disaster = Disaster(lab, monkeypatch)
    with disaster.load():
        wait_for("a tail", lambda: stop_with_a_tail(lab, "node", lab.hosts))
    held = events(disaster.entries_of(HOST))
    disaster.back_up(HOST)
    _, resubmit = disaster.restore()
    assert all(map(pending_tail, NEW_HOSTS))
    with ThreadPoolExecutor() as pool:
        runs = list(pool.map(lambda name: lab.attempt(*resubmit, f"--journal={name}"), "ab"))
    assert sum("resubmitted " in run.stdout for run in runs) == 1, runs
    # Whatever the refused run has left behind does not let it write the events later.
    for name in "ab":
        lab.run(*resubmit, f"--journal={name}")
    assert events(restored_entries(len(held))) == held


def test_tails_of_two_restores_are_resubmitted_in_order_and_not_after_a_third(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    disaster = Disaster(lab, monkeypatch, restores=3)
    with disaster.load():
        wait_for("a tail", lambda: stop_with_a_tail(lab, "node", lab.hosts))
    oldest = events(disaster.entries_of(HOST))
    first = disaster.back_up(HOST)["tail"]["first"]
    disaster.restore()
    disaster.url = f"http://{NEW_HOSTS[0]}:8080"
    disaster.make_checkpoint(NEW_HOSTS)
    with disaster.load():
        wait_for("another tail", lambda: stop_with_a_tail(lab, "new", NEW_HOSTS))
    newer = [event for event in events(entries(NEW_HOSTS[0], stale=True)) if event not in oldest]

    result, resubmit = disaster.restore_again()
    assert result["warningCodes"] == ["tail_pending", "tail_inherited"]
    assert pending_tail(NEW_HOSTS[0])["first"] == first
    lab.run(*resubmit)
    restored = events(restored_entries(len(oldest + newer)))
    for held in (oldest, newer):
        assert [event for event in restored if event in held] == held
    assert restored.index(oldest[-1]) < restored.index(newer[-1])

    disaster.restore_again()
    assert not any(map(pending_tail, NEW_HOSTS))
    lab.run(*resubmit)
    assert events(restored_entries(len(restored))) == restored


@pytest.mark.parametrize("seed", range(int(os.environ.get("CRETO_MOMENTS", 0))))
def test_moment(lab: Lab, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    disaster, moment = Disaster(lab, monkeypatch), random.Random(seed)
    if seed % 2:
        flags = [f"--node={host}:9000" for host in lab.hosts] + [f"--chain-id={lab.chain_id}"]
        flags += ["--reader=chain/control/control.key", "--max-lag=5s"]
        lab.spawn("archiver", "cretoai-backup", "archive", *flags)
    lost, requests = moment.sample(range(4), 2 + seed // 2 % 2), moment.randrange(5, 90)
    with disaster.load():
        wait_for("the moment", lambda: disaster.requests >= requests)
        lab.kill(*(f"node-{nth}" for nth in lost), "gateway")
    survivors = [host for nth, host in enumerate(lab.hosts) if nth not in lost]
    with ThreadPoolExecutor() as pool:
        list(pool.map(disaster.back_up, survivors))
    held = max(map(disaster.entries_of, survivors), key=len)
    result, resubmit = disaster.restore()
    assert result["warningCodes"] in ([], ["tail_pending"])
    for _ in range(2):
        lab.run(*resubmit)
    # The archiver may have got later records from a lost node.
    restored = events(restored_entries(len(held)))
    assert restored[: len(held)] == events(held) and len(set(restored)) == len(restored)
    on_no_survivor = set(disaster.acknowledged) - {entry["id"] for entry in held}
    print(f"tail {result['tail']}, {len(held)} events, {len(on_no_survivor)} on no survivor")
