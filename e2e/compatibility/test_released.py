"""This build against what each release stored and responded."""

import base64
import json
import re
import shutil

import audit_trail
import auditor
import derived_fields
import directory_bucket
import hiding
import lost_quorum
import pytest
import recovery_file
import senders
import six_validators
import trash_markers
from cretoai import audit_bundle
from harness import API, HOST, ROOT, body_of, request, wait_for
from history import ARCHIVER, GATEWAY, METRICS, READER
from releases import since


def remove_open_period_note(old, new):
    """The note on an open period names the end that the owner chose from 0.8 on."""
    if old["notes"] == new["notes"]:
        return
    old["notes"].remove(
        "the directory leaves the period open, so check the one that the owner chose"
    )
    assert any(note.startswith("you set no end; the owner chose") for note in new["notes"])


def reword_unchecked_dates(old):
    """The warning about unchecked dates now names the file to ask for."""
    advice = "to check them, ask the owner for the .timed file that {} writes, "
    advice += "and pass it as --epochs"
    now = advice.format("`cretoai extract` or `cretoai epochs`")
    oldest = "supply the timed trust file from `cretoai epochs`"
    for before in oldest, advice.format("`cretoai epochs`"):
        if old.get("warnings"):
            old["warnings"] = [warning.replace(before, now) for warning in old["warnings"]]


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


def test_stored_receipts_verify(programs, saved):
    receipts = list(saved.glob("*.receipt"))
    assert len(receipts) == 3
    for receipt in receipts:
        arguments = [receipt, "--genesis", saved / "chain/genesis"]
        assert receipt.stem in programs.run("cretoai", "verify", *arguments)


@pytest.mark.usefixtures("unencrypted")
def test_stored_backup_imports_and_replays(programs, saved, tmp_path):
    backup = json.loads((saved / "backup.json").read_text())
    expected = [backup["id"], "--chain-id", backup["chainId"], "--chain-hash", backup["chainHash"]]
    with programs.bucket(tmp_path / "s3") as bucket:
        programs.run("cretoai-backup", "import", *bucket, saved / "backup.tar.zst")
        verified = json.loads(programs.run("cretoai-backup", "verify", *bucket, *expected))
    assert verified["sequence"] == backup["sequence"]


@pytest.mark.parametrize("release", since("0.1")[-1:])
@pytest.mark.usefixtures("unencrypted")
def test_prefix_in_a_bucket_url_is_the_same_place_as_the_flag(programs, saved, tmp_path):
    backup = json.loads((saved / "backup.json").read_text())
    chain = f"--chain-id={backup['chainId']}"
    with programs.bucket(tmp_path / "s3") as bucket:

        def run(command, url, *flags):
            flags += (f"--bucket={url}", *bucket[2:])
            return json.loads(programs.run("cretoai-backup", command, *flags))

        run("import", "s3://chains/old", saved / "backup.tar.zst")
        run("verify", "chains", "--prefix=old", chain, backup["id"])
        run("copy", "s3://chains/new", "--from-bucket=s3://chains/old", chain)
        assert run("list", "s3://chains/new") == run("list", "chains", "--prefix=new") != []
        assert run("ledgers", "s3://chains/new", "--cluster=") == run(
            "ledgers", "chains", "--prefix=new", "--cluster="
        )
        assert run("list", "chains") == []


@pytest.mark.parametrize("release", since("0.2"))
def test_stored_proofs_extracts_and_archive_give_the_same_results(programs, saved, tmp_path):
    reports = json.loads((saved / "reports.json").read_text())
    assert len(reports) == 7
    for name, old in reports.items():
        new = audit_trail.report(programs, saved / name)
        reword_unchecked_dates(old)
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


def all_pages(url):
    """The response with the entries of all its pages. A slow server may end a page early."""
    response = request("GET", url, {}).json()
    while cursor := response.pop("next", None):
        page = request("GET", f"{url}&cursor={cursor}", {}).json()
        entries = [*response["entries"], *page["entries"]]
        response = page | {"from": response["from"], "entries": entries}
    return response


def finds_ecs_login(server, start=0):
    """Whether a search finds the event whose action the stored summaries of 0.4 lack."""
    url = f"{server}/v1/entries?topic=ecs&action=login&since={start}"
    wait_for("the search index", lambda: body_of(url) is not None)
    return len(request("GET", url, {}).json()["entries"]) == 1


@pytest.mark.parametrize("release", since("0.3"))
def test_encrypted_history_is_restored_served_and_continued(programs, release, history, tmp_path):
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
    spec = created["cretoclusters/prod"]["spec"]
    assert spec["bootstrap"]["recovery"]["chainId"] == history.place[-1]
    assert spec["backup"]["destination"]["encryptionSecret"] == "backup-key"
    # The file's spec names no gateway. Up to 0.9 that meant to have none.
    assert spec["api"]["disabled"] is True

    with programs.chain(history.chain), history.gateway(programs, programs):
        assert request("GET", f"{API}/v1/status", {}).json()["first"] > old["rows"][0]["sequence"]
        search = f"{GATEWAY}/v1/entries?subject=none&since={old['rows'][0]['time']}"
        wait_for("the search index", lambda: body_of(search) is not None)
        for path, response in old["responses"].items():
            new = all_pages(GATEWAY + path)
            # The sentences of an error may change.
            response = {"code": response["code"]} if "code" in response else response
            assert list(differences(response, new, stable=True)) == [], (path, new)
        assert finds_ecs_login(GATEWAY, old["rows"][0]["time"]) == (release in since("0.4"))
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


@pytest.mark.parametrize("release", since("0.4"))
def test_stored_audit_gives_the_same_report(programs, saved):
    directory = saved / "history"
    old = json.loads((directory / "audit-report.json").read_text())
    assert old["verdict"] == "witnessed"
    new = auditor.report(programs, directory)
    remove_open_period_note(old, new)
    assert new["notes"][-1].startswith("you set no end; the owner chose")
    assert list(differences(old, new, stable=True)) == []
    audits = audit_bundle(directory / "auditor", directory / "audit.zip").audits
    assert [audit.verdict for audit in audits] == ["witnessed"]


@pytest.mark.parametrize("release", since("0.4"))
def test_stored_profiles_derive_the_same_fields(programs, saved):
    old = json.loads((saved / "profiles.json").read_text())
    assert {fields["profile"] for fields in old.values()} == {"billing", "door", "sshd"}
    # A correction of the shipped profile: "Invalid user" is not the verdict of an attempt.
    [relayed] = (fields for fields in old.values() if fields["profile"] == "sshd")
    relayed["action"] = "authenticate"
    assert derived_fields.derive(programs, list(old), f"--profile={saved}/profiles.yaml") == old


@pytest.mark.parametrize("release", since("0.4"))
def test_stored_journal_spool_and_index_are_continued(programs, release, saved):
    assert (saved / "senders/journal.digests").exists() == (release in since("0.7"))
    assert list(saved.glob("chain/node-0/search-index/*.summary"))
    with programs.chain(saved / "chain"):
        assert finds_ecs_login(API)
        senders.append_and_import(programs, saved / "senders", ["later"])
        senders.log_and_flush(ROOT, API, saved / "senders", 90, ["later"])
        for topic, old in [("imported", senders.IMPORTED), ("spooled", senders.SPOOLED)]:
            assert senders.subjects(topic) == sorted([*old, "later"])


@pytest.mark.parametrize("release", since("0.4"))
def test_directory_bucket_with_every_kind_of_object_reads_as_before(programs, saved):
    bucket = saved / "directory/bucket"
    assert directory_bucket.missing_kinds(bucket) == []
    old = json.loads((saved / "directory/results.json").read_text())
    new = directory_bucket.read(programs, bucket, old["chains"])
    # A correction: 0.4 listed backups as verified although one of their objects is truncated.
    for index in (1, 2):
        listed = new["list of the ancestor"]["result"][index]
        assert listed["missing"]
        old["results"]["list of the ancestor"]["result"][index] |= {
            "verified": False,
            "missing": listed["missing"],
        }
    assert list(differences(old["results"], new, stable=True)) == []


@pytest.mark.parametrize("release", since("0.5"))
def test_stored_orders_keep_hiding_and_stored_plans_still_work(programs, saved, tmp_path):
    directory, extract = saved / "hiding", tmp_path / "new.extract"
    assert list(directory.glob("chain/node-0/db/segments/*.ids"))
    for kind in ("erasures", "catalog", "identity"):
        assert list(directory.glob(f"bucket/*/{kind}/*")), kind
    flags = [*hiding.place(directory), f"--topic={hiding.TOPIC}", f"--file={extract}"]
    programs.run("cretoai-backup", "extract", *flags)
    for file in (directory / "erased.extract", extract):
        assert hiding.subjects_in(programs, directory, file) == ["planned", "visible"]

    with programs.chain(directory / "chain"):
        assert senders.subjects(hiding.TOPIC) == ["planned", "visible"]
        hiding.erase(programs, directory, "hide", "planned")
        assert senders.subjects(hiding.TOPIC) == ["visible"]
        hiding.erase(programs, directory, "show", "hidden")
        assert senders.subjects(hiding.TOPIC) == ["hidden", "visible"]


@pytest.mark.parametrize("release", since("0.6"))
def test_stored_bundle_proves_its_order_and_stored_undo_still_works(programs, saved):
    directory = saved / "hiding"
    old = json.loads((directory / "report.json").read_text())
    assert old["verdict"] == "erased"
    new = hiding.audit_report(programs, directory)
    remove_open_period_note(old, new)
    assert list(differences(old, new, stable=True)) == []
    with programs.chain(directory / "chain"):
        hiding.erase(programs, directory, "show", "undo")
        assert senders.subjects(hiding.TOPIC) == hiding.SUBJECTS


def assert_has_expired_records(programs, history, place, extract):
    programs.run("cretoai-backup", "extract", *place, "--topic=audit", f"--file={extract}")
    rows = audit_trail.entries(programs, extract, history.chain / "genesis")
    old = json.loads((history.directory / "results.json").read_text())["rows"]
    assert "expires" in json.loads(rows[0]["data"])
    assert rows[0]["sequence"] < old[0]["sequence"]


@pytest.mark.parametrize("release", since("0.7"))
def test_stored_withdrawal_keeps_the_expired_records(programs, history, tmp_path):
    assert list(history.directory.glob("withdrawn/*/cutoffs/*"))
    assert_has_expired_records(programs, history, history.withdrawn, tmp_path / "all.extract")


@pytest.mark.parametrize("release", since("0.8"))
def test_stored_delay_dispute_and_hold_stop_a_prune(programs, history, tmp_path, monkeypatch):
    def prune(name, flags):
        trash_markers.backdate(history.directory / name)
        place = trash_markers.place(history, name)
        return programs.attempt("cretoai-backup", "prune", "--keep=1", *flags, *place)

    monkeypatch.setenv("CRETO_TRASH_DELAY", "1s")
    shutil.copytree(history.directory / "delayed", history.directory / "unprotected")
    # The exit code depends on the date, because the remaining records become overdue.
    emptied = prune("unprotected", ["--empty-trash", trash_markers.AGE])
    assert "deleted expired records" in emptied.stderr
    assert not list(history.directory.glob("unprotected/*/trash/objects.*"))
    for name, flags in trash_markers.PRUNES.items():
        # A prune that is told to empty the trash fails if it has to keep something.
        assert prune(name, flags).returncode == ("--empty-trash" in flags), name
        place = trash_markers.place(history, name)
        programs.run("cretoai-backup", "withdraw-cutoff", *place)
        assert_has_expired_records(programs, history, place, tmp_path / f"{name}.extract")


@pytest.mark.parametrize("is_exported", [False, True])
@pytest.mark.parametrize("release", since("0.7"))
def test_stored_tail_is_resubmitted(programs, saved, is_exported, tmp_path):
    directory, chain = saved / "lost-quorum", tmp_path / "restored"
    with directory_bucket.single_node(programs, chain, "--restore"):
        source = lost_quorum.source(directory)
        programs.run("cretoai-backup", "restore", "latest", *source, "--dir", chain)
        wait_for("the restored chain", lambda: directory_bucket.status().get("ready"))
        assert senders.subjects("audit") == []
        flags = [f"--tail={directory}/tail"] if is_exported else []
        flags += [f"--dir={chain}", f"--journal={tmp_path}/journal"]
        programs.run("cretoai-node", "resubmit", *flags)
        wait_for("the events", lambda: senders.subjects("audit") == lost_quorum.SUBJECTS)


@pytest.mark.parametrize("release", since("0.7"))
def test_stored_fence_stays_closed(programs, saved):
    with lost_quorum.fenced_gateway(programs, saved / "lost-quorum"):
        refusal = request("POST", f"{GATEWAY}/v1/intake/audit", {}, "event").json()
    assert refusal["code"] == "superseded"
    assert lost_quorum.SUCCESSOR in refusal["detail"]


@pytest.mark.parametrize("release", since("0.9"))
def test_stored_chain_of_protocol_4_decides_with_four_of_six(programs, saved):
    directory = saved / "six-validators"
    old = json.loads((directory / "report.json").read_text())
    assert (old["signers"], old["validators"]) == (4, 6)
    new = six_validators.report(programs, directory, directory / "audit.extract.timed")
    assert list(differences(old, new, stable=True)) == []
    programs.run("cretoai-backup", "verify", *six_validators.source(directory), "latest")

    with six_validators.running(programs, directory / "chain", 0, 1, 2, 3):
        six_validators.wait_until_ready()
        audit_trail.log(['{"subject": "later"}'])
        assert senders.subjects("audit") == [*six_validators.SUBJECTS, "later"]


@pytest.mark.parametrize("release", since("0.9"))
def test_stored_restored_chain_serves_the_dates_of_its_ancestor(programs, saved, tmp_path):
    directory = saved / "six-validators"
    with six_validators.running(programs, directory / "restored", 0):
        six_validators.wait_until_ready()
        assert directory_bucket.status()["chainProtocol"] == 4
        assert senders.subjects("audit") == six_validators.SUBJECTS
        dates = six_validators.fetch_ancestor_dates(programs, directory, tmp_path / "new.epochs")
    assert dates.read_bytes() == (directory / "ancestor.epochs.timed").read_bytes()
