"""Writes events, and records those that the gateway has acknowledged."""

import json
import shutil
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from hashlib import sha256
from random import Random
from threading import Event as Flag
from threading import Thread

from cluster import DAY, GATEWAY, NODES, Cluster
from harness import request, wait_for

TOPICS = ["audit", "orders"]
# Each has a character that no other part of an event has, and most need an escape or a charset.
WORDS = ["tür", 'say"hi', "c:\\new", "disk full", "café"]
# A scheduled backup starts a new object once its last one has a mebibyte.
LARGE = 1_100_000
# The seconds between two requests.
PAUSES = [1, 2, 0.3]
# The node of which the directory `lagging` has an early copy.
LAGGING = "node-3"
# The records at the start of the history that are days old.
OLD_RECORDS = 256


@dataclass(frozen=True)
class Event:
    id: str
    topic: str
    sha256: str
    sent_ms: int
    word: str


class Traffic:
    def __init__(self, cluster: Cluster, acknowledged: list[Event]) -> None:
        self.cluster, self.acknowledged = cluster, acknowledged
        self.random = Random(cluster.seed)

    def send(self, count: int = 1, size: int = 8) -> bool:
        """Posts one batch, and returns whether it was acknowledged."""
        topic, sent_ms = self.random.choice(TOPICS), self.cluster.now_ms()
        notes = [b64encode(self.random.randbytes(size)).decode() for _ in range(count)]
        word, is_latin = self.random.choice(WORDS), count == 1 and self.random.random() < 0.25
        events = [{"sent": sent_ms, "note": note, "word": word} for note in notes]
        charset = "latin-1" if is_latin else "utf-8"
        lines = [json.dumps(event, ensure_ascii=not is_latin).encode(charset) for event in events]
        kind = "application/json; charset=iso-8859-1" if is_latin else "application/x-ndjson"
        url = f"{GATEWAY}/v1/intake/{topic}?ids=true"
        try:
            response = request("POST", url, {"Content-Type": kind}, b"\n".join(lines))
        except OSError:
            return False
        if response.status != 200:
            return False
        digests = [sha256(line).hexdigest() for line in lines]
        ids = zip(response.json()["ids"], digests, strict=True)
        self.acknowledged.extend(Event(id, topic, digest, sent_ms, word) for id, digest in ids)
        return True

    def write(self, records: int, size: int = 8) -> None:
        for _ in range(records):
            wait_for("an acknowledgement", lambda: self.send(size=size))

    @contextmanager
    def flowing(self) -> Iterator[None]:
        """Sends one request at a time, with the seed's pause in between."""
        stop = Flag()

        def flow() -> None:
            while not stop.wait(PAUSES[self.cluster.seed % len(PAUSES)]):
                self.send(self.random.choice([1, 1, 5]))

        thread = Thread(target=flow)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


def save_lagging_copy(cluster: Cluster) -> None:
    """The copy uses a port that no peer knows, so it neither catches up nor equivocates."""
    cluster.kill(LAGGING)
    copy = shutil.copytree(cluster.directory / "chain" / LAGGING, cluster.directory / "lagging")
    (copy / "node.toml").write_text((copy / "node.toml").read_text().replace("9001", "9003"))
    cluster.start(LAGGING)
    cluster.await_nodes("the nodes", lambda status: status.get("ready"))


def write_history(cluster: Cluster) -> list[Event]:
    """Leaves a stopped chain whose first OLD_RECORDS records are days old, and due for pruning."""
    cluster.seconds_ago = 3 * DAY
    cluster.initialize()
    traffic = Traffic(cluster, [])
    with cluster.running():
        cluster.bucket.create()
        cluster.start(*NODES, "gateway")
        cluster.await_nodes("the nodes", lambda status: status.get("ready"))
        hosts = ",".join(f"{host}:9000" for host in NODES.values())
        cluster.run("cretoai-node", "protocol", "2", "--dir=chain", f"--node={hosts}")
        save_lagging_copy(cluster)
        for _ in range(4):
            traffic.write(1, LARGE)
            traffic.write(64)
            cluster.backup("node-0", "--prune", "--keep=1", "--reread-within=168h")
        cluster.advance_clocks(3 * DAY - 7_200)
        traffic.write(66)
    return traffic.acknowledged
