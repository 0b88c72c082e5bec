"""The monitor of docs/start/production.md, and the period that it can vouch for."""

import json
import re
import shlex
import time
from pathlib import Path

import pytest
from conftest import GATEWAY, HOST
from harness import ROOT, preloadable, wait_for

# The positions of two fields in a line of the monitor's file.
TIME, SEQUENCE = 1, 3
ANCHORS, PROOF = Path("chain.anchors"), Path("chain.anchors.record")
WATCHED = Path("auditor/monitor.anchors")


def shipped_arguments() -> list[str]:
    """Returns the arguments of the sample unit, with this test's files and without TLS."""
    unit = (ROOT / "config/samples/monitor.service").read_text().replace("\\\n", "")
    [command] = re.findall(r"(?m)^ExecStart=(.*)", unit)
    command = command.replace("/etc/creto-monitor/", "")
    command = command.replace("%S/creto-monitor", ".").replace("127.0.0.1", HOST)
    return [word for word in shlex.split(command)[1:] if not word.startswith("--ca=")]


def anchor_field(position: int) -> list[int]:
    lines = WATCHED.read_text().splitlines()[1:]
    return [int(line.split()[position]) for line in lines]


def test_monitor_that_starts_an_hour_late_witnesses_only_the_later_period(lab, monkeypatch):
    clock = {"LD_PRELOAD": str(preloadable("clock.c", Path.cwd())), "SECONDS_AGO": "3600"}
    with monkeypatch.context() as an_hour_ago:
        for name, value in clock.items():
            an_hour_ago.setenv(name, value)
        lab.init()
        lab.start()
    lab.log("before the monitor")
    lab.stop()
    lab.start()

    Path("token").write_text("monitor")
    lab.run("cretoai", "audit", "init", "auditor", "--genesis=chain/genesis", "--topic=audit")
    lab.spawn("monitor", "cretoai", *shipped_arguments(), "--interval=1s", CRETO_SERVER=GATEWAY)
    wait_for("the first anchor", lambda: WATCHED.exists() and bool(anchor_field(TIME)))
    login = lab.log("login")
    until = time.time_ns() // 10**6 + 1
    # A poll that ends after the period may have fetched its record before the login.
    wait_for("an anchor of the login", lambda: anchor_field(SEQUENCE)[-1] >= login)
    wait_for("an anchor after the period", lambda: anchor_field(TIME)[-1] > until)

    def audit(since: int) -> tuple[int, str]:
        flags = f"--server={GATEWAY}", "--token=extract", f"--since={since}", f"--until={until}"
        Path("audit.extract").unlink(missing_ok=True)
        lab.run("cretoai", "extract", "--topic=audit", "--wait=0s", *flags)
        files = "--genesis=chain/genesis", f"--anchors={WATCHED}"
        result = lab.attempt("cretoai", "verify", "audit.extract", *files, "-ojson")
        return result.returncode, json.loads(result.stdout)["verdict"]

    assert audit(anchor_field(TIME)[0]) == (0, "witnessed")
    assert audit(0) == (3, "unwitnessed")


def take_anchor(lab, code=0):
    """Returns the monitor's warnings and errors."""
    result = lab.attempt("cretoai", "monitor", "--once", f"--server={GATEWAY}", "--token=monitor")
    assert result.returncode == code, result.stderr
    return result.stderr


def test_damaged_proof_is_replaced_while_the_ledger_is_idle(lab):
    lab.init()
    lab.start()
    lab.log("login")
    assert [take_anchor(lab), take_anchor(lab)] == ["", ""]
    intact = PROOF.read_bytes()
    wrong_signature = intact[:-100] + bytes([intact[-100] ^ 1]) + intact[-99:]
    for damaged in (b"", intact[:100], wrong_signature):
        PROOF.write_bytes(damaged)
        take_anchor(lab)
        lab.run("cretoai", "verify", "--genesis=chain/genesis", str(PROOF))


def test_conflict_says_that_the_anchored_proof_is_damaged(lab):
    lab.init()
    lab.start()
    lab.log("login")
    lab.copy_volumes("chain", "copy")
    anchored = lab.log("export")
    take_anchor(lab)
    lab.copy_volumes("copy", "chain")
    lab.log("logout")
    lab.log("login")
    PROOF.write_bytes(b"")
    assert f"record {anchored} has no proof" in take_anchor(lab, code=1)


@pytest.mark.parametrize("kept_lines", [0, 2])
def test_proof_outlives_the_loss_of_its_anchor(lab, kept_lines):
    lab.init()
    lab.start()
    for event in ("login", "export"):
        lab.log(event)
        take_anchor(lab)
    proof = PROOF.read_bytes()
    ANCHORS.write_text("".join(ANCHORS.read_text().splitlines(keepends=True)[:kept_lines]))
    lab.log("logout")
    warning = take_anchor(lab)
    [kept] = Path().glob("chain.anchors.*.record")
    assert kept.read_bytes() == proof and kept.name in warning
    assert take_anchor(lab) == ""


def test_deleted_anchors_are_saved_while_the_server_is_down(lab):
    lab.init()
    lab.start()
    lab.log("login")
    take_anchor(lab)
    before = ANCHORS.read_text()
    flags = f"--server=http://{HOST}:1", "--interval=1s"
    lab.spawn("monitor", "cretoai", "monitor", *flags)
    wait_for("a failed poll", lambda: "no anchor was taken" in Path("monitor.log").read_text())
    ANCHORS.unlink()
    wait_for("the saved anchors", lambda: any(Path().glob("chain.anchors.*.anchors")))
    assert [kept.read_text() for kept in Path().glob("chain.anchors.*.anchors")] == [before]


def test_conflict_has_the_anchored_proof_after_the_anchors_were_deleted(lab):
    lab.init()
    lab.start()
    lab.log("login")
    lab.copy_volumes("chain", "copy")
    lab.log("logout")
    lab.log("login")
    lab.copy_volumes("chain", "fork")
    lab.copy_volumes("copy", "chain")
    lab.log("export")
    take_anchor(lab)
    proof = PROOF.read_bytes()
    lab.stop()

    flags = f"--server={GATEWAY}", "--token=monitor", "--interval=1s"
    lab.spawn("monitor", "cretoai", "monitor", *flags)
    wait_for("a failed poll", lambda: "no anchor was taken" in Path("monitor.log").read_text())
    ANCHORS.unlink()
    wait_for("the saved proof", lambda: any(Path().glob("chain.anchors.*.record")))
    lab.copy_volumes("fork", "chain")
    wait_for("the conflict", lambda: "the proofs are in" in Path("monitor.log").read_text())
    assert Path("chain.anchors.conflict/anchored.record").read_bytes() == proof
    assert "has no proof" not in Path("monitor.log").read_text()
