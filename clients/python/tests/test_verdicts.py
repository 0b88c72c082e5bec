"""Seeded ledgers go through incidents, and all verifiers must judge them alike.

The auditor has only the first genesis and a monitor. Each period is handed over as a bundle and as
a single extract. `CRETO_CLI` and `CRETO_JS` add the verifiers in Rust and JavaScript, and
`CRETO_SEED` changes the run.
"""

import json
import os
import subprocess
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from random import Random

import pytest
from builder import Chain
from cretoai.__main__ import main
from forger import Fork, at, bundle, monitored
from write_audits import event
from write_bundles import SETTINGS

CLI, JS = os.environ.get("CRETO_CLI"), os.environ.get("CRETO_JS")
FIRST_SEED = int(os.environ.get("CRETO_SEED", "0"))
EXPECTED = {
    "none": ("witnessed", 0),
    "rollback": ("conflict", 1),
    "restore": ("lost", 3),
    "lost tail": ("lost", 3),
    "late monitor": ("unwitnessed", 3),
    "monitor after the period": ("unwitnessed", 3),
    "no monitor": ("unanchored", 3),
}
SINCE = 10


class Story:
    """A ledger and its monitor, minute by minute."""

    def __init__(self, incident, seed):
        self.draw = Random(f"{incident} {seed}")
        self.first = self.ledger = Fork(Chain(name="payments", created_ms=at(0))).add(1)
        self.minute, self.seen = 1, []
        self.interval = self.draw.randint(1, 5)
        # This period is shorter than the maximum delay, which would excuse a late start.
        is_short = incident == "monitor after the period"
        self.until = SINCE + (self.draw.randint(2, 9) if is_short else self.draw.randint(50, 70))
        self.first_poll = {
            "late monitor": SINCE + self.draw.randint(16, 30),
            "monitor after the period": self.until + 1,
            "no monitor": 10**6,
        }.get(incident, 2)

        if incident in ("rollback", "restore", "lost tail"):
            self.run_until(self.draw.randint(SINCE + 5, SINCE + 25))
            self.suffer(incident)
        self.run_until(self.until)
        self.log()
        self.poll()

    def log(self):
        self.minute += 1
        self.ledger = self.ledger.add(self.minute - 0.5, event(f"event {self.draw.random()}"))

    def poll(self):
        if self.minute >= self.first_poll:
            self.seen.append((self.minute, self.ledger.newest()))

    def run_until(self, minute):
        while self.minute < minute:
            if self.draw.random() < 0.3:
                self.log()
            else:
                self.minute += 1
            if self.minute % self.interval == 0:
                self.poll()

    def suffer(self, incident):
        copy = self.ledger
        self.last_kept = copy.records[-1].sequence
        if incident != "restore":
            for _ in range(self.draw.randint(1, 3)):
                self.log()
            self.poll()
        self.last_seen = self.ledger.records[-1].sequence
        self.ledger = copy if incident == "rollback" else copy.restore(self.minute)
        self.log()

    def hand_over(self):
        """Writes the auditor's directory, the bundle, and the extract with the file beside it."""
        period = {"sinceMs": at(SINCE), "untilMs": at(self.until), "maxDelayMs": 900_000}
        Path("own").mkdir()
        Path("own/audit.json").write_text(json.dumps(SETTINGS | period))
        Path("own/genesis").write_bytes(self.first.chain.genesis)
        if self.seen:
            Path("own/monitor.anchors").write_text(monitored(self.seen))

        files = {"audit.extract": self.ledger.file(SINCE, self.until)}
        if self.ledger.older:
            files["audit.extract.genesis"] = self.ledger.chain.genesis
        for name, content in files.items():
            Path(name).write_bytes(content)
        Path("audit.zip").write_bytes(bundle(files))


def commands(is_monitored):
    anchors = ["--anchors=own/monitor.anchors"] if is_monitored else []
    return {
        "bundle": ["audit", "check", "own", "audit.zip"],
        "extract": ["verify", "audit.extract", "--genesis=own/genesis", "--home=home", *anchors],
    }


def in_python(arguments):
    with redirect_stdout(StringIO()) as output:
        code = main(arguments)
    return code, output.getvalue()


def results(form, arguments):
    """The verdict, the exit code and the report of each verifier."""
    code, statement = in_python([*arguments, "-ojson"])
    found = {"Python": (json.loads(statement)["verdict"], code, in_python(arguments)[1])}
    options = {"capture_output": True, "text": True, "timeout": 60}
    if CLI:
        statement = subprocess.run([CLI, *arguments, "-ojson"], check=False, **options).stdout
        done = subprocess.run([CLI, *arguments], check=False, **options)
        found["Rust"] = json.loads(statement)["verdict"], done.returncode, done.stdout
    if JS:
        done = subprocess.run(["node", f"{JS}/test/verdicts.js", form], check=False, **options)
        verdict, report = json.loads(done.stdout)
        found["JavaScript"] = verdict, done.returncode, report
    return found


@pytest.mark.parametrize("seed", [FIRST_SEED, FIRST_SEED + 1])
@pytest.mark.parametrize("incident", EXPECTED)
def test_all_verifiers_give_one_verdict_and_exit_code(incident, seed, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    story = Story(incident, seed)
    story.hand_over()
    for form, arguments in commands(bool(story.seen)).items():
        found = results(form, arguments)
        report = found["Python"][2]
        assert found == dict.fromkeys(found, (*EXPECTED[incident], report)), form

        if incident in ("restore", "lost tail"):
            [tail] = (line for line in report.splitlines() if line.startswith("lost tail: "))
            assert f"after record {story.last_kept}" in tail
            assert (f"reach record {story.last_seen}," in tail) == (incident == "lost tail")
        if incident == "monitor after the period":
            assert ", after the period; longest pause" in report
            assert "next: anchors cannot be made afterwards" in report
