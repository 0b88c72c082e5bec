"""What goes on beside a recovery: a GitOps sync, and a reader that follows the ledger."""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event, Thread

from ledger import Client


@contextmanager
def repeating(action: Callable[[], object], seconds: float) -> Iterator[None]:
    """Repeats an action in the background, and fails at the end if it has ever failed."""
    stop, errors = Event(), []

    def repeat() -> None:
        while not stop.wait(seconds):
            try:
                action()
            except Exception as error:  # The test's own thread reports it.
                errors.append(error)

    thread = Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert not errors, errors


class Follower:
    """Polls for new events with the credentials that it had at its start.

    A restored chain reuses the positions after its checkpoint, so the follower reads the ledger
    again whenever the genesis changes.
    """

    def __init__(self) -> None:
        self.client, self.genesis, self.cursor = Client("auditor"), b"", ""
        self.seen: set[str] = set()

    def poll(self) -> None:
        code, genesis = self.client.request("/v1/genesis")
        if code != 200:
            return
        if genesis != self.genesis:
            self.genesis, self.cursor = genesis, ""
        code, body = self.client.request(f"/v1/entries?topic=audit&limit=200{self.cursor}")
        if code == 200:
            page = json.loads(body)
            self.seen |= {str(entry["id"]) for entry in page["entries"]}
            self.cursor = f"&cursor={page['next']}" if page.get("next") else self.cursor
