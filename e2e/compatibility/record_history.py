"""Records what release 0.3 added: an encrypted bucket with summaries, a cutoff and an anchor log,
a monitor's files, the CLI's directory and a recovery file."""

import json
import os
import shutil
from base64 import b64encode
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

import audit_trail
import auditor
import open_chain
import recovery_file
import trash_markers
from harness import API, HOST, Programs, preloadable, request, wait_for
from history import CLUSTER, GATEWAY, History, opened

SETTINGS = "[storage]\nretention_mb = 1\nrequire_archived = true\nseal_records = 64\n"
# Nodes prune 256 records at a time, and only before a snapshot that is some minutes old.
OLD_RECORDS, LATER_RECORDS = 260, 66


def log(count: int) -> None:
    for number in range(count):
        audit_trail.log([json.dumps({"subject": f"order-{number % 50}", "number": number})])


def backup(programs: Programs, history: History) -> str:
    key = request("GET", f"{API}/v1/status", {}).json()["keyFingerprint"]
    flags = [f"--node={HOST}:9000", f"--node-key={key}", f"--cluster={CLUSTER}", "--open"]
    flags += [f"--reader={history.chain}/control/control.key", *history.place]
    backup_id: str = json.loads(programs.run("cretoai-backup", "create", *flags))["id"]
    programs.run("cretoai-backup", "verify", *history.place, backup_id)
    return backup_id


def write_old_records(programs: Programs, history: History) -> list[str]:
    """Makes two objects. The first needs 1 MiB, or the second backup would extend it."""
    status = f"{API}/v1/status"
    wait_for("the raise", lambda: request("GET", status, {}).json()["chainProtocol"] > 1)
    audit_trail.log([json.dumps({"expires": b64encode(os.urandom(1_100_000)).decode()})])
    first = backup(programs, history)
    log(OLD_RECORDS // 2)
    audit_trail.log([audit_trail.ECS_LOGIN], topic="ecs")
    log(OLD_RECORDS // 2)
    extract = programs.home.with_suffix(".extract")
    programs.run("cretoai", "extract", "--topic=audit", "--file", extract)
    rows = audit_trail.entries(programs, extract, history.chain / "genesis")
    # An extract needs the record before its period, so it cannot start right at the cutoff.
    (history.directory / "since").write_text(rows[5]["time"])
    return [first, backup(programs, history)]


def is_pruned(node: int) -> bool:
    status = request("GET", f"http://{HOST}:{8080 + 100 * node}/v1/status", {}).json()
    return bool(status["first"] > 256)


def expire(programs: Programs, history: History, clock: Path, backups: list[str]) -> None:
    def has_merged() -> bool:
        listed = json.loads(programs.run("cretoai-backup", "list", *history.place))
        return any(entry["verified"] and entry["first"] > 1 for entry in listed)

    skip = clock.with_name("skip")
    confirmation = {"CRETO_RECORDS_CONFIRM_EXPIRY_BEFORE": datetime.now(UTC).date().isoformat()}
    with patch.dict(os.environ, confirmation, LD_PRELOAD=str(clock), SKIP_FILE=str(skip)):
        with history.archiver(programs, "--max-age-days=1"):
            del os.environ["LD_PRELOAD"]
            wait_for("pruning", lambda: all(map(is_pruned, range(4))))
            skip.touch()
            wait_for("a backup that starts at the cutoff", has_merged)
    for backup_id in backups:
        programs.run("cretoai-backup", "delete", *history.place, backup_id)


def record_reads(programs: Programs, history: History) -> None:
    directory = history.directory
    if programs.has("cretoai", "audit"):
        auditor.record(programs, history)
    history.monitor(programs)
    log(2)
    rows = history.extract(programs, directory / "audit.extract")
    history.monitor(programs)
    audits = history.audits(programs, directory / "audit.extract")
    paths = ["/v1/records/1", f"/v1/records/{rows[0]['sequence']}"]
    paths += [f"/v1/entries?subject=order-7&since={rows[0]['time']}&until={rows[-1]['time']}"]
    responses = {path: request("GET", GATEWAY + path, {}).json() for path in paths}
    results = {"rows": rows, "audits": audits, "responses": responses}
    (directory / "results.json").write_text(json.dumps(results, indent=1))


def record_withdrawal(programs: Programs, history: History) -> None:
    """Withdraws the cutoff in a copy of the bucket, which still has the expired object."""
    copy = shutil.copytree(history.directory / "bucket", history.directory / "withdrawn")
    programs.run("cretoai-backup", "withdraw-cutoff", *history.withdrawn)
    # A replica that copies no deletes keeps the cutoff beside its withdrawal.
    for cutoff in history.directory.glob("bucket/*/cutoffs/*"):
        shutil.copy(cutoff, copy / cutoff.relative_to(history.directory / "bucket"))


def record(binaries: Path, directory: Path, scratch: Path) -> None:
    programs, chain = Programs(binaries, scratch / "history-home"), directory / "chain"
    clock = preloadable("clock.c", scratch)
    past = {"LD_PRELOAD": str(clock), "DAYS_AGO": "3"}
    with patch.dict(os.environ, past):
        open_chain.init(programs, "--data-dir", "/data", chain)
    for config in chain.glob("*/node.toml"):
        config.write_text(config.read_text().replace("[storage]\n", SETTINGS))
    (directory / "history.key").write_bytes(os.urandom(32))
    with opened(programs, directory, scratch) as history:
        with patch.dict(os.environ, past), programs.chain(chain):
            del os.environ["LD_PRELOAD"]
            backups = write_old_records(programs, history)
        with patch.dict(os.environ, past, DAYS_AGO="2"), programs.chain(chain):
            log(LATER_RECORDS)
        with programs.chain(chain):
            log(1)
            expire(programs, history, clock, backups)
            with history.archiver(programs), history.gateway(programs, programs):
                record_reads(programs, history)
        recovery_file.record(programs, history)
        audit_trail.download(history.place, directory / "bucket")
        if programs.has("cretoai-backup", "withdraw-cutoff"):
            record_withdrawal(programs, history)
        if "--accept-loss" in programs.run("cretoai-backup", "discard", "--help"):
            trash_markers.record(programs, history)
    # The archiver would delete the expired object only after a day.
    max(directory.glob("bucket/*/objects/*"), key=lambda file: file.stat().st_size).unlink()
    shutil.copytree(programs.home, directory / "home")
    remembered = directory / "home/verified.jsonl"
    remembered.write_text(remembered.read_text().replace(str(scratch), "/data"))
