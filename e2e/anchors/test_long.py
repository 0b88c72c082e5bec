"""Histories that need real time to pass, and further programs. `make witnesses` runs them."""

import json
import os
import random
import shutil
import subprocess
import time
from base64 import b64decode
from pathlib import Path

import pytest
from builder import digest, number, vector
from conftest import GATEWAY, HOST, get, now
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey
from harness import wait_for

TOOLS = Path(os.environ["CRETO_WITNESS_TOOLS"])
DELAY = 20


def shifted(seconds: int) -> dict[str, str]:
    library = str(next(TOOLS.rglob("libfaketime.so.1")))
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


def private_key(path: str) -> MLDSA87PrivateKey:
    return MLDSA87PrivateKey.from_seed_bytes(Path(path).read_bytes()[16:48])


def control(line: str, body: bytes = b"", kind: str = "json") -> bytes:
    """A request to the control port, whose TLS has raw public keys."""
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    key, openssl = private_key("chain/control/control.key"), TOOLS / "bin/openssl"
    Path("key.pem").write_bytes(key.private_bytes(*form, serialization.NoEncryption()))
    subprocess.run([openssl, *"req -x509 -key key.pem -subj /CN=c -out c.pem".split()], check=True)
    flags = f"s_client -quiet -connect {HOST}:9000 -key key.pem -cert c.pem -alpn http/1.1"
    flags += " -enable_client_rpk -enable_server_rpk"
    head = f"{line} HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\n"
    head += f"content-type: application/{kind}\r\ncontent-length: {len(body)}\r\n\r\n"
    sent = subprocess.run(
        [openssl, *flags.split()], input=head.encode() + body, capture_output=True
    )
    assert sent.stdout.startswith(b"HTTP/1.1 2"), sent
    return sent.stdout.split(b"\r\n\r\n", 1)[1]


def restore(lab, point: str) -> None:
    """Takes the operator's part in a point-in-time recovery."""
    old, status = lab.chain_id, f"http://{HOST}:8080/v1/status"
    lab.stop()
    shutil.rmtree("chain")
    lab.init()
    Path("chain/node-0/genesis").unlink()
    lab.start_node(0)
    wait_for("an empty node", lambda: b"keyFingerprint" in get(status))
    writer = Path("chain/node-0/node.toml").read_text().split('control_key = "')[1][:64]
    control("PUT /v1/restore", json.dumps({"writer": writer, "chainId": old}).encode())
    flags = [f"--node={HOST}:9000={json.loads(get(status))['keyFingerprint']}", f"--time={point}"]
    flags += [f"--chain-id={old}", "--writer=chain/control/control.key", *lab.bucket]
    lab.run("cretoai-backup", "restore", "latest", *flags)
    restored = json.loads(control("GET /v1/restore"))
    start = restored["timeMs"] + 61_000
    origin = bytes.fromhex(old) + b64decode(restored["checkpoint"]) + number(start)
    # The creation time, the absent origin and one signature end a new chain's genesis.
    tail = number(0) + b"\0" + vector([bytes(4628)])
    genesis = Path("chain/genesis").read_bytes()[: -len(tail)] + number(start) + b"\1" + origin
    message = b"creto genesis signature v1" + digest("genesis v1", genesis)
    genesis += vector([b"\0" + private_key("chain/admin/admin.key").sign(message)])
    Path("chain/genesis").write_bytes(genesis)
    time.sleep(max(start / 1000 - time.time(), 0))
    control("PUT /v1/genesis", genesis, "octet-stream")
    lab.stop()
    lab.start()


def test_restore_to_an_earlier_time_is_lost_and_only_a_takeover_continues_the_log(lab):
    since, old = begin(lab), lab.chain_id
    lab.await_anchors(lab.log("login"))
    point = now()
    lab.await_anchors(lab.log("exported"))
    lab.kill("archiver")
    restore(lab, point)
    lab.log("logout")
    lab.start_archiver()
    origin = f"anchors/{lab.chain_id}+".encode()
    wait_for("a drill's origin", lambda: origin in get(f"http://{HOST}:8002/status/anchors"))
    lab.kill("archiver")
    lab.start_archiver(f"--take-over-from={old}")
    assert lab.verdicts(since) == ["lost"] * 2
    assert [it["entries"] for it in lab.reports] == [2, 2]
    assert "warning: lost" in Path("monitor.log").read_text()


def test_new_epoch_and_killed_processes_are_witnessed_and_only_a_hibernation_is_not(lab):
    since = begin(lab, 4)
    lab.run("cretoai-node", "protocol", "2", "--dir=chain")
    for nth in range(4):
        lab.kill(f"node-{nth}", "archiver")
        lab.start_archiver()
        lab.log(f"without node {nth}", (nth + 1) % 4)
        lab.start_node(nth)
        wait_for("the node", lambda nth=nth: bool(get(f"http://{lab.hosts[nth]}:9090/ready")))
    assert lab.verdicts(since, "30s") == ["witnessed"] * 2
    lab.run("cretoai", "epochs", f"--server={GATEWAY}", "--token=monitor")
    strict = "cretoai", "verify", "audit.extract", "--genesis=chain/genesis", "--strict"
    assert lab.attempt(*strict).returncode == 3
    lab.run(*strict, "--epochs=chain.epochs")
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
