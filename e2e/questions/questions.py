"""Asks Creto and other stores the same questions about the same events, in turn.

Each figure is a median of three. A missed bar is a result, not an error.
"""

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from archived import ask_the_bucket
from events import BATCH, WORKLOADS, Workload, batch
from stores import Command, Creto, Postgres, Question, Store, VictoriaLogs

CONNECTIONS, RUNS, TURNS = 8, 3, 5
MAX_TURN_BATCHES = 2_000
# A quick question is repeated for this long, because a single one drowns in the servers' idle work.
MIN_SECONDS = 0.3
# By question, the highest ratio to PostgreSQL's time.
POSTGRES_BARS = {
    "actor by flag": 1.0,
    "actor by query": 1.0,
    "substring": 1.0,
    "word": 0.15,
    "field": 0.15,
    "count": 1.0,
    "count by members": 1.0,
    "all": 14.0,
    "all without fields": 7.0,
}
# A question, the store and the question of its baseline, and the highest ratio of their CPU times.
# "old" is the previous release.
CPU_BARS = [
    ("count by members", "old", "count by members", 1.1),
    ("first screen", "old", "first screen", 1.1),
    ("count by a number", "Creto", "count by actor", 5.0),
    ("count by an address", "Creto", "count by actor", 5.0),
    ("all without fields", "VictoriaLogs", "all without fields", 3.0),
    ("two columns", "VictoriaLogs", "two columns", 3.0),
    ("first screen, with a rule", "Creto", "first screen", 1.5),
    ("rare actor", "VictoriaLogs", "rare actor", 3.0),
    ("actor by query", "Creto", "all without fields", 0.5),
    ("rare actor, with a rule", "Creto", "rare actor", 1.5),
    ("rare actor by flag, with a rule", "Creto", "rare actor by flag", 1.5),
    ("substring", "old", "substring", 1.1),
    ("substring in a member", "old", "substring in a member", 1.1),
    ("count that parses each event", "old", "count that parses each event", 1.1),
    ("extract", "old", "extract", 1.1),
]
QUESTIONS = list(dict.fromkeys([*POSTGRES_BARS, *(q for b in CPU_BARS for q in (b[2], b[0]))]))
WRITE_BAR, BYTES_BAR, GROWTH_BAR, LATENCY_BAR = 1.15, 1.1, 1.1, 2.0
POSTGRES_WRITE_BAR = 2.5


def load(store: Store, batches: list[bytes]) -> float:
    """Returns the servers' CPU time per event until they are idle, in microseconds."""
    before = store.cpu()
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(store.send, [batches[n::CONNECTIONS] for n in range(CONNECTIONS)]))
    store.await_idle()
    return (store.cpu() - before) * 1e6 / (len(batches) * BATCH)


def load_in_turn(stores: list[Store], workload: Workload, batches: int) -> dict[str, float]:
    """As `load`, by store. The stores take turns, because a host's speed drifts within minutes."""
    written = dict.fromkeys((store.name for store in stores), 0.0)
    size = min(batches // TURNS + 1, MAX_TURN_BATCHES)
    for start in range(0, batches, size):
        part = [workload.batch(number) for number in range(start, min(start + size, batches))]
        for store in stores:
            written[store.name] += load(store, part) * len(part) / batches
    for store in stores:
        written[store.name] += store.settle() * 1e6 / (batches * BATCH)
    return written


def printed_lines(command: Command) -> int:
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        lines = subprocess.check_output(["wc", "-l"], stdin=process.stdout)
        errors = process.communicate()[1]
    if process.returncode:
        raise RuntimeError(f"{command[0]}: {errors.decode()}")
    return int(lines)


def ask(store: Store, question: Question, min_seconds: float = 0) -> tuple[float, float, int]:
    """Returns the elapsed time, the servers' CPU time and the number of results of one question."""
    cpu, began, times = store.cpu(), time.monotonic(), 0
    while True:
        results = question() if callable(question) else printed_lines(question)
        times += 1
        if (elapsed := time.monotonic() - began) >= min_seconds:
            return elapsed / times, (store.cpu() - cpu) / times, results


def verdict(value: float, bar: float) -> str:
    return f"{value:.2f}, bar {bar}: {'met' if value <= bar else 'MISSED'}"


def compare(stores: list[Store], workload: Workload, questions: list[str]) -> None:
    commands = {store: store.commands(workload) for store in stores}
    cpu_seconds: dict[tuple[str, str], float] = {}
    for question in questions:
        print(question)
        runs: dict[Store, list[tuple[float, float, int]]] = {
            store: [] for store in stores if question in commands[store]
        }
        for _ in range(RUNS):
            for store in list(runs):
                try:
                    runs[store].append(ask(store, commands[store][question], MIN_SECONDS))
                except RuntimeError as error:
                    # An earlier release may time out on a slow host. That is its result.
                    if store.name != "old":
                        raise
                    print(f"  fails on {str(error).strip()}")
                    del runs[store]
        seconds = {}
        for store, own in runs.items():
            seconds[store.name], cpu, lines = map(statistics.median, zip(*own, strict=True))
            figures = f"{seconds[store.name]:7.3f} s, servers' CPU {cpu:8.4f} s, {lines} results"
            cpu_seconds[store.name, question] = cpu
            print(f"  {store.name:13}{figures}", flush=True)
        if "PostgreSQL" in seconds and question in POSTGRES_BARS:
            ratio = seconds["Creto"] / seconds["PostgreSQL"]
            print(f"  against PostgreSQL: {verdict(ratio, POSTGRES_BARS[question])}")
    for question, name, baseline, bar in CPU_BARS:
        if {("Creto", question), (name, baseline)} <= cpu_seconds.keys():
            ratio = cpu_seconds["Creto", question] / cpu_seconds[name, baseline]
            print(f"{question}, CPU against {name}'s {baseline}: {verdict(ratio, bar)}")


def compare_with_a_tenth(creto: Creto, workload: Workload) -> None:
    """Compares the CPU time for each event of a count with that in the first tenth of the chain."""
    newest = json.loads(creto.fetch("/v1/status") or b"")["sequence"]

    def nanoseconds(last: int) -> float:
        question = creto.paged("counts", q=f"{workload.status}:403", by=workload.user, to=last)
        return ask(creto, question, MIN_SECONDS)[1] * 1e9 / creto.paged("counts", to=last)()

    runs = [(nanoseconds(newest // 10), nanoseconds(newest)) for _ in range(RUNS)]
    tenth, whole = map(statistics.median, zip(*runs, strict=True))
    print(f"count by members, ns per event: {tenth:.1f} in a tenth, {whole:.1f} in all")
    print(f"  all against a tenth: {verdict(whole / tenth, GROWTH_BAR)}")


def writers_p99_ms(store: Creto, scan: Question, scans: int) -> float:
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
    parser.add_argument("--workload", choices=list(WORKLOADS), default="lines")
    parser.add_argument("--nodes", type=int, default=1, help="the bars are for one node")
    parser.add_argument("--minio", type=Path, help="the binary of MinIO, to ask the bucket too")
    parser.add_argument("--old", type=Path, help="the binaries of an earlier release")
    parser.add_argument("--postgres", type=Path, help="the directory of PostgreSQL's binaries")
    parser.add_argument("--victoria-logs", type=Path, help="the binary of VictoriaLogs")
    parser.add_argument("--only", action="append", choices=QUESTIONS, help="one of the questions")
    options = parser.parse_args()
    workload, Creto.nodes = WORKLOADS[options.workload], options.nodes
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
        written = load_in_turn(stores, workload, options.events // BATCH)
        for name, microseconds in written.items():
            print(f"{name}: {microseconds:.1f} µs of CPU per written event")
        for store in stores:
            print(f"{store.name}: {store.stored_bytes() / options.events:.0f} bytes per event")
        if "PostgreSQL" in written:
            ratio = written["Creto"] / written["PostgreSQL"]
            print(f"  CPU against PostgreSQL: {verdict(ratio, POSTGRES_WRITE_BAR)}")
        if "old" in written:
            print(f"  CPU against old: {verdict(written['Creto'] / written['old'], WRITE_BAR)}")
            ratio = creto.stored_bytes() / stores[1].stored_bytes()
            print(f"  bytes against old: {verdict(ratio, BYTES_BAR)}")
        compare(stores, workload, options.only or QUESTIONS)
        for other in stores[1:]:
            other.stop()
        compare_with_a_tenth(creto, workload)
        print(f"Creto's servers take {creto.anonymous_mib():.0f} MiB")
        count, scan = (creto.commands(workload)[name] for name in ("count by members", "substring"))
        runs = [[writers_p99_ms(creto, count, counts) for counts in (0, 1)] for _ in range(RUNS)]
        alone, beside = map(statistics.median, zip(*runs, strict=True))
        print(f"writers' p99 in ms: {alone:.1f} alone, {beside:.1f} beside a count")
        print(f"  beside against alone: {verdict(beside / alone, LATENCY_BAR)}")
        print(f"  during four scans: {verdict(writers_p99_ms(creto, scan, 4), 500)}")
        creto.stop()
        print(f"index bytes per event: {verdict(creto.index_bytes() / (options.events + 7e4), 40)}")
        if options.minio:
            ask_the_bucket(creto, options.minio, workload)


if __name__ == "__main__":
    main()
