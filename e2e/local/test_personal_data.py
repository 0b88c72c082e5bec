"""Follows the page "Personal data", and then searches the stored files for canaries.

CI runs only the first test. `make suite NAME=shippers` runs all, and names a Collector in
`CRETO_COLLECTOR`.
"""

import json
import logging
import os
import re
import socket
from base64 import b64encode
from collections import deque, namedtuple
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from urllib.parse import quote

import pytest
from conftest import HOST, Lab, get
from cretoai import Client, LedgerHandler
from harness import ROOT, configure_node, preloadable, request, wait_for
from harness.canary import files_with, new_canary
from harness.manual import commands_of
from test_deletion import create, expire, tool
from test_failover import KEY, Region

PAGE = ROOT / "docs/how-to/personal-data.md"
GATEWAY, NODE = f"http://{HOST}:8000", f"http://{HOST}:8080"
JSON = {"Content-Type": "application/json"}
MASK_KEY, SALT = "0123abcd" * 8, "s" * 32


def start(lab: Lab, hours_ago: int = 0) -> Region:
    preloadable("clock.c", Path.cwd())
    region = Region(lab, "chain", HOST, hours_ago * 3600)
    region.env |= {"CRETO_SERVER": NODE, "CRETO_HOME": "home"}
    region.init()
    return region


def start_gateway(region: Region) -> None:
    flags = ["--genesis=chain/genesis", f"--node=node-0={NODE}", f"--listen={HOST}:8000"]
    flags += [f"--metrics-listen={HOST}:8001", "--intake-digest-topic=patients"]
    region.spawn("gateway", "cretoai-api", *flags, f"--intake-salt={SALT}")
    wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))


def store(event: object) -> None:
    assert request("POST", f"{NODE}/v1/intake/app", JSON, json.dumps(event)).status == 200


def otlp_request(message: str, **attributes: str) -> str:
    pairs = [{"key": key, "value": {"stringValue": value}} for key, value in attributes.items()]
    records = [{"body": {"stringValue": message}, "attributes": pairs}]
    records.append({"body": {"intValue": "7"}})
    return json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]})


def places_of(canary: str, region: Region) -> set[str]:
    """Says whether the node's files and the bucket hold a canary."""
    found = {"node": files_with(canary, Path("chain"))}
    found["bucket"] = files_with(canary, region.bucket, KEY)
    print(canary, found)
    return {place for place, files in found.items() if files}


def assert_only_the_pseudonym_is_stored(region: Region, email: str, *secrets: str) -> None:
    tool(region, *create(region))
    region.stop()
    pseudonym = sha256(f"{MASK_KEY}{email}".encode()).hexdigest()
    assert places_of(pseudonym, region) == {"node", "bucket"}
    for canary in (email, *secrets):
        assert places_of(canary, region) == set()


def test_masked_fields_and_digests_leave_no_canary(lab: Lab, monkeypatch) -> None:
    region, (password, email, patient) = start(lab), (new_canary() for _ in range(3))
    start_gateway(region)
    monkeypatch.setenv("MASK_KEY", MASK_KEY)
    handler = LedgerHandler(Client(GATEWAY), "app", spool="chain/spool")
    [example] = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    exec(example, {"handler": handler})
    audit = logging.Logger("audit")
    audit.addHandler(handler)
    audit.info("sign-in password=%s", password, extra={"password": password, "email": email})
    person = {"password": password, "email": email}
    for message in (person, {"users": [person]}, json.dumps(person), f"password={password} %d"):
        audit.info(message)
    audit.info("%s, %s", person, 1, extra={"user": person})
    pair = namedtuple("Pair", ["password", "email"])(password, email)
    errors = (ValueError(f"password={password}"), ValueError(json.dumps(person)))
    for value in (*errors, f"password={password}".encode(), pair):
        audit.info({"cause": value}, extra={"cause": value, "users": deque([person])})
    audit.info("refund %d", "x")
    assert person == {"password": password, "email": email}
    handler.flush()
    assert handler.failed == 0
    for template, arguments, expected in [
        ("%s", (json.dumps(person),), sha256(f"{MASK_KEY}{email}".encode()).hexdigest()),
        ("%(user)s set %(password)s", {"user": "ada", "password": password}, "ada set ***"),
    ]:
        record = logging.makeLogRecord({"msg": template, "args": arguments})
        assert handler.filter(record) and expected in record.getMessage()
    monkeypatch.setenv("MASK_KEY", "")
    keyless = logging.makeLogRecord({"email": email})
    assert handler.filter(keyless)
    assert not hasattr(keyless, "email")
    handler.close()

    Path("salt").write_text(f"{SALT}\n")
    Path("otlp-request.json").write_text(body := otlp_request(patient, subject=patient))
    assert request("POST", f"{GATEWAY}/v1/intake/patients/v1/logs", JSON, body).status == 200
    digests, _ = commands_of(PAGE, "Store digests")
    _, search = commands_of(PAGE, "Store digests", DIGEST=region.run(*digests).split()[0])
    assert len(region.run(*search).splitlines()) == 1
    assert_only_the_pseudonym_is_stored(region, email, password, patient)


@pytest.mark.long
@pytest.mark.parametrize("key", [MASK_KEY, ""], ids=["keyed", "keyless"])
def test_collector_passes_on_no_canary(lab: Lab, key: str) -> None:
    collector = os.environ.get("CRETO_COLLECTOR") or pytest.skip("CRETO_COLLECTOR is not set")
    region, password, email = start(lab), new_canary(), new_canary()
    [(_, *flags)] = commands_of(PAGE, "OpenTelemetry Collector")
    for name in flags[1::2]:
        text = (ROOT / "config/samples/shippers" / name).read_text()
        text = text.replace("https://ledger.example.com", NODE).replace("localhost", HOST)
        # The queue is among the files that are searched.
        text = text.replace("/var/lib/otelcol", "chain").replace("/etc/creto/token", "token")
        Path(name).write_text(re.sub(r" *tls:\n.*\n", "", text))
    Path("token").write_text("none")
    lab.launch("collector", [collector, *flags], {"MASK_KEY": key})

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, 4318)) == 0

    wait_for("the Collector", is_listening)
    body = otlp_request(f"sign-in password={password}", password=password, email=email)
    assert request("POST", f"http://{HOST}:4318/v1/logs", JSON, body).status == 200
    person = {"password": password, "note": f"password={password}", "email": email}
    pairs = [{"key": name, "value": {"stringValue": value}} for name, value in person.items()]
    bodies = [{"kvlistValue": {"values": pairs}}, {"stringValue": json.dumps({"user": person})}]
    records = [{"body": body} for body in bodies]
    body = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]})
    assert request("POST", f"http://{HOST}:4318/v1/logs", JSON, body).status == 200
    wait_for("the records", lambda: b'"total":4' in get(f"{NODE}/v1/counts?topic=audit"))
    masked = sha256(f"{key}{email}".encode()).hexdigest() if key else "***"
    query = quote(f'email:"{masked}" OR user.email:"{masked}"')
    assert json.loads(get(f"{NODE}/v1/counts?q={query}"))["total"] == (3 if key else 2)
    lab.kill("collector")
    if key:
        assert_only_the_pseudonym_is_stored(region, email, password)
    else:
        region.stop()
        for canary in (password, email, sha256(email.encode()).hexdigest()):
            assert places_of(canary, region) == set()


@pytest.mark.long
def test_hidden_canary_stays_in_the_files_until_it_expires(lab: Lab) -> None:
    region, person = start(lab, hours_ago=350), new_canary()

    def status() -> dict:
        return region.status(8080, "/v1/status")

    def restart(hours_ago: int) -> None:
        region.stop("node")
        region.env["SECONDS_AGO"] = str(hours_ago * 3600)
        region.start_node()
        wait_for("the chain", lambda: bool(get(f"http://{HOST}:9090/ready")))

    def grow_to(sequence: int) -> None:
        while status()["sequence"] < sequence:
            store({"action": "tick"})

    def back_up() -> None:
        # The next backup leaves an object of over 1 MiB as it is.
        store([{"noise": b64encode(os.urandom(30_000)).decode()} for _ in range(40)])
        tool(region, "verify", tool(region, *create(region))["id"])

    def has_backup_after_the_cutoff() -> bool:
        return any(backup["first"] > 1 and backup["verified"] for backup in tool(region, "list"))

    def is_freed() -> bool:
        store({"action": "tick"})
        # The running node deletes files during the search.
        with suppress(FileNotFoundError):
            return not files_with(person, Path("chain"))
        return False

    store({"user": person, "subject": person, "action": "login"})
    back_up()
    region.start_archiver()
    plan, hide = commands_of(PAGE, "Hide on request", ARCHIVER=f"{HOST}:8002")
    region.run(*(word.replace("pat@example.com", person) for word in plan))
    region.run(*hide)
    assert json.loads(get(f"{NODE}/v1/counts?q={person}"))["total"] == 0
    region.stop("archiver", "node")
    assert places_of(person, region) == {"node", "bucket"}

    # Records are pruned 256 at a time, up to a snapshot that a node takes soon after its start.
    restart(349)
    back_up()
    grow_to(210)
    restart(348)
    grow_to(256)
    wait_for("the snapshot", lambda: status()["stable"] >= 256)
    back_up()
    restart(0)
    store({"action": "tick"})
    skip = Path("node-skip").resolve()
    region.env["SKIP_FILE"] = str(skip)
    limits = {"retention_hours": 2, "retention_mb": 1024}
    configure_node(Path("chain/node-0"), "storage", **limits, require_archived="false")
    restart(0)
    wait_for("pruning", lambda: status().get("first") == 257)
    # The node's monotonic clock skips the ten minutes.
    skip.touch()
    wait_for("the freed files", is_freed)
    del region.env["SKIP_FILE"]
    expire(region, "expiry")
    region.archiver_flags = ["--max-age-days=10"]
    region.start_archiver()
    wait_for("the archiver's next backup", has_backup_after_the_cutoff)
    region.stop("archiver")
    back_up()
    [(_, *prune)] = commands_of(PAGE, "Let expiry remove the bytes", DAYS=10)
    region.stop("node")
    tool(region, *prune)
    assert places_of(person, region) == set()
