"""Readers whose ledger is restored between two requests."""

import json
from itertools import islice

import httpx
import pytest
from cretoai import ChainRestored, Refused
from test_answers import EVENTS, client, form_of


def restored():
    resume = {"chain": "new", "from": 6}
    return httpx.Response(409, json={"code": "chain_restored", "detail": "", "resume": resume})


def page(chain, sequence, **fields):
    entry = {"id": "a", "sequence": sequence, "index": 0, "timeMs": 0, "topic": "t", **fields}
    body = {"entries": [entry], "complete": True, "from": 1, "to": sequence}
    return httpx.Response(200, json=body, headers={"x-creto-chain": chain} if chain else {})


def stream(chain, sequence):
    record = json.dumps({"sequence": sequence, "chainHash": chain})
    event = f"id: {sequence}\nevent: record\ndata: {record}\n\n"
    return httpx.Response(200, text=event, headers=EVENTS | {"x-creto-chain": chain})


def scripted(responses, queries):
    def respond(request):
        queries.append(dict(request.url.params) | dict(form_of(request)))
        return responses.pop(0)

    return client(respond)


def test_follow_resumes_at_the_restore_point():
    status = httpx.Response(200, json={"sequence": 7}, headers={"x-creto-chain": "old"})
    responses = [status, page("old", 8), page("old", 9), restored(), page("new", 6)]
    with scripted(responses, queries := []) as ledger, pytest.warns(ChainRestored) as warned:
        entries = [(entry.cursor, entry.chain) for entry in islice(ledger.follow(), 3)]
    assert entries == [("8-0", "old"), ("9-0", "old"), ("6-0", "new")]
    assert [(warning.message.chain, warning.message.start) for warning in warned] == [("new", 6)]
    assert queries[1] == {"from": "8", "chain": "old"}
    assert queries[-1] == {"from": "6", "chain": "new", "limit": "1000"}


def test_follower_names_the_record_of_its_cursor_as_its_first():
    first = page("old", 8)
    continued = httpx.Response(200, json=first.json() | {"next": "8-0"}, headers=first.headers)
    with scripted([continued, page("old", 9)], queries := []) as ledger:
        assert len(list(islice(ledger.follow(cursor="2-0"), 2))) == 2
    assert (queries[1]["cursor"], queries[1]["from"]) == ("8-0", "8")


def test_follow_resumes_if_the_restore_precedes_the_download_of_a_large_event(monkeypatch):
    monkeypatch.setattr("cretoai._events.PATIENCE", 0)
    unknown = httpx.Response(404, json={"code": "unknown_payload", "detail": ""})
    responses = [page("old", 8, parts=2), unknown, restored(), restored(), page("new", 6)]
    with scripted(responses, []) as ledger, pytest.warns(ChainRestored):
        assert next(ledger.follow(cursor="7-0")).cursor == "6-0"


def test_search_from_a_saved_cursor_resumes_only_in_the_order_of_records():
    with scripted([restored(), page("new", 6), restored()], queries := []) as ledger:
        with pytest.warns(ChainRestored):
            assert [entry.cursor for entry in ledger.search(cursor="9-0", chain="old")] == ["6-0"]
        assert queries == [{"cursor": "9-0", "chain": "old"}, {"from": "6", "chain": "new"}]
        with pytest.raises(Refused) as refused:
            next(ledger.search(cursor="9-0", chain="old", newest_first=True))
    assert refused.value.problem["resume"] == {"chain": "new", "from": 6}


@pytest.mark.parametrize("start", [6, 8])
def test_stream_resumes_at_the_restore_point(start):
    # If only the last record was discarded, the server accepts the request that repeats it.
    responses = [stream("old", start), *([restored()] if start > 6 else []), stream("new", 6)]
    with scripted(responses, queries := []) as ledger, pytest.warns(ChainRestored):
        records = [tuple(record.values()) for record in islice(ledger.stream(start), 2)]
    assert records == [(start, "old"), (6, "new")]
    assert queries[1]["chain"] == "old" and queries[-1]["from"] == "6"


def test_stream_resumes_if_the_restored_chain_is_idle_at_first():
    idle = httpx.Response(200, text="", headers=EVENTS | {"x-creto-chain": "new"})
    responses = [stream("old", 6), idle, stream("new", 6)]
    with scripted(responses, []) as ledger, pytest.warns(ChainRestored):
        assert [record["chainHash"] for record in islice(ledger.stream(6), 2)] == ["old", "new"]
