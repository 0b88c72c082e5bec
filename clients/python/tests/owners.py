"""Seeded histories of a ledger's owner and its observers, and a model of what an audit must find.

The model knows which records each observer saw, and when. It shares no rule with the verifiers.
Times are minutes.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import combinations, pairwise
from pathlib import Path
from random import Random

from builder import Chain
from forger import LOG, Anchor, Fork, Signer, at, bundle, line, monitored, tree_hash

START, END, LAST = 30, 80, 110
DELAY, SKEW, MARGIN = 10, 1, 16
CHAIN = Chain(name="payments", created_ms=at(-3000))
WITNESSES = [Signer(f"w{nth}.example", 4) for nth in range(3)]
POLICY = "".join(f"witness w{nth} {signer.text}\n" for nth, signer in enumerate(WITNESSES))
POLICY = f"log {LOG.text}\n{POLICY}group most 2 w0 w1 w2\nquorum most\n"


def records(fork: Fork) -> dict[bytes, int]:
    """The chain hashes and times of a history's records with payloads."""
    own = {fork.chain_hash(record): record.time_ms for record in fork.records if record.payloads}
    return (records(fork.older) if fork.older else {}) | own


def newest_ms(fork: Fork) -> int:
    if fork.records:
        return fork.records[-1].time_ms
    return newest_ms(fork.older) if fork.older else at(-3000)


def append(fork: Fork, minute: float, *events: bytes, is_empty: bool = False) -> Fork:
    """Chain time follows the owner's clock, but never goes back."""
    minute = max(minute, (newest_ms(fork) + 1 - at(0)) / 60_000)
    return fork.idle(minute) if is_empty else fork.add(minute, *events)


@dataclass
class Observer:
    interval: int
    outage: range
    offset: float = 0
    seen: list[tuple[float, Fork]] = field(default_factory=list)

    def first_seen(self) -> dict[bytes, tuple[float | None, float]]:
        """For each record, the sighting before the first one that had it, and that one."""
        found: dict[bytes, tuple[float | None, float]] = {}
        previous, known = None, None
        for minute, fork in self.seen:
            if fork is not known:
                found = dict.fromkeys(records(fork), (previous, minute)) | found
            previous, known = minute, fork
        return found

    def overdue(self) -> set[bytes]:
        """The heads that were still absent more than the delay after their dates."""
        first, heads = self.first_seen(), ((minute, fork.newest()) for minute, fork in self.seen)
        return {
            key
            for minute, (_, _, key, time) in heads
            if key in first and first[key][1] == minute and time < at(START - DELAY - 5)
        }


class History:
    """An honest owner for an even seed. Otherwise it controls validators, clocks and files."""

    def __init__(self, seed: int) -> None:
        self.dice = dice = Random(seed)
        self.is_honest, self.is_restored = seed % 2 == 0, False
        monitors, has_log = dice.choice([(1, False), (2, False), (0, True), (1, True), (2, True)])
        self.monitors = [self._observer() for _ in range(monitors)]
        self.witnesses = [self._observer() for _ in range(3 * has_log)]
        self.log: list[tuple[float, Fork]] = []
        self.leaves = slice(0, None)
        self._run()

    def _observer(self) -> Observer:
        dice, begin = self.dice, self.dice.randrange(-20, LAST)
        outage = range(begin, begin + dice.choice([0, 0, 0, 4, 15, 60]))
        return Observer(dice.randint(1, 4), outage, dice.uniform(-0.4, 0.4) * self.is_honest)

    def _run(self) -> None:
        dice, fork, offset = self.dice, Fork(CHAIN), 0.0
        rate, tricks = dice.choice([0, 0.02, 0.1, 0.5]), dice.choice([0.02, 0.05])
        if not self.is_honest:
            offset, rate = dice.choice([0, 0, -1440, -25]), rate or 0.05
        if dice.random() < 0.8:
            fork = append(fork, -2000, b"old")
        # `views` has the other histories that single observers are shown.
        copies, views = [fork], dict[int, Fork]()
        for minute in range(LAST):
            for _ in range(dice.choice([1, 1, 3]) * (dice.random() < rate)):
                fork = append(fork, minute + offset, *[b"%d" % minute] * dice.randrange(2))
                for _ in range(dice.randrange(3)):
                    fork = append(fork, minute + offset, is_empty=True)
                copies.append(fork)
            if fork.records and len(fork.steps) == 1 and not fork.older and dice.random() < 0.01:
                fork = fork.rotate()
            if dice.random() < 0.002 and minute < END - 5 and not fork.older:
                kept = dice.choice([*copies, fork][-3:])
                if kept.records and not kept.older and len(kept.steps) == 1:
                    created = max(minute + offset, (newest_ms(kept) + 1 - at(0)) / 60_000)
                    fork, self.is_restored = kept.restore(created), True
            if not self.is_honest and dice.random() < tricks:
                match dice.randrange(4):
                    case 0:
                        offset = dice.choice([0, 0, -1440, -25, -8, 3, 8, 25, 60])
                    case 1:
                        fork = dice.choice(copies)
                    case 2:
                        dated = minute + dice.choice([0, -1440, 60])
                        views[dice.randrange(3)] = append(dice.choice(copies), dated, b"hidden")
                    case _:
                        views.clear()
            self._poll(minute, fork, views)
            if minute == END + 2:
                fork = append(fork, minute + offset)
            if minute == END + MARGIN:
                self.handed = fork
        if not self.is_honest:
            self._cheat(copies)

    def _poll(self, minute: int, fork: Fork, views: dict[int, Fork]) -> None:
        self.log.append((minute + 0.5, views.get(2, fork)))
        for nth, observer in enumerate(self.monitors + self.witnesses):
            if minute % observer.interval == 0 and minute not in observer.outage:
                shown = views.get(nth, fork) if nth < len(self.monitors) else self.log[-1][1]
                observer.seen.append((minute + 0.5, shown))

    def _cheat(self, copies: list[Fork]) -> None:
        dice = self.dice
        if dice.random() < 0.3:
            self.handed = dice.choice(copies)
        if newest_ms(self.handed) < at(END) or dice.random() < 0.2:
            self.handed = append(self.handed, END + 1)
        if dice.random() < 0.3:
            self.leaves = slice(dice.choice([0, 5, 18, 28]), dice.choice([None, 78, 82, 95]))
        minutes = {minute for minute, _ in self.log[self.leaves]}
        for witness in self.witnesses:
            kept = (sighting for sighting in witness.seen if dice.random() < 0.9)
            witness.seen = [sighting for sighting in kept if sighting[0] in minutes]

    def _extract(self) -> bytes:
        """As a server makes it. A dishonest owner may start it later."""
        fork = self.handed
        while not fork.records[-1].payloads:
            fork = fork.without_last()
        own = [record for record in fork.records if record.time_ms < at(START)]
        older = [] if own or not fork.older else fork.older.records
        before = own or [record for record in older if record.time_ms < at(START)]
        executed = [record for record in before if record.payloads] or before[:1]
        if not self.is_honest and self.dice.random() < 0.5:
            executed = before
        return fork.file(START, END, executed[-1].sequence if executed else 1)

    def _log(self) -> str:
        anchors: list[Anchor] = [fork.newest() for _, fork in self.log[: self.leaves.stop]]
        start, peaks, done = self.leaves.start, "", 0
        for width in (1 << bit for bit in reversed(range(8)) if start >> bit & 1):
            peaks, done = f"{peaks} {tree_hash(anchors[done : done + width]).hex()}", done + width
        text = f"creto witnessed anchors v1\n{LOG.name} {start}{peaks}\n"
        cosigned = [{minute for minute, _ in witness.seen} for witness in self.witnesses]
        for size in range(start + 1, len(anchors) + 1):
            minute, root = self.log[size - 1][0], tree_hash(anchors[:size])
            text += line(anchors[size - 1])
            for signer, witness, minutes in zip(WITNESSES, self.witnesses, cosigned, strict=True):
                if minute in minutes:
                    text += signer.sign(LOG.name, size, root, at(minute + witness.offset) // 1000)
        return text + LOG.sign(LOG.name, len(anchors), tree_hash(anchors), 0)

    def write(self, directory: Path) -> None:
        """Writes the auditor's directory, with the owner's `bundle.zip` in it."""
        directory.mkdir()
        settings = {"version": 1, "topics": ["audit"], "maxDelayMs": DELAY * 60_000}
        settings |= {"sinceMs": at(START), "untilMs": at(END)}
        (directory / "audit.json").write_text(json.dumps(settings))
        (directory / "genesis").write_bytes(CHAIN.genesis)
        for nth, monitor in enumerate(self.monitors):
            seen = [(minute + monitor.offset, fork.newest()) for minute, fork in monitor.seen]
            if self.is_honest and len(seen) > 4 and self.dice.random() < 0.3:
                # One more poll, with a clock that is off by a year.
                where = self.dice.randrange(2, len(seen) - 2)
                seen.insert(where, (self.dice.choice([-525_600, 525_600]), seen[where][1]))
            (directory / f"{nth}.anchors").write_text(monitored(seen))
        members = {"1.extract": self._extract(), "1.genesis": self.handed.chain.genesis}
        if self.witnesses:
            (directory / "policy").write_text(POLICY)
            members["witnessed.anchors"] = self._log().encode()
        (directory / "bundle.zip").write_bytes(bundle(members))

    def omitted(self) -> set[bytes]:
        """The records that a monitor or two witnesses saw appear, and that the extract lacks."""
        each = [observer.first_seen() for observer in self.monitors + self.witnesses]
        shown = {key for key, time in records(self.handed).items() if at(START) <= time < at(END)}
        omitted, overdue = set(), set().union(*(monitor.overdue() for monitor in self.monitors))
        for one, other in combinations(self.witnesses, 2):
            overdue |= one.overdue() & other.overdue()
        for record in set().union(*each) - shown:
            sightings = [found.get(record, (None, LAST)) for found in each]
            appeared = [
                previous is not None and previous >= START and minute < END - SKEW
                for previous, minute in sightings
            ]
            monitors, witnesses = appeared[: len(self.monitors)], appeared[len(self.monitors) :]
            first = min(minute for _, minute in sightings)
            is_exempt = first <= START + DELAY and (first <= START or record not in overdue)
            if not is_exempt and (any(monitors) or sum(witnesses) >= 2):
                omitted.add(record)
        return omitted

    def is_log_unclosed(self) -> bool:
        """Whether the chain has witnesses, and fewer than two cosigned at the period's end."""
        closing = [
            any(minute + witness.offset >= END - SKEW for minute, _ in witness.seen)
            for witness in self.witnesses
        ]
        return bool(closing) and sum(closing) < 2

    def is_unwatched(self, from_ms: int, to_ms: int) -> bool:
        """Whether the monitors and two witnesses all paused near an interval."""

        def pauses(observers: Iterable[Observer]) -> bool:
            minutes = sorted({minute for observer in observers for minute, _ in observer.seen})
            return any(
                end - begin > DELAY - 2 * SKEW
                and at(begin - DELAY - SKEW) < to_ms
                and from_ms < at(end + SKEW)
                for begin, end in pairwise([-LAST, *minutes, 2 * LAST])
            )

        if not self.witnesses:
            return pauses(self.monitors)
        return sum(pauses([*self.monitors, witness]) for witness in self.witnesses) >= 2
