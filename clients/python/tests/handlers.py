"""Seeded histories in which content goes missing, with and without the admins or the auditor.

The model knows which rows an order of the admins names, and which topics were agreed to hold
digests. It shares no rule with the verifiers. Times are minutes.
"""

import json
from pathlib import Path
from random import Random

from builder import Chain
from forger import Fork, at, bundle, monitored
from ordering import order, orders_file, recording
from write_audits import event
from write_erased import content, rewritten, stub
from write_extracts import envelope

CHAIN = Chain(name="payments", created_ms=at(0), protocol=3)
MOVES = ("none", "blank a row", "remove the orders", "swap two orders", "store a digest")


class Handling:
    """The admins hide some events. Then the owner, or whoever has the file, makes one move."""

    def __init__(self, seed: int) -> None:
        dice, self.move = Random(seed), MOVES[seed % len(MOVES)]
        self.are_digests_agreed = dice.random() < 0.3
        fork, events = Fork(CHAIN).add(1), dict[tuple[int, int], bytes]()
        for sequence, minute in enumerate(range(15, 55, 10), 2):
            own = [event(f"{minute}-{nth}") for nth in range(dice.randint(1, 3))]
            events |= {(sequence, nth): data for nth, data in enumerate(own)}
            fork = fork.add(minute, *own)
        if self.move == "store a digest":
            fork = fork.add(55, envelope(b"", '"hmacsha256":"ab"'))
        self.true = fork = fork.add(61)
        *hidden, spared = dice.sample(sorted(events), dice.randint(3, 4))
        cited, proofs = dict[tuple[int, int], int](), []
        for minute, position in enumerate(hidden, 90):
            fork = recording(fork, minute, order(CHAIN, minute, [(position, position)]))
            cited[position] = fork.records[-1].sequence
            proofs.append(fork)
        match self.move:
            case "blank a row":
                cited[spared] = dice.choice([*cited.values(), 1, 99])
            case "remove the orders":
                proofs = dice.sample(proofs, dice.randrange(len(proofs)))
            case "swap two orders":
                cited[hidden[0]], cited[hidden[1]] = cited[hidden[1]], cited[hidden[0]]
        stubs = {content(events[position]): stub(order=it) for position, it in cited.items()}
        self.members = {"1.extract": rewritten(self.true.file(), stubs)}
        self.members |= {"erasure.orders": orders_file(*proofs)} if proofs else {}

    def expected(self) -> str:
        if self.move == "store a digest":
            return "erased" if self.are_digests_agreed else "withheld"
        return "erased" if self.move == "none" else "unproved"

    def write(self, directory: Path) -> None:
        directory.mkdir()
        settings = {"version": 1, "topics": ["audit"], "maxDelayMs": 900_000}
        settings |= {"sinceMs": at(10), "untilMs": at(60)}
        requirements = {"version": 1, "digestTopics": ["audit"] * self.are_digests_agreed}
        (directory / "audit.json").write_text(json.dumps(settings))
        (directory / "requirements.json").write_text(json.dumps(requirements))
        (directory / "genesis").write_bytes(CHAIN.genesis)
        (directory / "a.anchors").write_text(monitored(self.true.seen(*range(2, 63, 5))))
        (directory / "bundle.zip").write_bytes(bundle(self.members))
