"""Owners who plan, and use all that reaches the auditor through them: logs, dates and file names.

The auditor takes only the steps of the guide: `watch`, copy `NAME.anchors`, `add-origin` with the
owner's key and time, and `check --strict`. Times are minutes.
"""

import json
from pathlib import Path
from random import Random

from forger import ORIGIN, Anchor, Fork, Signer, at, bundle, monitored, witnessed
from owners import CHAIN, DELAY, END, LAST, POLICY, SKEW, START, WITNESSES, append, records

MOVES = ("second log", "second monitor", "old dates", "dated zero", "lost log")
SECOND_LOG = Signer(f"{ORIGIN}/2", 1)
Seen = list[tuple[float, Anchor]]


def contradict(one: Anchor, other: Anchor) -> bool:
    low, high = sorted([one, other], key=lambda anchor: anchor[1])
    return low[3] > high[3] or (low[1] == high[1] and low != high)


def watch(shown: Seen) -> Seen:
    """What a monitor writes into its file: it stops after a contradiction."""
    for nth in range(1, len(shown)):
        if contradict(shown[nth - 1][1], shown[nth][1]):
            return shown[: nth + 1]
    return shown


def add_origin(claimed: int, told: int) -> dict[str, object]:
    return {"key": SECOND_LOG.text, "sinceMs": at(claimed), "addedMs": at(told)}


class Scheme:
    """A real history, and a copy that lacks its events from the minute `split` on."""

    def __init__(self, seed: int) -> None:
        self.dice = dice = Random(seed)
        self.move = MOVES[seed % len(MOVES)]
        self.split, self.interval = dice.randrange(START + 4, END - 15), dice.randint(2, 3)
        self.told = dice.choice([self.split + dice.randrange(30), LAST, LAST])
        self.is_honest = self.move == "lost log"
        real = copy = append(Fork(CHAIN), -2000, b"old")
        if self.move == "old dates":
            self.split = START + dice.randrange(3, DELAY - 3)
        self.states: list[tuple[Fork, Fork]] = []
        for minute in range(LAST):
            if minute == END + 2:
                real, copy = append(real, minute), append(copy, minute)
            elif minute == self.split and self.move == "old dates":
                real = copy = append(real, minute - dice.choice([25, 1440]), b"hidden")
            elif minute == self.split and not self.is_honest:
                real, copy = append(real, minute, b"hidden"), append(copy, minute)
            elif START + DELAY < minute < END and dice.random() < 0.1:
                real, copy = append(real, minute, b"event"), append(copy, minute, b"event")
            self.states.append((real, copy))
        self.handed = copy
        self.files: dict[str, str] = {}
        self.members = {dice.choice(["1.extract", "a/b.extract"]): copy.file(START, END)}
        self.origins: list[dict[str, object]] = []
        self.observed: Seen = []
        """What observers saw while the auditor relied on them."""
        if self.move.endswith("log"):
            self._change_log()
        else:
            self._serve_monitors()
        # The real extract under a name that does not count.
        self.members[dice.choice([".1.extract", "1.extract.old"])] = real.file(START, END)

    def _polls(self, is_real: bool, begin: int = 0, end: int = LAST) -> Seen:
        minutes = (minute for minute in range(begin, end) if minute % self.interval == 0)
        return [(minute + 0.5, self.states[minute][not is_real].newest()) for minute in minutes]

    def _change_log(self) -> None:
        dice, begin = self.dice, self.split if self.is_honest else 0
        cut = self.split if self.is_honest else dice.choice([0, 0, self.split, LAST])
        claimed = self.split if self.is_honest else dice.choice([1, START, self.split])
        text = witnessed(self._polls(False, begin), *WITNESSES[:2], log=SECOND_LOG)
        text += witnessed(self._polls(True, 0, cut), *WITNESSES[:2]) if cut else ""
        is_named = self.is_honest or dice.random() < 0.9
        self.members["log.anchors" if is_named else "log.anchors.txt"] = text.encode()
        self.files["policy"], self.origins = POLICY, [add_origin(claimed, self.told)]
        self.observed = self._polls(True, 0, min(self.told - SKEW, LAST))
        if dice.random() < 0.3:
            self.files["0.anchors"] = monitored(self._polls(False))

    def _serve_monitors(self) -> None:
        shown, moment = self._polls(False), self.split + self.dice.randrange(4, 10)
        self.files["0.anchors"] = monitored(shown)
        if self.move == "second monitor":
            shown = self._polls(False, 0, moment) + self._polls(True, moment)
        elif self.move == "dated zero":
            hidden = Fork(CHAIN).add(-at(0) / 60_000, b"hidden")
            shown = [(moment + DELAY - 5, hidden.newest())]
        self.observed, self.files["1.anchors"] = shown, monitored(watch(shown))

    def write(self, directory: Path) -> None:
        directory.mkdir()
        settings = {"version": 1, "topics": ["audit"], "maxDelayMs": DELAY * 60_000}
        settings |= {"sinceMs": at(START), "untilMs": at(END), "origins": self.origins}
        for name, text in (self.files | {"audit.json": json.dumps(settings)}).items():
            (directory / name).write_text(text)
        (directory / "genesis").write_bytes(CHAIN.genesis)
        (directory / "bundle.zip").write_bytes(bundle(self.members))

    def omitted(self) -> set[bytes]:
        """The heads that an observer saw appear in the period, and that the extract lacks."""
        first = {anchor[2]: minute for minute, anchor in reversed(self.observed)}
        shown = {key for key, time in records(self.handed).items() if at(START) <= time < at(END)}
        return {key for key, minute in first.items() if START < minute < END - SKEW} - shown
