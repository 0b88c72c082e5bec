"""Queries, counts and exports: against the chain of `scripts/check/clients`, and against mocks."""

import asyncio
import csv
import json
import os
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import partial

import httpx
import pytest
from cretoai import (
    AsyncClient,
    Client,
    FieldCounts,
    Group,
    Groups,
    Incomplete,
    IncompleteResult,
    LackingField,
    QueryAdvice,
    Refused,
    UnexpectedResponse,
    Unreachable,
)
from test_answers import client, form_of

SERVERS = os.environ.get("CRETO_SERVERS", "").split()[1:2]
CSV = {"content-type": "text/csv"}


@pytest.mark.skipif(not SERVERS, reason="CRETO_SERVERS names no server")
def test_query_searches_follows_counts_and_exports() -> None:
    topic, query = "python/queries", "amount:>10 AND NOT actor:eve"
    orders = [("ada", 5), ("ada", 20), ("bob", 30), ("eve", 40), ("ada", 50)]
    with Client(*SERVERS) as ledger:
        live = ledger.follow(topic=topic, query=query)
        for actor, amount in orders:
            ledger.log({"actor": actor, "amount": amount}, topic)
        found = list(ledger.search(topic=topic, query=query))
        assert [entry.event["amount"] for entry in found] == [20, 30, 50]
        assert [next(live) for _ in found] == found

        counts = ledger.count(topic=topic, query=query, by="actor", top=1, interval=timedelta(1))
        assert (counts.total, sum(counts.histogram.values()), counts.complete) == (3, 3, True)
        assert counts.fields == {"actor": FieldCounts({"ada": 2}, 0, 1, approximate=False)}
        groups = ledger.count(topic=topic, query=query, group_by=["actor", "note"]).groups
        assert groups
        assert {key: group.count for key, group in groups.rows.items()} == {
            ("ada", None): 2,
            ("bob", None): 1,
        }
        days = ledger.count(topic=topic, interval=timedelta(1), time_zone="+05:30").histogram
        assert {(start.hour, start.minute) for start in days} == {(18, 30)}
        assert ledger.count(topic=topic, query="amuont:5").lacking == {"amuont": [topic]}
        with pytest.warns(LackingField, match="amuont") as warned:
            assert not list(ledger.search(topic=topic, query="amuont:5"))
        assert warned[0].filename == __file__

        columns = ["actor", "topic"]
        file = ledger.export(topic=topic, query=query, format="csv", columns=columns)
        rows = list(csv.reader(b"".join(file).decode("utf-8-sig").splitlines()))
        assert rows == [columns, ["ada", topic], ["bob", topic], ["ada", topic]]
        for call in ledger.search, ledger.export:
            with pytest.raises(Refused) as refused:
                list(call(query="actor:ada )"))
            assert refused.value.position == 10

    async def newest_first() -> tuple[int, list[str]]:
        async with AsyncClient(*SERVERS) as ledger:
            with pytest.raises(Refused):
                await anext(ledger.export(query="("))
            file = ledger.export(topic=topic, query=query, newest_first=True)
            lines = b"".join([chunk async for chunk in file]).splitlines()
            return (await ledger.count(topic=topic)).total, [json.loads(one)["id"] for one in lines]

    assert asyncio.run(newest_first()) == (5, [entry.id for entry in reversed(found)])


def part(values: dict[str, int], other: int, lacking: list[str], **more: object) -> httpx.Response:
    listed, total = [{"value": v, "count": n} for v, n in values.items()], sum(values.values())
    body = {
        "total": total + other + 1,
        "fields": [
            {"field": "a", "values": listed, "missing": 1, "other": other, "approximate": False}
        ],
        "histogram": [{"startMs": 1000, "count": total}],
        "untimed": 1,
        "lacking": [{"field": "b", "topics": lacking}],
        "from": 1,
        "to": 99,
        "complete": True,
    }
    return httpx.Response(200, json=body | more, headers={"x-creto-times": "since=7"})


@pytest.mark.parametrize("other", [0, 2])
def test_count_adds_up_its_parts_and_is_approximate_if_one_omits_values(other: int) -> None:
    requests = []

    def respond(request: httpx.Request) -> httpx.Response:
        requests.append(form_of(request))
        if "cursor" not in form_of(request):
            return part({"x": 3, "y": 2}, other, ["s", "t"], next="57-1")
        return part({"y": 2, "z": 1}, 0, ["t"], complete=False)

    with pytest.raises(Incomplete) as raised:
        client(respond).count(by="a", top=1, since="1h", interval=timedelta(seconds=1))
    counts = raised.value.counts
    assert raised.value.codes == (("pruned", "too_many_groups") if other else ("pruned",))
    assert [requests[1][name] for name in ("cursor", "to", "since")] == ["57-1", "99", "7"]
    assert counts.fields["a"] == FieldCounts({"y": 4}, 2, 4 + other, approximate=other > 0)
    assert (counts.total, counts.untimed, counts.complete) == (10 + other, 2, False)
    assert (counts.histogram, counts.lacking) == ({datetime.fromtimestamp(1, UTC): 8}, {"b": ["t"]})


@pytest.mark.parametrize("other", [0, 1])
def test_count_adds_up_groups_and_says_what_it_cuts(other: int) -> None:
    def groups(other: int, *rows: tuple[str | None, int, int]) -> dict[str, object]:
        listed = [{"values": [v], "count": n, "firstMs": ms, "lastMs": ms} for v, n, ms in rows]
        return {"rows": listed, "distinct": len(rows) + other, "other": other, "approximate": False}

    responses = [
        part({}, 0, [], groups=groups(other, ("ada", 2, 1000), (None, 1, 2000)), next="5-0"),
        part({}, 0, [], groups=groups(0, ("bob", 1, 3000), ("ada", 1, 4000))),
    ]

    def respond(request: httpx.Request) -> httpx.Response:
        assert (form_of(request)["maxGroups"], form_of(request)["time"]) == ("100000", "event")
        return responses.pop(0)

    count = partial(client(respond).count, group_by="a", max_groups=2, time="event")
    counts = pytest.raises(Incomplete, count).value.counts if other else count()
    one, two, four = (datetime.fromtimestamp(second, UTC) for second in (1, 2, 4))
    assert counts.groups == Groups(
        {("ada",): Group(3, one, four), (None,): Group(1, two, two)}, 3, 1 + other, other > 0
    )


def test_count_adds_up_unevaluated_events_and_warns_with_their_number() -> None:
    def respond(request: httpx.Request) -> httpx.Response:
        if "cursor" not in form_of(request):
            return part({}, 0, [], next="57-1", unevaluated=2, warning="too costly")
        return part({}, 0, [], unevaluated=3, warning="too costly")

    with pytest.warns(IncompleteResult, match=r"too costly \(unevaluated: [23]\)"):
        assert pytest.raises(Incomplete, client(respond).count).value.counts.unevaluated == 5


def test_category_of_a_warning_follows_its_member_and_never_its_wording() -> None:
    text = "a limit is the instant 2026-01-01"
    coded = {"warning": text, "warningCodes": ["a"]}
    for members, headers, kind, codes in [
        ({"advice": text, "adviceCodes": ["a"]}, {"x-creto-advice": text}, QueryAdvice, ("a",)),
        (coded, {"x-creto-warning": text}, IncompleteResult, ("a",)),
    ]:
        headers = headers | {f"{name}-codes": "a" for name in headers}
        export = httpx.Response(200, headers=CSV | headers, content=b"id\r\n")
        responses = [part({}, 0, [], **members), export]
        ledger = client(lambda _, responses=responses: responses.pop(0))
        with pytest.warns(kind) as warned:
            ledger.count()
            list(ledger.export(format="csv"))
        seen = [(each.category, each.message.codes, each.filename) for each in warned]
        assert seen == [(kind, codes, __file__)] * 2


def test_export_retries_only_until_it_has_begun_and_then_fails_loudly() -> None:
    def body() -> Iterator[bytes]:
        yield b"id\r\n"
        raise httpx.ReadError("reset")

    responses = [httpx.Response(503), httpx.Response(200, headers=CSV, content=body())]
    file = client(lambda _: responses.pop(0)).export(format="csv")
    assert next(file) == b"id\r\n"
    with pytest.raises(Unreachable, match="incomplete"):
        next(file)
    with pytest.raises(UnexpectedResponse):
        next(client(lambda _: httpx.Response(200, html="Sign in")).export())


def test_count_keeps_the_lacking_fields_of_its_first_part() -> None:
    last = {"total": 0, "from": 1, "to": 99, "complete": True}
    responses = [part({}, 0, ["s"], next="57-1"), httpx.Response(200, json=last)]
    assert client(lambda _: responses.pop(0)).count().lacking == {"b": ["s"]}


EXPIRED = {"adviceCodes": ["records_expired"]}


@pytest.mark.parametrize("method", ["search", "count", "export"])
@pytest.mark.parametrize(
    ("members", "codes"),
    [
        ({"complete": False}, ("pruned",)),
        ({"complete": False, "warningCodes": ["hidden_entries"]}, ("pruned",)),
        ({"complete": False, "warningCodes": ["damaged_records"], **EXPIRED}, ("damaged_records",)),
        ({"warningCodes": ["unevaluated"]}, ("unevaluated",)),
        ({"complete": False, **EXPIRED}, ()),
        ({"warningCodes": ["hidden_entries"]}, ()),
    ],
)
def test_unread_records_fail_but_expired_or_hidden_ones_do_not(method, members, codes) -> None:
    page = {"entries": [], "total": 0, "from": 1, "to": 1, "complete": True} | members
    headers = CSV | {
        "x-creto-complete": json.dumps(page["complete"]),
        "x-creto-warning-codes": ",".join(page.get("warningCodes", ())),
        "x-creto-advice-codes": ",".join(page.get("adviceCodes", ())),
    }

    def respond(request: httpx.Request) -> httpx.Response:
        assert (request.url.query, form_of(request)["q"]) == (b"", "hunter2")
        if method == "export":
            return httpx.Response(200, content=b"id", headers=headers)
        return httpx.Response(200, json=page)

    found = ()
    try:
        result = getattr(client(respond), method)(query="hunter2")
        if method != "count":
            list(result)
    except Incomplete as error:
        found = error.codes
    assert found == codes


def test_follower_does_not_skip_pruned_records() -> None:
    entry = {"id": "a", "sequence": 9, "index": 0, "timeMs": 0, "topic": "t"}
    page = {"entries": [entry], "from": 9, "to": 9, "complete": False}
    with pytest.raises(Incomplete, match="pruned"):
        next(client(lambda _: httpx.Response(200, json=page)).follow(cursor="2-0"))


def test_stale_read_is_asked_for_and_tells_its_age() -> None:
    def respond(request: httpx.Request) -> httpx.Response:
        assert request.url.query == b"stale=true"
        body = {"status": "final", "total": 0, "complete": True}
        return httpx.Response(200, json=body, headers={"x-creto-stale-since": "2026-01-01T00:00Z"})

    ledger = Client("http://nobody", stale=True)
    ledger.http = httpx.Client(transport=httpx.MockTransport(respond))

    ledger.count()
    assert ledger.stale_since == datetime(2026, 1, 1, tzinfo=UTC)
    with pytest.warns(IncompleteResult, match=r"after 2026-01-01 .* s ago"):
        ledger.payload("aa")
