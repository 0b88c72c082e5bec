"""Runs the programs of one build: a command, an embedded chain, a gateway and an S3 server."""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from .chain import gateway_arguments
from .http import body_of
from .processes import background, wait_for

ROOT = Path(__file__).resolve().parents[2]
RELEASED = ROOT / "e2e/compatibility/released"
# A stored chain keeps its address.
HOST = "127.0.79.1"
API = f"http://{HOST}:8080"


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
        flags += (f"--state-dir={chain}/gateway", "--stop-grace-ms=0")
        nodes = [f"http://{HOST}:{8080 + 100 * node}" for node in range(4)]
        common = gateway_arguments(chain, nodes, f"{HOST}:8580", f"{HOST}:9590")
        with background([self.directory / "cretoai-api", *flags, *common]):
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
        server: list[str | Path] = [ROOT / "scripts/lib/s3-server", HOST, directory, "chains"]
        # SeaweedFS would use up any grace period, and nothing reads its directory afterwards.
        with background([*server, *ports], grace_seconds=0):
            wait_for("S3", lambda: not self.attempt("cretoai-backup", "list", *flags).returncode)
            yield flags
