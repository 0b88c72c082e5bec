"""The evidence report of `audit check --report`, from Python and from `cretoai`."""

import csv
import json
import os
import re
import subprocess
from collections import Counter
from hashlib import sha256
from pathlib import Path

import pytest
from cretoai._workpapers import asset, render
from write_bundles import BUNDLES, REPORTED, expected_reports, run

INDEX = json.loads((BUNDLES / "index.json").read_text())
REPORTS = json.loads((BUNDLES / "reports.json").read_text())
SAMPLE = "--sample=5", "--seed=2026"


@pytest.fixture(autouse=True)
def among_the_vectors(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(BUNDLES)


def run_rust(name: str, *more: str) -> tuple[int, str]:
    program = os.environ.get("CRETO_CLI") or pytest.skip("CRETO_CLI names the program cretoai")
    command = [program, "audit", "check", name, f"{name}.zip", *more]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    return result.returncode, result.stdout + result.stderr


def rows_of(path: Path) -> list[dict[str, str]]:
    with path.open(encoding="utf-8-sig", newline="") as file:
        return list(csv.DictReader(file))


def digest(path: Path) -> str:
    return sha256(path.read_bytes()).hexdigest()


def test_reports_are_the_shared_ones() -> None:
    assert expected_reports() == REPORTS


@pytest.mark.parametrize("check", [run, run_rust])
@pytest.mark.parametrize("name", [*REPORTED, "no-anchors", "dated-zero", "two-periods"])
def test_report_reconciles_with_its_files(check, name: str, tmp_path: Path) -> None:
    out = tmp_path / "new" / "out"
    assert check(name, f"--report={out}", *SAMPLE)[0] == INDEX[name]["code"]
    assert list(out.parent.iterdir()) == [out]
    report, page = json.loads((out / "report.json").read_text()), (out / "report.html").read_text()
    assert page == render(asset("template.html"), report) and "<app" not in page
    summary = page.partition("<body>")[2].partition("</section>")[0]
    assert report["conclusion"] in summary and not re.search(r"\b(epoch|pin|head|hash)", summary)

    files = {file.name: digest(file) for file in out.iterdir() if file.name != "SHA256SUMS"}
    sums = (out / "SHA256SUMS").read_text().splitlines()
    assert dict(line.split()[::-1] for line in sums) == files
    tables = {file: value for file, value in files.items() if file.endswith(".csv")}
    assert {file["name"]: file["sha256"] for file in report["outputs"]} == tables
    assert bool(tables) == (INDEX[name]["code"] != 1)
    inputs = [Path(f"{name}.zip"), *filter(Path.is_file, Path(name).rglob("*"))]
    inputs = [path for path in inputs if path != Path("kept-conflict/notes.txt")]  # It is ignored.
    assert sorted(file["sha256"] for file in report["inputs"]) == sorted(map(digest, inputs))

    for topic in report["topics"]:
        rows = rows_of(out / topic["population"])
        totals = [sum(group["rows"] for group in topic[by]) for by in ("months", "senders")]
        totals += [topic["rows"], topic["entries"], topic["payloads"] - topic["parts"]]
        assert set(totals) == {len(rows)}
        marks = Counter(row["fileEntry"] for row in rows)
        assert marks == Counter({"": topic["events"], "true": topic["fileEntries"]})
        lowest = sorted(rows, key=lambda row: sha256(f"2026:{row['id']}".encode()).digest())[:5]
        sample = rows_of((out / topic["population"]).with_suffix(".sample.csv"))
        assert sample == [row for row in rows if row in lowest]
        assert topic["sampledFileEntries"] == sum(row["fileEntry"] == "true" for row in sample)


@pytest.mark.parametrize("check", [run, run_rust])
def test_sample_of_events_only_is_filled_up_with_the_next_events(check, tmp_path: Path) -> None:
    [usual] = REPORTS["imported"]["json"]["topics"]
    assert (usual["events"], usual["fileEntries"]) == (10, 6) and usual["sampledFileEntries"] > 0
    assert check("imported", f"--report={tmp_path}", *SAMPLE, "--sample-events-only")[0] == 0
    events = [row for row in rows_of(tmp_path / "1-audit.csv") if not row["fileEntry"]]
    lowest = sorted(events, key=lambda row: sha256(f"2026:{row['id']}".encode()).digest())[:5]
    assert len(events) == 10
    assert rows_of(tmp_path / "1-audit.sample.csv") == [row for row in events if row in lowest]
    page = " ".join((tmp_path / "report.html").read_text().split())
    assert "Events: <b>10</b>; file entries: <b>6</b>" in page
    assert "dated by their import" in page and "File entries are not drawn" in page


@pytest.mark.parametrize("name", REPORTED)
def test_rust_differs_only_by_its_derived_columns(name: str, tmp_path: Path) -> None:
    run_rust(name, f"--report={tmp_path}", *SAMPLE)
    report, expected = json.loads((tmp_path / "report.json").read_text()), REPORTS[name]["json"]
    if name == "population":
        row = rows_of(tmp_path / "1-audit.csv")[1]
        derived = [value for column, value in row.items() if column.startswith("derived")]
        assert derived == ["u0", "login", "ok", "", "success", "crm", "192.0.2.1"]
    own = {key: report[key] for key in ("program", "checkedAt", "outputs")}
    assert report == expected | own | {"hasDerivedFields": True}


@pytest.mark.parametrize("check", [run, run_rust])
def test_wrong_use_writes_nothing_and_keeps_an_earlier_report(check, tmp_path: Path) -> None:
    out = f"--report={tmp_path}/out"
    samples = "--sample=5", "--seed=1", "--sample=0 --seed=1", "--sample-events-only"
    for flags in (*samples, "--format=jsonl"):
        assert check("witnesses", out, *flags.split())[0] in (1, 2)
    assert "outside" in check("witnesses", out, f"--entries={tmp_path}/out/entries")[1]
    assert not list(tmp_path.iterdir())
    assert check("witnesses", out)[0] == 0
    assert "not empty" in check("idle-copy", out)[1]
    assert json.loads((tmp_path / "out/report.json").read_text())["verdict"] == "witnessed"


@pytest.mark.parametrize("check", [run, run_rust])
def test_entries_can_be_exact_and_their_fragments_are_named(check, tmp_path: Path) -> None:
    code, text = check("population", f"--entries={tmp_path}", "--format=csv-exact")
    assert code == 0 and "2 rows are of kind" in text
    assert "=1+1" in [row["data"] for row in rows_of(tmp_path / "1-audit.csv")]


@pytest.mark.parametrize("check", [run, run_rust])
def test_existing_directory_is_filled_and_never_replaced(check, tmp_path: Path) -> None:
    """A mount point cannot be removed, and a new file system has `lost+found`."""
    volume = tmp_path / "volume"
    (volume / "lost+found").mkdir(parents=True)
    volume.chmod(0o750)
    before, parent = volume.stat(), tmp_path.stat()
    assert check("witnesses", f"--report={volume}")[0] == 0
    assert (volume.stat().st_ino, volume.stat().st_mode) == (before.st_ino, before.st_mode)
    assert tmp_path.stat().st_mtime_ns == parent.st_mtime_ns
    names = {"lost+found", "1-audit.csv", "report.json", "report.html", "SHA256SUMS"}
    assert {file.name for file in volume.iterdir()} == names


@pytest.mark.parametrize("check", [run, run_rust])
@pytest.mark.parametrize("name", ["witnesses", "conflict-in-one"])
def test_failure_to_write_has_the_exit_code_of_no_verdict(check, name: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    for target in (tmp_path / "file" / "out", tmp_path / "file", tmp_path):
        assert check(name, f"--report={target}")[0] == 4
    assert check("witnesses", f"--entries={tmp_path}/file")[0] == 4


def test_reports_have_the_silences_and_call_no_row_without_content_complete() -> None:
    [topic] = REPORTS["test-event-late"]["json"]["topics"]
    silence = {"from": "2026-03-01T00:15:00.000Z", "to": "2026-03-01T00:30:00.000Z"}
    assert topic["standstill"] == silence | {"length": "15 min"}
    assert topic["silences"] == [topic["standstill"] | {"name": '"billing"'}]
    wording = json.loads(asset("wording.json"))
    for name, expected in [
        ("digests-only", wording["partial"]),
        ("population", wording["partial"]),
        ("no-orders", wording["verdicts"]["witnessed"]),
    ]:
        report = REPORTS[name]["json"]
        assert (report["title"], report["warnings"]) == (expected["title"], 0)


@pytest.mark.parametrize("check", [run, run_rust])
def test_order_is_a_readable_row(check, tmp_path: Path) -> None:
    assert check("erased-in-the-period", f"--entries={tmp_path}")[0] == 3
    [row] = rows_of(tmp_path / "2-creto.erasure.csv")
    targets = '"audit" 2-1..2-1 1-0..2-0'
    assert json.loads(row["attributes"]) == {"verb": "hide", "reason": "secret", "targets": targets}
