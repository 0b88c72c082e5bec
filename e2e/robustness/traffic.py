"""Writes events, and tells the model of each request and acknowledgement."""

import json
import shutil
from base64 import b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from hashlib import sha256
from http.client import HTTPException
from random import Random
from threading import Event as Flag

from cluster import DAY, GATEWAY, NODES, Cluster
from harness import request, wait_for
from model import TOPICS, WORDS, Event, Model

# A scheduled backup starts a new object once its last one has a mebibyte.
LARGE = 1_100_000
# The seconds between two requests.
PAUSES = [1, 2, 0.3]
# The node of which the directory `lagging` has an early copy.
LAGGING = "node-3"
# The records at the start of the history that are days old.
OLD_RECORDS = 256


class Traffic:
    def __init__(self, cluster: Cluster, model: Model) -> None:
        self.cluster, self.model = cluster, model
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
        stored_as = kind if is_latin else "application/json"
        sent = [
            Event(topic, sha256(line).hexdigest(), len(line), stored_as, sent_ms, word)
            for line in lines
        ]
        self.model.sent.update({event.sha256: event for event in sent})
        try:
            response = request("POST", url, {"Content-Type": kind}, b"\n".join(lines))
        except (OSError, HTTPException):
            return False
        if response.status != 200:
            return False
        for event, id in zip(sent, response.json()["ids"], strict=True):
            self.model.identify(event, id)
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

        with ThreadPoolExecutor(1) as pool:
            flowing = pool.submit(flow)
            try:
                yield
            finally:
                stop.set()
        flowing.result()


def save_lagging_copy(cluster: Cluster) -> None:
    """The copy uses a port that no peer knows, so it neither catches up nor equivocates."""
    cluster.kill(LAGGING)
    copy = shutil.copytree(cluster.directory / "chain" / LAGGING, cluster.directory / "lagging")
    (copy / "node.toml").write_text((copy / "node.toml").read_text().replace("9001", "9003"))
    cluster.start(LAGGING)
    cluster.await_nodes("the nodes", lambda status: status.get("ready"))


def write_history(cluster: Cluster) -> Model:
    """Leaves a stopped chain whose first OLD_RECORDS records are days old, and due for pruning."""
    cluster.seconds_ago = 3 * DAY
    cluster.initialize()
    traffic = Traffic(cluster, Model())
    with cluster.running():
        cluster.bucket.create()
        cluster.start(*NODES, "gateway")
        cluster.await_nodes("the nodes", lambda status: status.get("ready"))
        save_lagging_copy(cluster)
        for _ in range(4):
            traffic.write(1, LARGE)
            traffic.write(64)
            cluster.backup("node-0", "--prune", "--keep=1", "--reread-within=168h")
        cluster.advance_clocks(3 * DAY - 7_200)
        traffic.write(66)
    return traffic.model
