"""Erased rows in the library. The audits and bundles have the shared verdicts."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import httpx
import pytest
from cretoai import (
    Client,
    Entry,
    ErasedContent,
    IncompleteResult,
    audit_bundle,
    audit_extract,
    verify_extract,
)
from write_audits import AUDITS
from write_bundles import BUNDLES

GENESIS = (AUDITS / "erased.genesis").read_bytes()


def client_of(respond: Callable[[httpx.Request], httpx.Response]) -> Client:
    client = Client("http://127.0.0.1:9")
    client.http.close()
    client.http = httpx.Client(transport=httpx.MockTransport(respond))
    return client


def test_erased_rows_need_the_callers_consent() -> None:
    for check in (
        partial(verify_extract, AUDITS / "erased-reasons.extract", GENESIS),
        partial(audit_extract, AUDITS / "erased-reasons.extract", GENESIS),
        partial(audit_bundle, BUNDLES / "erased", BUNDLES / "erased.zip"),
    ):
        with pytest.raises(ErasedContent, match="content of 8 "):
            check()
        assert "content of 8 " in check(allow_erased=True).report


@pytest.mark.parametrize(
    ("name", "kinds"),
    [
        ("reasons", ["erased", "incomplete", "part"]),
        ("parts", ["erased", "erased", "incomplete"]),
        ("entry-of-parts", ["erased", "part", "part"]),
        ("entry-and-parts", ["erased"] * 3),
    ],
)
def test_each_payload_of_a_partly_erased_event_has_a_row(name: str, kinds: list[str]) -> None:
    found: list[Entry] = []
    file = AUDITS / f"erased-{name}.extract"
    verify_extract(file, GENESIS, on_entry=found.append, allow_erased=True)
    assert [entry.kind for entry in found if entry.sequence == 4] == kinds


def test_download_has_the_version_that_its_rows_need(tmp_path: Path) -> None:
    served, file = (AUDITS / "erased-after-the-header.extract").read_bytes(), tmp_path / "file"
    headers = {"content-type": "application/octet-stream"}
    client = client_of(lambda _: httpx.Response(200, content=served, headers=headers))
    with pytest.raises(ErasedContent):
        client.extract("audit", file, genesis=GENESIS)
    assert not file.exists()
    client.extract("audit", file, genesis=GENESIS, allow_erased=True)
    assert file.read_bytes() == served[:13] + b"\2" + served[14:]


def test_search_continues_after_an_entry_that_was_hidden_since_its_listing() -> None:
    view = {"id": "b", "sequence": 1, "index": 0, "timeMs": 0, "topic": "audit", "size": 0}
    views = [view | {"id": "a", "parts": ["p"]}, view]

    def respond(request: httpx.Request) -> httpx.Response:
        if request.url.path != "/v1/entries":
            return httpx.Response(410, json={"code": "erased"})
        return httpx.Response(200, json={"entries": views, "complete": True, "from": 1, "to": 1})

    with pytest.warns(IncompleteResult, match="entry a is erased"):
        assert [entry.id for entry in client_of(respond).search()] == ["b"]


def test_search_marks_events_that_lack_a_part_and_continues() -> None:
    view = {"id": "c", "sequence": 1, "index": 0, "timeMs": 0, "topic": "audit", "data": ""}
    large = {name: value for name, value in view.items() if name != "data"} | {"parts": 2}
    views = [large | {"id": "a", "incomplete": True}, large | {"id": "b"}, view]

    def respond(request: httpx.Request) -> httpx.Response:
        if request.url.path != "/v1/entries":
            assert request.url.path == "/v1/entries/b"
            return httpx.Response(404, json={"code": "missing_part"})
        return httpx.Response(200, json={"entries": views, "complete": True, "from": 1, "to": 1})

    found = [(entry.id, entry.incomplete, entry.data) for entry in client_of(respond).search()]
    assert found == [("a", True, None), ("b", True, None), ("c", False, b"")]
