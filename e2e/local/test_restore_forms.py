"""Each form of a restore names a successor of the restored chain."""

import json
import shutil
from pathlib import Path

from conftest import Lab
from harness import preloadable, request
from test_failover import Region


def test_each_form_names_the_chain_that_it_leaves_out(lab: Lab, tmp_path: Path) -> None:
    preloadable("clock.c", tmp_path)

    def archive(region: Region) -> None:
        url = f"http://{region.host}:8080/v1/intake/audit"
        assert request("POST", url, {"Content-Type": "text/plain"}, region.name).status == 200
        region.start_archiver()
        region.await_archive()
        region.stop("archiver")

    old, later = Region(lab, "old", "127.0.80.47", 400), Region(lab, "later", "127.0.80.48", 200)
    old.init()
    archive(old)
    old.stop()
    old.replicate_to(later)
    later.init("--restore")
    assert later.restore(old.chain_id).returncode == 0
    old_key = {"CRETO_BACKUP_KEY": old.env["CRETO_BACKUP_KEY"], "CRETO_BACKUP_OLD_KEYS": ""}
    ring = {"CRETO_BACKUP_KEY": "7c" * 32, "CRETO_BACKUP_OLD_KEYS": old_key["CRETO_BACKUP_KEY"]}
    later.env |= ring
    archive(later)
    later.stop()

    new = Region(lab, "new", "127.0.80.47", 0)
    later.replicate_to(new)
    new.env |= ring
    found, expected = [], []
    for keys, flags, codes in [
        (ring, [], None),
        (old_key, [], ["unreadable_chain"]),
        (ring, ["--roll-back", "--cluster=ledger/prod"], ["successor_chain"]),
        (ring, [f"--abandoned-chain={later.chain_id}"], ["abandoned_chain"]),
    ]:
        new.stop()
        shutil.rmtree("new", ignore_errors=True)
        new.env |= keys
        new.init("--restore")
        result = new.restore(old.chain_id, *flags)
        warnings = json.loads(result.stdout or "{}").get("warningCodes")
        found.append((warnings, later.chain_id in result.stderr))
        expected.append((codes, True))
    # This form warns before it turns to its node, which has a chain by now.
    node = f"--node={new.host}:9000={new.status(8080, '/v1/status')['keyFingerprint']}"
    flags = [node, "--writer=new/control/control.key", f"--chain-id={old.chain_id}"]
    log = new.attempt("cretoai-backup", "restore", "latest", *flags).stderr
    assert (found, "successor_chain" in log) == (expected, True)
