"""A failover, the return of the old region, a switchover and a failback, in this order."""

import json
import os
import subprocess
import time
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from forger import Signer
from harness.auditor import Auditor
from harness.bystanders import Follower, repeating
from harness.manual import commands
from harness.replication import Replication
from harness.witness import Witness
from region import ANCHOR_KEY, MAX_LAG_SECONDS, WITNESS, Region, run
from shipper import Client, Shipper

AUDITOR = Auditor(Path("cretoai"))
RECOVERY_FILE = "prod.recovery.age"
# Each is revoked shortly before the ledger moves. The standby's manifest then still lists it.
WRITERS = ["before-failover", "before-switchover", "before-failback"]


def client(state: Any, name: str, region: Region) -> Client:
    return Client(state["tokens"][name], state["ca"], region.gateway())


def shipper_of(state: Any, region: Region) -> Shipper:
    return Shipper(client(state, "shipper", region), state["acknowledged"])


def await_acknowledgement(region: Region, shipper: Shipper) -> float:
    """Returns the time of the shipper's next acknowledgement."""
    count = len(shipper.acknowledged)
    region.until("acknowledged write", lambda: len(shipper.acknowledged) > count)
    return list(shipper.acknowledged.values())[count]


def entries_of(state: Any, region: Region) -> list[Any]:
    auditor, searches = client(state, "auditor", region), []

    def is_complete() -> bool:
        searches.append(auditor.entries())
        return searches[-1] is not None

    region.until("complete search", is_complete)
    return searches[-1]


@contextmanager
def following(state: Any, shipper: Shipper, target: Region) -> Iterator[None]:
    """Runs a follower that moves with the shipper, and has to see all events of `target`."""

    def read(path: str) -> tuple[int, bytes]:
        auditor = Client(state["tokens"]["auditor"], state["ca"], shipper.client.address)
        response = auditor.request(path)
        return response.status, response.body

    follower = Follower(read)
    with repeating(follower.poll, 1):
        yield
        ids = {entry["id"] for entry in entries_of(state, target)}
        target.until("follower with all events", lambda: ids <= follower.seen, 60)


def check_ledger(state: Any, region: Region) -> None:
    """Each acknowledged event is there once, unless the failover has lost it."""
    entries = entries_of(state, region)
    missing = state["acknowledged"].keys() - {entry["id"] for entry in entries}
    assert missing == set(state["lost"])
    copies = Counter(entry["sha256"] for entry in entries)
    assert max(copies.values()) == 1, copies.most_common(3)
    print(f"{region.name} has all {len(state['acknowledged']) - len(missing)} events, each once")


def check_revoked(state: Any, region: Region, count: int) -> None:
    """The first `count` writers are rejected, and the others still have their tokens."""
    region.await_conditions(CredentialsApplied="True")
    statuses = [client(state, name, region).write().status for name in WRITERS]
    assert statuses == [401] * count + [200] * (len(WRITERS) - count)


def check_closed(state: Any, region: Region) -> None:
    """Neither the gateway nor a node serves a reader without a token."""
    assert Client("", state["ca"], region.gateway()).request("/v1/entries").status == 401
    for pod in region.get("pods", "--selector=app.kubernetes.io/name=cretoai-node")["items"]:
        path = "/api/v1/namespaces/{namespace}/pods/{name}:8080/proxy".format(**pod["metadata"])
        # kubectl prints the body of a refusal only at this verbosity.
        with pytest.raises(RuntimeError, match="gateway_only"):
            region.kubectl("get", f"--raw={path}/v1/entries", "--v=8")


def register(state: Any, witness: Witness, key: str) -> None:
    state["logs"].append(key)
    witness.register(key)


def await_standby(region: Region, active: Region, reason: str = "Standby") -> Any:
    """Returns `status.standby`, which must name the chain of the active region."""
    region.until(reason, lambda: region.conditions().get("EarlierLedger") == ("True", reason))
    region.await_conditions(Stalled="False", Degraded=str(reason != "Standby"), Reconciling="False")
    assert "Ready" not in region.conditions()
    standby = region.status()["standby"]
    assert standby["chainId"] == active.status()["chainId"]
    return standby


def restore(region: Region, *flags: str, on_wait: Callable[[], None] = lambda: None) -> str:
    """Runs the manual's one command, and returns what it has printed."""
    command = ["kubectl", "creto", "restore", f"--context={region.name}"]
    command += ["--recovery-file", RECOVERY_FILE, *flags]
    output = ""
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        for line in process.stdout or []:
            output += line.decode()
            if line.startswith(b"waiting:"):
                on_wait()
    print(f"$ {' '.join(command)}\n{output}")
    assert process.returncode == 0
    return output


def follow_steps_after_a_restore(region: Region) -> None:
    region.patch(bootstrap=None)
    region.kubectl("creto", "backup", "prod", "--wait")
    region.kubectl("creto", "recovery-file", "prod", "--force")
    region.await_conditions(Ready="True", Degraded="False", ConfigWarning="False")
    region.await_conditions(ContinuousArchiving="True", HistoryAvailable="True", Witnessed="True")
    assert "standby" not in region.status()


def become_standby(region: Region, writers: list[str], abandoned: list[str]) -> None:
    """Destroys a hibernated chain, as docs/how-to/retention.md says, and applies the standby."""
    region.helm("uninstall", "prod", "--ignore-not-found", "--wait")
    region.kubectl("delete", "configmap", "prod-genesis", "--ignore-not-found")
    for kind in ("secret", "pvc"):
        region.kubectl("delete", kind, "-l", "cretoai.io/cluster=prod")
    manifest = region.manifest(writers, f"ledger.example.com/{region.name}-2")
    manifest["spec"]["backup"]["abandonedChains"] = abandoned
    region.release(manifest)


def switch_over(state: Any, source: Region, target: Region, revoked: int) -> None:
    """The edit that hibernates the source also revokes a client."""
    shipper = shipper_of(state, source)
    with shipper.running(), following(state, shipper, target):
        await_acknowledgement(source, shipper)
        stopped = time.time()
        source.hibernate(WRITERS[revoked:])
        source.kubectl("wait", "creto", "prod", "--for=condition=Hibernated", "--timeout=10m")
        end, started = source.status()["chainEnd"], time.time()
        restore(target, "--end", end, "--wait", "10m")
        AUDITOR.add_origin(state["logs"][-1])
        shipper.client.address = target.gateway()
        resumed = await_acknowledgement(target, shipper)
        print(f"hibernated in {started - stopped:.0f} s; wrote {resumed - started:.0f} s later")
    check_closed(state, target)
    restored = target.status()["restored"]
    assert f"{restored['chainId']}:{restored['sequence']}" == end


def test_standby_waits_beside_the_replica(
    state: Any, east: Region, west: Region, replication: Replication, witness: Witness
) -> None:
    # Helm waits for Ready, and that waits for the recovery file.
    with ThreadPoolExecutor() as pool:
        release = pool.submit(east.release, east.manifest(WRITERS))
        east.until("resource", lambda: east.get("creto")["items"])
        east.kubectl("creto", "recovery-file", "prod", "--force")
        release.result()
    east.until("chain", lambda: east.status().get("chainId"))
    state["first_chain"] = east.status()["chainId"]
    register(state, witness, Signer(f"cretoai.io/anchors/{state['first_chain']}", 1, "log").text)
    east.await_conditions(Ready="True", CredentialsApplied="True", ContinuousArchiving="True")
    names = ["shipper", "auditor", *WRITERS]
    state["tokens"] = {name: east.secret(f"prod-client-{name}", "token") for name in names}
    state["ca"] = east.secret("prod-client-shipper", "ca.crt")
    state["backup_key"] = east.secret("prod-backup-key", "CRETO_BACKUP_KEY")
    genesis = Path("old.genesis")
    genesis.write_bytes(b64decode(east.get("configmap", "prod-genesis")["binaryData"]["genesis"]))
    east.until("write", lambda: client(state, "shipper", east).write().status == 200)
    state["since"] = datetime.now(UTC).isoformat()
    AUDITOR.begin(genesis, state["logs"][0], WITNESS.text, state["since"])
    # Random bytes do not compress, so a restore of 1 MiB leaves some of these in the bucket.
    for _ in range(4):
        response = client(state, "shipper", east).write(b64encode(os.urandom(450_000)))
        assert response.status == 200, response
        state["acknowledged"][json.loads(response.body)["ids"][0]] = time.time()
    east.kubectl("creto", "backup", "prod", "--wait")
    # The rule is added only now, and the next backup shares its older objects with this one.
    replication.forward.handled = east.bucket.objects()
    assert client(state, "shipper", east).write().status == 200
    east.kubectl("creto", "backup", "prod", "--wait")
    replication.synchronize()
    west.release(west.manifest(WRITERS, "ledger.example.com/west-1"))
    assert await_standby(west, east, "FailoverAtRisk")["keyMissing"]
    with pytest.raises(RuntimeError, match="missing_records"):
        west.kubectl("creto", "check", "prod")

    replication.forward.copy_existing()
    west.create_secret("prod-backup-key", CRETO_BACKUP_KEY=state["backup_key"])
    west.kubectl("delete", "job", "prod-ledgers", "--ignore-not-found")
    standby = await_standby(west, east)
    assert "keyMissing" not in standby
    register(state, witness, standby["anchorKey"])
    west.kubectl("creto", "check", "prod")
    east.await_conditions(Witnessed="True")


def test_failover_loses_only_the_lag(
    state: Any, east: Region, west: Region, replication: Replication
) -> None:
    def archived_until() -> float:
        return datetime.fromisoformat(east.status()["archive"]["archivedUntil"]).timestamp()

    def new_increments() -> list[str]:
        new = east.bucket.objects().keys() - replication.forward.handled.keys()
        return sorted(key for key in new if "/continuous/" in key)

    def client_lists() -> set[str]:
        return {key for key in east.bucket.objects() if "/clients/" in key}

    shipper = shipper_of(state, east)
    standby = west.manifest(WRITERS, "ledger.example.com/west-1")
    with shipper.running(), following(state, shipper, west):
        with replication.running():
            earlier = client_lists()
            east.release(east.manifest(WRITERS[1:]))
            east.until("revocation in the bucket", lambda: client_lists() - earlier)
            written = await_acknowledgement(east, shipper)
            east.until("archived write", lambda: archived_until() > written)
        # The replica has whatever the status called archived before the last complete replication.
        state["promised"], replicated = archived_until(), time.time()
        replication.synchronize()
        # Of the next three increments, one arrives late, one in time and one never.
        east.until("three more increments", lambda: len(new_increments()) >= 3)
        late, timely = new_increments()[:2]
        in_transit = {late: east.bucket.request("GET", late)}
        replication.forward.deliver(lambda key: key != timely)
        east.set_reachable(False)
        state["lost_at"] = time.time()

        def deliver_late_increment() -> None:
            while in_transit:
                west.bucket.receive(*in_transit.popitem())

        [command] = commands("The region", MIB=1)
        flags = command[command.index(RECOVERY_FILE) + 1 :]
        # The test measures the first write, and reads the warning that goes with the request.
        flags.remove("--wait-ready")
        with repeating(lambda: west.sync(standby), 3):
            output = restore(west, *flags, on_wait=deliver_late_increment)
            AUDITOR.add_origin(state["logs"][-1])
            assert not in_transit, "the command has to name the missing records, and wait for them"
            shipper.client.address = west.gateway()
            resumed = await_acknowledgement(west, shipper)
    check_closed(state, west)
    print(f"the first write was acknowledged {resumed - state['lost_at']:.0f} s after the command")
    print(f"the replication lagged by {state['lost_at'] - replicated:.0f} s")
    state["restored"] = west.status()["restored"]
    assert state["restored"]["chainId"] == state["first_chain"]
    assert west.conditions()["ConfigWarning"] == ("True", "ShortRestore")
    assert f" to {state['restored']['sequence']}\n" in output


def test_restored_ledger_has_the_rest_and_rejects_the_revoked_client(
    state: Any, east: Region, west: Region
) -> None:
    east.set_reachable(False)
    present = {entry["id"] for entry in entries_of(state, west)}
    state["lost"] = [id for id in state["acknowledged"] if id not in present]
    times = [state["acknowledged"][id] for id in state["lost"]]
    assert times, "the last increment never reached the replica"
    assert min(times) > state["promised"]
    print(
        f"lost the {len(times)} events of the last {state['lost_at'] - min(times):.0f} s; "
        f"maxLagSeconds is {MAX_LAG_SECONDS}"
    )
    check_ledger(state, west)
    check_revoked(state, west, 1)
    follow_steps_after_a_restore(west)


def test_old_region_returns_and_is_fenced(
    state: Any, east: Region, west: Region, replication: Replication
) -> None:
    east.set_reachable(True)
    stale, shipper = client(state, "shipper", east), shipper_of(state, west)

    def is_fenced() -> bool:
        response = stale.write()
        return response.status == 503 and json.loads(response.body)["code"] == "superseded"

    def is_fenced_without_a_write() -> bool:
        assert stale.write().status != 200
        return is_fenced()

    # The fence is advisory. This write forks the ledger, which the later restores have to settle.
    if "fork" not in state:
        east.until("write to the old chain", lambda: stale.write().status == 200)
        state["fork"] = True
    with replication.running(), shipper.running():
        east.until("fence", is_fenced)
        east.until("condition", lambda: east.conditions().get("Superseded") == ("True", "Fenced"))
        assert east.status()["successors"][0]["chainId"] == west.status()["chainId"]
        east.kubectl("delete", "pods", "--selector=app.kubernetes.io/name=cretoai-api")
        east.until("fence of the new gateway", is_fenced_without_a_write)
        # Reads go on, and the restore has named exactly where the lost events begin.
        last = state["restored"]["sequence"]
        later = {entry["id"] for entry in entries_of(state, east) if entry["sequence"] > last}
        assert later & state["acknowledged"].keys() == set(state["lost"])
        assert "Superseded" not in west.conditions()
    check_ledger(state, west)


def test_auditor_gets_the_lost_events_from_the_bucket(
    state: Any, east: Region, west: Region, replication: Replication
) -> None:
    east.hibernate(WRITERS[1:])
    east.await_conditions(Hibernated="True")
    replication.synchronize()
    extract, genesis = Path("old.extract"), Path("old.genesis")
    extract.unlink(missing_ok=True)
    command = ["env", f"CRETO_BACKUP_KEY={state['backup_key']}", "cretoai-backup", "extract"]
    command += [f"--bucket={west.bucket.name}", f"--endpoint={west.endpoint}"]
    run(*command, f"--chain-id={state['first_chain']}", "--topic=audit", f"--file={extract}")
    rows = run("cretoai", "verify", extract, f"--genesis={genesis}", "--unanchored", "--entries=-")
    assert set(state["lost"]) <= {json.loads(row)["id"] for row in rows.splitlines()}


def test_switchover_resumes_at_the_end_of_the_chain(
    state: Any, east: Region, west: Region, replication: Replication, witness: Witness
) -> None:
    with replication.running():
        become_standby(east, WRITERS[1:], abandoned=[state["first_chain"]])
        register(state, witness, await_standby(east, west)["anchorKey"])
        # The fork is settled, so another failover would again be one command.
        restore(east, "--newest", "1", "--wait", "2m", "--dry-run")
        switch_over(state, west, east, 2)


def test_switchover_has_lost_nothing(
    state: Any, east: Region, west: Region, replication: Replication
) -> None:
    with replication.running():
        check_ledger(state, east)
        follow_steps_after_a_restore(east)
        check_revoked(state, east, 2)


def test_failback_resumes_at_the_end_of_the_chain(
    state: Any, east: Region, west: Region, replication: Replication, witness: Witness
) -> None:
    with replication.running():
        west.create_secret("prod-backup-key", CRETO_BACKUP_KEY=state["backup_key"])
        become_standby(west, WRITERS[2:], abandoned=[])
        # This manifest has not settled the fork, which only --end lets the restore get past.
        register(state, witness, await_standby(west, east, "FailoverAtRisk")["anchorKey"])
        switch_over(state, east, west, 3)


def test_failback_has_lost_nothing(
    state: Any, east: Region, west: Region, replication: Replication
) -> None:
    with replication.running():
        check_ledger(state, west)
        follow_steps_after_a_restore(west)
        check_revoked(state, west, 3)
        east.await_conditions(Hibernated="True")


def test_audit_has_the_acknowledged_events_and_the_log_of_each_region(
    state: Any, west: Region, witness: Witness
) -> None:
    scope = "--topic=audit", f"--since={state['since']}", f"--until={datetime.now(UTC).isoformat()}"
    assert client(state, "shipper", west).write().status == 200
    last = entries_of(state, west)[-1]["sequence"]
    west.until("archived write", lambda: west.status()["archive"]["sequence"] >= last)
    origin = state["logs"][-1].partition("+")[0]
    head = witness.heads[origin]
    west.until("cosignature after the period", lambda: witness.heads[origin] != head)
    time.sleep(3)  # The archiver stores the cosignature next.
    Path("audit.zip").unlink(missing_ok=True)
    command = ["env", f"CRETO_BACKUP_KEY={state['backup_key']}", f"CRETO_ANCHOR_KEY={ANCHOR_KEY}"]
    command += ["cretoai-backup", "bundle", f"--chain-id={west.status()['chainId']}"]
    run(*command, f"--bucket={west.bucket.name}", f"--endpoint={west.endpoint}", *scope)
    report, ids = AUDITOR.check("audit.zip")
    assert state["acknowledged"].keys() - set(ids) == set(state["lost"])
    logs = [file for file in report["files"] if "witnessed.anchors" in file["name"]]
    assert (report["verdict"], len(logs)) == ("lost", 4)
    assert report["witnessedMs"] > 0, "the newest log counts"
    print(f"the auditor has {len(ids)} events, and sees {report['cutRecords']} discarded records")
