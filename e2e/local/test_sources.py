"""Sources that nothing reads, Windows' exports, and what events could do to their reader."""

import json
import pty
import re
import subprocess
import tty
from contextlib import suppress
from pathlib import Path

import pytest
from conftest import BINARIES, GATEWAY, HOST, Lab, get
from harness import ROOT, gateway_arguments, request, token_entry, wait_for

NODE = f"http://{HOST}:8080"
UNRECOGNIZED = "unrecognized_entries"
OKTA = json.dumps(
    {"eventType": "user.session.start", "published": "2026-03-01T10:00:00Z"}
    | {"actor": {"id": "ada"}, "outcome": {"result": "SUCCESS"}}
)
# An entry counts once more for each KiB, so these fill a sample of 65,536 entries.
BUSY = [OKTA[:-1] + f', "padding": "{"-" * 100_000}"}}'] * 100


@pytest.fixture
def ledger(lab: Lab) -> Lab:
    lab.init()
    lab.start_node(0)
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))
    return lab


def send(path: str, body: str | bytes, content_type: str = "text/plain") -> dict:
    response = request("POST", f"{NODE}/v1/intake/{path}", {"Content-Type": content_type}, body)
    assert response.status == 200, response.body
    return response.json()


def start_gateway(lab: Lab, queries: str) -> None:
    tokens = token_entry("root", "root", ["read"])
    tokens += token_entry("shop", "shop", ["read"]) + 'topics = ["shop"]\n'
    Path("tokens.toml").write_text(tokens)
    Path("queries.toml").write_text(queries)
    flags = gateway_arguments("chain", [NODE], f"{HOST}:8000", f"{HOST}:8001")
    lab.spawn("gateway", "cretoai-api", *flags, "--tokens=tokens.toml", "--queries=queries.toml")
    wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))


def read(path: str, token: str = "root") -> dict:
    """Repeats a read that a busy host has kept from examining the entries in time."""
    pages = []

    def is_checked() -> bool:
        response = request("GET", GATEWAY + path, {"Authorization": f"Bearer {token}"})
        pages.append(response.json())
        return response.status == 200 and "fields_unchecked" not in pages[-1].get("adviceCodes", [])

    wait_for(path, is_checked)
    return pages[-1]


def test_unread_source_is_named_beside_a_busy_known_one(ledger: Lab) -> None:
    send("audit", "door 7 refused badge 12\n" * 3)
    send("shop", OKTA)

    def is_stored() -> bool:
        # On a busy host, 10 MB can take longer than the intake waits.
        url, headers = f"{NODE}/v1/intake/audit", {"Content-Type": "text/plain"}
        response = request("POST", url, headers, "\n".join(BUSY), timeout=120)
        assert response.status in (200, 503), response.body
        return response.status == 200

    for _ in range(7):
        wait_for("the busy source", is_stored)
    optional = '[[query]]\nname = "quiet"\nq = "result:failure"\noptional_fields = ["result"]\n'
    by = '[[query]]\nname = "by"\nq = "door"\nby = "address"\nthreshold = 5\n'
    by += 'ignore_advice = ["lacking_field"]\n'
    start_gateway(ledger, optional + by + '[[query]]\nname = "loud"\nq = "result:failure"\n')
    counts = ["counts?result=failure", "counts?by=result", "counts?groupBy=result"]
    for path in [*counts, "entries?q=result:success&limit=1"]:
        wait_for(path, lambda path=path: "advice" in read(f"/v1/{path}"))
        page = read(f"/v1/{path}")
        assert page["adviceCodes"] == [UNRECOGNIZED]
        assert page["advice"].startswith("3 entries") and '"anonymous"' in page["advice"]
    example = page["advice"].partition("the id ")[2][:64]
    assert "door 7" in get(f"{NODE}/v1/entries/{example}").decode()
    assert "advice" not in read("/v1/counts?result=failure&optional=result")
    # The other topic has filled the sample of fields, and has the unread source.
    assert "advice" not in read("/v1/counts?result=failure", "shop")
    assert read("/v1/counts?q=reslt:failure", "shop")["lacking"][0]["topics"] == ["shop"]

    def advised(token: str) -> list[tuple[str, str]]:
        queries = read("/v1/queries", token)["queries"]
        return [(one["name"], note["code"]) for one in queries for note in one.get("advice", [])]

    expected = [("by", UNRECOGNIZED), ("loud", UNRECOGNIZED)]
    wait_for("the advice", lambda: sorted(advised("root")) == expected)
    assert advised("shop") == []


def test_events_of_the_main_path_give_the_shipped_queries_no_advice(ledger: Lab) -> None:
    page = (ROOT / "docs/how-to/ship-logs.md").read_text()
    events = re.findall(r"""'({"user":.*})'""", page)
    Path("old.log").write_text(OKTA)
    ledger.run("cretoai", "-s", NODE, "import", "--topic=audit", "old.log")
    assert send("audit", "\n".join(events))["entries"] == 2
    typo = '[[query]]\nname = "typo"\nq = "acter:ada"\n'
    start_gateway(ledger, (ROOT / "config/samples/queries/queries.toml").read_text() + typo)

    def advised() -> list[str]:
        return [one["name"] for one in read("/v1/queries")["queries"] if "advice" in one]

    # The queries are checked in the order of their file.
    wait_for("the advice", lambda: "typo" in advised())
    assert advised() == ["typo"]


def test_windows_export_gives_the_same_entries_by_import_and_by_intake(ledger: Lab) -> None:
    events = [
        f"<Event><System><EventID>{number}</EventID></System><EventData>"
        f"<Data Name='TargetUserName'>ada</Data><Data Name='List'>{text}</Data></EventData></Event>"
        for number, text in [(4624, "a"), (4625, "a\r\n\tb"), (4625, "ö")]
    ]
    Path("security.xml").write_bytes(f"<Events>{''.join(events)}</Events>".encode("utf-16"))
    ledger.run("cretoai", "-s", NODE, "import", "--topic=imported", "security.xml")
    send("sent", Path("security.xml").read_bytes(), "application/xml")
    for topic in ("imported", "sent"):
        search = "cretoai", "-s", NODE, "-ojson", "search", f"--topic={topic}", "actor:ada"
        found = [json.loads(line) for line in ledger.run(*search).splitlines()]
        assert [entry["event"] for entry in found] == events
        assert [entry["result"] for entry in found] == ["success", "failure", "failure"]


def test_plan_warns_of_a_subject_and_of_an_unread_source(ledger: Lab) -> None:
    send("app", '{"user":"pat@example.com"}\ndoor opened')
    send("app?subject=Pat@example.com", '{"user":"clerk","action":"refund"}')
    command = "cretoai-node", "erase", "plan", "--dry-run", f"--server={NODE}"
    result = ledger.attempt(*command, 'contains:"pat@example.com"')
    assert "matches 1," in result.stdout and 'about "Pat@example.com"' in result.stderr
    result = ledger.attempt(*command, 'contains:"pat@example.com" OR subject:"Pat@example.com"')
    assert "matches 2," in result.stdout and "Pat@" not in result.stderr
    assert (
        "1 entry lacks the field actor"
        in ledger.attempt(*command, 'actor:"pat@example.com"').stderr
    )


def test_terminal_gets_no_control_character_and_a_pipe_gets_the_bytes(ledger: Lab) -> None:
    send("app", json.dumps({"cmd": "a\x1b[2J\x9b"}))
    search = "-s", NODE, "search", "--topic=app", "--column=cmd"
    assert "a\x1b[2J\x9b" in ledger.run("cretoai", *search, "--format=csv")
    send("app", "b\x1b[2J\x9b")
    ledger.run("cretoai", "-s", NODE, "extract", "--topic=app", "--until=now")
    verify = "verify", "app.extract", "--genesis=chain/genesis", "--entries=-", "--format=csv"
    verify += ("--unanchored",)
    for arguments in [(*search, "--format=csv"), (*search, "--format=jsonl"), verify]:
        controller, terminal = pty.openpty()
        shown = b""
        with open(controller, "rb", buffering=0) as screen:
            with open(terminal, "wb", buffering=0):
                tty.setraw(terminal)
                command = [BINARIES / "cretoai", "--home=home", *arguments]
                subprocess.run(command, stdout=terminal, check=True, timeout=120)
            # Linux reports the end of a closed terminal's output as an error.
            with suppress(OSError):
                while chunk := screen.read(4_096):
                    shown += chunk
        assert rb"\u001b[2J\u009b" in shown and b"\x1b" not in shown, shown
