"""A strict mock of a C2SP witness, which cosigns with Ed25519 and ML-DSA-44, and the real one."""

import json
import os
import re
import time
from base64 import b64decode, b64encode
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, Protocol

from cretoai.policy import Key
from forger import Signer  # type: ignore

from .http import request

OMNIWITNESS = os.environ.get("CRETO_OMNIWITNESS")
HASH = "[A-Za-z0-9+/]{43}="
NUMBER = "(0|[1-9][0-9]*)"
REQUEST = f"old {NUMBER}\n((?:{HASH}\n){{0,63}})\n(.+)\n{NUMBER}\n({HASH})\n\n(— .+)\n"


class Cosigner(Protocol):
    def sign(self, origin: str, size: int, top: bytes, seconds: int) -> str: ...


def omniwitness_flags(directory: Path, listen: str, log: Any, signer: Any) -> list[str]:
    """Writes the files with which omniwitness cosigns a log as `signer`, and returns its flags."""
    logs, key = directory / "logs.yaml", directory / f"{signer.name}.key"
    known = {"Origin": log.name, "URL": f"http://{listen}", "PublicKey": log.text, "Feeder": "none"}
    logs.write_text(json.dumps({"Logs": [known]}))
    plain = Signer(signer.name, 1) if signer.kind == 4 else signer
    seed = b64encode(bytes([plain.kind]) + plain.key.private_bytes_raw()).decode()
    key.write_text(f"PRIVATE+KEY+{plain.name}+{plain.id.hex()}+{seed}")
    files = [f"--private_key_path={key}", f"--additional_logs={logs}"]
    return [f"--listen={listen}", "--metrics_listen=", *files]


def is_consistent(old: tuple[int, bytes], new: tuple[int, bytes], proof: list[bytes]) -> bool:
    """Verifies a consistency proof as RFC 9162 describes it."""
    if old[0] in (0, new[0]) or not proof:
        return not proof and (old[0] == 0 or old == new)
    first, *rest = [old[1], *proof] if old[0].bit_count() == 1 else proof
    low, high, second = old[0] - 1, new[0] - 1, first
    while low & 1:
        low, high = low >> 1, high >> 1
    for node in rest:
        if not high:
            return False
        if low & 1 or low == high:
            first, second = (sha256(b"\1" + node + it).digest() for it in (first, second))
            while low and not low & 1:
                low, high = low >> 1, high >> 1
        else:
            second = sha256(b"\1" + second + node).digest()
        low, high = low >> 1, high >> 1
    return (first, second, high) == (old[1], new[1], 0)


class Witness(HTTPServer):
    def __init__(self, address: tuple[str, int], log: str, signers: list[Cosigner]) -> None:
        super().__init__(address, Handler)
        self.signers = signers
        self.logs: dict[str, Key] = {}
        self.heads: dict[str, tuple[int, bytes]] = {}
        self.register(log)
        self.is_down = False
        self.now = time.time
        self.statuses: set[int] = set()
        self.signed: set[tuple[int, bytes]] = set()
        """Every size and root that the log has signed, accepted or not."""
        self.upstream: str | None = None
        """The URL of a real witness. It then gives the response, and this one only takes notes."""

    def register(self, log: str) -> None:
        key = Key.parse(log)
        self.logs[key.name] = key
        self.heads.setdefault(key.name, (0, b""))

    def add_checkpoint(self, body: str) -> tuple[int, str]:
        found = re.fullmatch(REQUEST, body)
        if self.is_down or not found:
            return 503 if found else 400, ""
        old, origin, new = int(found[1]), found[3], (int(found[4]), b64decode(found[5]))
        if origin not in self.logs:
            return 404, ""
        log, head = self.logs[origin], self.heads[origin]
        if log.verify(origin, *new, log.signature(found[6]) or b"") is None:
            return 403, ""
        self.signed.add(new)
        if self.upstream:
            response = request("POST", f"{self.upstream}/add-checkpoint", {}, body)
            return response.status, response.body.decode()
        if old > new[0]:
            return 400, ""
        if old != head[0]:
            return 409, f"{head[0]}\n"
        if not is_consistent(head, new, list(map(b64decode, found[2].split()))):
            return 422, ""
        self.heads[origin] = new
        return 200, "".join(it.sign(origin, *new, int(self.now())) for it in self.signers)


class Handler(BaseHTTPRequestHandler):
    server: Witness
    timeout = 10

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        if len(body := self.rfile.read(length)) < length:
            return
        is_known = self.path == "/add-checkpoint"
        status, text = self.server.add_checkpoint(body.decode()) if is_known else (404, "")
        self.server.statuses.add(status)
        self.send_response(status)
        self.send_header("Content-Type", "text/x.tlog.size" if status == 409 else "text/plain")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *arguments: object) -> None:
        pass
