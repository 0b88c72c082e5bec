"""What a user is told about the events that they have delivered, through a gateway."""

import gzip
import json
import time
from pathlib import Path

import pytest
from conftest import GATEWAY, HOST, Lab, get
from harness import gateway_arguments, request, wait_for

CLI = "cretoai", f"--server={GATEWAY}"


def start_gateway(lab: Lab, *flags: str) -> None:
    addresses = [f"http://{HOST}:8080"], f"{HOST}:8000", f"{HOST}:8001"
    lab.spawn("gateway", "cretoai-api", *gateway_arguments("chain", *addresses), *flags)
    wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))


def start(lab: Lab, *gateway_flags: str) -> None:
    lab.init()
    lab.start_node(0)
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))
    start_gateway(lab, *gateway_flags)


@pytest.fixture
def ledger(lab: Lab) -> Lab:
    start(lab, "--intake-events=split=/data/events")
    return lab


def test_file_entry_lends_no_field_to_the_events_of_its_topic(ledger: Lab) -> None:
    Path("notes.log").write_text("started\nstopped\n")
    Path("app.jsonl").write_text(json.dumps({"action": "login", "file": "a.txt"}) + "\n")
    for topic, file in [("notes", "notes.log"), ("app", "app.jsonl")]:
        ledger.run(*CLI, "import", f"--topic={topic}", file)
    for field in ("action", "/action", "file"):
        counts = json.loads(ledger.run(*CLI, "-ojson", "count", f"{field}:logout"))
        assert [(it["field"], it["topics"]) for it in counts["lacking"]] == [(field, ["notes"])]
    assert "field action" in ledger.attempt(*CLI, "count", "--topic=notes", "--action=stop").stderr
    assert ledger.attempt(*CLI, "count", "--topic=app", "action:logout").stderr == ""
    assert ledger.attempt(*CLI, "count", "--topic=notes", "NOT action:creto.import").stderr == ""


def test_known_batch_is_cut_unless_its_request_is_named(ledger: Lab) -> None:
    sign_in = {"eventType": "user.session.start", "published": "2026-03-01T10:00:00Z"}
    denied = [sign_in | {"outcome": {"result": "DENY"}}] * 3
    hook = json.dumps({"eventId": "e7", "data": {"events": denied}}, indent=2)
    headers = {"Content-Type": "application/json"}
    assert request("POST", f"{GATEWAY}/v1/intake/okta", headers, hook).json() == {"entries": 3}
    assert ledger.run(*CLI, "count", "result:denied attributes.eventId:e7") == "3\n"

    headers |= {"Idempotency-Key": "k", "Valid-Until": str(int(time.time() + 30) * 1000)}
    assert request("POST", f"{GATEWAY}/v1/intake/okta", headers, hook).json()["entries"] == 1


def test_parameters_of_hec_may_add_only_so_much_to_a_request(ledger: Lab) -> None:
    url = f"{GATEWAY}/services/collector/raw?host={'h' * 2000}&source={'s' * 2000}"
    refusal = request("POST", url, {}, "x\n" * 20_000)
    assert refusal.status == 413 and "64 MiB" in refusal.json()["text"]


def test_dates_of_a_count_follow_its_time_zone(ledger: Lab) -> None:
    events = json.dumps([{"time": f"2026-03-02T{hour}:00:00Z"} for hour in (21, 22, 23)])
    request("POST", f"{GATEWAY}/v1/intake/app", {"Content-Type": "application/json"}, events)
    for period in ("eventSince=2026-03-03", "q=eventTime:2026-03-03"):
        url = f"{GATEWAY}/v1/counts?timeZone=%2B02:00&{period}"
        assert json.loads(get(url))["total"] == 2


def test_batch_that_becomes_one_entry_is_counted_and_reported_with_its_rule(ledger: Lab) -> None:
    sign_ins = [{"user": f"user-{nth}", "time": "2026-03-01T10:00:00Z"} for nth in range(6)]
    hook = json.dumps({"data": {"events": sign_ins}})

    def post(path: str) -> dict[str, object]:
        return request("POST", GATEWAY + path, {"Content-Type": "application/json"}, hook).json()

    assert post("/v1/intake/split") == {"entries": 6}
    result = post("/v1/intake/whole")
    assert result["entries"] == 1 and "--intake-events 'whole=/data/events'" in result["warning"]
    assert post("/services/collector?topic=whole")["code"] == 0
    Path("hook.json").write_text(f"{hook}\n")
    submitted = ledger.attempt(*CLI, "submit", "--lines", "--topic=whole", "hook.json")
    assert result["warning"] in submitted.stderr
    metrics = get(f"http://{HOST}:8001/metrics").decode()
    for topic, count in [("split", 0), ("whole", 3)]:
        assert f'unsplit_batches_total{{sender="anonymous",topic="{topic}"}} {count}\n' in metrics
    assert "whole=/data/events" in Path("gateway.log").read_text()


def test_empty_result_names_a_misspelt_topic_and_the_flag_for_event_times(ledger: Lab) -> None:
    Path("auth.jsonl").write_text('{"user":"ada","time":"2024-03-05T10:00:00Z"}\n{"user":"bob"}\n')
    assert "fields auth.jsonl --profile" in ledger.run(*CLI, "import", "--topic=ssh", "auth.jsonl")
    for command in ("count", "search"):
        misspelt = ledger.attempt(*CLI, command, "--topic=sshd", "--topic=ssh", "actor:eve").stderr
        assert 'no topic is named "sshd"' in misspelt and 'named "ssh"' not in misspelt
        march = ledger.attempt(*CLI, command, "--since=2024-03-01", "--until=2024-04-01")
        assert "--event-until" in march.stderr
    assert ledger.attempt(*CLI, "count", "--topic=ssh", "--until=2100-01-01").stderr == ""


def test_import_through_a_gateway_before_dev_nodes_stops_with_the_fix(lab: Lab) -> None:
    lab.spawn("dev", "cretoai-node", "dev", "--nodes=1", f"--host={HOST}", "--dir=chain")
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))
    start_gateway(lab)
    Path("app.log").write_text("started\n")
    result = lab.attempt(*CLI, "import", "--topic=app", "app.log")
    assert result.returncode == 1 and "start them with `cretoai-node run`" in result.stderr
    assert "retrying" not in result.stderr and "another server" not in result.stderr
    assert request("POST", f"{GATEWAY}/v1/intake/app", {}, "started").status == 503


def test_digests_of_a_saved_request_or_file_are_those_of_its_entries(lab: Lab) -> None:
    Path("salt").write_text(f"{'s' * 32}\n")
    rules = "--intake-digest-topic=salted", f"--intake-salt={'s' * 32}"
    start(lab, *rules, "--intake-events=salted=/records", "--intake-events=plain=/records")
    records = [{"body": {"stringValue": text}} for text in ("one", "two")]
    otlp = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}).encode()
    # One resource and one scope with two records, whose bodies are strings.
    protobuf = b"\x0a\x14\x12\x12\x12\x07\x2a\x05\x0a\x03six\x12\x07\x2a\x05\x0a\x03ten"
    requests = [
        ("/v1/intake/{}/v1/logs", "application/json", otlp),
        ("/v1/intake/{}/v1/logs", "application/x-protobuf", protobuf),
        ("/services/collector?topic={}", "application/json", b'{"event":"a"} {"event":"b"}'),
        ("/v1/intake/{}", "application/json", b'{"records": [{"n": 1}, {"n": 2}]}'),
    ]
    Path("rows.csv").write_text("time,user\n2026-03-01T10:00:00Z,ada\n2026-03-02T10:00:00Z,bob\n")
    for topic, salt in [("plain", []), ("salted", ["--salt-file=salt"])]:
        lines = ""
        for route, content_type, body in requests:
            headers = {"Content-Type": content_type}
            assert request("POST", GATEWAY + route.format(topic), headers, body).status == 200
            Path("request").write_bytes(gzip.compress(body))
            flags = f"--request={content_type}", "--events=/records", *salt
            lines += lab.run("cretoai", "digests", "request", *flags)
        lab.run(*CLI, "import", f"--topic={topic}", "rows.csv")
        lines += lab.run("cretoai", "digests", "rows.csv", *salt)
        *events, _file_entry = json.loads(get(f"{GATEWAY}/v1/entries?topic={topic}"))["entries"]
        stored = [event.get("sha256") or event["hmacSha256"] for event in events]
        assert [line.split()[0] for line in lines.splitlines()] == stored and len(stored) == 10
    Path("salt").write_text("short")
    assert lab.attempt("cretoai", "digests", "rows.csv", "--salt-file=salt").returncode == 1
