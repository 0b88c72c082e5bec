"""With the access record `required`, no content leaves a gateway without its entry."""

import json
import random
import threading
import time
from contextlib import closing
from hashlib import sha256
from http.client import HTTPConnection
from pathlib import Path

from conftest import GATEWAY, HOST, get
from harness import request, wait_for


def test_every_read_that_a_killed_gateway_served_has_its_entry(lab):
    lab.init()
    lab.start()
    lab.log("login")
    flags = [f"--node=node-0=http://{HOST}:8080", "--genesis=chain/genesis"]
    flags += [f"--listen={HOST}:8000", f"--metrics-listen={HOST}:8001", "--access-record=required"]
    served, dice, is_done = [], random.Random(1), threading.Event()

    def read() -> None:
        for nth in range(100_000):
            if is_done.wait(0.005):
                return
            if b"entries" in get(f"{GATEWAY}/v1/entries?topic=audit&actor={nth}&contains=secret"):
                served.append(str(nth))

    lab.kill("gateway")
    reader = threading.Thread(target=read)
    reader.start()
    try:
        for _ in range(5):
            lab.spawn("gateway", "cretoai-api", *flags)
            before = len(served)
            wait_for("a read", lambda before=before: len(served) > before)
            time.sleep(dice.uniform(0, 0.3))
            lab.kill("gateway")
    finally:
        is_done.set()
        reader.join()
    search = "cretoai", "-ojson", f"--server=http://{HOST}:8080", "search", "--topic=creto.access"
    found = lab.run(*search, "--action=read")
    assert "secret" not in found
    events = [json.loads(line)["event"] for line in found.splitlines()]
    assert set(served) <= {event["query"]["actor"] for event in events}


def assert_entries(lab, cases) -> None:
    """Sends each path with its `Last-Event-ID`, and compares the entry that it adds, if any."""
    lab.init()
    lab.start()
    for _ in range(3):
        lab.log("login")
    lab.kill("gateway")
    flags = [f"--node=node-0=http://{HOST}:8080", "--genesis=chain/genesis"]
    flags += [f"--listen={HOST}:8000", f"--metrics-listen={HOST}:8001", "--access-record=required"]
    lab.spawn("gateway", "cretoai-api", *flags)
    wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))
    cases = [*cases, ("/v1/records/1", None, {})]
    for path, last, _ in cases:
        with closing(HTTPConnection(HOST, 8000, timeout=30)) as connection:
            connection.request("GET", path, headers={"Last-Event-ID": last} if last else {})
            assert connection.getresponse().status == 200, path
    search = "cretoai", "-ojson", f"--server=http://{HOST}:8080", "search", "--topic=creto.access"
    wait_for("the last entry", lambda: "/v1/records/1" in lab.run(*search))
    entries = map(json.loads, lab.run(*search).splitlines())
    events = [entry["event"] for entry in sorted(entries, key=lambda entry: entry["sequence"])]
    found = [(event["path"], event.get("lastEventId"), event["query"]) for event in events]
    expected = [(path.split("?")[0], last, query) for path, last, query in cases]
    assert found == [case for case in expected if case[2] is not None]


def test_following_the_head_adds_no_entries_but_reading_further_back_does(lab):
    cases = [
        ("/v1/entries?from=2", None, {"from": "2"}),
        ("/v1/entries?from=3", None, None),
        ("/v1/entries?from=3&topic=a", None, {"from": "3", "topic": "a"}),
        ("/v1/entries?from=1", None, {"from": "1"}),
        ("/v1/entries", None, {}),
        ("/v1/entries?order=desc", None, {"order": "desc"}),
        ("/v1/entries?order=desc&from=4", None, None),
        ("/v1/entries?to=1", None, {"to": "1"}),
        ("/v1/entries?to=2", None, {"to": "2"}),
        ("/v1/sources?interval=1000&to=2", None, {"interval": "1000"}),
        ("/v1/sources?interval=1000&to=3", None, None),
    ]
    assert_entries(lab, cases)


def test_cursor_that_selects_other_content_gets_its_own_entry(lab):
    def pinned(clock: str) -> dict[str, str]:
        return {"since": "1h", "cursor": clock}

    extract = "/v1/extracts/audit?since=1h"
    cases = [
        (extract, None, {"since": "1h"}),
        (f"{extract}&cursor=1.0.2", None, None),
        (f"{extract}&cursor=1.0.2@1700000000000", None, pinned("@1700000000000")),
        (f"{extract}&cursor=2.0.2@1700000000000", None, None),
        (f"{extract}&cursor=1.0.2%401710000000000", None, pinned("@1710000000000")),
        ("/v1/stream", None, {}),
        ("/v1/stream", "1", {}),
        ("/v1/stream?from=1", None, {"from": "1"}),
        ("/v1/stream/entries", None, {}),
        ("/v1/stream/entries?cursor=1-0", None, {"cursor": "1-0"}),
        ("/v1/stream/entries", "1-0", {}),
    ]
    assert_entries(lab, cases)


def test_plan_names_what_its_client_could_not_search(lab):
    lab.init()
    lab.start()
    lab.kill("gateway")
    grants = {"default": None, "limited": ["audit"], "officer": ["audit", "web", "creto.access"]}
    Path("tokens.toml").write_text(
        "".join(
            f'[[token]]\nname = "{name}"\nsha256 = "{sha256(name.encode()).hexdigest()}"\n'
            + 'roles = ["read", "extract"]\n'
            + (f"topics = {json.dumps(topics)}\n" if topics else "")
            for name, topics in grants.items()
        )
    )
    flags = [f"--node=node-0=http://{HOST}:8080", "--genesis=chain/genesis", "--tokens=tokens.toml"]
    flags += [f"--listen={HOST}:8000", f"--metrics-listen={HOST}:8001", "--access-record=required"]
    lab.spawn("gateway", "cretoai-api", *flags)
    wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))
    url = f"http://{HOST}:8080/v1/intake/web"
    assert request("POST", url, {"Content-Type": "text/plain"}, "visit").status == 200
    lab.log("login pat4711")
    lab.run("cretoai", "search", "--subject=pat4711", f"--server={GATEWAY}", "--token=default")

    def plan(client: str, *more: str, exit_code: int = 0) -> tuple[str, str]:
        Path("token").write_text(client)
        flags = f"--server={GATEWAY}", "--token-file=token", "--dry-run"
        result = lab.attempt("cretoai-node", "erase", "plan", "pat4711", *flags, *more)
        assert result.returncode == exit_code, result.stderr
        return result.stdout, result.stderr

    _, warnings = plan("default")
    assert "creto.access" in warnings and '"web"' not in warnings
    _, warnings = plan("limited", exit_code=3)
    assert "creto.access" in warnings and '"web"' in warnings
    plan("limited", "--topic=audit")
    selected, warnings = plan("officer", exit_code=3)
    assert '"creto.access"' in selected and "creto.access" not in warnings
