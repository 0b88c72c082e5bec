"""Runs a chain and an S3 server on loopback, for recording a release and for testing against it."""

import json
import os
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from email.message import Message
from pathlib import Path
from socketserver import BaseServer
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
RELEASED = Path(__file__).parent / "released"
# A stored chain keeps its address.
HOST = "127.0.79.1"
API = f"http://{HOST}:8080"


@dataclass(frozen=True)
class Response:
    status: int
    content_type: str
    body: bytes
    headers: Message = field(default_factory=Message, compare=False, repr=False)

    def json(self) -> Any:
        return json.loads(self.body)


def request(
    method: str,
    url: str,
    headers: dict[str, str],
    body: str | bytes | None = None,
    timeout: float = 30,
) -> Response:
    data = body.encode() if isinstance(body, str) else body
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        prepared = urllib.request.Request(url, data, headers, method=method)
        response = opener.open(prepared, None, timeout)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        received = response.headers
        return Response(response.status, received.get_content_type(), response.read(), received)


def body_of(url: str) -> str | None:
    """The body of a successful GET; None while the server is down or not ready."""
    try:
        response = request("GET", url, {})
    except OSError:
        return None
    return response.body.decode() if response.status == 200 else None


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 90
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.2)


def preloadable(source: str, scratch: Path) -> Path:
    """Compiles a C file of this directory for LD_PRELOAD."""
    library = scratch / f"{source}.so"
    command = ["cc", "-shared", "-fPIC", str(Path(__file__).with_name(source)), "-o", str(library)]
    subprocess.run(command, check=True)
    return library


@contextmanager
def background(command: list[str | Path], env: dict[str, str] | None = None) -> Iterator[None]:
    process = subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL)
    try:
        yield
    finally:
        process.terminate()
        try:
            process.wait(5)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


@contextmanager
def serving(server: BaseServer) -> Iterator[None]:
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


@dataclass(frozen=True)
class Programs:
    """The binaries of one build."""

    directory: Path
    home: Path

    def attempt(self, program: str, *arguments: object) -> subprocess.CompletedProcess[str]:
        command = [str(self.directory / program), *map(str, arguments)]
        env = {**os.environ, "CRETO_HOME": str(self.home), "CRETO_SERVER": API}
        return subprocess.run(
            command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120
        )

    def run(self, program: str, *arguments: object) -> str:
        result = self.attempt(program, *arguments)
        if result.returncode:
            raise RuntimeError(f"{program} {arguments} failed: {result.stderr}")
        return result.stdout

    def has(self, program: str, command: str) -> bool:
        return not self.attempt(program, command, "--help").returncode

    @contextmanager
    def chain(self, directory: Path) -> Iterator[None]:
        def is_ready(node: int) -> bool:
            address = f"{HOST}:{9090 + 100 * node}"
            return not self.attempt("cretoai-node", "ready", "--address", address).returncode

        with background([self.directory / "cretoai-node", "dev", "--dir", directory]):
            wait_for("four ready nodes", lambda: all(map(is_ready, range(4))))
            yield

    @contextmanager
    def gateway(self, chain: Path, *flags: str) -> Iterator[str]:
        """Yields the URL of a gateway, whose state each build takes over from the other."""
        flags += (f"--genesis={chain}/genesis", f"--state-dir={chain}/gateway", "--stop-grace-ms=0")
        flags += (f"--listen={HOST}:8580", f"--metrics-listen={HOST}:9590")
        nodes = [f"--node=node-{node}=http://{HOST}:{8080 + 100 * node}" for node in range(4)]
        with background([self.directory / "cretoai-api", *flags, *nodes]):
            wait_for("the gateway", lambda: body_of(f"http://{HOST}:9590/ready") is not None)
            yield f"http://{HOST}:8580"

    @contextmanager
    def bucket(self, directory: Path, port: int | None = None) -> Iterator[list[str]]:
        """Yields the flags of `cretoai-backup` for an empty bucket."""
        with ExitStack() as stack:
            sockets = [stack.enter_context(socket.create_server((HOST, 0))) for _ in range(10)]
            ports = [str(held.getsockname()[1]) for held in sockets]
        ports[0] = str(port or ports[0])
        directory.mkdir()
        os.environ.update(AWS_ACCESS_KEY_ID="key", AWS_SECRET_ACCESS_KEY="secret")
        flags = ["--bucket", "chains", "--endpoint", f"http://{HOST}:{ports[0]}"]
        with background([ROOT / "scripts/lib/s3-server", HOST, directory, "chains", *ports]):
            wait_for("S3", lambda: not self.attempt("cretoai-backup", "list", *flags).returncode)
            yield flags
