"""Judges a running cluster: its reads by the model, and its statuses by the reads. It shares no
code with the product, except for the verifiers of extracts and receipts."""

import json
import re
import time
from collections.abc import Generator, Iterable
from contextlib import closing, suppress
from http.client import HTTPConnection
from random import Random
from typing import Any

from cluster import (
    ARCHIVER,
    DAY,
    GATEWAY,
    IS_RELEASE_0_3,
    NODES,
    READER,
    Cluster,
    address,
    status_of,
)
from cretoai import InvalidReceipt, Receipt, verify
from faults import Faults, Refusal
from harness import Response, request, wait_for
from model import TOPICS, Model, Violation, require
from reads import PATIENCE, Reads, refusal_of

# The time within which a status must show a fault, and within which a repaired one must be gone.
# The archiver states 10 s for its inventory, and the reader 15 s. The rest is for a busy host.
STATUS_DELAY, RECOVERY_DELAY = 45, 120
# The exit code for an extract with hidden entries.
UNPROVED = 3
# What else leaves an honest extract unproved: a restore, a start before the chain, or lost dates.
DOUBT = re.compile("^lost tail: |^warning: (lost: |the period starts before|the dates are)", re.M)


class RunningLedger:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def get(self, path: str) -> Response:
        return request("GET", GATEWAY + path, {}, timeout=PATIENCE)

    def stream(self, path: str) -> Generator[bytes]:
        deadline = time.monotonic() + PATIENCE
        with closing(HTTPConnection(*address(GATEWAY), timeout=PATIENCE)) as connection:
            connection.request("GET", path)
            if (response := connection.getresponse()).status != 200:
                raise refusal_of(path, Response(response.status, "", response.read()))
            while (line := response.readline()).endswith(b"\n") and time.monotonic() < deadline:
                yield line

    def extract(self, topic: str, since_ms: int) -> list[Any]:
        flags = [f"--topic={topic}", "--file=extract", *([f"--since={since_ms}"] * bool(since_ms))]
        made = self.cluster.attempt("cretoai", "extract", *flags)
        require("conflict" not in made.stderr, f"an honest extract: {made.stderr}")
        if made.returncode:
            raise Refusal("an extract", "no_response", made.stderr[-400:])
        flags = ["extract", "--genesis=chain/genesis", "--unanchored", "--entries=-"]
        verified = self.cluster.attempt("cretoai", "verify", *flags)
        rows = list(map(json.loads, verified.stdout.splitlines()))
        is_erased = any(row["kind"] == "erased" for row in rows)
        expected = UNPROVED if is_erased or DOUBT.search(verified.stderr) else 0
        require(verified.returncode == expected, f"an extract: {verified.stderr}")
        return rows

    def verify(self, receipt: bytes) -> Receipt:
        reasons = []
        for genesis in self.cluster.geneses():
            try:
                return verify(receipt, genesis)
            except InvalidReceipt as error:
                reasons.append(str(error))
        raise Violation(f"a receipt is invalid: {reasons}")

    def last_pruned(self) -> int:
        running = [node for node in NODES if self.cluster.is_running(node)]
        return max(int(self.cluster.node_status(node).get("first", 1)) for node in running) - 1


class Oracle:
    def __init__(self, cluster: Cluster, model: Model) -> None:
        self.cluster, self.model, self.faults = cluster, model, Faults()
        self.random = Random(cluster.seed)
        self.reads = Reads(RunningLedger(cluster), model, self.faults, self.random)
        self.reads.has_queries = not IS_RELEASE_0_3

    def allow_expiry(self) -> None:
        """An administrator lets events of more than a day expire."""
        self.model.expiry_ms = self.cluster.now_ms() - DAY * 1000
        self.faults.has_deletions = True

    def alarm(self) -> str | None:
        """Returns what keeps the conditions of archive and history from being True."""
        archiver, reader = status_of(f"{ARCHIVER}/status"), status_of(f"{READER}/status")
        # Releases before 0.6 have no codes, and only start their message with this word.
        if archiver.get("problems", (archiver.get("error") or "").startswith("degraded")):
            return str(archiver["error"])
        if archiver.get("lagSeconds") is None or archiver["lagSeconds"] > 10:
            return f"the archive lags: {archiver}"
        if not reader.get("ready") or reader.get("waitingFor"):
            return f"the reader: {reader.get('waitingFor')}"
        return None if status_of(f"{GATEWAY}/v1/status").get("ready") else "no gateway"

    def check_during_fault(self) -> str:
        """Reads must be right or have an excuse, and a status must show it if they keep failing."""
        deadline = time.monotonic() + STATUS_DELAY
        while reason := self.reads.quick(self.random.choice(TOPICS)):
            if alarm := self.alarm():
                return f"{reason} | {alarm}"
            require(time.monotonic() < deadline, f"all is green, although {reason}")
            time.sleep(1)
        return "all reads succeed"

    def check_recovery(self, topics: Iterable[str] = ()) -> None:
        """Without a fault, all statuses must turn green, and reads must succeed."""
        deadline = time.monotonic() + RECOVERY_DELAY
        while reason := self.alarm() or self.anchoring():
            self.check_evidence()
            require(time.monotonic() < deadline, f"the fault is gone, but {reason}")
            time.sleep(1)
        for topic in topics or [self.random.choice(TOPICS)]:
            require(not (reason := self.reads.quick(topic)), f"the fault is gone, but {reason}")
        self.check_evidence()

    def check_everything(self) -> None:
        """Also runs the slow reads. Their proofs confirm what all earlier responses said."""
        self.check_recovery(TOPICS)
        for topic in TOPICS:
            for read in (self.reads.stream, self.reads.extract, self.reads.query):
                read(topic)
        self.check_evidence()

    def anchoring(self) -> str | None:
        status = status_of(f"{ARCHIVER}/status/anchors")
        is_witnessed = status.get("witnessedAt") and not status.get("error")
        return None if is_witnessed else f"anchoring: {status.get('error')}"

    def check_evidence(self) -> None:
        sizes = [size for size, _ in list(self.cluster.witness.signed)]
        require(len(set(sizes)) == len(sizes), "the anchor log has signed two roots for one size")
        monitor = (self.cluster.directory / "monitor.log").read_text()
        require("conflict" not in monitor, f"an honest run got a conflict: {monitor[-400:]}")
        for name, process in self.cluster.processes.items():
            require(process.poll() is None, f"{name} has exited with {process.returncode}")

    def check_accepted_loss(self, first: int) -> None:
        """The statuses must turn green, the chain must log the loss, and reads must name it."""

        def is_settled() -> bool:
            with suppress(Refusal):
                logged = self.reads.get("/v1/entries?topic=creto.loss")["entries"]
                return bool(logged) and not self.alarm()
            return False

        wait_for("the accepted loss", is_settled)
        record = request("GET", f"{GATEWAY}/v1/records/{first}", {})
        # Nodes that keep more still serve the record.
        if record.status != 200:
            require(record.json()["code"] == "records_lost", f"a lost record: {record.body!r}")
            require(not self.reads.get("/v1/sources")["complete"], "a count hides a loss")
            page = self.reads.get("/v1/entries?topic=creto.loss")
            require(not page["complete"], "a search hides an accepted loss")

    def check_backup(self) -> None:
        """A new backup must have all records that have not expired, apart from an ancestor's."""
        first = self.cluster.backup("node-1", "--prune", "--keep=1").get("first", 1)
        if self.cluster.ancestors:
            first = json.loads(self.cluster.run("cretoai-backup", "check"))["first"]
        names = [key.rpartition("/")[2] for key in self.cluster.objects("cutoffs")]
        expired = max((int(name.removeprefix("copy-").split("-")[0]) for name in names), default=0)
        require(first <= expired + 1, f"a new backup starts at record {first}")
