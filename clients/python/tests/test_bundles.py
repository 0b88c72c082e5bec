"""`python -m cretoai audit check` on the bundles that the verifiers of all languages share."""

import io
import json
import shutil
from bisect import bisect_right
from operator import itemgetter
from pathlib import Path

import pytest
from builder import Chain
from cretoai import InvalidReceipt, audit_bundle
from forger import Fork, at, bundle, monitored
from write_bundles import BUNDLES, SETTINGS, run

INDEX = json.loads((BUNDLES / "index.json").read_text())


@pytest.mark.parametrize("name", INDEX)
def test_shared_bundle_has_the_expected_result(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(BUNDLES)
    case, (code, text) = INDEX[name], run(name)
    assert code == case["code"]
    if "refuses" in case:
        assert case["refuses"] in text and text.startswith(case["headline"])
    else:
        assert text.splitlines() == case["says"]
        assert json.loads(run(name, "-ojson")[1]) == case["json"]


def test_check_needs_witnessed_anchors_that_span_the_period_with_or_without_strict(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(BUNDLES)
    codes = {"witnesses": 0, "monitors-in-turn": 0, "policy-without-anchors": 3, "log-cut": 3}
    codes |= {"origins-overlap": 0, "origin-undated": 3, "test-event-late": 3}
    codes |= {"test-event-early": 3}
    for flags in ([], ["--strict"]):
        assert {name: run(name, *flags)[0] for name in codes} == codes


def test_agreed_period_fills_the_open_ends_of_a_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(BUNDLES)
    code, text = run("open-period", "--since=2026-03-01T00:10", "--until=2026-03-01T01:00")
    assert code == 0 and "the owner chose" not in text
    code, text = run("open-end", "--until=2026-03-02")
    assert code == 1 and text.startswith("This file is not for the agreed topic and period")
    assert "differs from the directory's" in run("open-end", "--since=2026-03-01")[1]


def test_workpapers_and_entries_are_for_their_owner_alone(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(BUNDLES)
    assert run("witnesses", f"--report={tmp_path}/report", f"--entries={tmp_path}/entries")[0] == 0
    modes = [path.stat().st_mode & 0o777 for path in tmp_path.rglob("*")]
    assert sorted(modes) == [0o600] * 5 + [0o700] * 2


@pytest.mark.parametrize("file", ["audit.json", "genesis", "policy", "a.anchors"])
def test_damaged_directory_is_not_blamed_on_the_bundle(
    file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.copytree(BUNDLES / "monitor-fills-outage", "own")
    shutil.copy(BUNDLES / "monitor-fills-outage.zip", "own.zip")
    Path("own", file).write_text("damaged\n")
    code, text = run("own")
    assert code == 1 and "cannot use the directory" in text and file in text
    assert "own.zip" not in text and "a file on your side" in text.splitlines()[0]


def test_unpacked_bundle_is_refused_with_advice() -> None:
    with pytest.raises(InvalidReceipt, match="name the ZIP file itself"):
        audit_bundle(BUNDLES / "witnesses", BUNDLES / "witnesses")


def test_honest_year_with_monitors_that_fail_in_turn_is_witnessed(tmp_path: Path) -> None:
    day, year = 1440, 365 * 1440
    fork = Fork(Chain(name="payments", created_ms=at(-year - day))).add(-year - 600)
    heads = [(-year - 600, fork.newest())]
    # Three events in office hours, and an empty record after each.
    for minute in [*(t for t in range(-year, 0, 180) if 540 <= t % day < 1080), 1]:
        fork = fork.rotate() if minute == -100 * day + 540 else fork
        fork = fork.add(minute, b"event")
        heads.append((minute, fork.newest()))
        fork = fork.idle(minute) if minute < 0 else fork
    for turn in range(2):
        polls = (t for t in range(-year - 10, 30, 10) if t // (7 * day) % 2 == turn)
        seen = ((t, heads[bisect_right(heads, t, key=itemgetter(0)) - 1][1]) for t in polls)
        (tmp_path / f"{turn}.anchors").write_text(monitored(seen))
    period = {"sinceMs": at(-year), "untilMs": at(0), "maxDelayMs": 900_000}
    (tmp_path / "audit.json").write_text(json.dumps(SETTINGS | period))
    (tmp_path / "genesis").write_bytes(fork.chain.genesis)
    result = audit_bundle(tmp_path, io.BytesIO(bundle({"1.extract": fork.file(-year, 0)})))
    [audit] = result.audits
    assert (result.verdict, result.notes, audit.warnings) == ("witnessed", [], [])
    assert (audit.witnessed_entries, audit.extract.receipt.epoch) == (1095, 1)
