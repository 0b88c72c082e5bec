"""Logging, searching and extracting, against the chain of `scripts/check/clients`."""

import asyncio
import logging
import os
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx
import pytest
from cretoai import AsyncClient, Client, IncompleteResult, InvalidReceipt, LedgerHandler

SERVERS = os.environ.get("CRETO_SERVERS", "").split()[1:2]
pytestmark = pytest.mark.skipif(not SERVERS, reason="CRETO_SERVERS names no server")


def test_events_are_logged_once_found_followed_and_extracted(tmp_path: Path) -> None:
    topic, until = "python/events", int(time.time() * 1000) + 40_000
    events = [{"user": "u1", "paid": True, "subject": "x"}, [1, 2], "two\nlines", b"\xff" * 150_000]
    with Client(*SERVERS) as ledger:
        live = ledger.follow(topic=topic)
        ids = [
            ledger.log(event, topic, subject="order/1", idempotency_key="k", valid_until=until)
            for event in events * 2
        ]
        found = list(ledger.search(topic=[topic], subject="order/1", since=timedelta(hours=1)))
        assert [entry.id for entry in found] * 2 == ids
        assert [entry.event for entry in found] == events
        assert [next(live) for _ in events] == found
        assert list(ledger.search(topic=topic, actor="u1", fields={"paid": True})) == found[:1]
        assert (found[0].actor_ids, found[0].profile) == (("u1",), "generic")
        assert list(ledger.search(topic=topic, result="denied")) == []
        assert ledger.sources(topic=topic)["sources"][0]["entries"] == len(events)
        file = tmp_path / "events.extract"
        assert ledger.extract(topic, file, since="1h", until=found[2].time).payloads == 2
        just_after = found[2].time + timedelta(microseconds=500)
        assert ledger.extract(topic, file, until=just_after).payloads == 3
        quiet = time.time_ns() // 10**6
        assert ledger.extract(topic, file, until=quiet, margin=timedelta(0)).until_ms == quiet
        hour = ledger.extract(topic, file, since="1h", until="now")
        assert hour.until_ms == hour.since_ms + 3_600_000
        assert ledger.log({}, "py-no-subject", subject="")
        with pytest.raises(ValueError, match="JSON compliant"):
            ledger.log({"a": float("nan")}, topic)
        with pytest.raises(InvalidReceipt):
            ledger.extract(topic, tmp_path / "unproved", genesis=b"another")
        assert list(tmp_path.iterdir()) == [file]
        assert file.stat().st_mode & 0o777 == 0o600
    assert list(live) == []


def test_no_filter_is_dropped_or_guessed() -> None:
    with Client(*SERVERS) as ledger:
        with pytest.raises(TypeError, match="unknown filter 'user'"):
            next(ledger.search(user="u1"))  # type: ignore[call-arg]
        with pytest.raises(ValueError, match="time zone"):
            next(ledger.search(since=datetime(2026, 1, 1)))
        with pytest.warns(IncompleteResult, match="future"):
            assert not list(ledger.search(since=datetime(2200, 1, 1, tzinfo=UTC)))


def test_async_client_pages_and_resumes(tmp_path: Path) -> None:
    topic = "python-async"
    httpx.post(f"{SERVERS[0]}/v1/intake/{topic}", json=list(range(150)), timeout=30)

    async def run() -> None:
        async with AsyncClient(*SERVERS) as ledger:
            found = [entry async for entry in ledger.search(topic=topic, newest_first=True)]
            assert [entry.event for entry in reversed(found)] == list(range(150))
            id = await ledger.log({}, topic)
            assert (await anext(ledger.follow(topic=topic, cursor=found[0].cursor))).id == id
            assert (await ledger.extract(topic, tmp_path / "all")).payloads == 151

    asyncio.run(run())


def test_relative_time_stays_fixed_while_following() -> None:
    with Client(*SERVERS) as ledger:
        ledger.log(1, "python-relative")
        live = ledger.follow(topic="python-relative", since="3s")
        assert next(live).event == 1
        ledger.log(2, "python-relative")
        time.sleep(3.5)
        ledger.log(3, "python-relative")
        assert next(live).event == 2


def test_root_handler_stores_records_but_not_its_requests(caplog: pytest.LogCaptureFixture) -> None:
    with Client(*SERVERS) as ledger, caplog.at_level(logging.DEBUG):
        handler = LedgerHandler(ledger, "python-handler", spool=None)
        logging.root.addHandler(handler)
        try:
            extra = {"actor": "u1", "subject": "order-7", "odd": {(1, 2): 3}}
            logging.getLogger("shop").info("paid %d", 7, extra=extra)
            [entry] = ledger.search(topic="python-handler")
        finally:
            logging.root.removeHandler(handler)
    assert (entry.actor, entry.subject, entry.message) == ("u1", "order-7", "paid 7")
    assert entry.event_time is not None


def test_handler_stores_a_record_with_any_subject() -> None:
    stored_as = {"caf\udce9": r"caf\udce9", "€" * 12_000: "€" * 170, "a\0\n&": "a\0\n&", " ": " "}
    with Client(*SERVERS) as ledger:
        handler = LedgerHandler(ledger, "python-subjects", spool=None)
        for subject in stored_as:
            handler.handle(logging.makeLogRecord({"name": "shop", "subject": subject}))
        entries = list(ledger.search(topic="python-subjects"))
    assert [(it.event["subject"], it.subject) for it in entries] == list(stored_as.items())
