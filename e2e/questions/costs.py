"""Counts allocations, hashes and network bytes for each event that is written, sealed and read.

It needs root, binaries with symbols, and a network namespace of its own. A missed bar is a result,
not an error.
"""

import argparse
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from counters import ALLOCATOR, SHA256, Calls, loopback_bytes
from events import BATCH, WORKLOADS, batch
from questions import ask, verdict
from stores import Creto

PROGRAMS = {"gateway": "cretoai-api", "nodes": "cretoai-node", "CLI": "cretoai"}
# By step, the most allocations and network bytes for an event.
BARS = {"write": (110, None), "all without fields": (10, 800)}


@contextmanager
def counted(step: str, counters: dict[str, Callable[[], int]], events: int) -> Iterator[None]:
    before, sent = {name: read() for name, read in counters.items()}, loopback_bytes()
    yield
    shares = {name: (read() - before[name]) / events for name, read in counters.items()}
    figures = sum(shares.values()), (loopback_bytes() - sent) / events
    allocations, network = (
        verdict(figure, bar) if bar else f"{figure:.2f}"
        for figure, bar in zip(figures, BARS.get(step, (None, None)), strict=True)
    )
    parts = ", ".join(f"{name} {share:.1f}" for name, share in shares.items())
    print(f"{step}\n  allocations: {allocations} ({parts})\n  network bytes: {network}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory of cretoai and its servers")
    parser.add_argument("--events", type=int, default=5_000)
    options = parser.parse_args()
    batches = [batch(number) for number in range(max(1, options.events // BATCH))]
    events = len(batches) * BATCH
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        # A probe counts every process of a file, so these run from copies.
        (directory / "bin").mkdir()
        (directory / "lib").symlink_to(options.binaries.resolve().parent / "lib")
        counters: dict[str, Callable[[], int]] = {
            name: Calls(ALLOCATOR, Path(shutil.copy(options.binaries / program, directory / "bin")))
            for name, program in PROGRAMS.items()
        }
        creto = Creto("Creto", directory, "127.0.0.1", directory / "bin")
        stack.callback(creto.stop)
        creto.start()
        creto.await_indexes()
        servers = [Calls(SHA256, directory / "bin" / PROGRAMS[it]) for it in ("gateway", "nodes")]
        with counted("write", counters, events):
            for lines in batches:
                creto.send_once(lines)
            creto.await_indexes()
        with counted("seal", counters, events):
            creto.seal()
        # About 1,500 of these belong to connections and starts, whatever the number of events.
        hashes = sum(count() for count in servers)
        print(f"SHA-256 on all servers: {hashes}, or {hashes / events:.2f} for each event")
        creto.run_servers()
        creto.await_indexes()
        # The gateway parses its profiles at their first use.
        creto.request("/v1/entries?limit=1")
        commands = creto.commands(WORKLOADS["lines"])
        search = commands["all"]
        assert isinstance(search, list)
        commands["the same by the CLI"] = [*search, "--column=event"]
        for question in ("all without fields", "the same by the CLI", "all"):
            with counted(question, counters, events):
                if (printed := ask(creto, commands[question])[2]) != events:
                    raise RuntimeError(f"{question}: {printed} lines for {events} events")


if __name__ == "__main__":
    main()
