"""The settings that delete records or make them durable, with the real programs.

They come from `deletion.json`, which a test of the operator compares with what it renders from the
fields of a CretoCluster.
"""

import json
import os
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import patch

from conftest import Lab, get
from harness import ROOT, configure_node, preloadable, request, wait_for
from test_failover import Region

RENDERED = json.loads((ROOT / "operator/src/golden/deletion.json").read_text())
RECORDS = RENDERED["expiry"]["spec"]["backup"]["records"]


def flags_of(case: str, program: str) -> list[str]:
    return [text for text in RENDERED[case][program] if text.startswith("--")]


def variables_of(case: str, program: str) -> dict[str, str]:
    return dict(text.split("=") for text in RENDERED[case][program] if not text.startswith("--"))


def tool(region: Region, *arguments: str) -> Any:
    return json.loads(region.run("cretoai-backup", *arguments, f"--chain-id={region.chain_id}"))


def write(region: Region, size: int) -> None:
    wait_for("the chain", lambda: bool(get(f"http://{region.host}:9090/ready")))
    events = b"\n".join(b64encode(os.urandom(30_000)) for _ in range(size))
    url = f"http://{region.host}:8080/v1/intake/audit"
    assert request("POST", url, {"Content-Type": "text/plain"}, events).status == 200


def create(region: Region) -> list[str]:
    key = region.status(8080, "/v1/status")["keyFingerprint"]
    flags = [f"--node={region.host}:9000", f"--node-key={key}", "--cluster=ledger/prod"]
    return ["create", "--open", f"--reader={region.name}/control/control.key", *flags]


def expire(region: Region, case: str) -> None:
    """Runs an archiver until it has looked for expired records once."""
    skip = Path("skip").resolve()
    skip.unlink(missing_ok=True)

    def waits() -> set[Path]:
        return {file for file in region.bucket.glob("*/expiry/*") if "#" not in file.name}

    flags = [f"--node={region.host}:9000", f"--reader={region.name}/control/control.key"]
    flags += [f"--listen={region.host}:8002", "--cluster=ledger/prod"]
    flags += [f"--chain-id={region.chain_id}", *flags_of(case, "archive")]
    date = (datetime.now(UTC) - timedelta(days=RECORDS["maxAgeDays"])).date().isoformat()
    settings, stated = variables_of(case, "archive").items(), RECORDS["confirmExpiryBefore"]
    variables = {name: value.replace(stated, date) for name, value in settings}
    with patch.dict(region.env, variables, SKIP_FILE=str(skip)):
        region.spawn("archiver", "cretoai-backup", "archive", *flags)
    region.await_archive()
    known = waits()
    skip.touch()
    wait_for("the next wait", lambda: bool(waits() - known))
    region.stop("archiver")


def check_retention(old: Region, ends: list[int]) -> None:
    """Works on a copy of four backups, which are 242, 241, 239 and 238 hours old."""
    copy = Region(old.lab, "copy", "127.0.80.3", 0)
    old.replicate_to(copy)
    with patch.dict(old.env, copy.env):
        for case, oldest in (("3 backups", 1), ("backups of 10 days", 2)):
            tool(old, "verify", "latest", *flags_of(case, "verify"))
            assert sorted(backup["sequence"] for backup in tool(old, "list")) == ends[oldest:]
    copy.init("--restore")
    copy.env |= variables_of("2 hours", "restore")
    restored = copy.restore(old.chain_id)
    assert restored.returncode == 0, restored.stderr
    assert json.loads(restored.stdout)["first"] == ends[1] + 1
    copy.stop("node")


def test_expiry_keeps_to_its_age_and_its_chain_and_can_be_withdrawn(lab: Lab) -> None:
    preloadable("clock.c", Path.cwd())
    old, new = Region(lab, "old", "127.0.80.1", 243 * 3600), Region(lab, "new", "127.0.80.2", 0)
    new.bucket, new.env["CRETO_BACKUP_BUCKET"] = old.bucket, old.env["CRETO_BACKUP_BUCKET"]
    old.init("--protocol=2")
    ends = []
    for hours in (242, 241, 239, 238):
        old.stop("node")
        old.env["SECONDS_AGO"] = str(hours * 3600)
        old.start_node()
        # The next backup leaves an object of over 1 MiB as it is.
        for _ in range(2):
            write(old, 20)
        ends.append(tool(old, "verify", tool(old, *create(old))["id"])["sequence"])
    old.stop("node")
    check_retention(old, ends)
    new.init("--restore")
    assert new.restore(old.chain_id, "--newest=1").returncode == 0
    write(new, 1)

    expire(new, "expiry")
    assert tool(new, "check")["first"] == 1
    expire(new, "expiry of ancestors")
    # Two objects are older than ten days, and the newer of them stays.
    assert tool(new, "check")["first"] == ends[0] + 1
    assert any(old.bucket.glob(f"{old.chain_id}/trash/objects.*"))
    assert tool(new, "withdraw-cutoff")["withdrawn"] == {"first": 1, "last": ends[0]}
    assert tool(new, "check")["first"] == 1


def test_directory_syncs_an_object_before_anything_relies_on_it(lab: Lab) -> None:
    region = Region(lab, "own", "127.0.80.1", 0)
    library = preloadable("failing_sync.c", Path.cwd())
    region.env |= {"LD_PRELOAD": str(library), "FAILING_SYNC": "no file"}
    region.init()
    # The nodes would otherwise tell `create` themselves that the archive owes all records.
    region.stop("node")
    configure_node(Path("own/node-0"), "storage", require_archived="false")
    region.start_node()
    write(region, 1)

    def succeeds(directory: str, *arguments: str) -> bool:
        with patch.dict(region.env, FAILING_SYNC=f"/{directory}/"):
            chain = f"--chain-id={region.chain_id}"
            return region.attempt("cretoai-backup", *arguments, chain).returncode == 0

    assert not succeeds("objects", *create(region))
    assert not any(region.bucket.glob("*/inventory/required"))
    with patch.dict(region.env, variables_of("1 MiB if archived", "create")):
        assert succeeds("trash", *create(region))
    assert any(region.bucket.glob("*/inventory/required"))
    [backup] = tool(region, "list")
    assert not succeeds("trash", "delete", backup["id"])
    assert tool(region, "list") == [backup]
    assert succeeds("objects", "delete", backup["id"])


def test_node_prunes_only_beyond_its_age_or_size_and_waits_for_the_archive(lab: Lab) -> None:
    preloadable("clock.c", Path.cwd())
    region = Region(lab, "own", "127.0.80.1", 5 * 3600)
    region.init()
    config = Path("own/node-0/node.toml")
    unlimited = config.read_text()

    def status() -> Any:
        return region.status(8080, "/v1/status")

    def restart(minutes_ago: int, *settings: str) -> None:
        region.stop("node")
        region.env["SECONDS_AGO"] = str(minutes_ago * 60)
        config.write_text(unlimited.replace("[storage]", "\n".join(["[storage]", *settings])))
        region.start_node()

    def grow_to(sequence: int) -> None:
        write(region, 20)
        url = f"http://{region.host}:8080/v1/intake/audit"
        while (last := status()["sequence"]) < sequence:
            assert request("POST", url, {"Content-Type": "text/plain"}, b"%d" % last).status == 200

    def assert_kept(case: str, code: str) -> None:
        restart(0, *RENDERED[case]["node"])
        wait_for(code, lambda: (status().get("pruningWait") or {}).get("code") == code)
        assert status().get("first", 1) == 1

    # Records go 256 at a time, and only up to a snapshot. A node takes one at the first multiple of
    # 64 after its start. Record 1 is five hours old, and record 256 two and a half.
    grow_to(210)
    restart(150)
    grow_to(256)
    wait_for("the snapshot", lambda: status()["stable"] >= 256)
    write(region, 20)
    restart(0)
    write(region, 1)

    assert_kept("3 hours and 64 MiB", "partial_batch")
    assert_kept("1 MiB if archived", "not_archived")
    restart(0, *RENDERED["2 hours"]["node"])
    wait_for("pruning", lambda: status().get("first") == 257)
