"""The client and answers that no chain gives on demand."""

import json
import socket
import ssl
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest
from cretoai import AsyncClient, Client, OtherHistory, Refused, Unreachable
from cretoai._calls import ANSWER, SILENCE, SLOW, VALID

EVENTS = {"content-type": "text/event-stream"}
OCTETS = {"content-type": "application/octet-stream"}


def client(answer: Callable[[httpx.Request], httpx.Response]) -> Client:
    ledger = Client("http://nobody")
    ledger.http = httpx.Client(transport=httpx.MockTransport(answer))
    return ledger


def form_of(request: httpx.Request) -> httpx.QueryParams:
    """The parameters of a search, a count or an export."""
    return httpx.QueryParams(request.content)


def test_secret_goes_to_another_host_only_over_tls_unless_http_is_allowed() -> None:
    for url, token in [
        ("http://ledger.example", "t"),
        ("http://localhost.example", lambda: "t"),
        ("http://user:password@ledger.example", None),
    ]:
        for kind in Client, AsyncClient:
            with pytest.raises(ValueError, match="allow_http") as refused:
                kind(url, token=token)
            assert "password@" not in str(refused.value)
        assert Client(url, token=token, allow_http=True).servers == [url]
    for url in "http://LocalHost:1", "http://127.0.0.2", "http://[::1]":
        assert Client(url, token="t").servers == [url]


def test_an_address_or_a_token_without_meaning_is_refused_at_once() -> None:
    for server in ["", "prod-api:8080", "ftp://prod-api", "http://"]:
        with pytest.raises(ValueError, match="is not the address of a server"):
            Client(server)
    for token in ["se\ncret", "s\u00e9cret"]:
        with pytest.raises(ValueError, match="one line of ASCII") as refused:
            Client("http://nobody", token=token)
        assert token not in str(refused.value)


def test_a_token_from_a_file_may_end_with_a_line_feed() -> None:
    with Client("https://nobody", token="secret\n") as ledger:
        assert ledger.http.headers["Authorization"] == "Bearer secret"


def test_the_authorities_of_the_system_are_believed(monkeypatch: pytest.MonkeyPatch) -> None:
    believing = []

    def believe(context: ssl.SSLContext, *_: object) -> None:
        believing.append(context)

    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", believe)
    Client("https://ledger.example").close()
    assert believing


def test_a_topic_that_could_end_a_line_breaks_no_stream() -> None:
    record = {"sequence": 7, "payloads": [{"topic": "a\u2028b"}]}
    data = json.dumps(record, ensure_ascii=False)
    event = f"id: 7\nevent: record\ndata: {data}\n\n"
    with client(lambda _: httpx.Response(200, text=event, headers=EVENTS)) as ledger:
        assert next(ledger.stream(start=7)) == record


def test_an_id_leads_to_no_other_path() -> None:
    def answer(request: httpx.Request) -> httpx.Response:
        return httpx.Response(200, content=request.url.raw_path, headers=OCTETS)

    with client(answer) as ledger:
        assert ledger.receipt("../status") == b"/v1/receipts/..%2Fstatus"


def test_a_list_without_a_beginning_begins_where_the_server_does() -> None:
    def answer(request: httpx.Request) -> httpx.Response:
        return httpx.Response(200, json={"records": [], "from": request.url.params.get("from")})

    with client(answer) as ledger:
        assert ledger.records() == {"records": [], "from": None}


def test_a_list_is_narrowed_by_what_the_caller_names() -> None:
    def answer(request: httpx.Request) -> httpx.Response:
        return httpx.Response(200, json={"records": dict(request.url.params)})

    with client(answer) as ledger:
        page = ledger.records(topic="a&b", time=0, vertex="2/77")
    assert page["records"] == {"limit": "256", "topic": "a&b", "time": "0", "vertex": "2/77"}


def test_a_payload_goes_elsewhere_when_a_disk_is_full_or_a_body_came_too_slowly() -> None:
    full = httpx.Response(507, json={"code": "no_space", "detail": "1 MiB is free"})
    slow = httpx.Response(408, json={"code": "slow_body", "detail": "the body came too slowly"})
    # That of a proxy which cannot reach the server.
    proxy = httpx.Response(521, text="Web server is down")
    answers = iter([full, slow, proxy, httpx.Response(200, json={"status": "final"})])
    with client(lambda _: next(answers)) as ledger:
        assert ledger.submit(b"x")["status"] == "final"


def test_a_payload_stays_pending_when_no_server_can_answer_any_more() -> None:
    codes = [202]

    def answer(_: httpx.Request) -> httpx.Response:
        return httpx.Response(codes.pop() if codes else 503, json={"status": "pending"})

    with client(answer) as ledger:
        status = ledger.submit(b"x", valid_until=int(time.time() * 1000) + 500)
    assert status["status"] == "pending"


def test_a_payload_goes_elsewhere_when_the_others_do_not_hear_its_server() -> None:
    def answer(request: httpx.Request) -> httpx.Response:
        if request.url.host == "cut-off":
            return httpx.Response(202, json={"status": "pending"})
        return httpx.Response(200, json={"status": "final"})

    with client(answer) as ledger:
        ledger.servers = ["http://cut-off", "http://here"]
        status = ledger.submit(b"x", valid_until=int(time.time() * 1000) + 500)
    assert status["status"] == "final"


def test_each_payload_of_a_batch_is_sent_until_it_has_an_outcome_of_its_own() -> None:
    final = {"status": 200, "payload": {"status": "final"}}
    pending = {"status": 202, "payload": {"status": "pending"}}
    busy = {"status": 429, "problem": {"code": "overloaded"}}
    refused = {"status": 413, "problem": {"code": "too_large"}}
    answers = [[final, pending, refused, busy], [busy, final], [final]]
    sent = []

    def answer(request: httpx.Request) -> httpx.Response:
        sent.append(json.loads(request.content)["payloads"])
        return httpx.Response(200, json={"answers": answers[len(sent) - 1]})

    payloads = [{"data": data} for data in ["YQ==", "Yg==", "Yw==", "ZA=="]]
    with client(answer) as ledger:
        assert ledger.submit_batch(payloads) == [final, final, refused, final]
    # Every try has the same names.
    assert sent == [payloads, [payloads[1], payloads[3]], [payloads[1]]]
    assert len({payload["idempotencyKey"] for payload in payloads}) == 4


def test_a_payload_of_a_batch_stays_pending_when_no_server_answers_any_more() -> None:
    pending = {"status": 202, "payload": {"status": "pending"}}
    answers = [httpx.Response(200, json={"answers": [pending]})]
    until = int(time.time() * 1000) + 300
    with client(lambda _: answers.pop() if answers else httpx.Response(503)) as ledger:
        assert ledger.submit_batch([{"data": "YQ==", "validUntil": until}]) == [pending]


def test_a_batch_without_an_answer_can_be_sent_again() -> None:
    sent = []

    def answer(request: httpx.Request) -> httpx.Response:
        sent.append(json.loads(request.content)["payloads"])
        raise httpx.ReadError("the server is gone")

    payloads = [{"data": "YQ==", "validUntil": int(time.time() * 1000) + 1500}]
    with client(answer) as ledger:
        for _ in range(2):
            with pytest.raises(Unreachable):
                ledger.submit_batch(payloads)
    assert payloads[0]["idempotencyKey"]
    assert len(sent) > 2 and all(batch == payloads for batch in sent)


def test_a_large_batch_goes_in_parts_that_a_slow_link_takes_in_time() -> None:
    sent = []

    def answer(request: httpx.Request) -> httpx.Response:
        assert len(request.content) / SLOW < VALID
        batch = json.loads(request.content)["payloads"]
        sent.append(len(batch))
        final = [{"status": 200, "payload": {"id": payload["data"][0]}} for payload in batch]
        return httpx.Response(200, json={"answers": final})

    payloads = [{"data": letter * 170_000} for letter in "abcdefgh"]
    with client(answer) as ledger:
        answers = ledger.submit_batch(payloads)
        assert sent == [3, 3, 2]
        assert "".join(answer["payload"]["id"] for answer in answers) == "abcdefgh"
        sent.clear()
        assert len(ledger.submit_batch([{"data": "YQ=="} for _ in range(600)])) == 600
        assert sent == [256, 256, 88], "no request has more than a server takes"


def test_a_submission_that_failed_says_how_to_go_on_with_it() -> None:
    names = []

    def answer(request: httpx.Request) -> httpx.Response:
        names.append((request.headers["idempotency-key"], request.headers["valid-until"]))
        if status:
            return httpx.Response(status, json={"detail": "no"})
        raise httpx.ReadError("the server is gone")

    for status, error in [(0, Unreachable), (503, Refused), (401, Refused), (400, Refused)]:
        with client(answer) as ledger, pytest.raises(error) as raised:
            ledger.submit(b"x", valid_until=int(time.time() * 1000) + 300)
        note = "".join(getattr(raised.value, "__notes__", []))
        assert all(word in note for word in names[-1]) == (status != 400)


def test_a_large_payload_takes_its_time_over_a_slow_link() -> None:
    limits = []

    def answer(request: httpx.Request) -> httpx.Response:
        limits.append(request.extensions["timeout"]["read"])
        return httpx.Response(200, json={"status": "final"})

    with client(answer) as ledger:
        ledger.submit(bytes(1))
        ledger.submit(bytes(128_000))
    assert limits == pytest.approx([ANSWER, ANSWER + 4], abs=0.01)


def test_a_key_without_its_time_is_refused() -> None:
    with client(lambda _: httpx.Response(200, json={"status": "final"})) as ledger:
        # The next call would take another time, and the payload would execute again.
        with pytest.raises(ValueError, match="valid_until"):
            ledger.submit(b"x", idempotency_key="00" * 16)
        with pytest.raises(ValueError, match="validUntil"):
            ledger.submit_batch([{"data": "eA==", "idempotencyKey": "00" * 16}])


def test_a_late_retry_goes_to_the_next_server() -> None:
    def answer(request: httpx.Request) -> httpx.Response:
        if request.url.host == "gone":
            raise httpx.ConnectError("nobody listens")
        return httpx.Response(200, json={"status": "final"})

    with client(answer) as ledger:
        ledger.servers = ["http://gone", "http://here"]
        status = ledger.submit(b"x", idempotency_key="00" * 16, valid_until=5)
    assert status["status"] == "final"


def test_an_empty_topic_is_not_taken_for_none() -> None:
    topics = []

    def answer(request: httpx.Request) -> httpx.Response:
        topics.append(request.url.params.get("topic"))
        return httpx.Response(200, json={"status": "final"})

    with client(answer) as ledger:
        ledger.submit(b"x", topic="")
        ledger.submit(b"x")
    assert topics == ["", None]


def test_a_stream_goes_on_after_its_last_record_unless_that_is_another_one_now() -> None:
    def event(sequence: int, chain_hash: str) -> str:
        data = json.dumps({"sequence": sequence, "chainHash": chain_hash})
        return f"id: {sequence}\nevent: record\ndata: {data}\n\n"

    streams = [event(7, "a"), event(7, "a") + event(8, "b"), event(8, "c") + event(9, "d")]
    read = []
    with client(lambda _: httpx.Response(200, text=streams.pop(0), headers=EVENTS)) as ledger:
        with pytest.raises(OtherHistory, match="record 8"):
            for record in ledger.stream(start=7):
                read.append(record["sequence"])
    assert read == [7, 8]


def test_a_stream_begins_elsewhere_when_a_server_gives_no_answer_and_may_then_pause(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    limit = ANSWER / 8
    monkeypatch.setattr("cretoai.client.ANSWER", limit)

    def address(server: socket.socket) -> str:
        return f"http://127.0.0.1:{server.getsockname()[1]}"

    def serve(server: socket.socket) -> None:
        with server.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
            time.sleep(limit * 2)
            connection.sendall(b'id: 7\nevent: record\ndata: {"sequence": 7}\n\n')

    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        socket.create_server(("127.0.0.1", 0)) as server,
        ThreadPoolExecutor() as threads,
        Client(address(silent), address(server)) as ledger,
    ):
        threads.submit(serve, server)
        begin = time.monotonic()
        assert next(ledger.stream(start=7)) == {"sequence": 7}
        assert time.monotonic() < begin + SILENCE


def test_a_payload_and_its_receipt_are_waited_for_at_a_server_that_is_a_moment_behind() -> None:
    codes = ["unknown_payload", "receipt_not_ready", "", "unknown_payload"]

    def answer(_: httpx.Request) -> httpx.Response:
        if code := codes.pop(0) if codes else "":
            return httpx.Response(404, json={"code": code, "detail": "not here"})
        return httpx.Response(200, json={"status": "final"}, headers=OCTETS)

    with client(answer) as ledger:
        assert json.loads(ledger.receipt("aa")) == {"status": "final"}
        assert ledger.payload("aa") == {"status": "final"}


def test_topic_with_a_slash_is_repeated_in_the_query(tmp_path: Path) -> None:
    urls = []

    def refuse(request: httpx.Request) -> httpx.Response:
        urls.append(request.url)
        return httpx.Response(400, json={"code": "bad_parameter", "detail": "no"})

    with client(refuse) as ledger:
        for topic in ["a/b", "a.b"]:
            with pytest.raises(Refused):
                ledger.log({}, topic)
            with pytest.raises(Refused):
                ledger.extract(topic, tmp_path / "extract", genesis=b"unused")
    assert [(url.raw_path.split(b"?")[0], url.params.get("topic")) for url in urls] == [
        (b"/v1/intake/a%2Fb", "a/b"),
        (b"/v1/extracts/a%2Fb", "a/b"),
        (b"/v1/intake/a.b", None),
        (b"/v1/extracts/a.b", None),
    ]
