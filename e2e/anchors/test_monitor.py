"""The monitor of docs/start/production.md, and the period that it can vouch for."""

import json
import re
import shlex
import time
from pathlib import Path

from conftest import GATEWAY, HOST
from harness import ROOT, preloadable, wait_for

# The positions of two fields in a line of the monitor's file.
TIME, SEQUENCE = 1, 3


def shipped_arguments() -> list[str]:
    """Returns the arguments of the sample unit, with this test's files and without TLS."""
    unit = (ROOT / "config/samples/monitor.service").read_text().replace("\\\n", "")
    [command] = re.findall(r"(?m)^ExecStart=(.*)", unit)
    command = command.replace("${CREDENTIALS_DIRECTORY}/", "").replace("=genesis", "=chain/genesis")
    command = command.replace("%S/creto-monitor", ".").replace("127.0.0.1", HOST)
    return [word for word in shlex.split(command)[1:] if not word.startswith("--ca=")]


def anchor_field(position: int) -> list[int]:
    lines = Path("prod.anchors").read_text().splitlines()[1:]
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
    lab.spawn("monitor", "cretoai", *shipped_arguments(), "--interval=1s", CRETO_SERVER=GATEWAY)
    wait_for("the first anchor", lambda: Path("prod.anchors").exists() and bool(anchor_field(TIME)))
    login = lab.log("login")
    until = time.time_ns() // 10**6 + 1
    # A poll that ends after the period may have fetched its record before the login.
    wait_for("an anchor of the login", lambda: anchor_field(SEQUENCE)[-1] >= login)
    wait_for("an anchor after the period", lambda: anchor_field(TIME)[-1] > until)

    def audit(since: int) -> tuple[int, str]:
        flags = f"--server={GATEWAY}", "--token=extract", f"--since={since}", f"--until={until}"
        Path("audit.extract").unlink(missing_ok=True)
        lab.run("cretoai", "extract", "--topic=audit", "--wait=0s", *flags)
        files = "--genesis=chain/genesis", "--anchors=prod.anchors", "--epochs=audit.extract.timed"
        result = lab.attempt("cretoai", "verify", "audit.extract", *files, "--strict", "-ojson")
        return result.returncode, json.loads(result.stdout)["verdict"]

    assert audit(anchor_field(TIME)[0]) == (0, "witnessed")
    assert audit(0) == (3, "unwitnessed")
