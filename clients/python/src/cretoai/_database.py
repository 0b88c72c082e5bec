"""SQLite connections that threads share, and that no fork inherits.

A child of an open connection believes that it holds the parent's file locks, and can corrupt the
database. So all connections close before a fork, and reopen on their next use.
"""

import os
import sqlite3
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

# Seconds that a statement waits for the transaction of another process.
BUSY_TIMEOUT = 30.0


def is_busy(error: sqlite3.OperationalError) -> bool:
    """Whether another connection holds a lock that the statement needs."""
    return error.sqlite_errorcode & 0xFF == sqlite3.SQLITE_BUSY


class Database:
    """One file, opened on demand."""

    def __init__(self, path: Path, timeout: float = BUSY_TIMEOUT) -> None:
        self.path, self._timeout = path, timeout

    @contextmanager
    def connection(self) -> Iterator[sqlite3.Connection]:
        """The connection, in autocommit mode. Other threads and forks wait meanwhile."""
        with CONNECTIONS.lock():
            if self not in CONNECTIONS.open:
                CONNECTIONS.open[self] = sqlite3.connect(
                    self.path, self._timeout, isolation_level=None, check_same_thread=False
                )
            yield CONNECTIONS.open[self]

    @contextmanager
    def transaction(self, *, fsync: bool = False) -> Iterator[sqlite3.Connection]:
        """A write transaction. It survives a kill, and with `fsync` also a power loss."""
        with self.connection() as connection, connection:
            connection.execute(f"PRAGMA synchronous = {'FULL' if fsync else 'NORMAL'}")
            connection.execute("BEGIN IMMEDIATE")
            yield connection

    def create(self) -> None:
        """Creates a missing file that only its owner can read. SQLite's logs inherit the mode."""
        # Closing a descriptor of an existing file would release this process's locks on it.
        with CONNECTIONS.lock(), suppress(FileExistsError):
            self.path.touch(mode=0o600, exist_ok=False)

    def use_wal(self) -> None:
        """Turns the write-ahead log on. SQLite does not apply its busy timeout to this."""
        end = time.monotonic() + self._timeout
        while True:
            try:
                with self.connection() as connection:
                    connection.execute("PRAGMA journal_mode = WAL").fetchall()
                return
            except sqlite3.OperationalError as error:
                if not is_busy(error) or time.monotonic() >= end:
                    raise
            time.sleep(0.01)

    def close(self) -> None:
        """Closes the connection, which releases its locks."""
        with CONNECTIONS.lock():
            if connection := CONNECTIONS.open.pop(self, None):
                connection.close()


class Connections:
    """The open connections of this process."""

    def __init__(self) -> None:
        self.open: dict[Database, sqlite3.Connection] = {}
        self.reset()

    def reset(self) -> None:
        """Starts a new process with a free lock."""
        self._lock, self._pid = threading.RLock(), os.getpid()

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Excludes other threads and forks."""
        if self.open and self._pid != os.getpid():
            raise RuntimeError(
                "this process was forked without Python's fork hooks; create the handler after "
                "the fork, in uWSGI with lazy-apps"
            )
        with self._lock:
            self._pid = os.getpid()
            yield

    def before_fork(self) -> None:
        """Closes all connections, and keeps them closed until the fork is over."""
        self._lock.acquire()
        for database in list(self.open):
            database.close()

    def after_fork_in_parent(self) -> None:
        """Lets connections reopen."""
        self._lock.release()

    def after_fork_in_child(self) -> None:
        """Lets connections reopen, unless the parent skipped `before_fork`."""
        if not self.open:
            self.reset()


CONNECTIONS = Connections()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=CONNECTIONS.before_fork,
        after_in_parent=CONNECTIONS.after_fork_in_parent,
        after_in_child=CONNECTIONS.after_fork_in_child,
    )
