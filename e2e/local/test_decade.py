"""The ledger of production.yaml lives for ten years, and needs no care beyond the planned changes.

A step of the clock stands for a day: each has events, a scheduled backup and a round of expiry.
CRETO_STEP_DAYS=1 takes real days, and then scales nothing.
"""

import os
import re
from collections import Counter
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest
from aging import AgingLedger
from conftest import BINARIES
from harness import wait_for

pytestmark = pytest.mark.decade

HOUR, DAY, YEAR = 3600, 86_400, 365 * 86_400
STEP_DAYS = int(os.environ.get("CRETO_STEP_DAYS", "122"))
STEP = STEP_DAYS * DAY
MAX_AGE_DAYS = 4 * 365
# The archiver moves the cutoff after each six hours of running time.
EXPIRY_INTERVAL = 7 * HOUR
# Nodes prune 256 records at a time, so they must get that many well within the age.
REQUESTS_PER_STEP = min(STEP_DAYS, 16)

MAX_OBJECTS_PER_STEP, MAX_REQUESTS_PER_STEP = 8, 1500
MARK = r"event(\d+)x"

SETTINGS = {
    "replicas": 4,
    "api.intake.topics.0.lingerMs": 0,
    "+storage.records.maxAgeHours": 720,
    "+backup.records": {"maxAgeDays": MAX_AGE_DAYS, "expireAncestors": True},
}
if STEP_DAYS == 1:
    # These are the defaults.
    SCALE, BACKUPS, TRASH_DELAY = {}, 7, 7
else:
    BACKUPS, TRASH_DELAY = 2, 3 * STEP_DAYS - 2
    SCALE = {
        "+backup.retention": {"count": BACKUPS},
        "+backup.env": [{"name": "CRETO_TRASH_DELAY", "value": f"{TRASH_DELAY}d"}],
    }
# The sum in docs/how-to/expire-records.md, with a step in the place of each of its days.
LATEST_DAY = (MAX_AGE_DAYS + TRASH_DELAY) * DAY + (BACKUPS + 4) * STEP


@dataclass
class Step:
    start: float
    end: float
    events: range
    sequence: int
    genesis: str


def date(seconds):
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")


def seconds_of(text):
    return datetime.fromisoformat(text).timestamp()


def mark(number):
    return f"event{number}x"


def numbers_in(lines):
    return [int(found[1]) for line in lines.splitlines() if (found := re.search(MARK, line))]


class Decade:
    def __init__(self, ledger):
        self.ledger, self.clock = ledger, ledger.clock
        self.steps, self.hidden, self.held = [], None, None
        self.began, self.skipped = self.clock.now(), 0
        self.repeated = set()
        """The events whose request was sent again. Delivery is at least once."""

    def skip(self, seconds):
        """Lets the work in progress end first, because a step times out its requests."""
        counts = []

        def is_quiet():
            counts.append(self.ledger.bucket.requests.total())
            return len(counts) > 2 and counts[-1] == counts[-3]

        wait_for("a quiet bucket", is_quiet)
        self.skipped += seconds
        self.clock.advance(seconds)

    def live_a_step(self):
        self.skip(STEP - EXPIRY_INTERVAL)
        first = self.steps[-1].events.stop if self.steps else 0
        start, events = self.clock.now(), range(first, first + 2 * REQUESTS_PER_STEP)
        for pair in zip(events[::2], events[1::2], strict=True):
            if self.ledger.ship([{"mark": mark(number)} for number in pair]) > 1:
                self.repeated.update(pair)
        sequence = max(self.ledger.status(node).get("sequence", 0) for node in self.ledger.nodes)
        genesis = str(self.ledger.chain / "genesis")
        self.steps.append(Step(start, self.clock.now(), events, sequence, genesis))
        self.hurry_until("the archiver", self.is_archived)
        self.skip(EXPIRY_INTERVAL)
        self.hurry_until("the archiver", self.is_archived)
        verified = self.ledger.back_up()
        troubles = [verified.get(name) for name in ("warning", "missingRecords", "rereadOverdue")]
        assert not any(troubles) and verified["pruned"].keys() <= {"backups", "objects"}, verified
        self.await_health()

    def hurry_until(self, what, condition):
        """Waits with a faster clock, but only at first: on a busy host, requests would time out."""
        nudges = iter([1] * 60)

        def holds():
            if condition():
                return True
            self.clock.advance(next(nudges, 0))
            return False

        wait_for(what, holds)

    def is_archived(self):
        status = self.ledger.status("archiver")
        is_current = status.get("lagSeconds") in range(60)
        return is_current and (status["sequence"] or 0) >= self.steps[-1].sequence

    def cutoff(self):
        found = (re.search(r"/cutoffs/(\d+)", key) for key in self.ledger.bucket.keys())
        return max((int(it[1]) for it in found if it), default=0)

    def complaints(self):
        """Returns all that is unhealthy, warns, or has yet to happen in this step."""
        ledger, now = self.ledger, self.clock.now()
        found = [
            f"{pod} has ended" for pod, it in ledger.processes.items() if it.poll() is not None
        ]
        archiver, anchors = ledger.status("archiver"), ledger.status("archiver", "status/anchors")
        statuses = {pod: ledger.status(pod) for pod in (*ledger.nodes, *ledger.readers)}
        for pod, status in {**statuses, "archiver": archiver, "anchors": anchors}.items():
            texts = [status.get(name) for name in ("error", "warning", "problems")]
            texts += [status.get("waitingFor")] if pod in ledger.readers else []
            # The status must say that a hold stops expiry, and may say nothing else.
            texts = [it for it in texts if it and not (self.held and is_about_hold(it))]
            found += [f"{pod}: {text}" for text in texts or ([] if status else ["no status"])]
        if (anchors.get("witnessedAt") or 0) < self.steps[-1].end - 1:
            found.append("the witness has not cosigned")
        until = archiver.get("trash", {}).get("until")
        if until and seconds_of(until) < now - 1.5 * DAY:
            found.append(f"the trash has records that were due at {until}")
        # A step's events may share an object with the next records, and one old object stays.
        old = [step for step in self.steps if step.end < now - MAX_AGE_DAYS * DAY - 3 * STEP]
        if old and not self.held and self.cutoff() < old[-1].sequence:
            found.append(f"the cutoff is before record {old[-1].sequence}")
        return found

    def blames_a_node(self):
        """A node looks slow to a merge during which the clock has taken a step."""
        return "slow node" in (self.ledger.status("archiver").get("error") or "")

    def await_health(self):
        self.ledger.await_ready(*self.ledger.nodes, *self.ledger.services)
        for attempt in range(3):
            # The blame stays until the next merge ends, and a further step would fail that too.
            def is_decided(is_first=attempt == 0):
                return not self.complaints() or (is_first and self.blames_a_node())

            with suppress(TimeoutError):
                self.hurry_until("health", is_decided)
            if not self.complaints():
                return
            if self.ledger.status("archiver").get("problems") and not self.blames_a_node():
                break
            # A step of the clock may still have timed out a request. Only the next day's merge
            # clears the warning about that, and it needs a new record.
            self.skip(DAY + HOUR)
            self.ledger.ship([{"filler": self.clock.now()}])
        assert not self.complaints(), f"on day {(self.clock.now() - self.began) / DAY:.0f}"

    def hide_an_entry(self):
        self.hidden = self.steps[-1].events[0]
        self.ledger.hide(mark(self.hidden))

    def hold(self):
        self.held = self.ledger.run_on_bucket("hold", "latest")["id"]

    def release(self):
        self.ledger.run_on_bucket("release", self.held)
        self.held = None

    def served_events(self):
        search = "--output=json", "search", "--topic=audit"
        found = self.ledger.run("cretoai", *search, env=self.ledger.as_auditor())
        return Counter(numbers_in(found))

    def audit(self, step):
        """Makes and verifies an extract for the period of one step's events, with its dates."""
        file, period = f"{step.events[0]}.extract", (date(step.start - 60), date(step.end + HOUR))
        flags = "--topic=audit", f"--since={period[0]}", f"--until={period[1]}", f"--file={file}"
        self.ledger.run("cretoai", "extract", *flags, env=self.ledger.as_auditor())
        flags = f"--genesis={step.genesis}", f"--entries={file}.jsonl"
        env = {"CRETO_HOME": f"homes/{file}"}
        report = self.ledger.attempt("cretoai", "verify", file, "--unanchored", *flags, env=env)
        assert report.returncode == 0, (period, report.stdout, report.stderr)
        entries = (self.ledger.directory / f"{file}.jsonl").read_text()
        assert set(numbers_in(entries)) == set(step.events)


def is_about_hold(text):
    return isinstance(text, str) and all(re.search("held|hold", it) for it in text.split("; "))


def changes(decade):
    """The planned changes, each with the year in which it happens."""
    ledger = decade.ledger
    rotations = [(year + 0.5, f"node-{year % 4}") for year in range(10)]
    planned = [(year, lambda node=node: ledger.rotate(node)) for year, node in rotations]
    planned += [(2.2, ledger.change_backup_key), (3.2, ledger.add_validator)]
    planned += [(5.2, decade.hold), (5.8, decade.release), (6.2, decade.hide_an_entry)]
    planned += [(7.2, ledger.restore), (8.2, ledger.change_backup_key)]
    return sorted(planned, key=lambda change: change[0])


def test_ledger_keeps_its_promises_for_ten_years(tmp_path):
    with ExitStack() as stack:
        ledger = AgingLedger(stack, tmp_path, BINARIES, SETTINGS | SCALE)
        ledger.start()
        decade = Decade(ledger)
        planned = changes(decade)
        while decade.clock.now() < decade.began + 10 * YEAR:
            decade.live_a_step()
            while planned and decade.clock.now() >= decade.began + planned[0][0] * YEAR:
                planned.pop(0)[1]()
        assert not planned
        now, steps = decade.clock.now(), decade.steps
        kept = [step for step in steps if step.start > now - MAX_AGE_DAYS * DAY]

        served = decade.served_events()
        assert {number for number in served if served[number] > 1} <= decade.repeated
        assert decade.hidden in range(kept[0].events.start, kept[-1].events.stop)
        wanted = {number for step in kept for number in step.events} - {decade.hidden}
        assert wanted <= served.keys() and decade.hidden not in served

        last_overdue = [step for step in steps if step.end < now - LATEST_DAY][-1]
        assert min(served) >= last_overdue.events.stop
        oldest = ledger.status("archiver")["oldestRecord"]
        assert seconds_of(oldest["time"]) > last_overdue.end and "keptBy" not in oldest, oldest
        # The status is only the archiver's word, so no temporary object may be that old either.
        for key, stored in list(ledger.bucket.objects.items()):
            if re.search("/(continuous/|summaries/|trash/)", key):
                assert stored.modified > last_overdue.end, key
        assert all(ledger.status(it)["first"] > last_overdue.sequence for it in ledger.nodes)

        # A hidden entry fails the check, so its step stands for no year.
        provable = (step for step in kept if decade.hidden not in step.events)
        years = {(step.start - decade.began) // YEAR: step for step in provable}
        assert len(years) >= MAX_AGE_DAYS // 365
        for step in years.values():
            decade.audit(step)

        assert not ledger.run_on_bucket("check").get("problems")
        # The witnessed log never expires. All else is bounded by the steps that are kept.
        objects = [key for key in ledger.bucket.keys() if not key.startswith("anchors/")]
        kinds = Counter(key.split("/")[1] for key in objects)
        assert len(objects) <= 100 + MAX_OBJECTS_PER_STEP * LATEST_DAY / STEP, kinds
        # Polls go on while the test waits, so a busy host adds some for each second.
        limit = MAX_REQUESTS_PER_STEP * len(steps) + 10 * (now - decade.began - decade.skipped)
        assert ledger.bucket.requests.total() <= limit, ledger.bucket.requests
