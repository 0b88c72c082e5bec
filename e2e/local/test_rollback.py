"""An honest chain is witnessed, and its owner's rollback is a conflict."""

import json
from pathlib import Path

from conftest import GATEWAY, HOST, get
from cretoai.__main__ import main
from harness import now, wait_for


def test_honest_run_is_witnessed_and_volumes_put_back_are_a_conflict(lab, capsys):
    lab.init()
    lab.start()
    since = now()
    lab.log("login")
    lab.copy_volumes("chain", "copy")
    lab.observe()
    status = f"http://{HOST}:8002/status/anchors"
    wait_for("an outage in the status", lambda: b"witness classical" in get(status))
    exported = lab.log("exported while no witness responds")
    lab.start_witnesses()
    lab.await_anchors(exported)
    assert lab.verdicts(since) == ["witnessed"] * 2
    assert [it["entries"] for it in lab.reports] == [2, 2]
    assert b"creto_monitor_sequence" in get(f"http://{HOST}:8003/metrics")

    lab.kill("monitor")
    lab.copy_volumes("copy", "chain")
    once = "cretoai", "monitor", "--once", f"--server={GATEWAY}", "--token=monitor"
    assert lab.attempt(*once).returncode == 3, "so far it looks like a lagging server"
    lab.log("logout")
    assert lab.verdicts(since, wait="0s") == ["conflict"] * 2
    assert lab.attempt(*once).returncode == 1
    verify = "cretoai", "verify", "--genesis=chain/genesis", "-ojson"
    files = [f"chain.anchors.conflict/{name}.record" for name in ("anchored", "served")]
    hashes = {json.loads(lab.run(*verify, file))["chainHash"] for file in files}
    assert len(hashes) == 2 and hashes <= set(Path("chain.anchors").read_text().split())
    for file in files:
        capsys.readouterr()
        assert main([*verify[1:], file]) == 0
        assert json.loads(capsys.readouterr().out) == json.loads(lab.run(*verify, file))
        # A byte of the previous chain hash, and one of a signature.
        for offset in (30, -100):
            damaged = bytearray(Path(file).read_bytes())
            damaged[offset] ^= 1
            Path("damaged").write_bytes(damaged)
            assert main([*verify[1:], "damaged"]) == lab.attempt(*verify, "damaged").returncode == 1
    assert all(mock.statuses <= {200, 409} for mock in lab.mocks)
