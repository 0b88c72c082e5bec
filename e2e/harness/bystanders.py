"""What goes on beside a recovery: a GitOps sync, and a reader that follows the ledger."""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event, Thread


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
    """Polls the topic `audit` as "Positions and restores" in the API's reference says.

    `get` requests a path, and returns the status and the body. The follower never reads an earlier
    position unless the server says so.
    """

    def __init__(self, get: Callable[[str], tuple[int, bytes]]) -> None:
        self.get, self.position = get, "from=1"
        self.seen: set[str] = set()

    def poll(self) -> None:
        status, body = self.get(f"/v1/entries?topic=audit&limit=200&{self.position}")
        if status == 409:
            self.position = "from={from}&chain={chain}".format(**json.loads(body)["resume"])
        elif status == 200 and (page := json.loads(body))["complete"]:
            self.seen |= {entry["id"] for entry in page["entries"]}
            if page.get("next"):
                self.position = f"from=1&cursor={page['next']}&chain={page['chain']}"
            elif page["to"] >= page["from"]:
                self.position = f"from={page['to'] + 1}&chain={page['chain']}"
