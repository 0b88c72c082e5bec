"""Records what release 0.9 added: protocol 4, and the dates of an ancestor's epochs.

`chain` has six validators, of which four decide under protocol 4. `restored` is a
single node that continues it, so its genesis names protocol 4.
"""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import audit_trail
import open_chain
from directory_bucket import create, place, status
from harness import HOST, Programs, background, wait_for
from harness.chain import node_arguments

SUBJECTS = ["five of six", "four of six"]


@contextmanager
def running(programs: Programs, chain: Path, *nodes: int) -> Iterator[None]:
    """Runs some nodes of a stored chain, and leaves their configuration as it was."""
    with ExitStack() as stack:
        for node in nodes:
            directory = chain / f"node-{node}"
            config = directory / "node.toml"
            stored = config.read_text()
            config.write_text(stored.replace('"/data"', json.dumps(str(directory))))
            stack.callback(config.write_text, stored)

            arguments = node_arguments(directory, f"{HOST}:{8080 + 100 * node}")
            program = programs.directory / "cretoai-node"
            stack.enter_context(background([program, *arguments, "--stop-grace-ms=0"]))
        yield


def wait_until_ready() -> None:
    wait_for("a quorum", lambda: bool(status().get("ready")))


def report(programs: Programs, directory: Path, epochs: Path) -> Any:
    """What `verify` says about the recorded extract."""
    trust = [f"--genesis={directory}/chain/genesis", f"--epochs={epochs}"]
    return audit_trail.statement(programs, directory / "audit.extract", *trust)


def fetch_ancestor_dates(programs: Programs, directory: Path, file: Path) -> Path:
    """Asks the restored chain for the timed trust file of the chain that it continues."""
    programs.run("cretoai", "epochs", f"--genesis={directory}/chain/genesis", f"--file={file}")
    return Path(f"{file}.timed")


def source(directory: Path) -> list[str]:
    """The flags of `cretoai-backup` for the bucket with the chain's backup."""
    return place(directory / "bucket", "six", (directory / "chain-id").read_text())


def record_chain(programs: Programs, directory: Path) -> None:
    chain = directory / "chain"
    open_chain.init(programs, "--nodes=6", "--data-dir=/data", chain)
    with running(programs, chain, 0, 1, 2, 3):
        with running(programs, chain, 4, 5):
            wait_until_ready()
            programs.run("cretoai-node", "protocol", 3, "--dir", chain)
            audit_trail.log([json.dumps({"subject": SUBJECTS[0]})])
            programs.run("cretoai-node", "protocol", 4, "--dir", chain)
        wait_until_ready()
        audit_trail.log([json.dumps({"subject": SUBJECTS[1]})])
        programs.run("cretoai", "extract", "--topic=audit", f"--file={directory}/audit.extract")

        (directory / "chain-id").write_text(status()["chainId"])
        bucket = source(directory)
        programs.run("cretoai-backup", "verify", *bucket, create(programs, bucket, chain))


def record(programs: Programs, directory: Path) -> None:
    (directory / "bucket").mkdir(parents=True)
    record_chain(programs, directory)
    old = report(programs, directory, directory / "audit.extract.timed")
    (directory / "report.json").write_text(json.dumps(old, indent=1))

    restored = directory / "restored"
    open_chain.init(programs, "--restore", "--nodes=1", "--data-dir=/data", restored)
    with running(programs, restored, 0):
        programs.run("cretoai-backup", "restore", "latest", *source(directory), "--dir", restored)
        wait_until_ready()
        fetch_ancestor_dates(programs, directory, directory / "ancestor.epochs")
