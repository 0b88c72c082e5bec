"""The sample's named queries and alerts, with two gateways and a real Prometheus."""

import json
import re
import shutil
from pathlib import Path
from urllib.parse import quote

import pytest
from conftest import HOST, Lab, get
from harness import ROOT, request, wait_for

PROMETHEUS = shutil.which("prometheus")
SAMPLES = ROOT / "config/samples/queries"
ROOT_EVENT = json.dumps({"eventName": "ListUsers", "userIdentity": {"type": "Root"}})
STOP_EVENT = json.dumps({"eventName": "StopLogging", "eventSource": "cloudtrail"})
FAILED_LOGIN = "Failed password for ada from 192.0.2.1 port 5100 ssh2"
PORTS = {"stateful": 8001, "stateless": 8011}


def gateway_flags(port: int) -> list[str]:
    flags = ["--genesis=chain/genesis", f"--node=node-0=http://{HOST}:8080"]
    flags += [f"--listen={HOST}:{port - 1}", f"--metrics-listen={HOST}:{port}"]
    return [*flags, "--queries=queries.toml", "--reload-interval-ms=100"]


def start_gateways(lab: Lab) -> None:
    lab.spawn("stateful", "cretoai-api", *gateway_flags(PORTS["stateful"]), "--state-dir=state")
    lab.spawn("stateless", "cretoai-api", *gateway_flags(PORTS["stateless"]))
    wait_for("current counts", lambda: metric("up") == [1, 1])


def metric(name: str, query: str = "root-account") -> list[int]:
    texts = b"".join(get(f"http://{HOST}:{port}/metrics") for port in PORTS.values()).decode()
    return list(map(int, re.findall(rf'api_query_{name}{{query="{query}"}} (\d+)', texts)))


def firing() -> set[str]:
    body = get(f"http://{HOST}:8020/api/v1/query?query=" + quote('ALERTS{alertstate="firing"}'))
    series = json.loads(body)["data"]["result"] if body else []
    return {one["metric"]["alertname"] for one in series}


def log(*lines: str) -> None:
    url, headers = f"http://{HOST}:8080/v1/intake/audit", {"Content-Type": "text/plain"}
    assert request("POST", url, headers, "\n".join(lines)).status == 200


@pytest.mark.skipif(not PROMETHEUS, reason="Prometheus is missing")
def test_event_while_all_gateways_are_down_is_counted_once_and_fires_its_alert(lab: Lab) -> None:
    lab.init()
    lab.start_node(0)
    shutil.copy(SAMPLES / "queries.toml", ".")
    targets = [{"targets": [f"{HOST}:{port}" for port in PORTS.values()]}]
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(SAMPLES / "rules.yaml")],
        "scrape_configs": [{"job_name": "gateways", "static_configs": targets}],
    }
    Path("prometheus.yml").write_text(json.dumps(config))
    flags = "--config.file=prometheus.yml", "--storage.tsdb.path=series"
    lab.spawn("prometheus", str(PROMETHEUS), *flags, f"--web.listen-address={HOST}:8020")
    start_gateways(lab)
    log(STOP_EVENT, *[FAILED_LOGIN] * 15)
    wait_for("the counts", lambda: metric("matches_total", "failed-sign-ins") == [15, 15])
    wait_for("one alert", lambda: firing() == {"AuditLogStopped"})

    lab.kill(*PORTS)
    log(ROOT_EVENT, *[FAILED_LOGIN] * 6)
    start_gateways(lab)
    wait_for("the windows", lambda: metric("recent_matches", "failed-sign-ins") == [21, 21])
    assert metric("matches_total", "failed-sign-ins")[0] == 21
    assert metric("recent_matches") == [1, 1]
    expected = {"AuditLogStopped", "RootAccountUsed", "ManyFailedSignIns"}
    wait_for("all alerts", lambda: firing() == expected)

    Path("queries.toml").write_text('[[query]]\nname = "ada"\nq = "actor:ada"\n')
    wait_for("the reload", lambda: metric("recent_matches", "ada") == [21, 21])
    assert metric("up") == metric("matches_total") == []

    log(FAILED_LOGIN)
    wait_for("a further match", lambda: metric("matches_total", "ada") == [1, 1])
    with Path("queries.toml").open("a") as file:
        file.write("window_seconds = 3600\n")
    wait_for("a new count", lambda: metric("matches_total", "ada") == [0, 0])
    wait_for("the longer window", lambda: metric("recent_matches", "ada") == [22, 22])


def test_gateway_runs_without_an_invalid_inline_query(lab: Lab) -> None:
    lab.init()
    lab.start_node(0)
    texts = 'query = [{name = "bad", q = "x AND"}, {name = "good", q = "x"}]', "[[query"
    for (name, port), text in zip(PORTS.items(), texts, strict=True):
        flags = [flag for flag in gateway_flags(port) if "queries" not in flag]
        lab.spawn(name, "cretoai-api", *flags, f"--queries-toml={text}")
    labels = "good", "bad", r"\(invalid\)"
    wait_for("the metrics", lambda: [metric("up", label) for label in labels] == [[1], [0], [0]])


def test_invalid_file_of_queries_is_refused_with_its_reason(lab: Lab) -> None:
    lab.init()
    for item, reason in [
        ('name = "a"\nq = "x AND"', "at character 6"),
        ('name = "a"\nq = "eventTime > now-1h"', "relative"),
        ('name = "a b"\nq = "x"', "a name has"),
        ('name = "a"\nq = "x"\nwindow_seconds = 1', "use 60 to"),
        ('name = "a"\nquery = "x"', "unknown field"),
        ('name = "a"\nq = "x"\n[[query]]\nname = "a"\nq = "y"', "two queries"),
    ]:
        Path("queries.toml").write_text(f"[[query]]\n{item}")
        result = lab.attempt("cretoai-api", *gateway_flags(8001))
        assert result.returncode == 1 and reason in result.stdout + result.stderr, item


def test_window_forgets_a_hidden_entry_and_the_total_counts_nothing_twice(lab: Lab) -> None:
    lab.init()
    lab.start_node(0)
    Path("queries.toml").write_text('[[query]]\nname = "logins"\nq = "login"\n')
    for name, port in PORTS.items():
        lab.spawn(name, "cretoai-api", *gateway_flags(port))
    wait_for("current counts", lambda: metric("up", "logins") == [1, 1])
    lab.run("cretoai-node", "protocol", "3", "--dir=chain")
    log("login ada", "login bob")
    wait_for("the counts", lambda: metric("recent_matches", "logins") == [2, 2])
    server = f"--server=http://{HOST}:8080"
    lab.run("cretoai-node", "erase", "plan", "ada", server)
    for verb, count in [("hide", 1), ("show", 2)]:
        lab.run("cretoai-node", "erase", verb, "--dir=chain", "--no-bucket", server)
        wait_for(verb, lambda count=count: metric("recent_matches", "logins") == [count] * 2)
        assert metric("matches_total", "logins") == [2, 2]
