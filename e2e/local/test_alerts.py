"""The sample's named queries and alerts, with two gateways and a real Prometheus."""

import json
import os
import re
import shutil
import time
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
KQL = "kql_differs"
LACKING = "lacking_field"
ADDRESSES = int(os.environ.get("CRETO_ADDRESSES", "0"))
PORTS = {"stateful": 8001, "stateless": 8011}


def gateway_flags(port: int) -> list[str]:
    flags = ["--genesis=chain/genesis", f"--node=node-0=http://{HOST}:8080"]
    flags += [f"--listen={HOST}:{port - 1}", f"--metrics-listen={HOST}:{port}"]
    return [*flags, "--queries=queries.toml", "--reload-interval-ms=100"]


def start_prometheus(lab: Lab) -> None:
    targets = [{"targets": [f"{HOST}:{port}" for port in PORTS.values()]}]
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(SAMPLES / "rules.yaml")],
        "scrape_configs": [{"job_name": "gateways", "static_configs": targets}],
    }
    Path("prometheus.yml").write_text(json.dumps(config))
    flags = "--config.file=prometheus.yml", "--storage.tsdb.path=series"
    lab.spawn("prometheus", str(PROMETHEUS), *flags, f"--web.listen-address={HOST}:8020")


def spawn_gateways(lab: Lab) -> None:
    lab.spawn("stateful", "cretoai-api", *gateway_flags(PORTS["stateful"]), "--state-dir=state")
    lab.spawn("stateless", "cretoai-api", *gateway_flags(PORTS["stateless"]))


def start_gateways(lab: Lab, query: str = "root-account") -> None:
    spawn_gateways(lab)
    wait_for("current counts", lambda: metric("up", query) == [1, 1])


def metric(name: str, query: str = "root-account") -> list[int]:
    texts = b"".join(get(f"http://{HOST}:{port}/metrics") for port in PORTS.values()).decode()
    return list(map(int, re.findall(rf'api_query_{name}{{query="{query}"}} (\d+)', texts)))


def series(name: str) -> list[set[str]]:
    """For each gateway, the labels and the values of a metric."""
    texts = (get(f"http://{HOST}:{port}/metrics").decode() for port in PORTS.values())
    return [set(re.findall(rf"(?m)^cretoai_api_query_{name}({{.*)", text)) for text in texts]


def failures(*addresses: str) -> None:
    log(*(FAILED_LOGIN.replace("192.0.2.1", address) for address in addresses))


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
    start_prometheus(lab)
    start_gateways(lab)
    log(STOP_EVENT, *[FAILED_LOGIN] * 15)
    wait_for("the counts", lambda: metric("matches_total", "failed-sign-ins") == [15, 15])
    wait_for("two alerts", lambda: firing() == {"AuditLogStopped", "RepeatedFailedSignIns"})

    lab.kill(*PORTS)
    log(ROOT_EVENT, *[FAILED_LOGIN] * 6)
    start_gateways(lab)
    wait_for("the windows", lambda: metric("recent_matches", "failed-sign-ins") == [21, 21])
    assert metric("matches_total", "failed-sign-ins")[0] == 21
    assert metric("recent_matches") == [1, 1]
    expected = {"AuditLogStopped", "RootAccountUsed", "ManyFailedSignIns", "RepeatedFailedSignIns"}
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
        ('name = "a"\nq = "x"\nsyntax = "sql"', "kql or lucene"),
        ('name = "a"\nq = "a:1 b:2"\nsyntax = "kql"', "at character 6"),
        ('name = "a"\nq = "@timestamp > now/d"\nsyntax = "kql"', "relative"),
        ('name = "a"\nq = "x"\nby = "actor"', "needs a threshold"),
        ('name = "a"\nq = "x"\nthreshold = 5', "need by"),
        ('name = "a"\nquery = "x"', "unknown field"),
        ('name = "a"\nq = "x"\n[[query]]\nname = "a"\nq = "y"', "two queries"),
    ]:
        Path("queries.toml").write_text(f"[[query]]\n{item}")
        result = lab.attempt("cretoai-api", *gateway_flags(8001))
        assert result.returncode == 1 and reason in result.stdout + result.stderr, item


def test_window_forgets_a_hidden_entry_and_the_total_counts_nothing_twice(lab: Lab) -> None:
    lab.init()
    lab.start_node(0)
    query = 'name = "logins"\nq = "login"\nby = "topic"\nthreshold = 2'
    Path("queries.toml").write_text(f"[[query]]\n{query}")
    for name, port in PORTS.items():
        lab.spawn(name, "cretoai-api", *gateway_flags(port))
    wait_for("current counts", lambda: metric("up", "logins") == [1, 1])
    log("login ada", "login bob")
    wait_for("the counts", lambda: metric("recent_matches", "logins") == [2, 2])
    server = f"--server=http://{HOST}:8080"
    lab.run("cretoai-node", "erase", "plan", "ada", server)
    for verb, count in [("hide", 1), ("show", 2)]:
        lab.run("cretoai-node", "erase", verb, "--dir=chain", "--no-bucket", server)
        wait_for(verb, lambda count=count: metric("recent_matches", "logins") == [count] * 2)
        assert metric("matches_total", "logins") == [2, 2]
        wait_for(verb, lambda n=count - 1: metric("groups_at_threshold", "logins") == [n, n])


def test_values_are_counted_across_a_restart_and_are_labels_only_on_request(lab: Lab) -> None:
    lab.init()
    lab.start_node(0)
    query = 'q = "creto.result: failure"\nsyntax = "kql"\nby = "creto.address"\nthreshold = 5\n'
    names = 'name = "plain"', 'name = "labelled"\nlabel_values = true'
    Path("queries.toml").write_text("".join(f"[[query]]\n{name}\n{query}" for name in names))
    start_gateways(lab, "plain")
    failures(*["192.0.2.4", "192.0.2.5"] * 4)
    wait_for("the counts", lambda: metric("recent_matches", "plain") == [8, 8])
    assert metric("groups_at_threshold", "plain") == metric("groups_overflow", "plain") == [0, 0]
    lab.kill(*PORTS)
    failures("192.0.2.5")
    start_gateways(lab, "plain")
    expected = {'{query="labelled",value="192.0.2.5"} 5'}
    wait_for("the value", lambda: series("group_matches") == [expected, expected])
    assert metric("groups_at_threshold", "plain") == [1, 1]
    assert all(b"192.0.2" not in file.read_bytes() for file in Path("state").glob("*.queries"))

    Path("queries.toml").write_text('query = [{name = "wide", q = "*", by = "n", threshold = 2}]')
    wait_for("the end of the labels", lambda: series("group_matches") == [set(), set()])
    log(json.dumps({"n": list(range(1_001))}))
    wait_for("the overflow", lambda: series("groups_overflow") == [{'{query="wide"} 1'}] * 2)


def test_named_query_gets_the_advice_of_a_search(lab: Lab) -> None:
    lab.init()
    lab.start_node(0)
    by_object = 'by = "userIdentity"\nthreshold = 5'
    queries = {
        "right": ('q = "userIdentity.type:Root"', None),
        "case": ('q = "userIdentity.type:root"', "value_inside_field"),
        "spaces": ('q = "Application: Azure Portal"\nignore_advice = ["value_inside_field"]', KQL),
        "typo": ('q = "userIdentity.typ:Root"', "lacking_field"),
        "optional": ('q = "rare:1"\noptional_fields = ["rare"]', None),
        "by": ('q = "*"\nby = "adress"\nthreshold = 5', "lacking_field"),
        "by-right": ('q = "*"\nby = "userIdentity.type"\nthreshold = 5', None),
        "by-object": ('q = "*"\n' + by_object, LACKING),
        "by-unmatched": ('q = "eventName:*"\nby = "Application"\nthreshold = 5', LACKING),
        "braces": ('q = "userIdentity:{ typ:Root }"\nsyntax = "kql"', LACKING),
        "braces-right": ('q = "userIdentity:{ ty*:Root }"\nsyntax = "kql"', None),
        "pattern": ('q = "usrIdentity.*:Root"\nsyntax = "kql"', LACKING),
        "in-parts": ('q = "padding:*"', None),
        "topic": ('q = "topic:audti"', "empty_topic"),
        "word": ('q = "eventName"', "word_is_member_name"),
    }
    tables = (f'[[query]]\nname = "{name}"\n{keys}\n' for name, (keys, _) in queries.items())
    Path("queries.toml").write_text("".join(tables))
    start_gateways(lab, "right")
    # An event in parts has its own fields, and must not pass for one that has all.
    large = json.dumps({"padding": "-" * 140_000})
    log(large, ROOT_EVENT, json.dumps({"Application": "Azure Portal"}))
    advised = {f'{{code="{code}",query="{name}"}} 1' for name, (_, code) in queries.items() if code}
    wait_for("the advice", lambda: series("advice") == [advised, advised])
    Path("queries.toml").write_text("")
    wait_for("the end of the advice", lambda: series("advice") == [set(), set()])


def test_shipped_queries_count_each_source_and_advise_only_of_lacking_fields(lab: Lab) -> None:
    lab.init()
    lab.start_node(0)
    typo = '[[query]]\nname = "typo"\nq = "adress:192.0.2.1"\n'
    Path("queries.toml").write_text((SAMPLES / "queries.toml").read_text() + typo)
    start_gateways(lab)
    windows = {"EventID": 4625, "Channel": "Security"}
    office = {"CreationTime": "2026-01-01T00:00:00", "Operation": "UserLoginFailed"}
    events = [windows | {"TargetUserName": name} for name in ["Admin1", "admin1", "ADMIN1"] * 2]
    events += [windows | {"StringInserts": ["-"] * 19 + ["192.0.2.7"]}] * 2
    events += [office | {"ClientIP": f"[192.0.2.7]:{port}"} for port in (1, 2, 3)]
    events.append({"User name": "root", "Event name": "ListUsers", "Event source": "iam"})
    log(FAILED_LOGIN, *map(json.dumps, events))
    for by, missing in [("address", 6), ("actor", 5)]:
        name = f"failed-sign-ins-by-{by}"
        wait_for(name, lambda name=name: metric("groups_at_threshold", name) == [1, 1])
        assert metric("ungrouped_matches", name) == [missing] * 2
    wait_for("the root account", lambda: metric("recent_matches") == [1, 1])

    def advised() -> list[tuple[str, str]]:
        queries = json.loads(get(f"http://{HOST}:8000/v1/queries"))["queries"]
        return [(one["name"], note["code"]) for one in queries for note in one.get("advice", [])]

    # The events of Office name no user.
    expected = [("failed-sign-ins-by-actor", "unrecognized_entries"), ("typo", LACKING)]
    wait_for("the advice", lambda: advised() == expected)


@pytest.mark.skipif(not ADDRESSES, reason="scripts/long/alerts runs it")
def test_five_failures_among_many_addresses_fire_and_four_do_not(lab: Lab) -> None:
    name, started = "failed-sign-ins-by-address", time.monotonic()
    lab.init()
    lab.start_node(0)
    tables = (SAMPLES / "queries.toml").read_text().split("[[query]]")
    [table] = (table for table in tables if name in table)
    # A slow machine must not outlast the window.
    table = table.replace("window_seconds = 300", "window_seconds = 3600")
    typo = 'name = "typo"\nq = "adress:192.0.2.1"'
    Path("queries.toml").write_text(f"[[query]]{table}[[query]]\n{typo}")
    start_prometheus(lab)
    start_gateways(lab, name)
    others = [f"10.{nth >> 16}.{nth >> 8 & 255}.{nth & 255}" for nth in range(ADDRESSES)]
    for quarter in range(4):
        failures("192.0.2.4", "192.0.2.5")
        own = others[quarter::4]
        for start in range(0, len(own), 2_500):
            failures(*own[start : start + 2_500])

    def await_counts(total: int) -> None:
        # Unoptimised binaries need longer than `wait_for` allows.
        deadline = time.monotonic() + 600
        while metric("recent_matches", name) != [total] * 2 or metric("up", name) != [1, 1]:
            assert time.monotonic() < deadline, "the gateways do not catch up"
            time.sleep(1)

    def at_threshold() -> list[int]:
        assert metric("groups_overflow", name) == [0, 0]
        return metric("groups_at_threshold", name)

    await_counts(ADDRESSES + 8)
    wait_for("the alert on the typo", lambda: "QueryMayBeWrong" in firing())
    assert at_threshold() == [0, 0] and "RepeatedFailedSignIns" not in firing()
    print(f"four failures: silent after {time.monotonic() - started:.0f} s")
    lab.kill(*PORTS)
    failures("192.0.2.5")
    started = time.monotonic()
    spawn_gateways(lab)
    await_counts(ADDRESSES + 9)
    wait_for("the alert", lambda: "RepeatedFailedSignIns" in firing())
    assert at_threshold() == [1, 1]
    print(f"five failures: firing {time.monotonic() - started:.0f} s after the restart")
