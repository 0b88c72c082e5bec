"""Queries, counts and exports as a user runs them: through the CLI, a gateway and three nodes."""

import csv
import io
import json
import pty
import re
import subprocess
import time
import tomllib
import tty
from collections import Counter
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs

import httpx
import pytest
from conftest import BINARIES, GATEWAY, HOST, get
from cretoai import Client, QueryAdvice
from derived_fields import samples
from harness import ROOT, request, serving, wait_for

EVENTS = [
    {"user": f"user{n % 3}", "action": "get", "status": 403 if n % 4 else 200, "n": n}
    | {"time": f"2026-03-0{1 + n % 2}T10:00:00Z", "note": "=1+1" if n == 7 else f"word{n}"}
    for n in range(2_100)
]


def test_queries_counts_and_exports_agree_with_the_events(lab):
    lab.init(nodes=3)
    lab.start()
    lab.kill("gateway")
    flags = [f"--node=node-{nth}=http://{host}:8080" for nth, host in enumerate(lab.hosts)]
    flags += ["--genesis=chain/genesis", f"--listen={HOST}:8000", f"--metrics-listen={HOST}:8001"]
    lab.spawn("gateway", "cretoai-api", *flags)
    wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))
    lines = "".join(json.dumps(event) + "\n" for event in EVENTS)
    for topic, kind, body in [("app", "application/x-ndjson", lines), ("os", "text/plain", "hi\n")]:
        sent = request("POST", f"{GATEWAY}/v1/intake/{topic}", {"Content-Type": kind}, body)
        assert sent.status == 200, sent.body
    cli = "cretoai", f"--server={GATEWAY}"

    def numbers(*arguments):
        found = lab.run(*cli, "-ojson", "search", *arguments)
        return [json.loads(line)["event"]["n"] for line in found.splitlines()]

    assert numbers("--topic=app") == list(range(len(EVENTS)))
    assert numbers("WORD2000 OR n:<2", "--newest-first") == [2000, 1, 0]
    assert numbers("--contains=ORD209") == [209, *range(2090, 2100)]
    denied = [event for event in EVENTS if event["status"] == 403]
    assert numbers("actor:* NOT outcome:200") == [event["n"] for event in denied]

    timeline = sorted(range(len(EVENTS)), key=lambda n: EVENTS[n]["time"])
    assert numbers("--topic=app", "--by-event-time") == timeline

    grouping = "--by=actor", "--by=n", "--top=3", "--interval=1d", "--event-time"
    counted = lab.attempt(*cli, "-ojson", "count", "status:>=400", *grouping)
    [lacking] = json.loads(counted.stdout)["lacking"]
    assert (lacking["field"], lacking["topics"], counted.stderr) == ("status", ["os"], "")
    counts = json.loads(counted.stdout)
    actors, serials = counts["fields"]
    by_actor = {one["value"]: one["count"] for one in actors["values"]}
    assert by_actor == Counter(event["user"] for event in denied)
    assert (counts["total"], serials["other"]) == (len(denied), len(denied) - 3)
    days = Counter(event["time"] for event in denied)
    assert [one["count"] for one in counts["histogram"]] == [days[day] for day in sorted(days)]
    assert lab.run(*cli, "count", "--by=topic").split() == "2101 COUNT topic 2100 app 1 os".split()

    table = "--format=csv", "--column=actor", "--column=note"
    exported = get(f"{GATEWAY}/v1/export?q=n:*&format=csv&column=actor&column=note").decode()
    assert exported.splitlines() == lab.run(*cli, "search", "n:*", *table).splitlines()
    rows = list(csv.reader(io.StringIO(exported.removeprefix("\ufeff"))))
    assert (len(rows), rows[0], rows[8]) == (2101, ["actor", "note"], ["user1", "'=1+1"])

    refused = lab.attempt(*cli, "search", "a ~ b", *table)
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "  a ~ b\n    ^" in refused.stderr
    problem = request("GET", f"{GATEWAY}/v1/counts?q=a+~+b", {}).json()
    assert (problem["field"], problem["position"]) == ("q", 2)
    assert "panic" not in Path("gateway.log").read_text()


NODE = f"http://{HOST}:8080"


@pytest.fixture
def client(lab):
    lab.init()
    lab.start_node(0)
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))
    with Client(NODE) as client:
        yield client


def ingest(topic, lines):
    url, headers = f"{NODE}/v1/intake/{topic}", {"Content-Type": "text/plain"}
    assert request("POST", url, headers, "\n".join(lines)).status == 200


def test_timeline_continues_at_any_cursor_and_ends_with_untimed_events(client):
    times = {n: 1_700_000_000 + n * 7 % 10 for n in range(30) if n % 8}
    for n in range(30):
        # Together they overfill a page, and one is stored in parts.
        padding = "x" * (150_000 if n == 3 else 70_000)
        ingest("app", [json.dumps({"user": n, "time": times.get(n), "padding": padding})])
    ingest("other", ["secret"])
    for is_reversed in (False, True):
        expected = sorted(times, key=lambda n: (times[n], n), reverse=is_reversed)
        expected += sorted(range(0, 30, 8), reverse=is_reversed)
        order = {"topic": "app", "sort": "eventTime", "newest_first": is_reversed}
        entries = list(client.search(**order))
        assert [int(entry.actor) for entry in entries] == expected
        for nth in (20, 25, 27):
            rest = b"".join(client.export(**order, cursor=entries[nth].cursor, columns="user"))
            assert [json.loads(line)["user"] for line in rest.splitlines()] == expected[nth + 1 :]

    def resumed(cursor):
        return request("GET", f"{NODE}/v1/entries?topic=app&sort=eventTime&cursor={cursor}", {})

    # A pass that ran out of time after event 15, and had kept event 10 as one of two.
    at = {int(entry.actor): entry.cursor for entry in entries}
    page = resumed(f"t_{at[15]}_2_{times[10]}000-{at[10]}").json()
    assert [entry["actor"] for entry in page["entries"]] == ["10", "20"]
    [other] = client.search(topic="other")
    for forged in (other.cursor, f"t__1_0-{other.cursor}", "t__0", "t__1_0-0-0", "tx"):
        assert resumed(forged).status == 400, forged
    for excluding in ("q=topic:nothing", "subject=nothing", f"sha256={'0' * 64}"):
        assert resumed(f"t__1_0-{at[10]}&{excluding}").status == 400, excluding


@pytest.mark.filterwarnings("error::cretoai.IncompleteResult", "error::cretoai.QueryAdvice")
def test_value_outside_its_field_is_reported(lab, client):
    ingest("app", ['{"user":"ada","action":"drop","target":"db-1","database":"orders"}'])
    for filters in ({"query": "target:orders"}, {"target": "orders"}, {"actor": "orders"}):
        with pytest.warns(QueryAdvice, match="but not as its"):
            assert client.count(**filters).total == 0
    with pytest.warns(QueryAdvice, match="in another case"):
        assert b"".join(client.export(query="database:Orders")) == b""
    for query in ("actor:ada", "NOT target:orders", "target:orders action:get", "target:database"):
        client.count(query=query)
    assert "not as its" in lab.attempt("cretoai", "-s", NODE, "search", "target:orders").stderr
    for query in ("action:(a b)", "10.0.0.0/8", "recordTime:>2020-01-01"):
        with pytest.warns(QueryAdvice):
            client.count(query=query)
    ingest("app", ['{"user":"bob","action":"drop","onBehalfOf":"ada"}'])
    with pytest.warns(QueryAdvice, match="but not as its actor"):
        assert len(list(client.search(actor="ada"))) == 1


def test_default_syntax_advises_the_switch_with_which_kibanas_queries_match(lab, client):
    own = {"sender": "ada@example.com", "topic": "orders", "Application": "Azure Portal"}
    events = [{"process": {"args": ["sh", flag]}} for flag in ("-c", "-l", "-x")] + [own]
    ingest("app", [json.dumps(event) for event in events])

    def advice(query: str, route: str = "counts") -> list[str]:
        response = httpx.get(f"{NODE}/v1/{route}", params={"q": query}, trust_env=False, timeout=30)
        assert response.headers["x-creto-syntax"] == "lucene"
        if route == "export":
            return response.headers["x-creto-advice-codes"].split(",")
        return response.json().get("adviceCodes", [])

    for query, expected in [
        ("process.args:(-c or -l)", 2),
        ('sender:"ada@example.com"', 1),
        ("topic:orders", 1),
        ("Application: Azure Portal", 1),
    ]:
        assert "kql_differs" in advice(query), query
        assert lab.run("cretoai", "-s", NODE, "count", "--syntax=kql", query) == f"{expected}\n"
        assert len(list(client.search(query=query, syntax="kql"))) == expected
    assert advice("application") == advice("NOT args", "entries") == ["word_is_member_name"]
    assert advice("sh absent", "entries") == ["kql_differs"]
    assert advice("sh AND absent") == advice("portal", "entries") == []
    # KQL's token is `example.com`. That matters only if the word excludes entries.
    assert advice("example", "entries") == advice("example") == []
    assert advice("NOT example", "entries") == advice("NOT example") == ["kql_differs"]
    with pytest.warns(QueryAdvice, match="compared as a whole"):
        assert client.count(query="portal", syntax="kql").total == 0
    assert advice("proces.args:sh", "export") == ["lacking_field"]
    with pytest.warns(QueryAdvice, match="creto.actor"):
        assert client.count(query="actor:ada", syntax="kql").total == 0


def test_documented_query_finds_each_refused_key_once(client):
    query = "profile:sshd action:disconnect actor:* preauth"
    assert query in (ROOT / "docs/reference/profiles.md").read_text()
    messages = [
        "Connection closed by authenticating user ada 192.0.2.1 port 1 [preauth]",
        "Invalid user eve from 192.0.2.1 port 2",
        "Received disconnect from 192.0.2.1 port 2:11: Bye Bye [preauth]",
        "Disconnected from invalid user eve 192.0.2.1 port 2 [preauth]",
        "Disconnected from user bob 192.0.2.1 port 3",
    ]
    ingest("auth", [f"Mar  1 12:00:00 web sshd[7]: {message}" for message in messages])
    assert sorted(entry.actor for entry in client.search(query=query)) == ["ada", "eve"]


@pytest.mark.filterwarnings("ignore::cretoai.LackingField", "ignore::cretoai.QueryAdvice")
def test_documented_query_finds_the_failed_sign_ins_of_each_source(client):
    named = tomllib.loads((ROOT / "config/samples/queries/queries.toml").read_text())["query"]
    [query] = (one["q"] for one in named if one["name"] == "failed-sign-ins")
    assert query in (ROOT / "docs/reference/profiles.md").read_text()
    ingest("samples", samples())
    found = Counter(entry.profile for entry in client.search(query=query))
    once = "gcp microsoft-365 google-workspace github gitlab vault ecs cef fortigate".split()
    once += "1password slack teleport snowflake mysql generic".split()
    twice = "auditd mariadb keycloak ocsf salesforce".split()
    more = Counter(cloudtrail=3, entra=3, okta=4, pgaudit=3, windows=8, sshd=5)
    assert found == Counter(once + 2 * twice) + more


def test_second_machine_imports_only_what_the_ledger_lacks(lab, client):
    command = "cretoai", "-s", NODE, "import", "--topic=app", "app.log"
    Path("app.log").write_bytes(b"a \r\nb\n")
    lab.run(*command)
    assert "already has an import of it" in lab.attempt(*command).stderr
    Path("app.log").write_bytes(b"a \r\nb\nc\nb\n")
    assert "already has its event 1" in lab.attempt(*command).stderr
    lab.run(*command, "--skip-stored")
    stored = client.search(query="NOT action:creto.import")
    assert [entry.event.strip() for entry in stored] == ["a", "b", "c", "b"]


def test_period_counts_the_events_without_a_time_and_mixed_topics_get_one_note(lab, client):
    timed = [{"actor": "ada", "time": f"2020-0{month}-13T10:00:00Z"} for month in (4, 5)]
    events = [*timed, *[{"actor": "ada", "time": "teatime"}] * 3, {"actor": "bob"}]
    Path("app.jsonl").write_text("".join(f"{json.dumps(event)}\n" for event in events))
    lab.run("cretoai", "-s", NODE, "import", "--topic=app", "app.jsonl")
    count = "cretoai", "-s", NODE, "count"
    result = lab.attempt(*count, "--event-since=2020-05-01")
    assert result.stdout == "1\n" and "leaves out 4 events" in result.stderr
    counts = client.count(query="actor:ada AND eventTime:>=2020-05-01", syntax="lucene")
    assert (counts.total, counts.missing_event_time) == (1, 3)
    for limit in [], ["--limit=5"]:
        found = lab.attempt("cretoai", "-s", NODE, "search", "--event-since=2020-05-01", *limit)
        assert "omits 4 events without an event time" in found.stderr

    ingest("shop", ['{"order": 1}'])
    [note] = lab.attempt(*count, "actor:ada").stderr.splitlines()
    assert "1 entry lacks the field actor" in note
    assert "acter" in lab.attempt(*count, "acter:ada").stderr
    assert client.count(query="actor:ada").lacking == {"actor": ["shop"]}


def run_long_count(home: Path, pages: int, stdout: int, stderr: int, status: int = 200) -> None:
    """Counts against a mock server whose pages each have one record with ten matches.

    `status` is that of the last page.
    """

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            form = self.rfile.read(int(self.headers["Content-Length"])).decode()
            [cursor] = parse_qs(form).get("cursor", ["1-0"])
            sequence = int(cursor.partition("-")[0])
            page = {"total": 10, "fields": [], "histogram": [], "untimed": 0}
            page |= {"from": 1, "to": pages, "complete": True}
            if sequence < pages:
                page["next"] = f"{sequence + 1}-0"
                # Progress is due after one second on a terminal, and after five elsewhere. A busy
                # host only lengthens the delay, so it cannot suppress a line.
                time.sleep(1.1)
            self.send_response(200 if sequence < pages else status)
            self.end_headers()
            self.wfile.write(json.dumps(page).encode())

    server = ThreadingHTTPServer((HOST, 0), Handler)
    command = [BINARIES / "cretoai", "count", f"--server=http://{HOST}:{server.server_port}"]
    command += [f"--home={home}"]
    with serving(server):
        done = subprocess.run(command, stdout=stdout, stderr=stderr, check=False, timeout=120)
    assert done.returncode == (0 if status == 200 else 1)


@pytest.mark.parametrize(("status", "result"), [(200, b"40\n"), (403, b"cretoai: ")])
def test_long_count_shows_progress_on_a_terminal_and_erases_it_before_the_result(
    tmp_path: Path, status: int, result: bytes
) -> None:
    controller, terminal = pty.openpty()
    output = b""
    with open(controller, "rb", buffering=0) as screen:
        with open(terminal, "wb", buffering=0):
            # A raw terminal adds no carriage returns of its own.
            tty.setraw(terminal)
            run_long_count(tmp_path, 4, terminal, terminal, status)
        # Linux reports the end of a closed terminal's output as an error.
        with suppress(OSError):
            while chunk := screen.read(4_096):
                output += chunk
    assert re.findall(rb"searched (\d+) % of the records, (\d+) matches so far *\r", output) == [
        (b"25", b"10"),
        (b"50", b"20"),
        (b"75", b"30"),
    ], output
    assert output.rpartition(b"\r")[2].startswith(b"\x1b[K" + result), output


def test_long_count_logs_progress_as_plain_lines_without_a_terminal(tmp_path: Path) -> None:
    stdout, stderr = tmp_path / "stdout", tmp_path / "stderr"
    with stdout.open("wb") as result, stderr.open("wb") as log:
        run_long_count(tmp_path, 6, result.fileno(), log.fileno())
    assert stdout.read_bytes() == b"60\n"
    logged = stderr.read_bytes()
    assert re.search(rb"searched \d+ % of the records, \d+ matches so far\n", logged), logged
    assert b"\r" not in logged and b"\x1b" not in logged, logged
