"""`LedgerHandler` with a spool: faults of the server, and of the application's processes."""

import json
import logging
import os
import signal
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from cretoai import Client, LedgerHandler, SpoolStatus
from cretoai._spool import BATCH_KEY_PREFIX, Spool

SERVERS = os.environ.get("CRETO_SERVERS", "").split()[1:2]
TIMEOUT = 60


class Intake(ThreadingHTTPServer):
    """Stores each distinct request once, as the ledger does."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), IntakeRequest)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.stored: dict[object, list[str]] = {}
        self.requests = self.ahead_ms = 0
        self.status, self.max_body = 200, 1 << 20
        self.loses_responses = self.blocks_batch_route = False
        self.paths: list[str] = []

    def messages(self) -> list[str]:
        return [message for batch in self.stored.values() for message in batch]

    def respond(self, key: str, until: int, body: bytes) -> tuple[int, object]:
        if (status := 413 if len(body) > self.max_body else self.status) != 200:
            return status, {}
        now = time.time_ns() // 10**6 + self.ahead_ms
        if not 0 < until <= now + 45_000:
            return 400, {"field": "Valid-Until", "fix": f"by the validators' clocks it is {now}"}
        if until <= now and (key, until, body) not in self.stored:
            return 410, {"field": "Valid-Until"}
        events = self.stored[key, until, body] = [event["message"] for event in json.loads(body)]
        return (502, {}) if self.loses_responses else (200, {"entries": len(events)})


class IntakeRequest(BaseHTTPRequestHandler):
    server: Intake

    def do_HEAD(self) -> None:
        self.send_response_only(404 if self.server.blocks_batch_route else 200)
        self.end_headers()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        key, until = self.headers["Idempotency-Key"], int(self.headers["Valid-Until"])
        is_batch_route = self.path.endswith("/batch")
        if is_batch_route and self.server.blocks_batch_route:
            status, document = 404, {}
        else:
            # Events with derived keys have other ids than those that share the request's key.
            derives_keys = is_batch_route or key.startswith(BATCH_KEY_PREFIX)
            status, document = self.server.respond(f"{derives_keys} {key}", until, body)
        self.server.paths.append(self.path.rpartition("/")[2])
        self.server.requests += 1
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())


@pytest.fixture
def intake() -> Iterator[Intake]:
    with Intake() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def spooled(client: Client | str, spool: Path, **options: Any) -> closing[LedgerHandler]:
    client = Client(client) if isinstance(client, str) else client
    options = {"topic": "orders", "spool": spool, "flush_timeout": TIMEOUT} | options
    return closing(LedgerHandler(client, **options))


def log(handler: logging.Handler, *messages: str) -> None:
    for message in messages:
        handler.handle(logging.makeLogRecord({"name": "shop", "msg": message, "subject": message}))


def eventually(condition: Callable[[], object]) -> None:
    end = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.01)


def application(intake: Intake, spool: Path, code: str) -> subprocess.Popen[bytes]:
    setup = f"""
        import logging, logging.config, multiprocessing, os, threading, time
        from cretoai import Client, LedgerHandler
        client = Client({intake.url!r})
        handler = LedgerHandler(client, "orders", spool={str(spool)!r}, flush_timeout={TIMEOUT})
        log = logging.getLogger("shop")
        log.addHandler(handler)
    """
    return subprocess.Popen([sys.executable, "-c", textwrap.dedent(setup) + textwrap.dedent(code)])


@pytest.mark.parametrize("status", [400, 401, 403, 503])
def test_refused_records_stay_past_their_validity_and_leave_in_batches(
    intake: Intake, tmp_path: Path, status: int, capsys: pytest.CaptureFixture[str]
) -> None:
    intake.status, messages = status, [str(number // 2) for number in range(600)]
    with spooled(intake.url, tmp_path) as handler:
        log(handler, *messages)
        eventually(lambda: intake.requests)
        assert handler.spool_status().pending == len(messages)
        intake.ahead_ms, intake.status = 3_600_000, 200
    assert intake.messages() == messages
    assert len(intake.stored) == 2
    assert handler.spool_status() == SpoolStatus(0, 0, 0, 0)
    assert f"status {status}" in capsys.readouterr().err


def test_batch_of_a_killed_process_is_not_stored_twice(intake: Intake, tmp_path: Path) -> None:
    intake.loses_responses = True
    process = application(intake, tmp_path, f"log.error('first'); time.sleep({TIMEOUT})")
    eventually(lambda: intake.requests >= 2)
    process.kill()
    process.wait()
    intake.status, intake.requests = 401, 0
    with spooled(intake.url, tmp_path) as handler:
        log(handler, "second")
        eventually(lambda: intake.requests)
        intake.loses_responses, intake.ahead_ms, intake.status = False, 3_600_000, 200
    assert intake.messages() == ["first", "second"]


@pytest.mark.parametrize("was_blocked", [True, False])
def test_stored_batch_is_not_copied_when_a_proxy_changes_its_routes(
    intake: Intake, tmp_path: Path, was_blocked: bool
) -> None:
    intake.loses_responses, intake.blocks_batch_route = True, was_blocked
    with spooled(intake.url, tmp_path, flush_timeout=0) as handler:
        log(handler, "first")
        eventually(lambda: intake.requests)
    assert intake.paths[0] == ("orders" if was_blocked else "batch")

    intake.blocks_batch_route, intake.requests = not was_blocked, 0
    with spooled(intake.url, tmp_path, flush_timeout=10) as handler:
        eventually(lambda: intake.requests >= 2)
        intake.loses_responses = False
    assert handler.spool_status().pending == 0
    assert (intake.messages(), intake.paths[-1]) == (["first"], "orders")


@pytest.mark.parametrize("is_in_flight", [False, True])
def test_proxy_that_starts_to_block_the_batch_route_causes_no_delay_or_copy(
    intake: Intake, tmp_path: Path, is_in_flight: bool
) -> None:
    with spooled(intake.url, tmp_path, flush_timeout=10) as handler:
        log(handler, "first")
        handler.flush()
        intake.loses_responses, intake.blocks_batch_route = is_in_flight, not is_in_flight
        log(handler, "second")
        if is_in_flight:
            eventually(lambda: intake.requests >= 2)
            intake.blocks_batch_route, intake.loses_responses = True, False
    assert handler.spool_status().pending == 0
    assert (intake.messages(), intake.paths[-1]) == (["first", "second"], "orders")


def test_later_process_sends_the_rest_without_logging(intake: Intake, tmp_path: Path) -> None:
    intake.status = 503
    process = application(intake, tmp_path, "log.error('last'); os.kill(os.getpid(), 9)")
    assert process.wait(TIMEOUT) == -signal.SIGKILL
    intake.status = 200
    with spooled(intake.url, tmp_path, topic="Orders") as other:
        assert other.spool_status().pending == 0
    with spooled(intake.url, tmp_path):
        eventually(lambda: intake.messages() == ["last"])


def test_processes_and_their_forks_share_a_spool(intake: Intake, tmp_path: Path) -> None:
    code = """
        def work():
            for number in range(100):
                log.error("%d-%d", os.getpid(), number)
        threading.Thread(target=work).start()
        children = [multiprocessing.get_context("fork").Process(target=work) for _ in range(3)]
        [child.start() for child in children]
        [child.join() for child in children]
    """
    processes = [application(intake, tmp_path, code) for _ in range(2)]
    assert [process.wait(2 * TIMEOUT) for process in processes] == [0, 0]
    assert len(intake.messages()) == len(set(intake.messages())) == 800


@pytest.mark.parametrize(
    "code",
    [
        "log.error('last'); client.close()",
        "logging.config.dictConfig(dict(version=1, disable_existing_loggers=0)); log.error('last')",
        """
        handler.close()
        multiprocessing.get_context("fork").Process(target=log.error, args=["last"]).start()
        """,
    ],
)
def test_exit_delivers(intake: Intake, tmp_path: Path, code: str) -> None:
    assert application(intake, tmp_path, code).wait(2 * TIMEOUT) == 0
    assert intake.messages() == ["last"]


def test_call_returns_while_the_sender_is_blocked(intake: Intake, tmp_path: Path) -> None:
    entered, release = threading.Event(), threading.Event()

    def token() -> str:
        log(handler, "token renewed")
        entered.set()
        release.wait(TIMEOUT)
        return "secret"

    with spooled(Client(intake.url, token=token), tmp_path) as handler:
        log(handler, "first")
        assert entered.wait(TIMEOUT)
        log(handler, "second")
        assert not intake.requests
        release.set()
    assert intake.messages() == ["first", "second"]


def test_full_spool_is_loud_and_keeps_the_oldest_records(
    intake: Intake,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(logging, "raiseExceptions", False)
    intake.status = 503
    with spooled(intake.url, tmp_path, spool_max_bytes=5_000) as handler:
        log(handler, *(letter * 1_000 for letter in "abcde"))
        intake.status = 200
        handler.flush()
        log(handler, "f" * 1_000)
    assert [message[0] for message in intake.messages()] == ["a", "b", "f"]
    assert handler.failed == handler.spool_status().dropped == 3
    assert "spool_max_bytes" in capsys.readouterr().err


def test_oversized_record_is_kept_and_blocks_no_other(intake: Intake, tmp_path: Path) -> None:
    intake.max_body, large = 1_000, "x" * 1_000
    with spooled(intake.url, tmp_path) as handler:
        log(handler, "first", large, "last")
    assert (intake.messages(), handler.spool_status().oversized) == (["first", "last"], 1)
    intake.max_body = 10_000
    with spooled(intake.url, tmp_path):
        pass
    assert intake.messages() == ["first", "last", large]


def test_stuck_holder_of_the_sender_lock_is_bypassed(
    intake: Intake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cretoai._sender.TAKEOVER", 0)
    with Spool(tmp_path, "orders", 1).sender_lock(), spooled(intake.url, tmp_path) as handler:
        log(handler, "paid")
    assert intake.messages() == ["paid"]


def test_stale_sender_changes_no_batch(tmp_path: Path) -> None:
    with closing(Spool(tmp_path, "orders", 100)) as spool:
        with spool.sender_lock() as first, spool.sender_lock() as second:
            assert (first, second) == (True, False)
        spool.append(b"1")
        stale, current = spool.claim(1, 100), spool.claim(2, 100)
        spool.release(stale)
        assert spool.claim(3, 100).key == current.key == stale.key
        spool.acknowledge(current)
        spool.append(b"2")
        spool.acknowledge(stale)
        assert spool.counts() == (1, 0, 1, 0)


def test_bad_arguments_and_a_damaged_file_are_refused(intake: Intake, tmp_path: Path) -> None:
    for name, value in [("topic", ""), ("spool_max_bytes", "1G"), ("flush_timeout", -1)]:
        with pytest.raises(ValueError, match=name):
            spooled(intake.url, tmp_path, **{name: value})
    file = Spool(tmp_path, "orders", 100).path
    file.write_text("damaged" * 100)
    for directory in (tmp_path, file):
        with pytest.raises(OSError, match=file.name):
            spooled(intake.url, directory)
    assert file.read_text() == "damaged" * 100


def test_only_the_owner_can_read_the_events(tmp_path: Path) -> None:
    with closing(Spool(tmp_path, "orders", 100)) as spool:
        spool.append(b"1")
        files = filter(Path.is_file, tmp_path.iterdir())
        assert {file.stat().st_mode & 0o777 for file in files} == {0o600}


def test_deleted_spool_accepts_no_event(tmp_path: Path) -> None:
    with closing(Spool(tmp_path, "orders", 100)) as spool:
        spool.append(b"1")
        spool.path.unlink()
        with pytest.raises(OSError, match="restart"):
            spool.append(b"2")


def test_damaged_spool_does_not_interrupt_the_shutdown(
    intake: Intake, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with spooled(intake.url, tmp_path) as handler:
        with handler._spool._database.transaction() as connection:
            connection.execute("DROP TABLE queue")
        handler.flush()
    assert "cannot flush" in capsys.readouterr().err


def test_reconfiguration_does_not_block_the_sender(intake: Intake, tmp_path: Path) -> None:
    code = """
        configured = threading.Event()
        client.http.event_hooks["request"].append(lambda _: configured.wait())
        log.error("last")
        logging.config.dictConfig(dict(version=1))
        configured.set()
    """
    assert application(intake, tmp_path, code).wait(2 * TIMEOUT) == 0
    assert intake.messages() == ["last"]


@pytest.mark.skipif(not SERVERS, reason="CRETO_SERVERS names no server")
@pytest.mark.parametrize("skew", [0, 3600, -3600])
def test_chain_stores_each_record_with_its_subject(
    tmp_path: Path, skew: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic, real, messages = f"python/spool-{time.time_ns()}", time.time, ["a", "a", "é\n"]
    monkeypatch.setattr(time, "time", lambda: real() + skew)
    with Client(*SERVERS) as ledger:
        with spooled(ledger, tmp_path, topic=topic) as handler:
            log(handler, *messages)
        assert sorted(entry.subject for entry in ledger.search(topic=topic)) == messages


def test_topic_with_a_slash_is_repeated_in_the_query(intake: Intake, tmp_path: Path) -> None:
    with spooled(intake.url, tmp_path / "spool", topic="a/b") as handler:
        log(handler, "one")
    assert intake.paths == ["batch?topic=a%2Fb"]
