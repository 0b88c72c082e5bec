"""What a user is told about the events that they have delivered, through a gateway."""

import json
from pathlib import Path

import pytest
from conftest import GATEWAY, HOST, Lab, get
from harness import gateway_arguments, request, wait_for

CLI = "cretoai", f"--server={GATEWAY}"


def start_gateway(lab: Lab, *flags: str) -> None:
    addresses = [f"http://{HOST}:8080"], f"{HOST}:8000", f"{HOST}:8001"
    lab.spawn("gateway", "cretoai-api", *gateway_arguments("chain", *addresses), *flags)
    wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))


@pytest.fixture
def ledger(lab: Lab) -> Lab:
    lab.init()
    lab.start_node(0)
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))
    start_gateway(lab, "--intake-events=split=/data/events")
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


def test_batch_that_becomes_one_entry_is_counted_and_reported_with_its_rule(ledger: Lab) -> None:
    sign_ins = [{"user": f"user-{nth}", "time": "2026-03-01T10:00:00Z"} for nth in range(6)]
    hook = json.dumps({"data": {"events": sign_ins}})

    def post(path: str) -> dict[str, object]:
        return request("POST", GATEWAY + path, {"Content-Type": "application/json"}, hook).json()

    assert post("/v1/intake/split") == {"entries": 6}
    result = post("/v1/intake/whole")
    assert result["entries"] == 1 and "--intake-events whole=/data/events" in result["warning"]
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
