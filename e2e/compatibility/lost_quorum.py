"""Records what release 0.7 added for a lost quorum: a backup's tail, and a closed fence."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import audit_trail
import open_chain
from directory_bucket import create, place, status
from harness import API, HOST, Programs, background, body_of, wait_for
from harness.chain import gateway_arguments, node_arguments

SUBJECTS = [f"tail-{number}" for number in range(3)]
SUCCESSOR = "5c" * 32
GATEWAY_METRICS = f"http://{HOST}:9590/metrics"


def source(directory: Path) -> list[str]:
    """The flags of `cretoai-backup` for the bucket that has the tail."""
    return place(directory / "bucket", "tail", (directory / "chain-id").read_text())


@contextmanager
def fenced_gateway(programs: Programs, directory: Path, *flags: str) -> Iterator[None]:
    """Waits until the fence is closed. No archiver responds, so no report can close it."""
    common = gateway_arguments(directory, [API], f"{HOST}:8580", f"{HOST}:9590")
    flags += (f"--state-dir={directory}/gateway", f"--fence=http://{HOST}:9591")
    with background([programs.directory / "cretoai-api", "--stop-grace-ms=0", *flags, *common]):
        closed = "\ncretoai_api_fenced 1"
        wait_for("the closed fence", lambda: closed in (body_of(GATEWAY_METRICS) or ""))
        yield


def record_tail(programs: Programs, directory: Path, chain: Path) -> None:
    open_chain.init(programs, chain)
    with ExitStack() as stack:
        nodes = []
        for number in range(4):
            arguments = node_arguments(chain / f"node-{number}", f"{HOST}:{8080 + 100 * number}")
            node = subprocess.Popen([programs.directory / "cretoai-node", *arguments])
            stack.callback(node.wait)
            stack.callback(node.kill)
            nodes.append(node)
        wait_for("the chain", lambda: bool(status().get("ready")))
        programs.run("cretoai-node", "protocol", 3, "--dir", chain)
        (directory / "chain-id").write_text(status()["chainId"])
        wait_for("the raise", lambda: bool(status().get("ready")))
        audit_trail.log([json.dumps({"subject": subject}) for subject in SUBJECTS])
        # A quiet chain makes a checkpoint within a second, which would leave no tail.
        for node in nodes[2:]:
            node.kill()
        backup = create(programs, source(directory), chain)
    programs.run("cretoai-backup", "verify", *source(directory), backup)
    programs.run("cretoai-backup", "export-tail", *source(directory), directory / "tail")


def record(programs: Programs, directory: Path, scratch: Path) -> None:
    (directory / "bucket").mkdir(parents=True)
    record_tail(programs, directory, scratch / "lost-quorum")
    (directory / "genesis").write_bytes((scratch / "lost-quorum/genesis").read_bytes())
    with fenced_gateway(programs, directory, f"--successor={SUCCESSOR}"):
        wait_for("the fence's file", lambda: any(directory.glob("gateway/*.successor")))
