"""This build against what each release stored and offered."""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import audit_trail
import pytest
import recovery_file
from harness import API, HOST, RELEASED, ROOT, body_of, request, wait_for
from history import ARCHIVER, GATEWAY, METRICS, READER


def differences(old, new, stable, path="$"):
    """Where `new` lacks something of `old`. It may have more fields, and lists may have grown."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key in new:
                # An error's code is part of the API in every response.
                yield from differences(value, new[key], stable or key == "code", f"{path}.{key}")
            else:
                yield f"{path}.{key} is missing"
    elif isinstance(old, list) and isinstance(new, list):
        if len(new) < len(old):
            yield f"{path} is shorter"
        for index, (before, now) in enumerate(zip(old, new, strict=False)):
            yield from differences(before, now, stable, f"{path}[{index}]")
    elif old is not None and (old != new if stable else type(old) is not type(new)):
        yield f"{path} was {old!r:.80}, and is {new!r:.80}"


def test_differences_finds_a_missing_field_a_new_type_and_a_new_value():
    old = {"a": [{"b": 1}], "code": "x"}
    assert not list(differences(old, {"a": [{"b": 2, "c": 3}, {}], "code": "x"}, stable=False))
    for new in ({"a": [{}]}, {"a": []}, {"a": [{"b": "1"}]}, {"code": "y"}):
        assert list(differences(old, {**old, **new}, stable=False))
    assert list(differences(old, {**old, "a": [{"b": 2}]}, stable=True))


def test_no_interface_disappeared_and_no_exhaustive_type_grew(programs):
    script = Path(__file__).with_name("interfaces.py")
    command = [sys.executable, script, ROOT, programs.directory, os.environ["CRETO_RUSTDOC"]]
    current = set(subprocess.check_output(command, text=True).splitlines())
    released = {line for file in RELEASED.glob("*.txt") for line in file.read_text().splitlines()}
    assert sorted(released - current) == []


def test_stored_chain_verifies_and_responds_as_before(programs, saved):
    config = saved / "chain/node-0/node.toml"
    config.write_text(config.read_text().replace('"/data"', json.dumps(str(config.parent))))
    programs.run("cretoai-node", "db", "verify", "--config", config)

    exchanges = json.loads((saved / "requests.json").read_text())
    with programs.chain(saved / "chain"):
        # The stable reads come first: later submissions change the newest sequence.
        for old in sorted(exchanges, key=lambda exchange: not exchange["stable"]):
            method = "GET" if old["body"] is None else "POST"
            new = request(method, API + old["path"], old["headers"], old["body"])
            assert new.status == old["status"], old["path"]
            assert new.content_type == old["contentType"], old["path"]
            is_json = new.content_type.endswith("json")
            body = new.json() if is_json else base64.b64encode(new.body).decode()
            assert list(differences(old["response"], body, old["stable"])) == [], old["path"]

        for receipt in list(saved.glob("*.receipt")):
            fresh = saved / f"{receipt.stem}.fresh"
            programs.run("cretoai", "receipt", receipt.stem, "--file", fresh)
            programs.run("cretoai", "verify", fresh, "--genesis", saved / "chain/genesis")

        # The intake's counters appear with its first event.
        audit_trail.log(["{}"])
        scrape = request("GET", f"http://{HOST}:9090/metrics", {}).body.decode().splitlines()
        released = (saved / "metrics.txt").read_text().splitlines()
        assert [metric for metric in released if metric not in scrape] == []


def test_stored_receipts_verify(programs, saved):
    receipts = list(saved.glob("*.receipt"))
    assert len(receipts) == 3
    for receipt in receipts:
        arguments = [receipt, "--genesis", saved / "chain/genesis"]
        assert receipt.stem in programs.run("cretoai", "verify", *arguments)
        assert receipt.stem in programs.run("cretoai-node", "verify", "receipt", *arguments)


def test_stored_backup_imports_and_replays(programs, saved, tmp_path):
    backup = json.loads((saved / "backup.json").read_text())
    expected = [backup["id"], "--chain-id", backup["chainId"], "--chain-hash", backup["chainHash"]]
    with programs.bucket(tmp_path / "s3") as bucket:
        programs.run("cretoai-backup", "import", *bucket, saved / "backup.tar.zst")
        verified = json.loads(programs.run("cretoai-backup", "verify", *bucket, *expected))
    assert verified["sequence"] == backup["sequence"]


@pytest.mark.parametrize("release", ["23c1703a", "c3529222"])
def test_stored_proofs_extracts_and_archive_give_the_same_results(programs, saved, tmp_path):
    reports = json.loads((saved / "reports.json").read_text())
    assert len(reports) == 7
    for name, old in reports.items():
        new = audit_trail.report(programs, saved / name)
        assert list(differences(old, new, stable=True)) == [], name

    genesis, rows = saved / "chain/genesis", json.loads((saved / "entries.json").read_text())
    chain_id = json.loads((saved / "backup.json").read_text())["chainId"]
    with programs.bucket(tmp_path / "s3") as bucket:
        audit_trail.upload(bucket, saved / "bucket")
        archived = audit_trail.archived(programs, [*bucket, "--chain-id", chain_id], genesis)
    for new in (archived, audit_trail.entries(programs, saved / "long.extract", genesis)):
        assert list(differences(rows, new, stable=True)) == []


@pytest.mark.parametrize("release", ["23c1703a"])
def test_extract_ends_with_its_period_until_a_monitor_polls(programs, saved, tmp_path):
    first = json.loads((saved / "entries.json").read_text())[0]
    command = ["cretoai", "-o", "json", "extract", "--topic=audit", f"--until={first['time']}"]
    command += ["--file", tmp_path / "new.extract"]
    with programs.chain(saved / "chain"):
        assert json.loads(programs.run(*command))["lastSequence"] == first["sequence"]
        assert request("GET", f"{API}/v1/anchors/latest", {}).status == 200
        assert json.loads(programs.run(*command))["lastSequence"] > first["sequence"]


def dashboard_metrics():
    board = ROOT / "charts/creto-operator/monitoring/optional-dashboards/audit-trail.json"
    return set(re.findall(r"(creto\w+)\{", board.read_text()))


def served_metrics():
    urls = [METRICS, f"{ARCHIVER}/metrics", f"{READER}/metrics", f"http://{HOST}:9090/metrics"]
    text = "".join(request("GET", url, {}).body.decode() for url in urls)
    return set(re.findall(r"^\w+", text, re.MULTILINE))


@pytest.mark.parametrize("release", ["c3529222"])
def test_encrypted_history_is_restored_served_and_continued(programs, history, tmp_path):
    directory, extract = history.directory, tmp_path / "new.extract"
    old = json.loads((directory / "results.json").read_text())
    for kind in ("*/summaries", "*/cutoffs", "anchors"):
        assert list(directory.glob(f"bucket/{kind}/*")), kind
    shutil.copytree(directory / "home", programs.home)
    audits = history.audits(programs, directory / "audit.extract")
    assert list(differences(old["audits"], audits, stable=True)) == []
    genesis = f"--genesis={history.chain}/genesis"
    programs.run("cretoai", "verify", directory / "monitor.anchors.record", genesis)
    programs.run("cretoai-backup", "verify", *history.place, "latest")

    created = recovery_file.restore(programs, history)
    assert list(differences(recovery_file.secrets(), created, stable=True)) == []
    recovery = created["cretoclusters/prod"]["spec"]["bootstrap"]["recovery"]
    assert recovery["chainId"] == history.place[-1]

    with programs.chain(history.chain), history.gateway(programs, programs):
        assert request("GET", f"{API}/v1/status", {}).json()["first"] > old["rows"][0]["sequence"]
        search = f"{GATEWAY}/v1/entries?subject=none&since={old['rows'][0]['time']}"
        wait_for("the search index", lambda: body_of(search) is not None)
        for path, response in old["responses"].items():
            new = request("GET", GATEWAY + path, {}).json()
            # The sentences of an error may change.
            response = {"code": response["code"]} if "code" in response else response
            assert list(differences(response, new, stable=True)) == [], path
        with history.archiver(programs):
            audit_trail.log(['{"subject": "new"}'])
            rows = history.extract(programs, extract)
            # This gateway authenticates nobody.
            assert dashboard_metrics() - served_metrics() <= {"cretoai_api_auth_failures_total"}
        history.monitor(programs)
    assert len(rows) == len(old["rows"]) + 1
    assert list(differences(old["rows"], rows, stable=True)) == []
    assert [audit["verdict"] for audit in history.audits(programs, extract)] == ["witnessed"] * 2
    first_leaf = (directory / "audit.extract.anchors").read_text().splitlines()[:3]
    assert (tmp_path / "new.extract.anchors").read_text().splitlines()[:3] == first_leaf
