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
from owners import History

HISTORIES = int(os.environ.get("CRETO_HISTORIES", "100"))
SEED = int(os.environ.get("CRETO_SEED", "0"))
# These histories reach every verdict, whatever the other seeds do.
EACH_VERDICT = range(10)
# Rare histories: only the rule for a head that is dated before the period exposes their owners.
BACKDATED = (189, 515, 519, 733)
Outcome = tuple[History, Path, str, list]


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory: pytest.TempPathFactory) -> list[Outcome]:
    """For each seed: the history, its directory, Python's report or conflict, and the audits."""
    found, root = [], tmp_path_factory.mktemp("histories")
    for seed in sorted({*range(SEED, SEED + HISTORIES), *EACH_VERDICT, *BACKDATED}):
        history, directory = History(seed), root / str(seed)
        history.write(directory)
        try:
            result = audit_bundle(directory, directory / "bundle.zip")
            found.append((history, directory, result.report, result.audits))
        except Conflict as conflict:
            found.append((history, directory, str(conflict), []))
    return found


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
def test_rust_agrees(outcomes) -> None:
    for _, directory, report, audits in outcomes:
        command = [os.environ["CRETO_CLI"], "audit", "check", directory, directory / "bundle.zip"]
        result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        if audits:
            code = 0 if audits[0].verdict == "witnessed" else 3
            assert (result.returncode, result.stdout) == (code, f"{report}\n"), directory
        else:
            assert result.returncode == 1 and report in result.stderr, directory


@pytest.mark.skipif("CRETO_JS" not in os.environ, reason="CRETO_JS names the JavaScript client")
def test_javascript_agrees(outcomes) -> None:
    command = ["node", f"{os.environ['CRETO_JS']}/test/bundles.js"]
    directories = "\n".join(str(directory) for _, directory, *_ in outcomes)
    output = subprocess.check_output(command, input=directories, text=True, timeout=60 + HISTORIES)
    for (_, directory, report, _), line in zip(outcomes, output.splitlines(), strict=True):
        assert json.loads(line) == report, directory
