"""The thread that delivers a spool.

No failure ends it or deletes an event. A batch that a server may have accepted keeps its key and
validity until a server has judged that same request.

A key with the batch prefix gives its events the same ids on both routes of the intake, so its batch
may change the route. Any other key stays on the plain route, where its events have other ids.
"""

import math
import sqlite3
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from multiprocessing.util import Finalize

import httpx

from ._calls import CONNECT, LONGEST_WAIT, SLOW, VALID, Request
from ._clock import refuses_validity
from ._events import topic_parameter, topic_path
from ._lease import RENEW_INTERVAL
from ._notices import Throttle, notify
from ._reentry import muted
from ._responses import Refused, Unreachable, document
from ._spool import Batch, Spool
from .api import Problem
from .client import Client

# Seconds.
POLL_INTERVAL = 0.2
FLUSH_POLL_INTERVAL = 0.02
MAX_BACKOFF = 2.0
# How long another process may hold the sender lock without progress, as when it is suspended.
TAKEOVER = 60.0
PROBE_INTERVAL = 60.0
# What a proxy that admits only the plain route responds to the probe.
NO_ROUTE = (403, 404, 405, 501)
BATCH_BYTES = 256 << 10


def intake_request(topic: str, batch: Batch, has_batch_route: bool) -> Request:
    """The request of a batch. Its headers and body are the same in every process."""
    content = b"[%b]" % b",".join(batch.events)
    headers = {
        "Content-Type": "application/json",
        "Idempotency-Key": batch.key,
        "Valid-Until": str(batch.valid_until),
    }
    # For a late retry, the server looks up each event.
    timeout = httpx.Timeout(VALID + len(content) / SLOW, connect=CONNECT)
    params = topic_parameter(topic)
    options = {"params": params, "headers": headers, "content": content, "timeout": timeout}
    suffix = "/batch" if has_batch_route and batch.derives_keys else ""
    return Request("POST", topic_path("intake", topic) + suffix, options)


class Sender(threading.Thread):
    """Each process has one for a spool, and they take turns."""

    def __init__(self, client: Client, spool: Spool, on_exit: Callable[[], None]) -> None:
        super().__init__(name="cretoai-spool", daemon=True)
        # Unlike `atexit`, this also runs in the children of `multiprocessing`.
        self._exit_hook = Finalize(None, on_exit, exitpriority=0)
        self._stopping = threading.Event()
        self._client = self._shared_client = client
        self._spool = spool
        self._batch_bytes = BATCH_BYTES
        self._retry_after = 0.0
        self._has_batch_route, self._next_probe = False, -math.inf
        # While another process holds the lock: the oldest id, and when this one first saw it.
        self._blocked: tuple[int, float] | None = None

    def start(self) -> None:
        """Also starts a thread that renews the lease, because a request can outlast that."""
        threading.Thread(target=self._keep_lease, name="cretoai-lease", daemon=True).start()
        super().start()

    def _keep_lease(self) -> None:
        while not self._stopping.wait(RENEW_INTERVAL):
            # The next use of the spool reports the failure.
            with suppress(OSError):
                self._spool.lease.renew()

    def run(self) -> None:
        """Delivers until `stop`."""
        failures, pause = Throttle(), POLL_INTERVAL
        with muted(), closing(self._spool):
            while not self._stopping.wait(max(pause, self._retry_after)):
                self._retry_after = 0.0
                try:
                    self._drain()
                    pause = POLL_INTERVAL
                except Exception as error:
                    failures.notify(f"delivery failed, records stay in {self._spool.path}: {error}")
                    pause = min(2 * pause, MAX_BACKOFF)
            if self._client is not self._shared_client:
                self._client.close()

    def stop(self) -> None:
        """Ends the thread after its current request."""
        self._exit_hook.cancel()
        self._stopping.set()

    def flush(self, timeout: float, *, reports_rest: bool = False) -> None:
        """Waits for the events that are queued now."""
        path = self._spool.path
        try:
            if not self._wait(timeout) and reports_rest:
                pending, *_ = self._spool.counts()
                notify(f"{pending} records stay in {path} for another process to send")
        except (OSError, sqlite3.Error) as error:
            # An exception would keep `logging.shutdown` from flushing the other handlers.
            notify(f"cannot flush the spool {path}: {error}")

    def finish(self, timeout: float) -> None:
        """Flushes, and stops."""
        try:
            self.flush(timeout, reports_rest=True)
        finally:
            self.stop()

    def _wait(self, timeout: float) -> bool:
        """Returns whether the events that are queued now left in time."""
        end, queued = time.monotonic() + timeout, self._spool.ids()
        while queued and queued[-1] in self._spool.ids():
            if time.monotonic() >= end:
                return False
            time.sleep(FLUSH_POLL_INTERVAL)
        return True

    def _drain(self) -> None:
        """Delivers the events that are queued now. Later ones wait, and so form larger batches."""
        queued = self._spool.ids()
        if not queued:
            self._blocked = None
        while queued and queued[-1] in self._spool.ids() and not self._stopping.is_set():
            # An application may close its client before `logging` closes the handler.
            if self._client.http.is_closed:
                self._client = self._client._reopened()
            with self._spool.sender_lock() as is_held:
                if is_held:
                    self._blocked = None
                elif not self._is_holder_stuck(queued.start):
                    return
                self._probe()
                until = self._client._default_validity()
                if batch := self._spool.claim(until, self._batch_bytes, self._has_batch_route):
                    self._deliver(batch)

    def _probe(self) -> None:
        """Finds out whether `/batch` can be reached. A refused POST would raise an alert."""
        if self._has_batch_route or time.monotonic() < self._next_probe:
            return
        path = f"{topic_path('intake', self._spool.topic)}/batch"
        params = topic_parameter(self._spool.topic)
        request = Request("HEAD", path, {"params": params, "headers": {}})
        try:
            self._client._run(self._client._ask(request, lambda _: True, 0))
        except Refused as refused:
            if refused.problem["status"] not in NO_ROUTE:
                self._retry_after = min(request.delay, LONGEST_WAIT)
                raise
            # A token may get its rights at any moment.
            if refused.problem["status"] != 403:
                self._next_probe = time.monotonic() + PROBE_INTERVAL
        else:
            self._has_batch_route = True

    def _is_holder_stuck(self, oldest: int) -> bool:
        now = time.monotonic()
        if self._blocked and now - self._blocked[1] >= TAKEOVER:
            return True
        if not self._blocked or self._blocked[0] != oldest:
            self._blocked = (oldest, now)
        return False

    def _deliver(self, batch: Batch) -> None:
        request = intake_request(self._spool.topic, batch, self._has_batch_route)
        try:
            self._client._run(self._client._ask(request, document("entries"), 0))
        except (Refused, Unreachable) as error:
            self._retry_after = min(request.delay, LONGEST_WAIT)
            if isinstance(error, Refused) and error.problem["status"] == 404:
                # A proxy may have stopped admitting `/batch`, so the next attempt probes again.
                self._has_batch_route = False
            if isinstance(error, Refused) and self._rebatch(batch, request, error.problem):
                return
            is_denied = isinstance(error, Refused) and error.problem["status"] in (401, 403)
            if batch.claims == 1 and request.arrivals == int(is_denied):
                # No server has accepted the batch, so it need not expire during the outage.
                self._spool.release(batch)
            raise
        self._spool.acknowledge(batch)

    def _rebatch(self, batch: Batch, request: Request, problem: Problem) -> bool:
        """Releases a batch that cannot succeed as it is, and returns whether it did."""
        clock, until = self._client._clock, batch.valid_until
        if problem["status"] == 413:
            size, is_single = sum(map(len, batch.events)), len(batch.events) == 1
            self._spool.release(batch, is_oversized=is_single)
            if is_single:
                notify(f"a record of {size} bytes got 413, and is set aside in {self._spool.path}")
            else:
                self._batch_bytes = size // 2
            return True
        if not refuses_validity(problem):
            return False
        if not clock.set_from(problem):
            self._client._run(self._client._set_clock(request))
        if problem["status"] == 410:
            # Just after the validity, a decision with the batch may still be on its way.
            is_void = clock.was_expired(until, time.monotonic())
        else:
            is_void = clock.is_too_early(until)
        if is_void:
            self._spool.release(batch)
        return is_void
