"""Audits of seeded histories against a model.

`CRETO_SEED` is the first seed, and `CRETO_HISTORIES` their number.
"""

import json
import os
import subprocess
from collections import Counter
from pathlib import Path

import pytest
from cretoai import Conflict, audit_bundle
from cretoai.bundle import UNSPANNED
from forger import at
from handlers import MOVES as HANDLINGS
from handlers import Handling
from owners import DELAY, History
from schemes import MOVES, Scheme

HISTORIES = int(os.environ.get("CRETO_HISTORIES", "100"))
SEED = int(os.environ.get("CRETO_SEED", "0"))
# These histories reach every verdict, whatever the other seeds do.
EACH_VERDICT = range(10)
# Rare histories: only the rule for a head that is dated before the period exposes their owners.
BACKDATED = (189, 515, 519, 733)
Outcome = tuple[History | Scheme | Handling, Path, str, list]


def audit_all(
    root: Path, kind: type[History | Scheme | Handling], seeds: set[int]
) -> list[Outcome]:
    """For each seed: the history, its directory, Python's report or conflict, and the audits."""
    found = []
    for seed in sorted(seeds):
        history, directory = kind(seed), root / str(seed)
        history.write(directory)
        try:
            result = audit_bundle(directory, directory / "bundle.zip", allow_erased=True)
            found.append((history, directory, result.report, result.audits))
        except Conflict as conflict:
            found.append((history, directory, str(conflict), []))
    return found


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory: pytest.TempPathFactory) -> list[Outcome]:
    seeds = {*range(SEED, SEED + HISTORIES), *EACH_VERDICT, *BACKDATED}
    return audit_all(tmp_path_factory.mktemp("histories"), History, seeds)


@pytest.fixture(scope="module")
def schemes(tmp_path_factory: pytest.TempPathFactory) -> list[Outcome]:
    seeds = {*range(SEED, SEED + HISTORIES // 4), *range(4 * len(MOVES))}
    return audit_all(tmp_path_factory.mktemp("schemes"), Scheme, seeds)


@pytest.fixture(scope="module")
def handlings(tmp_path_factory: pytest.TempPathFactory) -> list[Outcome]:
    seeds = {*range(SEED, SEED + HISTORIES // 5), *range(len(HANDLINGS))}
    return audit_all(tmp_path_factory.mktemp("handlings"), Handling, seeds)


def test_content_that_is_missing_without_consent_is_graver_than_erased(handlings) -> None:
    for handling, directory, report, audits in handlings:
        assert audits[0].verdict == handling.expected(), f"{directory}: {report}"


@pytest.mark.parametrize("move", [move for move in MOVES if move != "lost log"])
def test_owner_who_hides_a_record_that_was_seen_fails_the_check(schemes, move) -> None:
    cheats = [outcome for outcome in schemes if outcome[0].move == move and outcome[0].omitted()]
    assert cheats
    for scheme, directory, report, audits in cheats:
        assert not (audits and audits[0].is_complete), f"{directory}: {report}"
        # A withheld log changes only the exit code while a monitor covers the period.
        if not {"policy", "0.anchors"} <= set(scheme.files):
            assert not audits or audits[0].verdict != "witnessed", f"{directory}: {report}"


def test_lost_log_costs_only_the_unmonitored_time_until_the_auditor_was_told(schemes) -> None:
    for scheme, directory, report, audits in (found for found in schemes if found[0].is_honest):
        assert bool(audits[0].gaps) != ("0.anchors" in scheme.files), f"{directory}: {report}"
        first, last = scheme.split - DELAY - scheme.interval, scheme.told + scheme.interval
        for kind, from_ms, to_ms in audits[0].gaps:
            assert kind == "unwitnessed" and at(first) <= from_ms < to_ms <= at(last), directory


def test_extract_without_a_record_that_was_seen_to_appear_is_not_witnessed(outcomes) -> None:
    verdicts = Counter()
    for history, directory, report, audits in outcomes:
        if history.omitted():
            verdicts[audits[0].verdict if audits else "conflict"] += 1
            assert "witnessed" not in verdicts, f"{directory}: {report}"
    assert {"conflict", "late", "unwitnessed"} <= set(verdicts)


def test_honest_owner_has_gaps_only_for_restores_and_where_nobody_watched(outcomes) -> None:
    witnessed = 0
    for history, directory, report, audits in (it for it in outcomes if it[0].is_honest):
        assert audits, f"{directory}: {report}"
        expected = [UNSPANNED] * history.is_log_unclosed()
        warnings = [text for text in audits[0].warnings if audits[0].entries or "empty" not in text]
        assert warnings == expected, f"{directory}: {report}"
        witnessed += not audits[0].gaps
        for kind, *interval in audits[0].gaps:
            is_unwatched = kind == "unwitnessed" and history.is_unwatched(*interval)
            assert history.is_restored or is_unwatched, f"{directory}: {report}"
    assert witnessed > HISTORIES / 4


@pytest.mark.skipif("CRETO_CLI" not in os.environ, reason="CRETO_CLI names the program cretoai")
def test_rust_agrees(outcomes, schemes, handlings) -> None:
    for _, directory, report, audits in outcomes + schemes + handlings:
        command = [os.environ["CRETO_CLI"], "audit", "check", directory, directory / "bundle.zip"]
        result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        if audits:
            code = 0 if audits[0].is_complete else 3
            assert (result.returncode, result.stdout) == (code, f"{report}\n"), directory
        else:
            assert result.returncode == 1 and report in result.stderr, directory


@pytest.mark.skipif("CRETO_JS" not in os.environ, reason="CRETO_JS names the JavaScript client")
def test_javascript_agrees(outcomes, schemes, handlings) -> None:
    outcomes = outcomes + schemes + handlings
    command = ["node", f"{os.environ['CRETO_JS']}/test/bundles.js"]
    directories = "\n".join(str(directory) for _, directory, *_ in outcomes)
    output = subprocess.check_output(command, input=directories, text=True, timeout=60 + HISTORIES)
    for (_, directory, report, _), line in zip(outcomes, output.splitlines(), strict=True):
        assert json.loads(line) == report, directory
