"""Topic grants hold on every route of a real gateway."""

import json
from hashlib import sha256
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from conftest import GATEWAY, HOST, get
from harness import request, wait_for

PRINCIPALS = {
    "root": "",
    "tenant": 'topics = ["shared"]\ntopic_prefixes = ["acme-"]',
    "nobody": 'topic_prefixes = [""]',
    "officer": 'topics = ["creto.access"]',
}
WRITTEN = ["acme-eu", "acme-us", "acme2-eu", "shared"]
TOPICS = [*WRITTEN, "creto.access", "creto.admin"]
READABLE = {
    # It reads first, because the access record quotes the topics in the queries of the others.
    "officer": ["creto.access"],
    "root": WRITTEN,
    "tenant": ["acme-eu", "acme-us", "shared"],
    "nobody": [],
}
OTHERS_IN_KQL = "creto.topic:(creto.admin+or+acme2-eu)"
QUERIES = 'query = [{name = "all", q = "login"}, {name = "acme", q = "topic:acme-e*"}]'


def call(token: str, path: str, body: str | None = None):
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/octet-stream"}
    return request("GET" if body is None else "POST", GATEWAY + path, headers, body)


def start(lab, queries: str = QUERIES) -> dict[str, dict]:
    """Returns an entry of each topic, as the node shows it."""
    lab.init()
    lab.start()
    lab.kill("gateway")
    rules = (
        f'[[token]]\nname = "{name}"\nsha256 = "{sha256(name.encode()).hexdigest()}"\n'
        f'roles = ["submit", "read", "extract"]\n{grant}\n'
        for name, grant in PRINCIPALS.items()
    )
    Path("tokens.toml").write_text("".join(rules))
    flags = [f"--node=node-0=http://{HOST}:8080", "--genesis=chain/genesis", "--tokens=tokens.toml"]
    flags += [f"--listen={HOST}:8000", f"--metrics-listen={HOST}:8001", "--access-record=required"]
    flags += [f"--queries-toml={queries}"]
    lab.spawn("gateway", "cretoai-api", *flags, "--intake-expected-interval=anonymous=1d")
    wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))
    for topic in WRITTEN:
        url = f"http://{HOST}:8080/v1/intake/{topic}"
        assert request("POST", url, {"Content-Type": "text/plain"}, "login").status == 200
    entries: dict[str, dict] = {}

    def has_all_topics() -> bool:
        call("root", "/v1/entries")
        page = request("GET", f"http://{HOST}:8080/v1/entries", {}).json()
        entries.update({entry["topic"]: entry for entry in page.get("entries", [])})
        return len(entries) == len(TOPICS)

    wait_for("the entries", has_all_topics)
    return entries


def streamed(token: str, path: str, last: str) -> bytes:
    """The events of a stream, until one has this text."""
    call = Request(GATEWAY + path, headers={"Authorization": f"Bearer {token}"})
    seen = b""
    with build_opener(ProxyHandler({})).open(call, None, 30) as response:
        while last.encode() not in seen:
            line = response.readline()
            assert line, path
            seen += line
    return seen


def named(body: bytes) -> list[str]:
    # An event of the access record names the topics that its caller could not read.
    body = body.replace(b'"excludedTopics":["creto.access","creto.admin"]', b"")
    return [topic for topic in TOPICS if f'"{topic}"'.encode() in body]


def test_a_grant_gives_its_matches_and_the_access_record_needs_its_name(lab):
    entries = start(lab)
    lists = "entries?limit=1000", "sources", "counts?by=topic", "export", "records?from=1&limit=256"
    # The responses to these also name the topics that lack the field.
    queries = "counts?by=topic&q=NOT+absent:x", "entries?limit=1000&q=NOT+absent:x"
    for token, readable in READABLE.items():
        for path in (*lists, *queries):
            response = call(token, f"/v1/{path}")
            assert (response.status, named(response.body)) == (200, readable), (token, path)
        for query, expected in [
            ("topicPrefix=acme", [topic for topic in readable if topic.startswith("acme")]),
            ("topicPrefix=acme-e", [topic for topic in readable if topic == "acme-eu"]),
            ("topicPrefix=c", [topic for topic in readable if topic.startswith("c")]),
            ("excludeTopic=acme-eu", [topic for topic in readable if topic != "acme-eu"]),
        ]:
            assert named(call(token, f"/v1/counts?by=topic&{query}").body) == expected, token
        for query in ("q=topic:(creto.admin+OR+acme2-eu)", f"syntax=kql&q={OTHERS_IN_KQL}"):
            response = call(token, f"/v1/counts?{query}")
            if token == "root":
                counts = response.json()
                assert (counts["total"], counts["warningCodes"]) == (1, ["forbidden_topic"])
            else:
                assert (response.status, response.json()["code"]) == (403, "forbidden_topic"), token
        listed = [query["name"] for query in call(token, "/v1/queries").json()["queries"]]
        may_match = {"all": bool(readable), "acme": "acme-eu" in readable}
        assert listed == [name for name, is_listed in may_match.items() if is_listed], token
    for route in ("entries", "export", "stream/entries"):
        assert call("tenant", f"/v1/{route}?q=topic:acme2-eu").status == 403, route
    assert "warning" not in call("tenant", "/v1/entries?q=topic:ac*+NOT+topic:acme2-eu").json()

    for token, senders in [("root", 1), ("tenant", 1), ("nobody", 0)]:
        assert len(call(token, "/v1/sources").json()["expected"]) == senders, token

    for token in ("root", "tenant"):
        readable = READABLE[token]
        response = call(token, "/v1/payloads?topic=acme-eu&wait=25000", token)
        for path in ("/v1/stream?from=1", "/v1/stream/entries?from=1"):
            assert named(streamed(token, path, response.json()["id"])) == readable, (token, path)
        for topic, entry in entries.items():
            is_granted = topic in readable
            for route in ("payloads", "entries", "receipts"):
                status = call(token, f"/v1/{route}/{entry['id']}").status
                assert status == (200 if is_granted else 404), (token, route, topic)
            for route in ("entries?topic=", "records?topic=", "counts?topic=", "extracts/"):
                status = call(token, f"/v1/{route}{topic}").status
                assert status == (200 if is_granted else 403), (token, route, topic)
            record = call(token, f"/v1/records/{entry['sequence']}").body
            assert (topic in named(record)) == is_granted, (token, topic)

    assert call("tenant", "/v1/payloads?topic=acme-new&wait=25000", "x").status == 200
    for token, path in [
        ("tenant", "payloads?topic=acme2-eu"),
        ("tenant", "payloads"),
        ("tenant", "intake/acme"),
        ("nobody", "intake/acme-eu"),
    ]:
        assert call(token, f"/v1/{path}", "x").status == 403, (token, path)


def test_one_query_says_who_read_a_topic_and_who_was_refused(lab):
    entry = start(lab)["acme-eu"]
    padding = "".join(f"topic={'x' * 60}{nth}&" for nth in range(10))
    # For each request: its caller, and the result that the record must have for `acme-eu`.
    cases = [
        ("root", "entries?q=topic:acme-eu+AND+(actor:secret+OR+NOT+secret)", "success"),
        ("root", f"export?{padding}topic=acme-eu", "success"),
        ("root", "counts?q=topic:ac*", "success"),
        ("root", "entries?q=topic:shared+OR+login", "success"),
        ("root", "entries?q=NOT+topic:shared", "success"),
        ("root", f"records/{entry['sequence']}?topic=shared", "success"),
        ("root", "extracts/%61cme-eu", "success"),
        ("root", "entries?topic=acme-eu&limit=0", "failure"),
        ("root", "entries?q=topic:shared", None),
        ("root", "entries?q=topic:shared&syntax=kql", "success"),
        ("root", "entries?q=creto.topic:shared&syntax=kql", None),
        ("root", "queries", None),
        ("root", "entries?excludeTopic=acme-eu", None),
        ("tenant", "sources", "success"),
        ("tenant", "scan?topic=acme-eu&budget=1", "denied"),
        ("officer", "entries", None),
        ("officer", "entries?topic=acme-eu", "denied"),
        ("officer", "export?q=topic:acme-eu", "denied"),
        ("officer", "counts?q=topic:(acme-eu+OR+creto.access)", "denied"),
    ]
    for route in ("entries", "payloads", "receipts"):
        path = f"{route}/{entry['id']}"
        cases += [("tenant", path, "success"), ("nobody", path, "denied")]
    first = lab.log("the requests begin")
    for token, path, _ in cases:
        call(token, f"/v1/{path}")
    assert call("nobody", "/v1/payloads?topic=acme-eu", "x").status == 403
    lab.kill("gateway")
    cases.append(("nobody", "payloads", "denied"))

    query = '(topics:(acme-eu OR "*") OR topicPrefixes:a*) NOT excludedTopics:acme-eu'
    search = "cretoai", "-ojson", f"--server=http://{HOST}:8080", "search", "--topic=creto.access"
    wait_for("the last entry", lambda: '"write"' in lab.run(*search))
    text = lab.run(*search, query)
    entries = sorted(map(json.loads, text.splitlines()), key=lambda entry: entry["sequence"])
    entries = [entry for entry in entries if entry["sequence"] > first]
    found = [(entry["actor"], entry["event"]["path"], entry["result"]) for entry in entries]
    assert found == [(who, f"/v1/{path.split('?')[0]}", end) for who, path, end in cases if end]
    assert entries[0]["event"]["query"]["q"] == "topic:acme-eu AND (actor:REDACTED OR NOT REDACTED)"
    assert "secret" not in text


def test_advice_from_the_entries_of_other_topics_is_not_listed(lab):
    typo = 'query = [{name = "typo", q = "adress:a"}]'
    start(lab, typo)

    def codes(token: str) -> list[str]:
        [query] = call(token, "/v1/queries").json()["queries"]
        return [note["code"] for note in query.get("advice", [])]

    wait_for("the advice", lambda: "lacking_field" in codes("root"))
    assert codes("tenant") == []


def test_gateway_reports_its_rules_and_refuses_clear_text_after_a_digest(lab):
    lab.init()
    lab.start()
    flags = [f"--node=node-0=http://{HOST}:8080", "--genesis=chain/genesis"]
    flags += [f"--listen={HOST}:8000", f"--metrics-listen={HOST}:8001"]

    def config() -> dict:
        return json.loads(get(f"http://{HOST}:8001/config"))

    def restart_and_write(*rules: str) -> list[int]:
        lab.kill("gateway")
        lab.spawn("gateway", "cretoai-api", *flags, *rules)
        wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))
        urls = [f"{GATEWAY}/v1/intake/{topic}" for topic in ("orders", "patients")]
        return [
            request("POST", url, {"Content-Type": "text/plain"}, "visit").status for url in urls
        ]

    digests = ["--intake-digest-topic=patients", f"--intake-salt={'s' * 16}"]
    assert restart_and_write(*digests, "--access-record=bestEffort") == [200, 200]
    assert config()["rules"] == {"digestTopics": ["patients"], "accessRecord": "bestEffort"}
    assert restart_and_write() == [200, 503]
    raw = {"Content-Type": "application/octet-stream"}
    assert request("POST", f"{GATEWAY}/v1/payloads?topic=patients", raw, "visit").status == 503
    assert config()["clearTextTopics"] == ["patients"]
    assert b"\ncretoai_api_clear_text_topics 1\n" in get(f"http://{HOST}:8001/metrics")
    assert restart_and_write("--intake-clear-topic=patients") == [200, 200]
