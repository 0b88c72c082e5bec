"""What an erasure plan says it has missed, and which searches notice an order."""

import base64
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from conftest import HOST, Lab, get
from harness import request, serving, wait_for

NODE = f"http://{HOST}:8080"
CONFIG = "--config=chain/node-0/node.toml"


def start(lab: Lab) -> None:
    lab.start_node(0)
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))


def store(topic: str, event: dict[str, str]) -> None:
    headers = {"Content-Type": "application/json"}
    assert request("POST", f"{NODE}/v1/intake/{topic}", headers, json.dumps(event)).status == 200


def plan(lab: Lab, *arguments: str, exit_code: int = 0) -> str:
    """Returns the warnings of a plan that has one match."""
    result = lab.attempt("cretoai-node", "erase", "plan", f"--server={NODE}", *arguments)
    assert result.returncode == exit_code and "matches 1," in result.stdout, result.stderr
    return result.stderr


def test_plan_names_what_it_could_not_match_and_other_topics_notice_no_order(lab: Lab) -> None:
    lab.init()
    start(lab)
    store("app", {"password": "hunter2"})
    store("other", {"user": "ada"})
    assert plan(lab, "contains:hunter2", "--topic=app", "--topic=other") == ""
    for selection, misspelt in [
        (("contains:hunter2", "--topic=audti", "--topic=app"), "audti"),
        (("--all", "--topic=audti", "--topic=app"), "audti"),
        (("contains:hunter2 AND topic:(audti OR app)",), "audti"),
        (("password:hunter2 OR pasword:hunter2", "--topic=app"), "pasword"),
    ]:
        assert misspelt in plan(lab, *selection, "--dry-run"), selection
    headers = {"Content-Type": "application/octet-stream"}
    raw = request("POST", f"{NODE}/v1/payloads?wait=25000", headers, "pw hunter2").json()
    assert plan(lab, "contains:hunter2", "--dry-run").split()[-1:] == [str(raw["sequence"])]

    lab.run("cretoai-node", "erase", "hide", "--dir=chain", "--no-bucket", f"--server={NODE}")
    for query, codes in [
        ("topic:other", []),
        ("NOT+topic:app", []),
        ("topic:a*", ["hidden_entries"]),
        ("topic:other+OR+ada", ["hidden_entries"]),
    ]:
        assert json.loads(get(f"{NODE}/v1/counts?q={query}")).get("warningCodes", []) == codes
    for topic, header in [("app", "true"), ("other", None)]:
        route, headers = f"{NODE}/v1/intake/{topic}?listAbsent=true", {"Content-Type": "text/plain"}
        assert request("POST", route, headers, "").headers.get("X-Creto-Hidden") == header
    assert b"hide" in get(f"{NODE}/v1/export?topic=creto.erasure&format=csv&column=event")


def test_plan_spares_the_equal_line_of_another_host_and_finds_an_encoded_value(lab: Lab) -> None:
    lab.init()
    start(lab)
    for host in ("laptop-1", "laptop-2"):
        route = f"{NODE}/services/collector/raw?index=hosts&host={host}"
        assert request("POST", route, {}, "session opened").status == 200
    command = "cretoai-node", "erase", "plan", f"--server={NODE}", "attributes.host:laptop-1"
    selected, _, spared = lab.run(*command).partition("not selected")
    assert "laptop-2" not in selected and "laptop-2" in spared and "copies 0" in spared
    store("web", {"user": "pat@example.com"})
    store("web", {"path": "/reset?email=pat%40example.com"})
    assert "pat%40example.com" in plan(lab, 'contains:"pat@example.com"', "--dry-run")


@contextmanager
def proxy(refusals: dict[str, tuple[int, str | None]]) -> Iterator[tuple[str, list[str]]]:
    """Yields the flag for a proxy of the node, and the URLs that it has seen.

    `refusals` has, by method, the status and the problem's code with which searches are refused.
    """
    urls: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def forward(self) -> None:
            urls.append(self.path)
            body = self.rfile.read(int(self.headers.get("Content-Length", 0))) or None
            if self.path.startswith("/v1/entries") and self.command in refusals:
                status, code = refusals[self.command]
                problem = {"type": "", "title": "", "status": status, "code": code, "detail": ""}
                headers, body = {}, json.dumps(problem).encode() if code else b"refused"
            else:
                response = request(self.command, NODE + self.path, dict(self.headers), body)
                status, headers, body = response.status, response.headers, response.body
            self.send_response(status)
            for name, value in headers.items():
                if name.lower().startswith(("x-creto-", "content-type")):
                    self.send_header(name, value)
            self.send_header("Connection", "close")
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_POST = forward

    server = ThreadingHTTPServer((HOST, 0), Handler)
    with serving(server):
        yield f"--server=http://{HOST}:{server.server_port}", urls


def test_plan_never_puts_its_query_into_a_url(lab: Lab) -> None:
    lab.init()
    start(lab)
    store("app", {"password": "hunter2"})
    for refusals, exit_code in [
        ({}, 0),
        ({"POST": (405, None)}, 1),
        ({"POST": (403, "forbidden_role")}, 1),
    ]:
        with proxy(refusals) as (server, urls):
            command = "erase", "plan", server, "contains:hunter2", "--topic=app", "--dry-run"
            result = lab.attempt("cretoai-node", *command)
        assert result.returncode == exit_code, (refusals, result.stderr)
        assert ("matches 1," in result.stdout) == (exit_code == 0), refusals
        assert not any("hunter2" in url for url in urls), refusals


def test_person_stays_hidden_by_their_own_order_after_an_undo_and_an_import(lab: Lab) -> None:
    lab.init()
    start(lab)
    server = f"--server={NODE}"

    def download(days: int, *flags: str) -> None:
        rows = (f"2026-03-0{day}T10:00:00Z,user-{day}\n" for day in range(days, 0, -1))
        Path("log.csv").write_text("time,user\n" + "".join(rows))
        lab.run("cretoai", "import", server, "--topic=app", "--journal=journal", "log.csv", *flags)

    def order(verb: str, *selection: str) -> int:
        Path("erasure.json").unlink(missing_ok=True)
        lab.run("cretoai-node", "erase", "plan", server, *selection)
        lab.run("cretoai-node", "erase", verb, "--dir=chain", "--no-bucket", server)
        return json.loads(get(f"{NODE}/v1/erasures"))["orders"][-1]["sequence"]

    download(5)
    person = order("hide", "actor:user-2", "--reason=personal-data")
    order("show", f"--order={order('hide', '--all', '--topic=app', '--reason=secret')}")
    report = json.loads(lab.attempt("cretoai", "extract", server, "--topic=app", "-ojson").stdout)
    assert {row["order"] for row in report["erased"]} == {str(person)}
    download(7, "--skip-stored")
    [actors] = json.loads(get(f"{NODE}/v1/counts?topic=app&by=actor"))["fields"]
    assert actors["values"] == [{"value": f"user-{day}", "count": 1} for day in (1, 3, 4, 5, 6, 7)]


def test_plan_selects_a_password_that_its_source_has_encoded(lab: Lab) -> None:
    lab.init()
    start(lab)
    command = b"psql --password hunter2\r"
    lines = [
        f"type=PROCTITLE msg=audit(1709294400.000:7): proctitle={command.hex().upper()}",
        json.dumps({"_TRANSPORT": "stdout", "MESSAGE": list(command)}),
        json.dumps({"_TRANSPORT": "stdout", "MESSAGE": "psql --list"}),
    ]
    route, headers = f"{NODE}/v1/intake/host", {"Content-Type": "text/plain"}
    assert request("POST", route, headers, "\n".join(lines)).status == 200
    wait_for("the index", lambda: b'"total":3' in get(f"{NODE}/v1/counts?topic=host"))
    planned = lab.run("cretoai-node", "erase", "plan", f"--server={NODE}", "contains:hunter2")
    assert "matches 2," in planned
    lab.run("cretoai-node", "erase", "hide", "--dir=chain", "--no-bucket", f"--server={NODE}")
    page = json.loads(get(f"{NODE}/v1/entries?q=psql&column=MESSAGE"))
    assert [entry["columns"] for entry in page["entries"]] == [{"MESSAGE": ["psql --list"]}]


def test_lost_segment_keeps_no_intact_entry_from_being_hidden(lab: Lab) -> None:
    lab.init()
    file = Path("chain/node-0/node.toml")
    sizes = "[storage]\nseal_records = 16\nsegment_mb = 1\n"
    file.write_text(file.read_text().replace("[storage]\n", sizes))
    start(lab)
    store("app", {"password": "early"})
    # Segments end at multiples of 64 records, and small ones would be merged.
    for _ in range(130):
        store("app", {"noise": base64.b64encode(os.urandom(9_000)).decode()})
    store("app", {"password": "late"})
    wait_for("the index", lambda: b'"total":1' in get(f"{NODE}/v1/counts?q=late"))
    lab.kill("node-0")
    lab.run("cretoai-node", "db", "compact", CONFIG)
    [lost] = Path("chain/node-0/db/segments").glob("*65-*128.segment")
    lost.unlink()
    start(lab)
    for word in ("early", "late"):
        assert "65 to 128" in plan(lab, f"password:{word}", f"--output={word}.json", exit_code=3)
    hide = "erase", "hide", "late.json", "--dir=chain", "--no-bucket", f"--server={NODE}"
    lab.run("cretoai-node", *hide)
    wait_for("the order", lambda: b'"total":0' in get(f"{NODE}/v1/counts?q=password:late"))
