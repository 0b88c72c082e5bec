"""The operator's part in a restore, a key rotation and scaling, through the control port."""

import json
import subprocess
import time
from base64 import b64decode, b64encode
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from builder import blob, digest, number, option, vector
from conftest import Lab, get, witness_tools
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey
from harness import wait_for

ADD, REMOVE, ROTATE = b"\0", b"\1", b"\2"


def private_key(path: str) -> MLDSA87PrivateKey:
    return MLDSA87PrivateKey.from_seed_bytes(Path(path).read_bytes()[16:48])


def signatures(message: bytes) -> bytes:
    return vector([b"\0" + private_key("chain/admin/admin.key").sign(message)])


def control(host: str, line: str, body: bytes | dict[str, object] = b"") -> Any:
    """The JSON response of a control port, whose TLS has raw public keys."""
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    key = private_key("chain/control/control.key")
    Path("key.pem").write_bytes(key.private_bytes(*form, serialization.NoEncryption()))
    openssl = witness_tools() / "bin/openssl"
    subprocess.run([openssl, *"req -x509 -key key.pem -subj /CN=c -out c.pem".split()], check=True)
    flags = f"s_client -quiet -connect {host}:9000 -key key.pem -cert c.pem -alpn http/1.1"
    flags += " -enable_client_rpk -enable_server_rpk"
    kind = "octet-stream" if isinstance(body, bytes) else "json"
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    head = f"{line} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n"
    head += f"content-type: application/{kind}\r\ncontent-length: {len(data)}\r\n\r\n"
    command = [str(openssl), *flags.split()]
    response = subprocess.run(command, input=head.encode() + data, capture_output=True).stdout
    assert response.startswith(b"HTTP/1.1 2"), response
    return json.loads(response.split(b"\r\n\r\n", 1)[1] or "null")


def status(host: str) -> dict[str, Any]:
    return dict(json.loads(get(f"http://{host}:8080/v1/status") or "{}"))


def await_ready(host: str) -> None:
    wait_for(f"the node at {host}", lambda: bool(get(f"http://{host}:9090/ready")))


def start_empty(lab: Lab, nth: int) -> None:
    Path(f"chain/node-{nth}/genesis").unlink(missing_ok=True)
    lab.start_node(nth)
    wait_for("an empty node", lambda: "keyFingerprint" in status(lab.hosts[nth]))


def restore(lab: Lab, old: str, point: str | None = None) -> None:
    """Makes a new chain of one validator continue the chain `old`."""
    [host] = lab.hosts
    start_empty(lab, 0)
    writer = Path("chain/node-0/node.toml").read_text().split('control_key = "')[1][:64]
    control(host, "PUT /v1/restore", {"writer": writer, "chainId": old})
    flags = [f"--node={host}:9000={status(host)['keyFingerprint']}", f"--chain-id={old}"]
    flags += ["--writer=chain/control/control.key", *lab.bucket]
    lab.run("cretoai-backup", "restore", "latest", *flags, *([f"--time={point}"] if point else []))
    restored = control(host, "GET /v1/restore")
    start = restored["timeMs"] + 61_000
    origin = bytes.fromhex(old) + b64decode(restored["checkpoint"]) + number(start)
    # The creation time, the absent origin and one signature end a new chain's genesis.
    tail = number(0) + b"\0" + vector([bytes(4628)])
    genesis = Path("chain/genesis").read_bytes()[: -len(tail)] + number(start) + b"\1" + origin
    genesis += signatures(b"creto genesis signature v1" + digest("genesis v1", genesis))
    Path("chain/genesis").write_bytes(genesis)
    time.sleep(max(start / 1000 - time.time(), 0))
    control(host, "PUT /v1/genesis", genesis)


def reconfigure(
    lab: Lab, change: bytes, consents: Sequence[str] = (), ready: bytes | None = None
) -> None:
    """Submits a change, and waits for the next epoch."""
    epoch = status(lab.hosts[0])["epoch"]
    order = b"\1" + number(epoch) + number(int(time.time() * 1000) + 60_000) + change
    signed = digest("reconfig v1", bytes.fromhex(lab.chain_id), number(epoch), order)
    order += signatures(b"creto signature v1" + signed) + option(ready)
    control(lab.hosts[0], "POST /v1/reconfig", order + vector([b64decode(it) for it in consents]))
    wait_for("a new epoch", lambda: status(lab.hosts[0]).get("epoch") == epoch + 1)


def await_all(lab: Lab) -> None:
    for host in lab.hosts:
        await_ready(host)


def rotate(lab: Lab, nth: int) -> None:
    host = lab.hosts[nth]
    new = control(host, "POST /v1/rotate", {"epoch": status(host)["epoch"], "nodeId": nth})
    reconfigure(lab, ROTATE + number(nth, 4) + b64decode(new["publicKey"]), new["consents"])
    # The node loads its new key when it starts.
    wait_for("the new epoch", lambda: status(host)["epoch"] == status(lab.hosts[0])["epoch"])
    lab.kill(f"node-{nth}")
    lab.start_node(nth)
    await_all(lab)


def scale_up(lab: Lab) -> None:
    members, nth = lab.hosts, len(lab.hosts)
    name, host = f"node-{nth}", f"127.0.80.{nth + 1}"
    settings = Path("chain/node-0/node.toml").read_text().replace("node-0", name)
    Path("chain", name).mkdir()
    Path("chain", name, "node.toml").write_text(settings.replace(f"{members[0]}:", f"{host}:"))
    lab.hosts = [*members, host]
    start_empty(lab, nth)
    key = private_key(f"chain/{name}/keys/identity.key").public_key().public_bytes_raw()
    for member in members:
        control(member, "PUT /v1/learners", {"keys": [b64encode(key).decode()]})
    control(host, "PUT /v1/genesis?as=learner", Path("chain/genesis").read_bytes())
    epoch, change = status(members[0])["epoch"], ADD + blob(name.encode()) + key
    wait_for("the learner", lambda: status(host).get("epoch") == epoch)
    request = {"epoch": epoch, "change": b64encode(change).decode()}
    consent = control(host, "POST /v1/consent", request)
    reconfigure(lab, change, [consent["signature"]], b64decode(consent["ready"]))
    await_all(lab)


def scale_down(lab: Lab) -> None:
    lab.hosts.pop()
    reconfigure(lab, REMOVE + number(len(lab.hosts), 4))
    lab.kill(f"node-{len(lab.hosts)}")
