"""One spool for several hosts and processes: the lease, and SQLite's checkpoints."""

import os
import shutil
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from cretoai import Client, _database, _lease
from cretoai._lease import Lease, LeaseHeld, host_of
from cretoai._spool import Spool
from test_spool import TIMEOUT, Intake, eventually, intake, log, spooled  # noqa: F401

Move = Callable[[str], None]


class Clock:
    """The lease's time, which passes only in `sleep`. `meanwhile` is what other hosts do then."""

    def __init__(self) -> None:
        self.now, self.meanwhile = 0.0, lambda: None

    def time(self) -> float:
        return self.now

    monotonic = time

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.meanwhile()


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    monkeypatch.setattr(_lease, "time", clock := Clock())
    return clock


@pytest.fixture
def move_to(monkeypatch: pytest.MonkeyPatch) -> Move:
    """Makes the spools that are opened next those of another host."""

    def move(host: str) -> None:
        monkeypatch.setattr(_lease, "host_of", lambda _: host)
        monkeypatch.setattr("socket.gethostname", lambda: host)

    move("first")
    return move


def spool_in(directory: Path) -> closing[Spool]:
    return closing(Spool(directory, "orders", 1 << 30))


def contents(directory: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in directory.glob("*.sqlite*")}


def test_second_live_host_is_refused_before_it_opens_the_database(
    tmp_path: Path, clock: Clock, move_to: Move, monkeypatch: pytest.MonkeyPatch
) -> None:
    with spool_in(tmp_path) as first:
        first.append(b"1")
        clock.meanwhile = first.lease.renew
        monkeypatch.setattr(_lease, "host_of", lambda _: "second")
        monkeypatch.setattr(sqlite3, "connect", lambda *_, **__: pytest.fail("it was opened"))
        with pytest.raises(OSError, match="in use on the host first.*directory of its own"):
            spool_in(tmp_path)
        first.append(b"2")
        assert first.claim(1, 100).events == [b"1", b"2"]


def test_lease_is_renewed_while_a_request_hangs(
    intake: Intake,  # noqa: F811
    tmp_path: Path,
) -> None:
    entered, release = threading.Event(), threading.Event()

    def token() -> str:
        entered.set()
        release.wait(2 * TIMEOUT)
        return "secret"

    with spooled(Client(intake.url, token=token), tmp_path) as handler:
        log(handler, "paid")
        assert entered.wait(TIMEOUT)
        before = set(tmp_path.glob("*.lease/*"))
        eventually(lambda: set(tmp_path.glob("*.lease/*")) - before)
        release.set()


@pytest.mark.parametrize("previous", ["dead", "stopping", "copied twice", "without a lease"])
def test_next_host_sends_the_batch_in_flight_and_the_rest_once(
    intake: Intake,  # noqa: F811
    tmp_path: Path,
    clock: Clock,
    move_to: Move,
    previous: str,
) -> None:
    intake.loses_responses = True
    with spooled(intake.url, tmp_path, flush_timeout=0) as handler:
        [sender] = handler._senders.values()
        log(handler, "in flight")
        eventually(lambda: intake.requests)
        log(handler, "behind")
    sender.join(TIMEOUT)
    [token] = tmp_path.glob("*.lease/*")
    if previous == "stopping":
        clock.meanwhile = lambda: clock.now < _lease.DURATION / 2 and handler._spool.lease.renew()
    elif previous == "copied twice":
        token.with_name(f"{'0' * 16}_{'0' * 16}_other").touch()
    elif previous == "without a lease":
        shutil.rmtree(token.parent)
    intake.loses_responses = False
    move_to("second")
    with spooled(intake.url, tmp_path) as successor:
        log(successor, "new")
    assert intake.messages() == ["in flight", "behind", "new"]
    assert (clock.now >= _lease.DURATION) == (previous != "without a lease")


@pytest.mark.parametrize("is_new", [True, False])
def test_one_of_several_racing_hosts_gets_the_lease(
    tmp_path: Path, clock: Clock, move_to: Move, is_new: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def attempt(lease: Lease) -> bool:
        try:
            lease.renew(may_take_over=True)
        except LeaseHeld:
            return False
        return True

    path, leases = tmp_path / "orders.sqlite", []
    for host in "abcd":
        move_to(host)
        leases.append(Lease(path))
    if not is_new:
        move_to("dead")
        Lease(path).acquire()
        assert not any(map(attempt, leases))
        clock.sleep(_lease.DURATION)
    # All have read the lease before the first one changes it.
    barrier, new_token = threading.Barrier(len(leases), timeout=TIMEOUT), Lease._new_token
    monkeypatch.setattr(Lease, "_new_token", lambda it: (barrier.wait(), new_token(it))[1])
    with ThreadPoolExecutor(len(leases)) as pool:
        assert sum(pool.map(attempt, leases)) == 1
    assert [file.name for file in tmp_path.iterdir()] == ["orders.lease"]


@pytest.mark.parametrize("then", ["spool.append(b'2')", "spool.close()", "os.fork()", "pass"])
def test_host_that_resumes_after_a_takeover_changes_nothing(
    tmp_path: Path, clock: Clock, move_to: Move, then: str
) -> None:
    code = f"""if True:
        import os, sys
        from cretoai import _lease, _spool
        spool = _spool.Spool({str(tmp_path)!r}, "orders", 100)
        spool.append(b"1")
        print(flush=True)
        sys.stdin.read()
        _lease.RENEW_INTERVAL = 0
        {then}
    """
    pipes: Any = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", code], **pipes) as paused:
        paused.stdout.readline()
        # The paused host sees no lock of the next one, so it takes itself for the last user.
        with spool_in(tmp_path) as successor:
            successor.append(b"3")
        before = contents(tmp_path)
        _, errors = paused.communicate(timeout=TIMEOUT)
    assert contents(tmp_path) == before
    assert (b"is in use on the host first" in errors) == ("append" in then)
    with spool_in(tmp_path) as successor:
        assert successor.claim(1, 100).events == [b"1", b"3"]


def test_takeover_during_a_transaction_fails_it_for_good(
    tmp_path: Path, clock: Clock, move_to: Move
) -> None:
    with spool_in(tmp_path) as spool:
        move_to("second")
        with pytest.raises(LeaseHeld), spool._database.transaction() as connection:
            connection.execute("INSERT INTO queue (event) VALUES ('1')")
            Lease(spool.path).acquire()
        clock.sleep(2 * _lease.DURATION)
        with pytest.raises(OSError, match="restart"):
            spool.append(b"2")
    assert connection.execute("SELECT * FROM queue").fetchall() == []


def test_host_is_a_kernel_and_a_mount_whatever_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_lease, "BOOT_ID", tmp_path / "boot_id")
    monkeypatch.setattr(_lease, "MOUNTS", tmp_path / "mountinfo")

    def host(kind: str, kernel: str = "a", minor: int = 50, name: str = "pod-1") -> str:
        _lease.BOOT_ID.write_text(kernel)
        _lease.MOUNTS.write_text(
            "21 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
            f"22 21 0:{minor} / /spool rw shared:7 - {kind} source rw\n"
        )
        monkeypatch.setattr("socket.gethostname", lambda: name)
        return host_of(Mock(stat=lambda: Mock(st_dev=os.makedev(0, minor))))

    assert host("nfs4") == host("nfs4", name="pod-2")
    assert len({host("nfs4"), host("nfs4", kernel="b"), host("nfs4", minor=51), host("xfs")}) == 4
    assert host("xfs") == host("xfs", kernel="b", minor=51, name="pod-2")


def test_every_checkpoint_excludes_writers_and_the_log_stays_small(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    connect, excluded = sqlite3.connect, []

    def trace(statement: str) -> None:
        if "wal_checkpoint" in statement:
            with closing(connect(spool.path, timeout=0)) as writer:
                try:
                    writer.execute("BEGIN IMMEDIATE")
                    excluded.append(False)
                except sqlite3.OperationalError as error:
                    excluded.append(_database.is_busy(error))

    def traced(*arguments: Any, **options: Any) -> sqlite3.Connection:
        connection = connect(*arguments, **options)
        connection.set_trace_callback(trace)
        return connection

    monkeypatch.setattr(sqlite3, "connect", traced)
    with spool_in(tmp_path) as spool:
        sizes = {spool.path.stat().st_size}
        for _ in range(50):
            spool.append(bytes(300_000))
            sizes.add(spool.path.stat().st_size)
            assert os.path.getsize(f"{spool.path}-wal") < 5 << 20
        # The file grows only in a checkpoint.
        assert excluded == [True] * (len(sizes) - 1) != []
        assert spool.counts()[0] == 50
