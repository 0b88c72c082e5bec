"""What the programs do without Kubernetes when no flag asks for less safety."""

import json
import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from conftest import BINARIES, HOST, Lab, get
from cretoai.receipt import genesis_of
from harness import preloadable, request, wait_for
from test_failover import Region

GATEWAY = f"https://{HOST}:8443"


def printed_command(output: str, start: str) -> str:
    """Returns the command that begins with `start`, with its continuation lines joined."""
    [command] = re.findall(rf"(?m)^  ({re.escape(start)}.*)", output.replace("\\\n", ""))
    return command


def test_commands_that_init_prints_run_a_ledger_that_needs_a_token_and_tls(lab: Lab) -> None:
    output = lab.run("cretoai-node", "init", "--nodes=1", f"--host={HOST}", "chain")
    lab.spawn("node", *shlex.split(printed_command(output, "cretoai-node run")))
    lab.spawn("gateway", *shlex.split(printed_command(output, "cretoai-api")))
    wait_for("the gateway", lambda: bool(get(f"http://{HOST}:9443/ready")))

    first_request = printed_command(output, "curl")
    subprocess.run(first_request, shell=True, check=True, timeout=60)

    search = "cretoai", "-ojson", f"--server={GATEWAY}", "--ca=chain/clients/ca.crt", "search"
    found = lab.run(*search, "--topic=audit", "--token-file=chain/clients/auditor.token")
    assert json.loads(found)["event"] == {"user": "ada"}

    for flags in [], ["--token-file=chain/clients/shipper.token"]:
        refused = lab.attempt(*search, "--topic=audit", *flags)
        assert refused.returncode == 1 and "ada" not in refused.stdout
    for port, code in (8080, "gateway_only"), (8443, "tls_required"):
        response = request("GET", f"http://{HOST}:{port}/v1/entries", {})
        assert response.json()["code"] == code


def test_gateway_for_other_machines_names_the_flags_that_it_lacks(lab: Lab) -> None:
    refused = lab.attempt("cretoai-api", "--genesis=missing")
    assert "--anonymous" in refused.stderr and "--plain-http" in refused.stderr

    opt_outs = {"CRETO_ANONYMOUS": "true", "CRETO_PLAIN_HTTP": "true"}
    command = [BINARIES / "cretoai-api", "--genesis=missing"]
    allowed = subprocess.run(command, env=os.environ | opt_outs, capture_output=True, text=True)
    assert "--genesis missing" in allowed.stderr


@pytest.mark.parametrize(("origin", "expected"), [(1, 3), (2, 3), (4, 4)])
def test_restored_chain_begins_with_the_newest_protocol_that_keeps_its_quorum(
    lab: Lab, origin: int, expected: int
) -> None:
    preloadable("clock.c", Path.cwd())
    old = Region(lab, "old", "127.0.80.1", 200)
    old.init(f"--protocol={origin}")
    text = {"Content-Type": "text/plain"}
    assert request("POST", f"http://{old.host}:8080/v1/intake/audit", text, "before").status == 200
    old.run("cretoai-backup", "create", "--dir=old")
    old.stop("node")

    new = Region(lab, "new", "127.0.80.2", 0)
    old.replicate_to(new)
    new.init("--restore")
    restored = new.restore(old.chain_id)
    assert restored.returncode == 0, restored.stderr
    assert genesis_of(Path("new/genesis").read_bytes()).protocol == expected

    server = f"http://{new.host}:8080"
    assert request("POST", f"{server}/v1/intake/audit", text, "after").status == 200
    lab.run("cretoai", f"--server={server}", "extract", "--topic=audit", "--until=now")
    flags = "--genesis=new/genesis", "--unanchored", "--entries=audit.csv"
    result = lab.attempt("cretoai", "verify", "audit.extract", *flags)
    assert result.returncode == 3 and "lost tail: " in result.stdout, result.stderr
    entries = Path("audit.csv").read_text()
    assert "before" in entries and "after" in entries
