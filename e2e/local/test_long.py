"""Histories that need real time to pass, and further programs. `make witnesses` runs them."""

import json
import random
import shutil
import time
from contextlib import chdir
from pathlib import Path

import admin
import pytest
from conftest import GATEWAY, HOST, Lab, get, witness_tools
from harness import now, wait_for

pytestmark = pytest.mark.long

DELAY = 20


def shifted(seconds: int) -> dict[str, str]:
    library = str(next(witness_tools().rglob("libfaketime.so.1")))
    return {"LD_PRELOAD": library, "FAKETIME": f"{seconds:+}", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


def begin(lab, nodes: int = 1) -> str:
    lab.init(nodes)
    lab.start()
    lab.start_witnesses()
    lab.observe()
    lab.await_anchors(lab.log("before the period"))
    return now()


def test_pause_and_then_a_rollback_is_unwitnessed(lab):
    since = begin(lab)
    lab.kill("monitor", "archiver")
    lab.copy_volumes("chain", "copy")
    lab.log("exported")
    time.sleep(DELAY + 2)
    lab.copy_volumes("copy", "chain")
    lab.observe()
    assert lab.verdicts(since, f"{DELAY}s") == ["unwitnessed"] * 2


def test_backdating_is_late(lab):
    since = begin(lab)
    time.sleep(DELAY + 10)
    lab.stop()
    lab.start(**shifted(-DELAY - 5))
    lab.log("approved in advance")
    lab.stop()
    lab.start()
    assert lab.verdicts(since, f"{DELAY}s") == ["late"] * 2


def test_clock_that_dates_entries_before_the_period_is_late(lab):
    lab.init()
    lab.start(**shifted(-3600))
    lab.start_witnesses()
    lab.start_archiver()
    lab.start_monitor(f"--max-delay={DELAY}s")
    lab.await_anchors(lab.log("before the period"))
    since = now()
    time.sleep(DELAY + 2)
    lab.await_anchors(lab.log("exported"))
    lab.stop()
    lab.start()
    assert lab.verdicts(since, f"{DELAY}s") == ["late"] * 2
    assert "after its date" in Path("monitor.log").read_text()


def test_restore_is_lost_and_a_takeover_continues_the_log_until_a_second_origin(lab):
    since, old = begin(lab), lab.chain_id
    init = "cretoai", "audit", "init", "own", "--genesis=chain/genesis", "--policy=policy"
    lab.run(*init, "--topic=audit", f"--since={since}")
    lab.await_anchors(lab.log("login"))
    point = now()
    # The archive is complete as of the start of a round, so the first one may precede the point.
    for event in ("exported", "deleted"):
        lab.await_anchors(lab.log(event))
    lab.kill("archiver")
    lab.stop()
    shutil.move("chain", "original")
    lab.init()
    admin.restore(lab, old, point)
    lab.stop()
    lab.start()
    lab.log("logout")
    lab.start_archiver()
    origin = f"anchors/{lab.chain_id}+".encode()
    wait_for("a drill's origin", lambda: origin in get(f"http://{HOST}:8002/status/anchors"))
    lab.kill("archiver")
    lab.start_archiver(f"--take-over-from={old}")
    assert lab.verdicts(since) == ["lost"] * 2
    assert [it["entries"] for it in lab.reports] == [2, 2]
    assert "warning: lost" in Path("monitor.log").read_text()
    for has_second_origin in (False, True):
        if has_second_origin:
            changed, key = now(), lab.start_second_origin()
            lab.await_anchors(lab.log("with another key"))
            lab.run("cretoai", "audit", "add-origin", "own", key, f"--since={changed}")
        for bundle in lab.bundles(since):
            checked = lab.attempt("cretoai", "-ojson", "audit", "check", "own", bundle)
            [report] = json.loads(checked.stdout)["topics"]
            assert report["verdict"] == "lost" and report["cutRecords"] > 0
            ranges = [file for file in report["files"] if "witnessed.anchors" in file["name"]]
            assert (len(ranges), report["witnessedMs"] > 0) == (1 + has_second_origin, True)

    lab.copy_volumes("original", "chain")
    assert lab.processes["monitor"].wait(60) == 1, "a return to the older chain is a conflict"
    assert "conflict" in Path("monitor.log").read_text()


def start_drill(lab) -> None:
    """Restores a copy that archives to the same bucket, with the same log key and witnesses."""
    drill, chain_id = Lab(lab.stack, lab.bucket), lab.chain_id
    Path("drill").mkdir()
    with chdir("drill"):
        drill.init(first_host=11)
        admin.restore(drill, chain_id)
        admin.await_ready(drill.hosts[0])
        drill.log("only in the drill")
        drill.start_archiver(f"--listen={drill.hosts[0]}:8002", name="drill")
        origin = f"anchors/{drill.chain_id}+".encode()
        status = f"http://{drill.hosts[0]}:8002/status/anchors"
        wait_for("the drill's origin", lambda: origin in get(status))


def test_rotation_scaling_kills_and_a_drill_are_witnessed_and_only_a_hibernation_is_not(lab):
    since = begin(lab, 4)
    admin.rotate(lab, 1)
    admin.scale_up(lab)
    lab.await_anchors(lab.log("with five validators", 4))
    admin.scale_down(lab)
    start_drill(lab)
    for nth in range(4):
        lab.kill(f"node-{nth}", "archiver")
        lab.start_archiver()
        lab.log(f"without node {nth}", (nth + 1) % 4)
        lab.start_node(nth)
        admin.await_ready(lab.hosts[nth])
    assert lab.verdicts(since, "30s") == ["witnessed"] * 2
    lab.run("cretoai", "epochs", f"--server={GATEWAY}", "--token=monitor")
    alone = "cretoai", "verify", "audit.extract", "--genesis=chain/genesis", "--unanchored"
    Path("audit.extract.timed").unlink()
    assert lab.attempt(*alone).returncode == 3
    lab.run(*alone, "--epochs=chain.epochs")
    lab.stop()
    stopped = time.time()
    time.sleep(40)
    lab.start()
    assert lab.verdicts(since, "30s") == ["unwitnessed"] * 2
    for [gap] in (it["gaps"] for it in lab.reports):
        assert gap["fromMs"] / 1000 == pytest.approx(stopped, abs=10)


def test_two_archivers_killed_100_times_sign_one_root_for_each_size(lab):
    lab.init()
    lab.start()
    since, dice = now(), random.Random(1)
    lab.start_witnesses(real=None)
    lab.observe()
    lab.await_anchors(lab.log("first"))
    lab.start_archiver(name="second")
    for nth in range(100):
        lab.log(f"event {nth}")
        time.sleep(dice.uniform(0, 2))
        lab.kill(name := dice.choice(["archiver", "second"]))
        lab.start_archiver(name=name)
    assert lab.verdicts(since) == ["witnessed"] * 2
    signed = lab.mocks[0].signed | lab.mocks[1].signed
    print(f"{len(signed)} checkpoints")
    assert len(dict(signed)) == len(signed) > 20
    assert all(mock.statuses <= {200, 409} for mock in lab.mocks)
