"""Records an auditor's directory and the owner's bundle, and checks one against the other."""

import json
from pathlib import Path
from typing import Any

import audit_trail
from harness import Programs, body_of, now, wait_for
from history import ARCHIVER, GATEWAY, History


def report(programs: Programs, directory: Path) -> Any:
    files = directory / "auditor", directory / "audit.zip"
    return json.loads(programs.run("cretoai", "-ojson", "audit", "check", *files))


def log_and_anchor(text: str) -> None:
    anchors = f"{ARCHIVER}/v1/anchors"
    before = body_of(anchors)
    audit_trail.log([json.dumps({"note": text})])
    wait_for("an anchor", lambda: body_of(anchors) not in (None, before))


def record(programs: Programs, history: History) -> None:
    """Needs the archiver and the gateway."""
    directory, audit = history.directory / "auditor", ["cretoai", "-s", GATEWAY, "audit"]
    log_and_anchor("before the period")
    scope = ["--topic=audit", f"--since={now()}"]
    trust = [f"--genesis={history.chain}/genesis", f"--policy={history.directory}/policy"]
    programs.run(*audit, "init", directory, *trust, *scope)
    programs.run(*audit, "watch", directory, "--once")
    programs.run(*audit, "expect", directory, "order-4711")
    log_and_anchor("order-4711 was placed")
    programs.run(*audit, "watch", directory, "--once")
    scope += [f"--until={now()}", f"--file={history.directory}/audit.zip"]
    programs.run(*audit, "bundle", *scope)
    programs.run(*audit, "watch", directory, "--once")
    recorded = json.dumps(report(programs, history.directory), indent=1)
    (history.directory / "audit-report.json").write_text(recorded)
