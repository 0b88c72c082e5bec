"""SQLite connections that threads share, and that no fork inherits.

A child of an open connection believes that it holds the parent's file locks, and can corrupt the
database. So all connections close before a fork, and reopen on their next use.
"""

import atexit
import os
import sqlite3
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from ._lease import Lease, LeaseHeld

# Seconds that a statement waits for the transaction of another process.
BUSY_TIMEOUT = 30.0
# A larger write-ahead log gets a checkpoint. SQLite's own threshold is about the same.
WAL_BYTES = 4 << 20


def is_busy(error: sqlite3.OperationalError) -> bool:
    """Whether another connection holds a lock that the statement needs."""
    return error.sqlite_errorcode & 0xFF == sqlite3.SQLITE_BUSY


class Database:
    """One file, opened on demand. With a `lease`, it is used only while this host holds that."""

    def __init__(
        self, path: Path, timeout: float = BUSY_TIMEOUT, lease: Lease | None = None
    ) -> None:
        self.path, self._timeout, self._lease = path, timeout, lease

    @contextmanager
    def connection(self) -> Iterator[sqlite3.Connection]:
        """The connection, in autocommit mode. Other threads and forks wait meanwhile."""
        with CONNECTIONS.lock():
            self.check_lease()
            if self not in CONNECTIONS.open:
                CONNECTIONS.open[self] = self._connect()
            yield CONNECTIONS.open[self]
            # After a pause in between, the next host may never see what was written.
            self.check_lease()

    def _connect(self) -> sqlite3.Connection:
        connection = sqlite3.connect(
            self.path, timeout=self._timeout, isolation_level=None, check_same_thread=False
        )
        connection.execute("PRAGMA wal_autocheckpoint = 0").fetchall()
        connection.execute(f"PRAGMA journal_size_limit = {WAL_BYTES}").fetchall()
        return connection

    def check_lease(self) -> None:
        """Raises `LeaseHeld` if the file is another host's, and abandons an open connection."""
        if self._lease is None:
            return
        if self.path in CONNECTIONS.abandoned:
            CONNECTIONS.abandon(self)
            raise LeaseHeld(
                f"another host took over the spool {self.path} while this process was paused; "
                "restart it with a directory of its own"
            )
        try:
            self._lease.renew(may_take_over=self not in CONNECTIONS.open)
        except LeaseHeld:
            CONNECTIONS.abandon(self)
            raise

    @contextmanager
    def transaction(self, *, fsync: bool = False) -> Iterator[sqlite3.Connection]:
        """A write transaction. It survives a kill, and with `fsync` also a power loss."""
        with self.connection() as connection, connection:
            connection.execute(f"PRAGMA synchronous = {'FULL' if fsync else 'NORMAL'}")
            connection.execute("BEGIN IMMEDIATE")
            if self._wal_size() > WAL_BYTES:
                self._checkpoint()
                # Only a transaction that starts after the checkpoint resets the log.
                connection.rollback()
                connection.execute("BEGIN IMMEDIATE")
            yield connection
            self.check_lease()

    def _wal_size(self) -> int:
        try:
            return os.path.getsize(f"{self.path}-wal")
        except FileNotFoundError:
            return 0

    def _checkpoint(self) -> None:
        """Copies the log into the file. The caller holds the write lock.

        Before SQLite 3.51.3, commits can be lost if a writer resets the log during a checkpoint
        (sqlite.org/wal.html#walresetbug). Automatic checkpoints exclude no writer, so they are off.
        """
        # A failure, as on a full disk, leaves the log intact, and the next transaction tries again.
        with suppress(sqlite3.OperationalError), closing(self._connect()) as connection:
            connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()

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
            if self in CONNECTIONS.open:
                with suppress(OSError):
                    self.check_lease()
            if connection := CONNECTIONS.open.pop(self, None):
                connection.close()


class Connections:
    """The open connections of this process."""

    def __init__(self) -> None:
        self.open: dict[Database, sqlite3.Connection] = {}
        self.abandoned: dict[Path, sqlite3.Connection] = {}
        self.reset()

    def abandon(self, database: Database) -> None:
        """Leaks a connection. Closing it would write a checkpoint and delete another host's log."""
        if connection := self.open.pop(database, None):
            self.abandoned[database.path] = connection
            # CPython would close it at the exit.
            with suppress(ImportError, AttributeError):
                import ctypes

                ctypes.pythonapi.Py_IncRef(ctypes.py_object(connection))

    def before_exit(self) -> None:
        """Abandons the connections whose lease was lost since their last use."""
        for database in list(self.open):
            with suppress(OSError):
                database.check_lease()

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
atexit.register(CONNECTIONS.before_exit)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=CONNECTIONS.before_fork,
        after_in_parent=CONNECTIONS.after_fork_in_parent,
        after_in_child=CONNECTIONS.after_fork_in_child,
    )
