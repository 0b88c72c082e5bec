"""The synchronous `LedgerHandler` with threads, forks and signals."""

import logging
import multiprocessing
import threading
from typing import Any

from cretoai import Client, LedgerHandler

TIMEOUT = 60


def log(handler: logging.Handler, message: str) -> None:
    handler.handle(logging.makeLogRecord({"name": "shop", "msg": message, "actor": "clerk-4"}))


class Blocking(Client):
    """Collects messages, and holds the call for "slow" until `release` is set."""

    def __init__(self) -> None:
        super().__init__("http://127.0.0.1")
        self.entered, self.release = threading.Event(), threading.Event()
        self.messages: list[str] = []

    def log(self, event: Any, topic: str, **options: Any) -> str:
        if event["message"] == "slow":
            self.entered.set()
            self.release.wait(TIMEOUT)
        self.messages.append(event["message"])
        return "id"


def test_child_forked_during_a_call_logs_from_a_new_thread() -> None:
    client = Blocking()
    handler = LedgerHandler(client, "orders")

    def child() -> None:
        # glibc gives the first new thread the id of the parent's vanished one.
        thread = threading.Thread(target=log, args=(handler, "child"))
        thread.start()
        thread.join()
        assert client.messages == ["child"]

    threading.Thread(target=log, args=(handler, "slow")).start()
    assert client.entered.wait(TIMEOUT)
    process = multiprocessing.get_context("fork").Process(target=child, daemon=True)
    process.start()
    process.join(TIMEOUT)
    client.release.set()
    assert process.exitcode == 0
