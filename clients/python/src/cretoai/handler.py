"""A handler for the standard library's `logging`."""

import json
import logging
import os
import threading
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from ._calls import LOGGER
from ._events import encode_event
from ._notices import Throttle
from ._reentry import Scope, current_scope, muted, within
from .client import Client

# These need `sqlite3`, which some builds of Python lack, so only a spool imports them.
if TYPE_CHECKING:
    from ._sender import Sender
    from ._spool import Spool

STANDARD = {*vars(logging.makeLogRecord({})), "message", "asctime"}
MAX_SUBJECT_BYTES = 512
# The largest body of the intake, less the brackets of a batch.
MAX_EVENT_BYTES = (20 << 20) - 2


def portable(value: object) -> object:
    """A value that JSON can hold, so that no `extra` costs its record."""
    try:
        return json.loads(json.dumps(value, default=str, allow_nan=False))
    except TypeError, ValueError:
        return repr(value)


def subject_of(value: object) -> str | None:
    """A subject that fits in a URL, truncated as the ledger would. The event keeps the value."""
    if type(value) not in (str, int, float):
        return None
    encoded = str(value).encode(errors="backslashreplace")
    return encoded[:MAX_SUBJECT_BYTES].decode(errors="ignore")


def is_from_application(record: logging.LogRecord) -> bool:
    """The records of the client's own requests would each cause another request."""
    # Behind a `QueueHandler` they arrive on another thread, so only their name tells.
    is_http = str(record.name).partition(".")[0] in ("httpx", "httpcore")
    scope = current_scope()
    return not (is_http or record.name == LOGGER.name or (scope and scope.is_muted))


def is_configuring() -> bool:
    """Whether this thread holds the lock of `logging`, as `dictConfig` does to close handlers.

    It must not wait for the sender then, because the loggers of `httpx` need that lock.
    """
    is_owned = getattr(getattr(logging, "_lock", None), "_is_owned", None)
    return bool(is_owned and is_owned())


@dataclass(frozen=True)
class SpoolStatus:
    """The state of a topic's spool, for all processes that share it."""

    pending: int
    """The records that wait for delivery."""
    oversized: int
    """The records that got 413. The next handler that opens the spool tries them again."""
    bytes: int
    """The size of both, which `spool_max_bytes` limits."""
    dropped: int
    """The records that ever found the spool full."""


class LedgerHandler(logging.Handler):
    """Stores each record as an entry.

    The members of `extra`, such as `actor`, `action`, `outcome` and `subject`, become members of
    the event. A record that fails is counted in `failed`.

    With `spool`, a directory that processes may share, a call returns once the record is queued
    there, and a thread delivers batches. `flush`, `close` and the exit wait up to `flush_timeout`
    seconds for it; a later process sends the rest. The topic's rule finds the subject, by default
    in `subject`. While another host uses the spool, the constructor raises `OSError`. A record
    that the spool cannot take goes to `handleError`.

    With `spool=None`, a call returns once the record is final, and otherwise raises. `subject` then
    overrides the topic's rule.
    """

    def __init__(
        self,
        client: Client,
        topic: str,
        level: int | str = logging.NOTSET,
        *,
        spool: str | os.PathLike[str] | None,
        spool_max_bytes: int = 256 << 20,
        flush_timeout: float = 5.0,
    ) -> None:
        self.client, self.topic, self.failed = client, topic, 0
        self._flush_timeout, self._failures = flush_timeout, Throttle()
        self._spool: Spool | None = None
        # The key is a process id, because a child inherits the object but not its thread.
        self._senders: dict[int, Sender] = {}
        if not isinstance(flush_timeout, int | float) or not flush_timeout >= 0:
            raise ValueError(f"flush_timeout is {flush_timeout!r}; use seconds, 0 or more")
        if spool is not None:
            from . import _spool

            if not isinstance(client, Client):
                raise TypeError(f"client must be a Client, not {type(client).__name__}")
            self._spool = _spool.Spool(spool, topic, spool_max_bytes)
        super().__init__(level)
        self.addFilter(is_from_application)
        self._start_sender()

    def handle(self, record: logging.LogRecord) -> bool:
        """Filters and emits without the handler's lock, so that no call waits for another."""
        # Since Python 3.12, a filter may return a replacement.
        verdict: object = self.filter(record)
        if not verdict:
            return False
        record = verdict if isinstance(verdict, logging.LogRecord) else record
        if outer := current_scope():
            outer.deferred.append((self, record))
            return True
        scope = Scope(is_muted=False)
        try:
            with within(scope):
                self.emit(record)
        finally:
            # A request hook that logs would otherwise never let this end. The stack emits every
            # record, even if one of them raises.
            with muted(), ExitStack() as stack:
                for handler, later in reversed(scope.deferred):
                    stack.callback(handler.emit, later)
        return True

    def emit(self, record: logging.LogRecord) -> None:
        """Logs one record."""
        try:
            event: dict[str, object] = {
                "time": datetime.fromtimestamp(record.created, UTC),
                "level": record.levelname,
                "logger": record.name,
                "message": self.format(record),
            }
            members = vars(record).items()
            event |= {key: portable(value) for key, value in members if key not in STANDARD}
            self._store(event)
        except Exception as error:
            self.failed += 1
            if self._spool is None:
                raise
            # `handleError` prints nothing without `logging.raiseExceptions`.
            self._failures.notify(f"a record failed ({self.failed} so far): {error}")
            self.handleError(record)
        self._start_sender()

    def _store(self, event: dict[str, object]) -> None:
        if self._spool is None:
            self.client.log(event, topic=self.topic, subject=subject_of(event.get("subject")))
        elif len(encoded := encode_event(event)) > MAX_EVENT_BYTES:
            raise ValueError(f"the event has {len(encoded)} bytes; the limit is {MAX_EVENT_BYTES}")
        else:
            self._spool.append(encoded)

    def _start_sender(self) -> None:
        """Also runs after `close`, because `dictConfig` closes handlers that stay in use."""
        if self._spool is None or os.getpid() in self._senders:
            return
        from ._sender import Sender

        sender = Sender(self.client, self._spool, on_exit=self._stop_sender)
        if self._senders.setdefault(os.getpid(), sender) is not sender:
            sender.stop()
            return
        try:
            sender.start()
        except RuntimeError as error:
            sender.stop()
            self._senders.clear()
            self._failures.notify(f"no sender started, records stay in {self._spool.path}: {error}")
            return
        # A descendant may get the id of an ancestor that has ended.
        self._senders = {os.getpid(): sender}

    def _stop_sender(self) -> None:
        if not (sender := self._senders.pop(os.getpid(), None)):
            return
        if is_configuring():
            # The exit waits for this thread.
            threading.Thread(target=sender.finish, args=[self._flush_timeout], daemon=False).start()
        else:
            sender.finish(self._flush_timeout)

    def spool_status(self) -> SpoolStatus:
        """The counts of the spool, for metrics and health checks."""
        if self._spool is None:
            raise ValueError("this handler has no spool; pass spool=DIRECTORY")
        return SpoolStatus(*self._spool.counts())

    def flush(self) -> None:
        """Waits up to `flush_timeout` until the records in the spool are final."""
        if (sender := self._senders.get(os.getpid())) and not is_configuring():
            sender.flush(self._flush_timeout)

    def close(self) -> None:
        """Flushes, and stops the sender. The client stays open."""
        try:
            self._stop_sender()
        finally:
            super().close()
