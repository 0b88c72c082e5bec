"""Queries, counts and exports: against the chain of `scripts/check/clients`, and against mocks."""

import asyncio
import csv
import json
import os
import warnings
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import httpx
import pytest
from cretoai import (
    AsyncClient,
    Client,
    FieldCounts,
    Group,
    Groups,
    IncompleteResult,
    LackingField,
    QueryAdvice,
    Refused,
    UnexpectedResponse,
    Unreachable,
)
from test_answers import client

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
        requests.append(request.url.params)
        if "cursor" not in request.url.params:
            return part({"x": 3, "y": 2}, other, ["s", "t"], next="57-1")
        return part({"y": 2, "z": 1}, 0, ["t"], complete=False)

    with pytest.warns(IncompleteResult) as warned:
        counts = client(respond).count(by="a", top=1, since="1h", interval=timedelta(seconds=1))
    assert warned[0].filename == __file__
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
        assert (request.url.params["maxGroups"], request.url.params["time"]) == ("100000", "event")
        return responses.pop(0)

    with warnings.catch_warnings(action="ignore"):
        counts = client(respond).count(group_by="a", max_groups=2, time="event")
    one, two, four = (datetime.fromtimestamp(second, UTC) for second in (1, 2, 4))
    assert counts.groups == Groups(
        {("ada",): Group(3, one, four), (None,): Group(1, two, two)}, 3, 1 + other, other > 0
    )


def test_count_adds_up_unevaluated_events_and_warns_with_their_number() -> None:
    def respond(request: httpx.Request) -> httpx.Response:
        if "cursor" not in request.url.params:
            return part({}, 0, [], next="57-1", unevaluated=2, warning="too costly")
        return part({}, 0, [], unevaluated=3, warning="too costly")

    with pytest.warns(IncompleteResult, match=r"too costly \(unevaluated: [23]\)"):
        assert client(respond).count().unevaluated == 5


def test_category_of_a_warning_follows_its_member_and_never_its_wording() -> None:
    text = "a limit is the instant 2026-01-01"
    coded = {"warning": text, "warningCodes": ["a"]}
    for members, headers, kind, codes in [
        ({"advice": text, "adviceCodes": ["a"]}, {"x-creto-advice": text}, QueryAdvice, ("a",)),
        (coded, {"x-creto-warning": text}, IncompleteResult, ("a",)),
        ({"warning": text}, {"x-creto-warning": text}, IncompleteResult, ("unknown",)),
    ]:
        if codes == ("a",):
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

    pruned = CSV | {"x-creto-complete": "false"}
    responses = [httpx.Response(503), httpx.Response(200, headers=pruned, content=body())]
    file = client(lambda _: responses.pop(0)).export(format="csv")
    with pytest.warns(IncompleteResult):
        assert next(file) == b"id\r\n"
    with pytest.raises(Unreachable, match="incomplete"):
        next(file)
    with pytest.raises(UnexpectedResponse):
        next(client(lambda _: httpx.Response(200, html="Sign in")).export())


def test_count_keeps_the_lacking_fields_of_its_first_part() -> None:
    last = {"total": 0, "from": 1, "to": 99, "complete": True}
    responses = [part({}, 0, ["s"], next="57-1"), httpx.Response(200, json=last)]
    assert client(lambda _: responses.pop(0)).count().lacking == {"b": ["s"]}


@pytest.mark.parametrize("method", ["search", "count", "export"])
def test_kql_fails_unless_the_server_confirms_it(method: str) -> None:
    def run(echo: dict[str, str]) -> object:
        def respond(request: httpx.Request) -> httpx.Response:
            assert request.url.params["syntax"] == "kql"
            if method == "export":
                return httpx.Response(200, content=b"", headers=CSV | echo)
            page = {"entries": [], "total": 0, "from": 1, "to": 1, "complete": True}
            return httpx.Response(200, json=page, headers=echo)

        result = getattr(client(respond), method)(query="a: b c", syntax="kql")
        return result.total if method == "count" else len(b"".join(result))

    assert run({"x-creto-syntax": "kql"}) == 0
    for echo in ({}, {"x-creto-syntax": "lucene"}):
        with pytest.raises(UnexpectedResponse):
            run(echo)
