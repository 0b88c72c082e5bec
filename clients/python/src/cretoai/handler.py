"""A handler for the standard library's `logging`."""

import json
import logging
import threading
from datetime import UTC, datetime

from .client import Client

STANDARD = {*vars(logging.makeLogRecord({})), "message", "asctime"}
MAX_SUBJECT_BYTES = 512


def portable(value: object) -> object:
    """A value that JSON can hold, so that no `extra` costs its record."""
    try:
        return json.loads(json.dumps(value, default=str, allow_nan=False))
    except (TypeError, ValueError):
        return repr(value)


def subject_of(value: object) -> str | None:
    """A subject that fits in a URL, truncated as the ledger would. The event keeps the value."""
    if type(value) not in (str, int, float):
        return None
    encoded = str(value).encode(errors="backslashreplace")
    return encoded[:MAX_SUBJECT_BYTES].decode(errors="ignore")


class LedgerHandler(logging.Handler):
    """Stores each record as an entry, and returns once it is final.

    The members of `extra`, such as `actor`, `action`, `outcome` and `subject`, become members of
    the event, and `subject` overrides the topic's rule. A failure goes to `handleError`. Behind a
    `QueueHandler`, callers do not wait.
    """

    def __init__(self, client: Client, topic: str, level: int | str = logging.NOTSET) -> None:
        super().__init__(level)
        self.client, self.topic = client, topic
        # A thread id would not do: after a fork, a new thread can get the id of a vanished one.
        self._thread = threading.local()
        self.addFilter(self._is_foreign)

    def _is_foreign(self, record: logging.LogRecord) -> bool:
        """The records of the client's own requests would each cause another request."""
        is_http = record.name.partition(".")[0] in ("httpx", "httpcore")
        return not is_http and not getattr(self._thread, "is_emitting", False)

    def emit(self, record: logging.LogRecord) -> None:
        """Logs one record."""
        self._thread.is_emitting = True
        try:
            event: dict[str, object] = {
                "time": datetime.fromtimestamp(record.created, UTC),
                "level": record.levelname,
                "logger": record.name,
                "message": self.format(record),
            }
            extra = {key: portable(it) for key, it in vars(record).items() if key not in STANDARD}
            subject = subject_of(extra.get("subject"))
            self.client.log(event | extra, topic=self.topic, subject=subject)
        except Exception:
            self.handleError(record)
        finally:
            self._thread.is_emitting = False
