"""ccc1d406 continues a chain on which this build has run. It needs the binaries of ccc1d406."""

import os
from pathlib import Path

from harness import API, Programs, request


def test_upgrade_rollback_and_upgrade_lose_nothing(programs, saved, tmp_path):
    released = Programs(Path(os.environ["CRETO_OLD_BINARIES"]), tmp_path / "old-home")
    octets = {"Content-Type": "application/octet-stream"}
    payloads = {}
    for number, build in enumerate([programs, released, programs, released]):
        with build.chain(saved / "chain"):
            for data in (f"entry {number}", str(number) * 100_000):
                payloads[request("POST", f"{API}/v1/payloads", octets, data).json()["id"]] = data
            for payload, data in payloads.items():
                assert request("GET", f"{API}/v1/payloads/{payload}", {}).body.decode() == data
                receipt = tmp_path / f"{number}-{payload}.receipt"
                build.run("cretoai", "receipt", payload, "--file", receipt)
                released.run("cretoai", "verify", receipt, "--genesis", saved / "chain/genesis")
