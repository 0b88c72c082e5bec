"""An audit in three commands, with real programs."""

import json
import shutil
import time
from pathlib import Path
from zipfile import ZipFile

from conftest import GATEWAY, HOST, get
from cretoai import audit_bundle
from harness import now, wait_for


def test_bundle_is_witnessed_until_a_test_event_is_missing(lab):
    lab.init()
    lab.start()
    lab.start_witnesses()
    lab.observe()
    lab.await_anchors(lab.log("before the period"))
    since, scope = now(), ["--topic=audit", "--topic=other"]
    init = "cretoai", "audit", "init", "own", "--genesis=chain/genesis", "--policy=policy"
    lab.run(*init, *scope, f"--since={since}")
    watch = "cretoai", "audit", "watch", "own", "--once", f"--server={GATEWAY}", "--token=monitor"
    lab.run(*watch)
    lab.run("cretoai", "audit", "expect", "own", "order-4711", "--topic=audit")
    lab.log("order-4711 was placed")
    lab.run(*watch, "--name=second")
    flags = f"--server={GATEWAY}", "--token=extract", f"--since={since}", f"--until={now()}"
    made = json.loads(lab.run("cretoai", "-ojson", "audit", "bundle", *scope, *flags))
    assert ZipFile("audit.zip").namelist() == ["1.extract", "witnessed.anchors", "2.extract"]
    first = f"http://{lab.hosts[0]}:8080/v1/records/{made['topics'][0]['firstSequence']}"
    assert json.loads(get(first))["payloads"], "an extract starts at a record that was anchored"

    check = "cretoai", "audit", "check", "own", "audit.zip"
    report = lab.run(*check)
    assert report == audit_bundle("own", "audit.zip").report + "\n"
    assert "\nverdict of the audit: witnessed" in report and "holds 1 entry" in report

    settings = json.loads(Path("own/audit.json").read_text())
    event = {"topic": "other", "text": "order-4711", "timeMs": settings["sinceMs"]}
    Path("own/test-events.jsonl").write_text(json.dumps(event))
    Path("own/audit.json").write_text(json.dumps(settings | {"maxDelayMs": 1}))
    result = lab.attempt(*check)
    assert (result.returncode, result.stdout.split("\n")[1]) == (3, "verdict of the audit: missing")


def test_second_origin_counts_once_the_auditor_adds_it_in_both_kinds_of_bundle(lab):
    lab.init()
    lab.start()
    lab.start_witnesses()
    lab.observe()
    lab.await_anchors(lab.log("before the period"))
    since = now()
    init = "cretoai", "audit", "init", "own", "--genesis=chain/genesis", "--policy=policy"
    lab.run(*init, "--topic=audit", f"--since={since}")
    lab.await_anchors(lab.log("login"))
    changed, key = now(), lab.start_second_origin()
    shutil.copytree("own", "untold")
    lab.run("cretoai", "audit", "add-origin", "own", key, f"--since={changed}")
    lab.await_anchors(lab.log("logout"))
    bundles = lab.bundles(since)
    for bundle in bundles:
        assert "did not sign" in lab.attempt("cretoai", "audit", "check", "untold", bundle).stderr
    changed_ms = json.loads(Path("own/audit.json").read_text())["origins"][0]["addedMs"]
    extracts = [audit_bundle("own", bundle).audits[0].extract for bundle in bundles]
    assert len({(extract.first_sequence, extract.last_sequence) for extract in extracts}) == 1
    for bundle in bundles:
        # The owner could have cut the first log short.
        [audit] = audit_bundle("own", bundle).audits
        assert [(gap.kind, gap.to_ms) for gap in audit.gaps] == [("unwitnessed", changed_ms)]
    shutil.copy("chain.anchors", "own")
    for bundle in bundles:
        assert "holds 2 entries" in lab.run("cretoai", "audit", "check", "own", bundle)


def test_bundle_without_anchors_needs_no_archiver(lab):
    lab.init()
    lab.start()
    lab.log("before the period")
    since = f"--since={now()}"
    lab.log("login")
    flags = f"--server={GATEWAY}", "--token=extract", "--topic=audit", since, f"--until={now()}"
    bundle = "cretoai", "audit", "bundle", *flags
    result = lab.attempt(*bundle)
    assert result.returncode != 0 and "--no-anchors" in result.stderr
    assert not Path("audit.zip").exists()
    lab.run(*bundle, "--no-anchors")
    assert ZipFile("audit.zip").namelist() == ["1.extract"]


def test_default_margin_reaches_the_anchor_of_writes_ten_minutes_after_the_period(lab):
    lab.init()
    lab.start()
    lab.log("first")
    anchored, until = lab.log("second"), time.time_ns() // 10**6 - 600_000
    lab.run("cretoai", "monitor", "--once", f"--server={GATEWAY}", "--token=monitor")
    flags = [f"--server={GATEWAY}", "--token=extract", "--topic=audit", "--wait=0s", "-ojson"]
    flags += [f"--since={until - 1000}", f"--until={until}"]
    assert json.loads(lab.run("cretoai", "extract", *flags))["lastSequence"] >= anchored
    made = json.loads(lab.run("cretoai", "audit", "bundle", "--no-anchors", *flags))
    assert made["topics"][0]["lastSequence"] >= anchored


def test_watch_after_a_conflict_advises_steps_that_it_supports(lab):
    lab.init()
    lab.start()
    lab.run("cretoai", "audit", "init", "own", "--genesis=chain/genesis", "--topic=audit")
    watch = "cretoai", "audit", "watch", "own", "--once", f"--server={GATEWAY}", "--token=monitor"
    Path("own/monitor.anchors.conflict").mkdir()
    result = lab.attempt(*watch)
    assert result.returncode == 1
    lab.run(*watch, "--name=second")
    shutil.move("own/monitor.anchors.conflict", "away")
    lab.run(*watch)
    assert "--name" in result.stderr and "move that directory away" in result.stderr


def test_watch_ends_on_a_refused_token_and_otherwise_projects_the_bundle(lab):
    lab.init()
    lab.start()
    lab.run("cretoai", "audit", "init", "own", "--genesis=chain/genesis", "--topic=audit")
    watch = "cretoai", "audit", "watch", "own", f"--server={GATEWAY}"
    lab.spawn("watch", *watch, "--token=revoked", "--home=home")
    assert lab.processes["watch"].wait(60) == 3 and "valid token" in Path("watch.log").read_text()
    first = f"0 {time.time_ns() // 10**6 - 300_000} {lab.chain_id} 0 0 {lab.chain_id}"
    Path("own/monitor.anchors").write_text(f"creto anchors v1\n{first}\n")
    assert "bundle will have at least" in lab.run(*watch, "--token=monitor", "--once")


def test_monitor_ends_on_a_refused_token(lab):
    lab.init()
    lab.start()
    lab.spawn("monitor", "cretoai", "monitor", f"--server={GATEWAY}", "--token=x", "--home=home")
    assert lab.processes["monitor"].wait(60) == 3
    assert "valid token" in Path("monitor.log").read_text()


def test_monitor_whose_clock_went_back_says_so_at_that_poll(lab):
    lab.init()
    lab.start()
    lab.log("login")
    once = "cretoai", "monitor", "--once", f"--server={GATEWAY}", "--token=monitor"
    lab.run(*once)
    header, line = Path("chain.anchors").read_text().splitlines()
    index, seen, anchor = line.split(" ", 2)
    Path("chain.anchors").write_text(f"{header}\n{index} {int(seen) + 600_000} {anchor}\n")
    result = lab.attempt(*once)
    assert result.returncode == 0 and "clock went back" in result.stderr
    lab.run(*once)


def test_both_kinds_of_bundle_prove_an_order_from_after_the_period(lab):
    lab.init()
    lab.start()
    lab.start_witnesses()
    lab.observe()
    lab.await_anchors(lab.log("before the period"))
    since = now()
    init = "cretoai", "audit", "init", "own", "--genesis=chain/genesis", "--policy=policy"
    lab.run(*init, "--topic=audit", f"--since={since}")
    lab.log("password hunter2")
    lab.await_anchors(lab.log("logout"))
    until, node = now(), f"--server=http://{lab.hosts[0]}:8080"
    lab.run("cretoai-node", "erase", "plan", "hunter2", "--reason=secret", node)
    archiver = f"--archiver={HOST}:8002"
    lab.run("cretoai-node", "erase", "hide", "--dir=chain", archiver, "--no-reader", node)

    def check_bundles() -> None:
        for bundle in lab.bundles(since, until):
            result = lab.attempt("cretoai", "audit", "check", "own", bundle)
            [audit] = (report := audit_bundle("own", bundle, allow_erased=True)).audits
            assert (result.returncode, result.stdout) == (3, f"{report.report}\n")
            assert (audit.verdict, [order["rows"] for order in audit.orders]) == ("erased", [1])

    # The order is first in an increment, and then in a verified backup.
    check_bundles()
    place, status = [*lab.bucket, f"--chain-id={lab.chain_id}"], f"http://{HOST}:8080/v1/status"
    source = f"--node={HOST}:9000", f"--node-key={json.loads(get(status))['keyFingerprint']}"
    create = "cretoai-backup", "create", "--open", "--reader=chain/control/control.key"
    lab.run("cretoai-backup", "verify", *place, json.loads(lab.run(*create, *place, *source))["id"])
    check_bundles()


def test_backup_with_a_hidden_entry_is_exported_only_on_request(lab):
    lab.init()
    lab.start()
    lab.log("password hunter2")
    lab.start_witnesses()
    lab.start_archiver()
    export = "cretoai-backup", "export", *lab.bucket, f"--chain-id={lab.chain_id}", "latest"
    wait_for("a backup", lambda: lab.attempt(*export, "before.tar.zst").returncode == 0)
    node, archiver = f"--server=http://{lab.hosts[0]}:8080", f"--archiver={HOST}:8002"
    lab.run("cretoai-node", "erase", "plan", "hunter2", node)
    lab.run("cretoai-node", "erase", "hide", "--dir=chain", archiver, "--no-reader", node)
    assert lab.attempt(*export, "after.tar.zst").returncode == 1
    assert not Path("after.tar.zst").exists()
    lab.run(*export, "after.tar.zst", "--include-hidden")
