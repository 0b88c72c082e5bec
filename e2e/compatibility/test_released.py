"""This build against what each release stored and offered."""

import base64
import json
import os
import subprocess
import sys
from pathlib import Path

import audit_trail
import pytest
from harness import API, HOST, RELEASED, ROOT, request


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


@pytest.mark.parametrize("release", ["23c1703a"])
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
