"""Judges responses and statuses by the acknowledged events alone. It shares no code with the
product, except that `cretoai verify` checks the proofs of extracts."""

import json
import time
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from hashlib import sha256
from http.client import HTTPConnection, HTTPException
from random import Random
from typing import Any
from urllib.parse import urlencode

from cluster import ARCHIVER, DAY, GATEWAY, IS_RELEASE_0_3, READER, Cluster, address, status_of
from harness import request, wait_for
from queries import random_query
from traffic import TOPICS, Event

# The time within which a status must show a fault, and within which a repaired one must be gone.
# The archiver states 10 s for its inventory, and the reader 15 s. The rest is for a busy host.
STATUS_DELAY, RECOVERY_DELAY = 45, 120


class Violation(AssertionError):
    """The product broke a promise."""


class Refusal(Exception):
    """A read failed, and said so."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Violation(message)


class Oracle:
    def __init__(self, cluster: Cluster, acknowledged: list[Event]) -> None:
        self.cluster, self.acknowledged, self.random = cluster, acknowledged, Random(cluster.seed)
        self.may_expire = False
        """Whether an administrator has allowed events of more than a day to expire."""

    def owed(self, topic: str) -> list[Event]:
        oldest_ms = self.cluster.now_ms() - DAY * 1000 if self.may_expire else 0
        events = list(self.acknowledged)
        return [event for event in events if event.topic == topic and event.sent_ms > oldest_ms]

    def get(self, path: str) -> Any:
        return json.loads(self.download(path))

    def download(self, path: str) -> bytes:
        try:
            response = request("GET", GATEWAY + path, {})
        except (OSError, HTTPException) as error:
            raise Refusal(f"{path}: {error}") from error
        if response.status == 200:
            return response.body
        problem = f"{path}: {response.status} {response.body.decode()[-330:]}"
        raise Refusal(problem) if response.status in (429, 503) else Violation(problem)

    def compare(self, read: str, owed: list[Event], entries: Iterable[Any]) -> None:
        listed = [(entry["id"], entry["sha256"]) for entry in entries]
        require(len(set(listed)) == len(listed), f"{read} repeats an event")
        missing = {(event.id, event.sha256) for event in owed} - set(listed)
        require(not missing, f"{read} omits or alters {len(missing)} of {len(owed)} events")

    def entries(self, selection: str) -> list[Any]:
        entries, cursor, order = [], "", self.random.choice(["asc", "desc"])
        while True:
            page = self.get(f"/v1/entries?{selection}&order={order}&limit=200{cursor}")
            require(page["complete"] or self.may_expire, f"a search starts at {page['from']}")
            entries += page["entries"]
            if not page.get("next"):
                return entries
            cursor = f"&cursor={page['next']}"

    def search(self, topic: str) -> None:
        if not IS_RELEASE_0_3 and self.random.random() < 0.5:
            self.query(topic)
        else:
            self.compare("a search", self.owed(topic), self.entries(f"topic={topic}"))

    def query(self, topic: str) -> None:
        owed = self.owed(topic)
        text, is_match = random_query(self.random, owed)
        entries = self.entries(urlencode({"q": f"topic:{topic} {text}"}))
        self.compare(f"the query {text}", list(filter(is_match, owed)), entries)
        others = {event.id for event in owed if not is_match(event)}
        require(others.isdisjoint(entry["id"] for entry in entries), f"{text} finds other events")

    def period(self, topic: str) -> None:
        owed = self.owed(topic)
        until_ms = self.random.choice(owed).sent_ms + 60_000
        # An event is decided within its validity, and the nodes' clocks agree.
        earlier = [event for event in owed if event.sent_ms < until_ms - 59_000][:100]
        since = f"&since={owed[0].sent_ms - 5_000}" if self.may_expire else ""
        page = self.get(f"/v1/entries?topic={topic}&until={until_ms}{since}&limit=1000")
        if not page.get("next"):
            self.compare("a search of a period", earlier, page["entries"])

    def lookup(self, topic: str) -> None:
        owed = self.owed(topic)
        for event in (owed[0], *self.random.choices(owed, k=3)):
            digest = sha256(self.download(f"/v1/entries/{event.id}")).hexdigest()
            require(digest == event.sha256, f"event {event.id} has other bytes")

    def count(self, topic: str) -> None:
        owed, counted = len(self.owed(topic)), self.get(f"/v1/sources?topic={topic}")
        total = sum(source["entries"] for source in counted["sources"])
        require(total >= owed, f"a count has {total} of {owed} events")
        if IS_RELEASE_0_3:
            return
        counted, total = {"next": "0-0"}, 0
        while counted.get("next"):
            counted = self.get(f"/v1/counts?q=topic:{topic}&by=sha256&cursor={counted['next']}")
            total += counted["total"]
        require(total >= owed, f"a count of a query has {total} of {owed} events")

    def stream(self, topic: str) -> None:
        owed, entries = self.owed(topic), []
        first = self.get("/v1/entries?limit=1")["from"] if self.may_expire else 1
        deadline, name = time.monotonic() + 20, ""
        try:
            with closing(HTTPConnection(*address(GATEWAY), timeout=10)) as connection:
                connection.request("GET", f"/v1/stream/entries?topic={topic}&from={first}")
                response = connection.getresponse()
                require(response.status in (200, 429, 503), f"a stream got {response.status}")
                for line in response:
                    field, _, value = line.decode().strip().partition(": ")
                    name = value if field == "event" else name
                    require(name != "end" or "pruned" not in value, f"a stream ends: {value}")
                    if (field, name) == ("data", "entry"):
                        entries.append(json.loads(value))
                        if entries[-1]["id"] == owed[-1].id:
                            return self.compare("a stream", owed, entries)
                    if time.monotonic() > deadline:
                        break
        except (OSError, HTTPException, ValueError) as error:
            raise Refusal(f"a stream broke: {error}") from error
        raise Refusal("a stream ended or stalled")

    def extract(self, topic: str) -> None:
        owed, cluster = self.owed(topic), self.cluster
        since = [f"--since={owed[0].sent_ms - 5_000}"] if self.may_expire else []
        made = cluster.attempt("cretoai", "extract", f"--topic={topic}", "--file=extract", *since)
        require("conflict" not in made.stderr, f"an honest extract: {made.stderr}")
        if made.returncode:
            raise Refusal(f"an extract: {made.stderr[-400:]}")
        rows = cluster.run("cretoai", "verify", "extract", "--genesis=chain/genesis", "--entries=-")
        # The proof binds each id to its bytes.
        proved = {json.loads(row)["id"] for row in rows.splitlines()}
        missing = [event for event in owed if event.id not in proved]
        require(not missing, f"an extract omits {len(missing)} of {len(owed)} events")

    def refusal(self, reads: Iterable[Callable[[str], None]]) -> str | None:
        """Runs reads of a random topic, and returns the first reason that one gave for failing."""
        topic, reasons = self.random.choice(TOPICS), []
        for read in reads:
            try:
                read(topic)
            except Refusal as refusal:
                reasons.append(str(refusal))
        return reasons[0] if reasons else None

    def alarm(self) -> str | None:
        """Returns what keeps the conditions of archive and history from being True."""
        archiver, reader = status_of(f"{ARCHIVER}/status"), status_of(f"{READER}/status")
        if (archiver.get("error") or "").startswith("degraded"):
            return str(archiver["error"])
        if archiver.get("lagSeconds") is None or archiver["lagSeconds"] > 10:
            return f"the archive lags: {archiver}"
        if not reader.get("ready") or reader.get("waitingFor"):
            return f"the reader: {reader.get('waitingFor')}"
        return None if status_of(f"{GATEWAY}/v1/status").get("ready") else "no gateway"

    def check_during_fault(self) -> str:
        """Reads must be right or fail by name, and a status must show it if they keep failing."""
        deadline = time.monotonic() + STATUS_DELAY
        while reason := self.refusal([self.search, self.period, self.lookup, self.count]):
            if alarm := self.alarm():
                return f"{reason} | {alarm}"
            require(time.monotonic() < deadline, f"all is green, although {reason}")
            time.sleep(1)
        return "all reads succeed"

    def check_recovery(self, is_thorough: bool) -> None:
        """Without a fault, reads must succeed, and all statuses must turn green."""
        reads = [self.search, self.period, self.lookup, self.count]
        if is_thorough:
            reads += [self.stream, self.extract, *[self.query] * (0 if IS_RELEASE_0_3 else 4)]
        deadline = time.monotonic() + RECOVERY_DELAY
        while reason := self.alarm() or self.anchoring() or self.refusal(reads):
            self.check_evidence()
            require(time.monotonic() < deadline, f"the fault is gone, but {reason}")
            time.sleep(1)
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
                logged = self.get("/v1/entries?topic=creto.loss")["entries"]
                return bool(logged) and not self.alarm()
            return False

        wait_for("the accepted loss", is_settled)
        record = request("GET", f"{GATEWAY}/v1/records/{first}", {})
        # Nodes that keep more still serve the record.
        if record.status != 200:
            require(record.json()["code"] == "records_lost", f"a lost record: {record.body!r}")
            require(not self.get("/v1/sources")["complete"], "a count hides an accepted loss")
            page = self.get("/v1/entries?topic=creto.loss")
            require(not page["complete"], "a search hides an accepted loss")

    def check_backup(self) -> None:
        """A new backup must have all records that have not expired, apart from an ancestor's."""
        first = self.cluster.backup("node-1", "--prune", "--keep=1").get("first", 1)
        if self.cluster.ancestors:
            first = json.loads(self.cluster.run("cretoai-backup", "check"))["first"]
        names = [key.rpartition("/")[2] for key in self.cluster.objects("cutoffs")]
        expired = max((int(name.split("-")[0]) for name in names), default=0)
        require(first <= expired + 1, f"a new backup starts at record {first}")
