"""`python -m cretoai verify` on the audits that the verifiers of all languages share."""

import csv
import hashlib
import json
import shutil
from pathlib import Path

import pytest
from cretoai.__main__ import for_terminal
from cretoai.audit import audit_receipt
from forger import bundle
from write_audits import AUDITS, report_lines, run

INDEX = json.loads((AUDITS / "index.json").read_text())


@pytest.fixture(autouse=True)
def among_the_vectors(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(AUDITS)


@pytest.mark.parametrize("name", INDEX)
def test_shared_case_has_the_expected_result(name: str) -> None:
    case = INDEX[name]
    code, text = run(case["given"], "--strict")
    assert code == case["code"]
    if "refuses" in case:
        assert case["refuses"] in text and text.startswith(case["headline"])
        return
    assert report_lines(text) == case["says"]
    code, text = run(case["given"], "-ojson")
    # Only a receipt passes with a warning, unless --strict is given.
    assert code == (case["code"] if "verdict" in case["json"] else 0)
    assert list(map(json.loads, report_lines(text))) == [case["json"]]


def test_csv_counts_its_changes_and_the_exact_form_has_none(tmp_path: Path) -> None:
    given, file = INDEX["cells"]["given"], tmp_path / "out.csv"
    warning = run(given, f"--entries={file}", "--format=csv-excel")[1]
    assert "4 cells were escaped and 1 were cut" in warning
    assert file.read_bytes() == Path("cells.csv-excel").read_bytes()
    assert "1 are too long for Excel" in run(given, f"--entries={file}")[1]
    assert file.read_bytes() == Path("cells.csv").read_bytes()
    run(given, f"--entries={file}", "--format=csv-exact")
    with file.open(encoding="utf-8", newline="") as lines:
        rows = [row for row in csv.DictReader(lines) if row["data"]]
    assert len(rows) == 9
    for row in rows:
        assert row["digest"] == f"sha256:{hashlib.sha256(row['data'].encode()).hexdigest()}"


def test_terminal_gets_escapes_instead_of_control_characters() -> None:
    shown = for_terminal(b"\x1b[2J\xc2\x9b\x9b\ra\t\r\n")
    assert shown == rb"\u001b[2J\u009b\x9b\u000da" + b"\t\r\n"


def test_conflict_writes_no_entries(tmp_path: Path) -> None:
    assert run(INDEX["rollback"]["given"], f"--entries={tmp_path}/out.csv")[0] == 1
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("earlier", ["plain.receipt", "event.proof", "honest.extract"])
def test_remembered_file_refuses_a_fork_and_is_lost_in_a_restore(earlier, tmp_path):
    def verify(file, genesis="chain.genesis"):
        given = {"file": file, "genesis": genesis, "home": tmp_path, "epochs": "first.epochs"}
        return run(given, "--unanchored")

    (tmp_path / "verified.jsonl").write_text('{"torn')
    assert verify(earlier)[0] == 0
    for fork in ["rolled-back.extract", "rotated.extract"] * 2:
        code, text = verify(fork)
        assert code == 1 and earlier in text and fork in text
    code, text = verify("restored.extract", "restored.genesis")
    assert code == 3 and "warning: lost" in text and earlier in text
    assert verify("honest.extract")[0] == 0


def test_receipt_from_the_middle_of_a_remembered_fork_names_it(tmp_path):
    given = {"genesis": "chain.genesis", "home": tmp_path}
    assert "verdict: unanchored" in run(given | {"file": "rotation.extract"})[1]
    code, text = run(given | {"file": "plain.receipt"})
    assert code == 1 and "rotation.extract" in text


def test_receipt_is_remembered_once_and_only_if_its_proof_passes(tmp_path):
    def verify(file, home):
        code, text = run({"file": str(file), "genesis": "chain.genesis", "home": tmp_path / home})
        return code, text, (tmp_path / home / "verified.jsonl").read_text()

    receipt, proof = tmp_path / "event.receipt", Path("event.proof").read_bytes()
    version_and_chain = Path("plain.receipt").read_bytes()[:33]
    receipt.write_bytes(proof[proof.index(version_and_chain) :])
    receipt.with_suffix(".proof").write_bytes(proof)
    code, text, lines = verify(receipt, "empty")
    assert code == 0 and "warning" not in text and json.loads(lines)["timeMs"]
    before = verify("shortened.extract", "forked")[2]
    code, text, lines = verify(receipt, "forked")
    assert code == 1 and "conflict" in text and lines == before


def test_proof_of_another_receipt_is_refused():
    names = "plain.receipt", "chain.genesis", "event.proof"
    receipt, genesis, proof = (Path(name).read_bytes() for name in names)
    with pytest.raises(ValueError, match="another receipt"):
        audit_receipt(receipt, genesis, proof=proof)


@pytest.mark.parametrize("file", ["honest.extract", "plain.receipt", "head.record"])
def test_damaged_genesis_is_not_blamed_on_the_file(file, tmp_path):
    genesis = tmp_path / "cut.genesis"
    genesis.write_bytes(Path("chain.genesis").read_bytes()[:200])
    code, text = run({"file": file, "genesis": str(genesis)})
    assert code == 1 and f"{genesis} proves nothing" in text and file not in text


def test_dates_and_new_genesis_are_found_beside_an_extract(tmp_path):
    extract = shutil.copy("honest.extract", tmp_path / "a.extract")
    given = {"file": extract, "genesis": "chain.genesis"}
    assert run(given, "--unanchored")[0] == 3
    shutil.copy("first.epochs", f"{extract}.timed")
    assert run(given, "--unanchored")[0] == 0

    shutil.copy("after-restore.extract", extract)
    assert run(given, "--anchors=earlier-restore.anchors")[0] == 1
    shutil.copy("restored.genesis", f"{extract}.genesis")
    assert run(given, "--anchors=earlier-restore.anchors")[0] == 0
    assert run(given, "--unanchored")[0] == 3, "anybody can claim a restore"


@pytest.mark.parametrize("flag", ["genesis", "epochs", "policy", "restored"])
def test_huge_input_is_refused_without_being_read(flag, tmp_path):
    with (huge := tmp_path / "huge").open("wb") as file:
        file.truncate((1 << 30) + 1)
    code, text = run(INDEX["honest"]["given"] | {flag: huge})
    assert code == 1 and f"{huge} has more than" in text


def test_entries_are_for_their_owner_alone(tmp_path):
    run(INDEX["honest"]["given"], f"--entries={tmp_path}/out.csv")
    assert (tmp_path / "out.csv").stat().st_mode & 0o777 == 0o600


def test_zipped_extract_is_to_be_unpacked(tmp_path):
    file = tmp_path / "mail.zip"
    file.write_bytes(bundle({"honest.extract": Path("honest.extract").read_bytes()}))
    code, text = run(INDEX["honest"]["given"] | {"file": str(file)})
    assert code == 1 and "unpack it first" in text
