"""The settings that delete archived records or make them durable, with the real programs."""

import json
import os
from base64 import b64encode
from pathlib import Path
from typing import Any
from unittest.mock import patch

from conftest import Lab, get
from harness import preloadable, request, wait_for
from test_failover import Region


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


def expire(region: Region, *more: str) -> None:
    """Runs an archiver until it has looked for expired records once."""
    skip = Path("skip").resolve()
    skip.unlink(missing_ok=True)

    def waits() -> set[Path]:
        return {file for file in region.bucket.glob("*/expiry/*") if "#" not in file.name}

    flags = [f"--node={region.host}:9000", f"--reader={region.name}/control/control.key"]
    flags += [f"--listen={region.host}:8002", "--cluster=ledger/prod", "--max-lag=1s"]
    flags += [f"--chain-id={region.chain_id}", "--max-age-days=10", *more]
    known = waits()
    with patch.dict(region.env, SKIP_FILE=str(skip)):
        region.spawn("archiver", "cretoai-backup", "archive", *flags)
    region.await_archive()
    wait_for("the wait", lambda: bool(waits() - known))
    known = waits()
    skip.touch()
    wait_for("the next wait", lambda: bool(waits() - known))
    region.stop("archiver")


def test_expiry_keeps_to_its_age_and_its_chain_and_can_be_withdrawn(lab: Lab) -> None:
    preloadable("clock.c", Path.cwd())
    old, new = Region(lab, "old", "127.0.80.1", 243 * 3600), Region(lab, "new", "127.0.80.2", 0)
    new.bucket, new.env["CRETO_BACKUP_BUCKET"] = old.bucket, old.env["CRETO_BACKUP_BUCKET"]
    old.init()
    old.run("cretoai-node", "protocol", "2", "--dir=old")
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
    new.init("--restore")
    assert new.restore(old.chain_id, "--newest=1").returncode == 0
    write(new, 1)

    expire(new)
    assert tool(new, "check")["first"] == 1
    expire(new, "--expire-ancestors")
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
    write(region, 1)

    def succeeds(directory: str, *arguments: str) -> bool:
        with patch.dict(region.env, FAILING_SYNC=f"/{directory}/"):
            chain = f"--chain-id={region.chain_id}"
            return region.attempt("cretoai-backup", *arguments, chain).returncode == 0

    assert not succeeds("objects", *create(region))
    assert not any(region.bucket.glob("*/inventory/required"))
    assert succeeds("trash", *create(region), "--require-archived")
    assert any(region.bucket.glob("*/inventory/required"))
    [backup] = tool(region, "list")
    assert not succeeds("trash", "delete", backup["id"])
    assert tool(region, "list") == [backup]
    assert succeeds("objects", "delete", backup["id"])
