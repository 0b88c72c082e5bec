"""Asks Creto and other stores the same questions about the same log lines, in turn.

Each figure is a median of three. A missed bar is a result, not an error.
"""

import argparse
import json
import os
import random
import statistics
import subprocess
import tempfile
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from stores import Command, Creto, Postgres, Store, VictoriaLogs

BATCH, CONNECTIONS, RUNS, TURNS = 500, 8, 3, 5
# By question, the highest ratio to the time of each store that has a bar. "old" is release 0.5.
BARS: dict[str, dict[str, float]] = {
    "actor by flag": {"PostgreSQL": 1.0},
    "actor by query": {"PostgreSQL": 1.0},
    "substring": {"PostgreSQL": 1.0, "old": 0.45},
    "word": {"PostgreSQL": 0.15},
    "field": {"PostgreSQL": 0.15},
    "count": {"PostgreSQL": 1.0},
    "count by members": {"PostgreSQL": 1.0, "old": 0.5},
    "all": {"PostgreSQL": 14.0},
    "all without fields": {"PostgreSQL": 7.0, "old": 0.6},
    "extract": {"old": 1.0},
}
WRITE_BAR = 0.85


def batch(number: int) -> bytes:
    """JSON lines of 266 bytes. A quarter of the requests are denied."""
    draw, lines = random.Random(number), []
    for serial in range(number * BATCH, (number + 1) * BATCH):
        minute, millisecond = divmod(serial % 3_600_000, 60_000)
        event = {
            "time": f"2026-01-05T10:{minute:02}:{millisecond / 1000:06.3f}Z",
            "level": "info",
            "service": draw.choice(["billing", "orders", "identity"]),
            "request": str(uuid.UUID(bytes=draw.randbytes(16))),
            "user": f"user{draw.randrange(300)}@example.com",
            "address": "10.0.{}.{}".format(*draw.randbytes(2)),
            "action": draw.choice(["invoice.read", "order.create", "session.login"]),
            "subject": f"/tenants/{draw.randrange(50)}/objects/{draw.randrange(10_000_000)}",
            "status": 403 if draw.random() < 0.25 else 200,
            "durationMs": draw.randrange(400),
        }
        lines.append(json.dumps(event, separators=(",", ":")) + "\n")
    return "".join(lines).encode()


def load(store: Store, batches: list[bytes]) -> float:
    """Returns the servers' CPU time per event until they are idle, in microseconds."""
    before = store.cpu()
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(store.send, [batches[n::CONNECTIONS] for n in range(CONNECTIONS)]))
    store.await_idle()
    return (store.cpu() - before) * 1e6 / (len(batches) * BATCH)


def load_in_turn(stores: list[Store], batches: list[bytes]) -> dict[str, float]:
    """As `load`, by store. The stores take turns, because a host's speed drifts within minutes."""
    written, size = dict.fromkeys((store.name for store in stores), 0.0), len(batches) // TURNS + 1
    for start in range(0, len(batches), size):
        part = batches[start : start + size]
        for store in stores:
            written[store.name] += load(store, part) * len(part) / len(batches)
    for store in stores:
        written[store.name] += store.settle() * 1e6 / (len(batches) * BATCH)
    return written


def ask(store: Store, command: Command) -> tuple[float, float, int]:
    """Returns the elapsed time, the servers' CPU time and the number of lines."""
    cpu, began = store.cpu(), time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        lines = subprocess.check_output(["wc", "-l"], stdin=process.stdout)
        errors = process.communicate()[1]
    if process.returncode:
        raise RuntimeError(f"{store.name}: {errors.decode()}")
    return time.monotonic() - began, store.cpu() - cpu, int(lines)


def verdict(value: float, bar: float) -> str:
    return f"{value:.2f}, bar {bar}: {'met' if value <= bar else 'MISSED'}"


def compare(stores: list[Store], event: dict[str, str], questions: list[str]) -> None:
    commands = {store: store.commands(event) for store in stores}
    for question in questions:
        print(question)
        runs: dict[Store, list[tuple[float, float, int]]] = {
            store: [] for store in stores if question in commands[store]
        }
        for _ in range(RUNS):
            for store in list(runs):
                try:
                    runs[store].append(ask(store, commands[store][question]))
                except RuntimeError as error:
                    # An earlier release may time out on a slow host. That is its result.
                    if store.name != "old":
                        raise
                    print(f"  fails on {str(error).strip()}")
                    del runs[store]
        seconds = {}
        for store, own in runs.items():
            seconds[store.name], cpu, lines = map(statistics.median, zip(*own, strict=True))
            figures = f"{seconds[store.name]:7.3f} s, servers' CPU {cpu:6.2f} s, {lines} lines"
            print(f"  {store.name:13}{figures}", flush=True)
        for baseline, bar in BARS[question].items():
            if baseline in seconds:
                print(f"  against {baseline}: {verdict(seconds['Creto'] / seconds[baseline], bar)}")


def writers_p99_ms(store: Creto, scan: Command, scans: int) -> float:
    """Writes 1,000 events a second for 10 s, on schedule, while scans repeat."""
    done, lines = threading.Event(), b"".join(batch(0).splitlines(keepends=True)[:10])

    def repeat() -> None:
        while not done.is_set():
            ask(store, scan)

    def write(due: float) -> float:
        store.send([lines])
        return time.monotonic() - due

    with ThreadPoolExecutor(200) as pool:
        readers, writes, began = [pool.submit(repeat) for _ in range(scans)], [], time.monotonic()
        for due in (began + tick / 100 for tick in range(1_000)):
            time.sleep(max(0.0, due - time.monotonic()))
            writes.append(pool.submit(write, due))
        done.set()
        for reader in readers:
            reader.result()
        return statistics.quantiles([one.result() for one in writes], n=100)[-1] * 1_000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory of cretoai and its servers")
    parser.add_argument("--events", type=int, default=1_000_000)
    parser.add_argument("--old", type=Path, help="the binaries of an earlier release")
    parser.add_argument("--postgres", type=Path, help="the directory of PostgreSQL's binaries")
    parser.add_argument("--victoria-logs", type=Path, help="the binary of VictoriaLogs")
    parser.add_argument("--only", action="append", choices=list(BARS), help="one of the questions")
    options = parser.parse_args()
    batches = [batch(number) for number in range(options.events // BATCH)]
    event = json.loads(batches[len(batches) // 2].splitlines()[0])
    with ExitStack() as stack:
        # /tmp may be in memory.
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        directory.chmod(0o755)
        hosts = (f"127.13.{os.getpid() % 256}.{number}" for number in range(1, 5))
        creto = Creto("Creto", directory, next(hosts), options.binaries)
        stores: list[Store] = [creto]
        for kind, name, path in [
            (Creto, "old", options.old),
            (Postgres, "PostgreSQL", options.postgres),
            (VictoriaLogs, "VictoriaLogs", options.victoria_logs),
        ]:
            stores += [kind(name, directory, next(hosts), path)] if path else []
        for store in stores:
            stack.callback(store.stop)
            store.start()
        written = load_in_turn(stores, batches)
        for name, microseconds in written.items():
            print(f"{name}: {microseconds:.1f} µs of CPU per written event")
        for store in stores:
            print(f"{store.name}: {store.stored_bytes() / options.events:.0f} bytes per event")
        if "old" in written:
            print(f"  against old: {verdict(written['Creto'] / written['old'], WRITE_BAR)}")
        compare(stores, event, options.only or list(BARS))
        print(f"Creto's servers take {creto.anonymous_mib():.0f} MiB")
        scan = creto.commands(event)["substring"]
        alone, beside = (writers_p99_ms(creto, scan, scans) for scans in (0, 4))
        print(f"writers' p99 in ms: {alone:.0f} alone; during four scans {verdict(beside, 500)}")
        creto.stop()
        print(f"index bytes per event: {verdict(creto.index_bytes() / (options.events + 2e4), 40)}")


if __name__ == "__main__":
    main()
