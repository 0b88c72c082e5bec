"""Measures what a fleet of shippers stores and costs. A missed bar is a result, not an error.

outages   copies after a lost quorum, at one gateway and with retries that alternate between two
backlog   200 shippers with a backlog against four, on nodes with a CPU limit
ordinary  traffic, CPU, disk and bucket at 10, 100 and 1,000 events a second, also with lingering
peak      the gateway's peak and its p50 at 20 requests a second, against that of --old
"""

import argparse
import asyncio
import json
import math
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness import request
from shippers import MAX_SHIPPERS, Fleet, FleetChain, ship_through_outage
from stores import size_of

LINGER = "--intake-linger=audit=1s"
MONTH = 30 * 86_400


def report(name: str, value: float, most: float = math.inf, least: float = -math.inf) -> None:
    bar = f"<= {most:g}" if most < math.inf else f">= {least:g}" if least > -math.inf else ""
    verdict = "" if not bar else "met" if least <= value <= most else "MISSED"
    print(f"{name:<72}{value:>10.3f}  {bar:<9}{verdict}".rstrip(), flush=True)


@contextmanager
def running(binaries: Path, *flags: str) -> Iterator[FleetChain]:
    with tempfile.TemporaryDirectory() as directory:
        chain = FleetChain(Path(directory), "127.0.83.1", binaries, *flags)
        try:
            chain.start()
            yield chain
        finally:
            chain.stop()


def outages(options: argparse.Namespace) -> None:
    with running(options.binaries) as chain:
        ports, copies = [chain.port, chain.add_gateway()], {}
        for seconds in (3, 7, 10, 60):
            patient = Fleet(chain, f"patient-{seconds}", ports[:1])
            impatient = Fleet(chain, f"impatient-{seconds}", ports[:1], timeout=2)
            alternating = Fleet(chain, f"alternating-{seconds}", ports)
            asyncio.run(ship_through_outage(chain, [patient, impatient, alternating], seconds))
            for name, fleet in ("one gateway", patient), ("shippers with a 2 s timeout", impatient):
                share = chain.stored(fleet.topic) / fleet.acknowledged
                report(f"{seconds} s, {name}: stored for each of {fleet.acknowledged}", share, 1, 1)
            copies[seconds] = chain.stored(alternating.topic) - alternating.acknowledged
            bar = copies[10] if seconds > 10 else math.inf
            report(f"{seconds} s, two gateways: copies", copies[seconds], bar, 0)


async def drain_beside_singles(fleet: Fleet, shippers: int, events: int) -> tuple[float, Fleet]:
    """Returns the seconds that the backlog took, and the other client."""
    bodies = [fleet.body(1_000) for _ in range(events // 1_000)]
    light, singles, started = Fleet(fleet.chain, "light", fleet.ports), [], time.monotonic()
    draining = asyncio.create_task(fleet.drain(shippers, bodies))
    while not (await asyncio.wait([draining], timeout=0.2))[0]:
        singles.append(asyncio.create_task(light.deliver(MAX_SHIPPERS, light.body(1))))
    seconds = time.monotonic() - started
    await asyncio.gather(draining, *singles)
    return seconds, light


def backlog(options: argparse.Namespace) -> None:
    rates = []
    for shippers in (4, MAX_SHIPPERS):
        with running(options.binaries) as chain:
            fleet, before = Fleet(chain, "audit", [chain.port]), chain.cpu()
            with chain.cpu_limit(options.cpus):
                run = drain_beside_singles(fleet, shippers, options.events)
                seconds, light = asyncio.run(run)
            rates.append(fleet.acknowledged / seconds)
            name, cpu = f"{shippers} shippers", (chain.cpu() - before) / fleet.acknowledged
            report(f"{name}: acknowledged events a second", rates[-1])
            report(f"{name}: CPU for each event, µs", cpu * 1e6)
            share = chain.stored("audit") / fleet.acknowledged
            report(f"{name}: stored for each acknowledged event", share, 1, 1)
            failures = light.statuses.total() - light.statuses[200]
            report(f"{name}: failures among {len(light.latencies)} single events", failures, 0)
            report(f"{name}: their p99, s", light.percentile(0.99))
    report(f"{MAX_SHIPPERS} shippers: their rate against four", rates[1] / rates[0], least=0.8)


@dataclass
class Cost:
    """Of a second of a load."""

    traffic: float
    decisions: float
    cpu: float
    p99: float


def cost_of(fleet: Fleet, shippers: int, events: int, seconds: int) -> Cost:
    def counters() -> tuple[float, float, float]:
        traffic = sum(fleet.chain.node_metric("cretoai_sent_frame_bytes_total"))
        return traffic, max(fleet.chain.node_metric("cretoai_sequence")), fleet.chain.cpu()

    time.sleep(2)
    before = counters()
    asyncio.run(fleet.flush_at_random(shippers, events, seconds))
    traffic, decisions, cpu = ((b - a) / seconds for a, b in zip(before, counters(), strict=True))
    return Cost(traffic, decisions, cpu, fleet.percentile(0.99))


def lasting_bytes(chain: FleetChain) -> tuple[int, int]:
    """Stops the chain. Returns the size of the largest node's data, and that of a backup."""
    bucket = chain.directory / "bucket"
    bucket.mkdir()
    node = request("GET", f"http://{chain.host}:8080/v1/status", {}).json()
    flags = [f"--bucket=file://{bucket}", f"--chain-id={node['chainId']}", "--open"]
    flags += [f"--node={chain.host}:9000", f"--node-key={node['keyFingerprint']}"]
    flags += [f"--reader={chain.chain}/control/control.key"]
    program = chain.binaries / "cretoai-backup"
    subprocess.run([program, "create", *flags], check=True, capture_output=True)
    chain.seal()
    # RocksDB's other files have a size that does not grow with the chain.
    patterns = "db/*.sst", "db/segments/*", "search-index/*"
    homes = [chain.chain / f"node-{n}" for n in range(4)]
    files = ([file for pattern in patterns for file in home.glob(pattern)] for home in homes)
    return max(sum(file.stat().st_size for file in own) for own in files), size_of(bucket)


def ordinary(options: argparse.Namespace) -> None:
    with running(options.binaries) as chain:
        empty = lasting_bytes(chain)

    def for_each_event(fleet: Fleet) -> list[float]:
        sizes = zip(lasting_bytes(fleet.chain), empty, strict=True)
        return [(size - base) / fleet.acknowledged for size, base in sizes]

    with running(options.binaries) as chain:
        fleet = Fleet(chain, "audit", [chain.port])
        asyncio.run(fleet.drain(1, [fleet.body(500) for _ in range(options.seconds // 5)]))
        batched = for_each_event(fleet)[0]
        report("batches of 500: lasting bytes for each event", batched)

    for shippers, events in (10, 1), (50, 2), (50, 20):
        costs, disks = [], []
        for flags in [], [LINGER]:
            with running(options.binaries, *flags) as chain:
                fleet = Fleet(chain, "audit", [chain.port])
                cost = cost_of(fleet, shippers, events, options.seconds)
                disk, bucket = for_each_event(fleet)
            costs.append(cost)
            disks.append(disk)
            row = {"eventsPerSecond": shippers * events, "lingers": bool(flags)}
            figures = {"diskBytesPerEvent": disk, "bucketBytesPerEvent": bucket}
            figures |= {"trafficTbPerMonth": cost.traffic * MONTH / 1e12, "cpus": cost.cpu}
            figures |= {"decisionsPerSecond": cost.decisions, "p99Seconds": cost.p99}
            print(json.dumps(row | {name: round(value, 3) for name, value in figures.items()}))
        if events == 2:
            plain, lingering = costs
            report("50 shippers: KB between nodes for each request", plain.traffic / 50e3)
            report("  lingering 1 s", lingering.traffic / 50e3, 8)
            report("  their p99, s", lingering.p99, 1.3)
            report("  their CPU against no lingering", lingering.cpu / plain.cpu, 0.3)
            report("  their lasting bytes against batches of 500", disks[1] / batched, 1.5)

    with running(options.binaries, LINGER) as chain:
        fleet = Fleet(chain, "audit", [chain.port, chain.add_gateway()])
        cost = cost_of(fleet, 50, 2, min(options.seconds, 20))
        report("50 shippers, two gateways: decisions a second", cost.decisions)
        report("  KB between nodes for each request", cost.traffic / 50e3, 8)


def peak_of(chain: FleetChain, port: int, path: str, body: bytes, connections: int) -> float:
    """The successful requests a second of a closed loop."""
    kind = "octet-stream" if path == "payloads" else "x-ndjson"
    script = chain.directory / "request.lua"
    script.write_text(f"wrk.method = 'POST'\nwrk.body = [==[{body.decode()}]==]")
    command = ["wrk", "-t1", f"-c{connections}", "-d4s", "--timeout=20s", f"-s{script}"]
    command += [f"-HAuthorization: Bearer {chain.token}", f"-HContent-Type: application/{kind}"]
    chain.await_idle()
    output = subprocess.check_output([*command, f"http://{chain.host}:{port}/v1/{path}"], text=True)
    total, seconds = re.findall(r"(\d+) requests in ([\d.]+)s", output)[0]
    failed = sum(map(int, re.findall(r"Non-2xx or 3xx responses: (\d+)", output)))
    return (int(total) - failed) / float(seconds)


def peak(options: argparse.Namespace) -> None:
    """Both gateways write to the same nodes, in turn."""
    with running(options.binaries) as chain:
        ports = [chain.add_gateway(options.old), chain.port]
        fleets = [Fleet(chain, "audit", [port]) for port in ports]
        for fleet in [*fleets, *reversed(fleets)]:
            asyncio.run(fleet.flush_at_random(20, 1, 5))
        old, new = (fleet.percentile(0.5) * 1e3 for fleet in fleets)
        report(f"p50 at 20 requests/s: {new:.1f} ms against {old:.1f}", new / old, 1.1)
        for name, path, events, connections in [
            ("single payloads", "payloads", 1, 1_000),
            ("single events", "intake/audit", 1, 1_000),
            ("batches of 500 events", "intake/audit", 500, 16),
        ]:
            rates: dict[int, list[float]] = {port: [] for port in ports}
            for port in [*ports, *reversed(ports), *ports]:
                requests = peak_of(chain, port, path, fleets[0].body(events), connections)
                rates[port].append(events * requests)
            old, new = map(statistics.median, rates.values())
            report(f"peak of {name}: {new:.0f}/s against {old:.0f}", new / old, least=0.9)


def main() -> None:
    parts = {part.__name__: part for part in (outages, backlog, ordinary, peak)}
    parser = argparse.ArgumentParser(__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binaries", type=Path)
    parser.add_argument("--only", choices=parts, action="append")
    parser.add_argument("--old", type=Path, help="the directory of an earlier release's gateway")
    parser.add_argument("--events", type=int, default=200_000, help="of the backlog")
    parser.add_argument("--cpus", type=float, default=0.12, help="of each node under the backlog")
    parser.add_argument("--seconds", type=int, default=60, help="of each ordinary load")
    options = parser.parse_args()
    for name in options.only or parts:
        if name == "peak" and not options.old:
            print("peak: not measured, because --old is missing")
        else:
            parts[name](options)


if __name__ == "__main__":
    main()
