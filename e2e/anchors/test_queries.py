"""Queries, counts and exports as a user runs them: through the CLI, a gateway and three nodes."""

import csv
import io
import json
from collections import Counter
from pathlib import Path

from conftest import GATEWAY, HOST, get
from harness import request, wait_for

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

    grouping = "--by=actor", "--by=n", "--top=3", "--interval=1d", "--event-time"
    counted = lab.attempt(*cli, "-ojson", "count", "status:>=400", *grouping)
    assert "no entry has the field status in these topics: os" in counted.stderr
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

    refused = lab.attempt(*cli, "search", "a not b", *table)
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "  a not b\n    ^" in refused.stderr
    problem = request("GET", f"{GATEWAY}/v1/counts?q=a+not+b", {}).json()
    assert (problem["field"], problem["position"]) == ("q", 2)
    assert "panic" not in Path("gateway.log").read_text()
