"""Compares the CPU time that two builds spend on each event at the intake, in alternating turns."""

import argparse
import json
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from itertools import count
from pathlib import Path

from events import BATCH, WORKLOADS
from stores import Creto, cpu_seconds

# A turn is short, so that a disturbance of the machine hits both builds alike.
BATCHES_PER_TURN = 10
Costs = dict[str, float]


def text_lines(number: int) -> bytes:
    """Returns the events of the workload `lines` as plain sentences, which no profile knows."""
    events = map(json.loads, WORKLOADS["lines"].batch(number).splitlines())
    sentence = "{time} {service}: {user} called {action} on {subject} from {address} ({status})\n"
    return "".join(sentence.format_map(event) for event in events).encode()


BATCHES: dict[str, Callable[[int], bytes]] = {
    "lines": WORKLOADS["lines"].batch,
    "kubernetes": WORKLOADS["kubernetes"].batch,
    "text": text_lines,
}


def cpu_by_part(creto: Creto) -> Costs:
    """Returns the CPU time so far, once the nodes have indexed every event."""
    creto.await_indexes()
    creto.await_idle()
    return {"gateway": cpu_seconds(creto.processes["gateway"].pid), "all": creto.cpu()}


def measure(builds: list[Creto], batch: Callable[[int], bytes], seconds: float) -> list[Costs]:
    """Sends the same events to each build, and returns its microseconds for each event."""
    before = [cpu_by_part(creto) for creto in builds]
    deadline, events = time.monotonic() + seconds, 0
    for turn in count():
        first = turn * BATCHES_PER_TURN
        batches = [batch(number) for number in range(first, first + BATCHES_PER_TURN)]
        for creto in reversed(builds) if turn % 2 else builds:
            creto.send(batches)
        events += BATCHES_PER_TURN * BATCH
        if time.monotonic() > deadline:
            break
    after = [cpu_by_part(creto) for creto in builds]
    return [
        {part: (end[part] - start[part]) * 1e6 / events for part in end}
        for start, end in zip(before, after, strict=True)
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path)
    parser.add_argument("--old", type=Path, required=True, help="the programs to compare with")
    parser.add_argument("--seconds", type=float, default=30, help="for each kind of event")
    options = parser.parse_args()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        builds = [
            Creto("old", directory, "127.0.0.2", options.old),
            Creto("new", directory, "127.0.0.3", options.binaries),
        ]
        for creto in builds:
            stack.callback(creto.stop)
            creto.start()
        for name, batch in BATCHES.items():
            old, new = measure(builds, batch, options.seconds)
            for part, label in ("gateway", "the gateway"), ("all", "the gateway and the nodes"):
                figures = f"{new[part]:.1f} µs for each event, and {old[part]:.1f} µs before"
                print(f"{name}, {label}: {figures}: {new[part] / old[part]:.3f}", flush=True)


if __name__ == "__main__":
    main()
