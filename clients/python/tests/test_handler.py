"""The synchronous `LedgerHandler` with threads, forks and signals."""

import json
import logging
import multiprocessing
import signal
import threading
from typing import Any

import httpx
import pytest
from cretoai import Client, LedgerHandler, Refused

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
    handler = LedgerHandler(client, "orders", spool=None)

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


def test_call_does_not_wait_for_another_thread() -> None:
    client = Blocking()
    handler = LedgerHandler(client, "orders", spool=None)
    threading.Thread(target=log, args=(handler, "slow")).start()
    assert client.entered.wait(TIMEOUT)
    log(handler, "quick")
    assert client.messages == ["quick"]
    client.release.set()


def test_record_of_a_signal_handler_is_stored_but_not_that_of_the_token_function() -> None:
    messages = []

    def token() -> str:
        log(handler, "token renewed")
        return "secret"

    def respond(request: httpx.Request) -> httpx.Response:
        messages.append(json.loads(request.content)[0]["message"])
        signal.raise_signal(signal.SIGUSR1)
        return httpx.Response(200, json={"entries": 1, "ids": ["id"]})

    client = Client("http://127.0.0.1", token=token)
    client.http = httpx.Client(transport=httpx.MockTransport(respond))
    handler = LedgerHandler(client, "orders", spool=None)
    before = signal.signal(signal.SIGUSR1, lambda *_: log(handler, "signal"))
    try:
        log(handler, "paid")
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert messages == ["paid", "signal"]


def test_handler_needs_a_spool_or_an_explicit_none() -> None:
    with pytest.raises(TypeError, match="spool"):
        LedgerHandler(Client("http://127.0.0.1"), "orders")  # type: ignore[call-arg]


def test_failed_record_raises_and_is_not_printed(capsys: pytest.CaptureFixture[str]) -> None:
    client = Client("http://127.0.0.1")
    client.http = httpx.Client(transport=httpx.MockTransport(lambda _: httpx.Response(403)))
    handler = LedgerHandler(client, "orders", spool=None)

    with pytest.raises(Refused):
        log(handler, "paid")

    assert capsys.readouterr().err == ""
    assert handler.failed == 1
