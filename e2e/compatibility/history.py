"""Runs the processes around a pruned chain whose history is in an encrypted bucket."""

import json
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, chdir, contextmanager
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Any
from unittest.mock import patch

import audit_trail
from cretoai.receipt import genesis_of
from forger import Signer  # type: ignore
from harness import HOST, Programs, background, body_of, now, serving, wait_for
from harness.witness import Witness

GATEWAY, ARCHIVER, READER = (f"http://{HOST}:{port}" for port in (8580, 9591, 9592))
METRICS = f"http://{HOST}:9590/metrics"
# The recovery file names the bucket's endpoint, so its port is fixed.
S3_PORT, WITNESS_PORT = 8590, 8591
CLUSTER = "ledger/prod"
KEYS = {"CRETO_BACKUP_KEY": "5a" * 32, "CRETO_ANCHOR_KEY": sha256(b"log").hexdigest()}
COSIGNER = Signer("witness.example.org", 4)


@dataclass(frozen=True)
class History:
    """The files of such a chain, and the flags of `cretoai-backup` for its running bucket."""

    directory: Path
    place: list[str]

    @property
    def chain(self) -> Path:
        return self.directory / "chain"

    @property
    def withdrawn(self) -> list[str]:
        """The flags for a copy of the bucket in which the cutoff is withdrawn."""
        return [f"--bucket=file://{self.directory}/withdrawn", *self.place[-2:]]

    def archiver(self, build: Programs, *flags: str) -> AbstractContextManager[None]:
        witness = f"--witness={COSIGNER.text} http://{HOST}:{WITNESS_PORT}"
        flags += (witness, "--anchor-interval=1s", "--summaries", f"--cluster={CLUSTER}")
        flags += (f"--listen={ARCHIVER.removeprefix('http://')}",)
        return audit_trail.archiver(build, [*self.place, *flags], self.chain)

    @contextmanager
    def gateway(self, build: Programs, reader: Programs) -> Iterator[None]:
        key, address = f"--history-key={self.directory}/history.key", f"{HOST}:8592"
        flags = [f"--listen={address}", f"--metrics-listen={READER.removeprefix('http://')}"]
        with background([reader.directory / "cretoai-backup", "serve", *self.place, key, *flags]):
            wait_for("the reader", lambda: body_of(f"{READER}/ready") is not None)
            flags = [key, f"--history=https://{address}", f"--anchor-log={ARCHIVER}"]
            with build.gateway(self.chain, *flags):
                available = "\ncretoai_api_history_available 1"
                wait_for("the history", lambda: available in (body_of(METRICS) or ""))
                yield

    def monitor(self, build: Programs) -> None:
        files = [f"--file={self.directory}/monitor.anchors", f"--genesis={self.chain}/genesis"]
        build.run("cretoai", "-s", GATEWAY, "monitor", "--once", *files)

    def extract(self, build: Programs, file: Path) -> list[Any]:
        """Extracts all that has not expired, with its witnessed anchors, and returns the rows."""
        since = (self.directory / "since").read_text()
        period = [f"--since={since}", f"--until={now()}"]
        wait_for("the anchor log", lambda: body_of(f"{ARCHIVER}/v1/anchors") is not None)
        build.run("cretoai", "-s", GATEWAY, "extract", "--topic=audit", *period, "--file", file)
        return audit_trail.entries(build, file, self.chain / "genesis")

    def audits(self, build: Programs, file: Path) -> list[Any]:
        """The reports on an extract against the monitor's anchors and against the witness's."""
        # A report names its files, so their paths are relative.
        command = ["cretoai", "-ojson", "verify", os.path.relpath(file, self.directory)]
        # The records are backdated, and a fixture is opened years later.
        command += ["--genesis=chain/genesis", "--max-delay=876000h"]
        with chdir(self.directory):
            sources = "--anchors=monitor.anchors", "--policy=policy"
            return [json.loads(build.run(*command, flag)) for flag in sources]


@contextmanager
def opened(programs: Programs, directory: Path, scratch: Path) -> Iterator[History]:
    """Starts the bucket and the witness of the chain in `directory`."""
    chain_id = genesis_of((directory / "chain/genesis").read_bytes()).chain_id.hex()
    log = Signer(f"cretoai.io/anchors/{chain_id}", 1, "log").text
    (directory / "policy").write_text(f"log {log}\nwitness only {COSIGNER.text}\nquorum only\n")
    with (
        patch.dict(os.environ, KEYS),
        programs.bucket(scratch / "history-s3", S3_PORT) as bucket,
        serving(Witness((HOST, WITNESS_PORT), log, [COSIGNER])),
    ):
        audit_trail.upload(bucket, directory / "bucket")
        yield History(directory, [*bucket, "--chain-id", chain_id])
