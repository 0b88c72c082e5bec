"""A bounded queue of one topic's events in SQLite, which the processes of one host share.

An event is deleted only when it is final. The oldest events form the batch, whose key and validity
are on disk before it is sent, so any process can repeat the same request without adding copies.
"""

import hashlib
import os
import re
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from ._arguments import random_key
from ._database import Database, is_busy
from ._lease import Lease, LeaseHeld

VERSION = 1
SCHEMA = (
    "CREATE TABLE queue (id INTEGER PRIMARY KEY AUTOINCREMENT, event BLOB NOT NULL)",
    "CREATE TABLE oversized (id INTEGER PRIMARY KEY, event BLOB NOT NULL)",
    "CREATE TABLE batch (key TEXT, valid_until INTEGER, last INTEGER, claims INTEGER)",
    "CREATE TABLE totals (bytes INTEGER NOT NULL, dropped INTEGER NOT NULL)",
    "INSERT INTO totals VALUES (0, 0)",
    f"PRAGMA user_version = {VERSION}",
)
MAX_TOPIC_BYTES = 64
# This keeps a batch within one window of the intake.
BATCH_EVENTS = 500
# A server gives each event of such a batch its own key, on both routes of the intake.
BATCH_KEY_PREFIX = "e7c1a95d"


@dataclass(frozen=True)
class Batch:
    """The events up to the id `last`. `claims` counts how often a sender has taken them."""

    key: str
    valid_until: int
    last: int
    claims: int
    events: list[bytes]

    @property
    def derives_keys(self) -> bool:
        return self.key.startswith(BATCH_KEY_PREFIX)


class Spool:
    """The queue of `topic` in `directory`."""

    def __init__(self, directory: str | os.PathLike[str], topic: str, max_bytes: int) -> None:
        if not os.fspath(directory):
            raise ValueError("spool is empty; name a directory, or pass None")
        if not isinstance(topic, str) or not 0 < len(topic.encode()) <= MAX_TOPIC_BYTES:
            raise ValueError(f"topic is {topic!r}; use a str of 1 to {MAX_TOPIC_BYTES} bytes")
        if type(max_bytes) is not int or max_bytes <= 0:
            raise ValueError(f"spool_max_bytes is {max_bytes!r}; use a positive int")
        digest = hashlib.sha256(topic.encode()).hexdigest()[:16]
        name = f"{re.sub('[^A-Za-z0-9]', '_', topic)}-{digest}.sqlite"
        self.path = Path(directory).expanduser().absolute() / name
        self.topic, self.max_bytes = topic, max_bytes
        try:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.lease = Lease(self.path)
            self.lease.acquire()
            self._database = Database(self.path, lease=self.lease)
            with closing(self):
                self._open()
        except LeaseHeld:
            raise
        except (OSError, sqlite3.Error) as error:
            raise OSError(
                f"cannot use the spool {self.path}: {error}; name a writable directory on a local "
                "disk, and move a damaged file away"
            ) from error

    def _open(self) -> None:
        self._database.create()
        self._database.use_wal()
        with self._database.transaction() as connection:
            [(version,)] = connection.execute("PRAGMA user_version")
            if version == 0:
                for statement in SCHEMA:
                    connection.execute(statement)
            elif version != VERSION:
                raise ValueError(f"the spool {self.path} has version {version}; upgrade cretoai")
            # The limit that refused these events may have been raised.
            connection.execute("INSERT INTO queue (event) SELECT event FROM oversized ORDER BY id")
            connection.execute("DELETE FROM oversized")

    def close(self) -> None:
        """Closes the file until its next use."""
        self._database.close()

    def append(self, event: bytes) -> None:
        """Queues an event, or counts it as dropped and raises `OSError`."""
        # An open connection would go on writing to a file that no later process can find.
        if not self.path.exists():
            raise OSError(f"the spool {self.path} was deleted or moved; restart the application")
        with self._database.transaction() as connection:
            grow = "UPDATE totals SET bytes = bytes + :size WHERE bytes + :size <= :limit"
            if connection.execute(grow, {"size": len(event), "limit": self.max_bytes}).rowcount:
                connection.execute("INSERT INTO queue (event) VALUES (?)", (event,))
                return
            connection.execute("UPDATE totals SET dropped = dropped + 1")
        raise OSError(
            f"the spool {self.path} is full; restore delivery, or raise spool_max_bytes from "
            f"{self.max_bytes}"
        )

    def counts(self) -> tuple[int, ...]:
        """The queued events, the oversized ones, the bytes of both, and the dropped events."""
        with self._database.connection() as connection:
            [row] = connection.execute(
                "SELECT (SELECT count(*) FROM queue), (SELECT count(*) FROM oversized), bytes, "
                "dropped FROM totals"
            )
        return tuple(row)

    def ids(self) -> range:
        """The ids of the queued events. Ids only grow, and leave in their order."""
        with self._database.connection() as connection:
            [(first, last)] = connection.execute(
                "SELECT (SELECT min(id) FROM queue), (SELECT max(id) FROM queue)"
            )
        return range(0) if first is None else range(first, last + 1)

    @contextmanager
    def sender_lock(self) -> Iterator[bool]:
        """Tries a lock that ends with its process, and yields whether it got it.

        The lock only saves requests. A fork releases it early, which is safe.
        """
        with closing(Database(self.path.with_suffix(".lock"), timeout=0)) as lock:
            is_held = True
            try:
                with lock.connection() as connection:
                    connection.execute("PRAGMA journal_mode = OFF").fetchall()
                    connection.execute("BEGIN IMMEDIATE")
            except sqlite3.OperationalError as error:
                if not is_busy(error):
                    raise
                is_held = False
            yield is_held

    def claim(self, valid_until: int, max_bytes: int, derives_keys: bool = False) -> Batch | None:
        """The unfinished batch, or else a new one with this validity and at least one event."""
        with self._database.transaction(fsync=True) as connection:
            if not connection.execute("UPDATE batch SET claims = claims + 1").rowcount:
                last, total = None, 0
                oldest = "SELECT id, length(event) FROM queue ORDER BY id LIMIT ?"
                for id, size in connection.execute(oldest, (BATCH_EVENTS,)).fetchall():
                    total += size
                    if last is None or total <= max_bytes:
                        last = id
                if last is None:
                    return None
                prefix = BATCH_KEY_PREFIX if derives_keys else ""
                row = (prefix + random_key()[len(prefix) :], valid_until, last)
                connection.execute("INSERT INTO batch VALUES (?, ?, ?, 1)", row)
            [(key, until, last, claims)] = connection.execute("SELECT * FROM batch")
            rows = connection.execute("SELECT event FROM queue WHERE id <= ? ORDER BY id", (last,))
            return Batch(key, until, last, claims, [event for (event,) in rows])

    def acknowledge(self, batch: Batch) -> None:
        """Deletes the events of a final batch, unless another sender has replaced it."""
        with self._database.transaction() as connection:
            if connection.execute("DELETE FROM batch WHERE key = ?", (batch.key,)).rowcount:
                connection.execute("DELETE FROM queue WHERE id <= ?", (batch.last,))
                size = sum(map(len, batch.events))
                connection.execute("UPDATE totals SET bytes = bytes - ?", (size,))

    def release(self, batch: Batch, *, is_oversized: bool = False) -> None:
        """Forgets a batch's key, unless another sender has claimed it since. Its events stay."""
        with self._database.transaction() as connection:
            forget = "DELETE FROM batch WHERE key = ? AND claims = ?"
            if connection.execute(forget, (batch.key, batch.claims)).rowcount and is_oversized:
                move = "INSERT INTO oversized SELECT * FROM queue WHERE id <= ?"
                connection.execute(move, (batch.last,))
                connection.execute("DELETE FROM queue WHERE id <= ?", (batch.last,))
