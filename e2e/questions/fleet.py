"""Measures what a fleet of shippers stores and costs. A missed bar is a result, not an error.

All parts run with the settings of production.yaml, and all but `zone` with four nodes. --nodes sets
their number for `ordinary` and `traffic`.

senders   one event at a time, the rate limit and equal events, behind nginx and two gateways
outages   copies after a lost quorum, at one gateway and with retries that alternate between two
backlog   200 shippers with a backlog against four, on nodes with a CPU limit
ordinary  traffic, CPU, disk and bucket at 10, 100 and 1,000 events a second, also without lingering
traffic   at those rates, for shippers that flush every 10 s, and for events that arrive late
zone      the pause and the p99 at one gateway while the leader and its successor are down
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
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness import request
from shippers import CLIENTS, MAX_SHIPPERS, Fleet, FleetChain, ship_through_outage
from stores import await_idle, size_of

NO_LINGER = {"api.intake.topics.0.lingerMs": 0}
NO_RATE_LIMIT = {"api.requestsPerSecond": 1_000_000}
MONTH = 30 * 86_400


def report(name: str, value: float, most: float = math.inf, least: float = -math.inf) -> None:
    bar = f"<= {most:g}" if most < math.inf else f">= {least:g}" if least > -math.inf else ""
    verdict = "" if not bar else "met" if least <= value <= most else "MISSED"
    print(f"{name:<72}{value:>10.3f}  {bar:<9}{verdict}".rstrip(), flush=True)


@contextmanager
def running(binaries: Path, scale: Mapping[str, object] | None = None) -> Iterator[FleetChain]:
    with tempfile.TemporaryDirectory() as directory:
        chain = FleetChain(Path(directory), "127.0.83", binaries, scale)
        try:
            chain.start()
            yield chain
        finally:
            chain.stop()


def failures(fleet: Fleet) -> int:
    return fleet.statuses.total() - fleet.statuses[200]


async def backlog_of_one_token(hosts: Fleet, singles: Fleet, seconds: int) -> int:
    """Forty hosts send batches without a pause. Returns how many of them were served."""
    served, events = set(), hosts.body(1_999)

    async def run(host: int) -> None:
        while True:
            await hosts.deliver(host, hosts.body(1) + events)
            served.add(host)

    tasks = [asyncio.create_task(run(host)) for host in range(40)]
    await singles.flush_at_random(4, 1, seconds)
    for task in tasks:
        task.cancel()
    for result in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(result, Exception):
            raise result
    return len(served)


async def flood_beside(flood: Fleet, others: Fleet, rate: int, seconds: int) -> None:
    """One token offers `rate` events a second and never retries. Another sends all sizes."""
    events, started = flood.body(999), time.monotonic()

    async def offer(due: float) -> None:
        await asyncio.sleep(started + due - time.monotonic())
        status, _ = await flood.attempt(0, flood.urls[0], flood.body(1) + events)
        flood.statuses[status] += 1

    offers = (offer(number * 1_000 / rate) for number in range(rate * seconds // 1_000))
    sizes = (others.flush_at_random(2, size, seconds) for size in (1, 30, 500))
    await asyncio.gather(*offers, *sizes)


def senders(options: argparse.Namespace) -> None:
    with running(options.binaries) as chain:
        urls = [chain.start_proxy()]
        for rate in 10, 100:
            lag = asyncio.run(Fleet(chain, "timed", urls).send_one_at_a_time(rate, 20))
            report(f"{rate} events a second, one at a time: longest lag, s", lag, 5)

        for name, targets in ("behind the proxy", urls), ("at one gateway", chain.urls[:1]):
            subject = name.replace(" ", "-")
            leaving = Fleet(chain, subject, targets, timeout=0.05)
            event = leaving.body(1)
            for _ in range(10):
                asyncio.run(leaving.attempt(0, targets[0], event))
            report(f"10 equal events, no response read, {name}", chain.stored(subject), 10, 10)

        limit = chain.spec["api"]["requestsPerSecond"] * len(chain.gateways)
        hosts, singles = (Fleet(chain, name, urls, clients=["shipper"]) for name in "ab")
        served = asyncio.run(backlog_of_one_token(hosts, singles, 30))
        report("a backlog of 40 hosts with one token: hosts served", served, least=40)
        report("  their rate against the limit", hosts.acknowledged / 30 / limit, 1.1)
        report(f"  failures among {singles.acknowledged} single events", failures(singles), 0)

        flood = Fleet(chain, "flood", urls, clients=CLIENTS[:1])
        others = Fleet(chain, "others", urls, clients=CLIENTS[1:2])
        asyncio.run(flood_beside(flood, others, 10 * limit, 15))
        report("ten times the limit: share served", flood.statuses[200] / flood.statuses.total())
        report(f"  refusals among {len(others.latencies)} of another token", failures(others), 0)
        report("  their p99, s", others.percentile(0.99))


def outages(options: argparse.Namespace) -> None:
    with running(options.binaries) as chain:
        urls, copies = chain.urls, {}
        for seconds in options.outages:
            patient = Fleet(chain, f"patient-{seconds}", urls[:1])
            impatient = Fleet(chain, f"impatient-{seconds}", urls[:1], timeout=2)
            alternating = Fleet(chain, f"alternating-{seconds}", urls)
            asyncio.run(ship_through_outage(chain, [patient, impatient, alternating], seconds))
            for name, fleet in ("one gateway", patient), ("shippers with a 2 s timeout", impatient):
                share = chain.stored(fleet.subject) / fleet.acknowledged
                report(f"{seconds} s, {name}: stored for each of {fleet.acknowledged}", share, 1, 1)
            copies[seconds] = chain.stored(alternating.subject) - alternating.acknowledged
            bar = copies.get(10, math.inf) if seconds > 10 else math.inf
            report(f"{seconds} s, two gateways: copies", copies[seconds], bar, 0)


async def drain_beside_singles(fleet: Fleet, shippers: int, events: int) -> tuple[float, Fleet]:
    """Returns the seconds that the backlog took, and the other client."""
    bodies = [fleet.body(1_000) for _ in range(events // 1_000)]
    light = Fleet(fleet.chain, "light", fleet.urls, clients=["shipper"])
    singles, started = [], time.monotonic()
    draining = asyncio.create_task(fleet.drain(shippers, bodies))
    while not (await asyncio.wait([draining], timeout=0.2))[0]:
        singles.append(asyncio.create_task(light.deliver(0, light.body(1))))
    seconds = time.monotonic() - started
    await asyncio.gather(draining, *singles)
    return seconds, light


def backlog(options: argparse.Namespace) -> None:
    rates = []
    for shippers in (4, MAX_SHIPPERS):
        with running(options.binaries) as chain:
            fleet, before = Fleet(chain, "audit", chain.urls[:1]), chain.cpu()
            with chain.cpu_limit(options.cpus):
                run = drain_beside_singles(fleet, shippers, options.events)
                seconds, light = asyncio.run(run)
            rates.append(fleet.acknowledged / seconds)
            name, cpu = f"{shippers} shippers", (chain.cpu() - before) / fleet.acknowledged
            report(f"{name}: acknowledged events a second", rates[-1])
            report(f"{name}: CPU for each event, µs", cpu * 1e6)
            share = chain.stored("audit") / fleet.acknowledged
            report(f"{name}: stored for each acknowledged event", share, 1, 1)
            singles = len(light.latencies)
            report(f"{name}: failures among {singles} single events", failures(light), 0)
            report(f"{name}: their p99, s", light.percentile(0.99))
    report(f"{MAX_SHIPPERS} shippers: their rate against four", rates[1] / rates[0], least=0.8)


@dataclass
class Cost:
    """Of a second of a load."""

    traffic: float
    decisions: float
    cpu: float
    p99: float


def cost_of(fleet: Fleet, shippers: int, events: int, seconds: int, period: int = 1) -> Cost:
    """Each shipper has `events` a second, and flushes them once in each period."""

    def counters() -> tuple[float, float, float]:
        traffic = sum(fleet.chain.node_metric("cretoai_sent_frame_bytes_total"))
        return traffic, max(fleet.chain.node_metric("cretoai_sequence")), fleet.chain.cpu()

    time.sleep(2)
    before = counters()
    asyncio.run(fleet.flush_at_random(shippers, events * period, seconds, period))
    traffic, decisions, cpu = ((b - a) / seconds for a, b in zip(before, counters(), strict=True))
    return Cost(traffic, decisions, cpu, fleet.percentile(0.99))


def seal(chain: FleetChain) -> None:
    """Stops the chain, and seals all events on each node."""
    newest = max(chain.node_metric("cretoai_sequence"))
    # Nodes remember recent ids until a later record is 10 s newer. Those are no lasting bytes.
    time.sleep(11)
    # Only certified records are sealed, and a quiet chain certifies them after a second.
    chain.write_marker()
    time.sleep(3)
    chain.kill(*chain.nodes, gracefully=True)
    for node in chain.nodes:
        config = f"--config={chain.chain}/{node}/node.toml"
        said = chain.run("cretoai-node", "db", "compact", config)
        if int(re.findall(r"sealed up to sequence (\d+)", said)[0]) < newest:
            raise RuntimeError(f"{node} has not sealed record {newest}: {said}")


def lasting_bytes(chain: FleetChain) -> tuple[int, int]:
    """Stops the chain. Returns the size of the largest node's data, and that of a backup."""
    bucket, host = chain.directory / "one-backup", chain.address("node-0")
    bucket.mkdir()
    node = request("GET", f"http://{host}:8080/v1/status", {}).json()
    flags = [f"--bucket=file://{bucket}", f"--chain-id={node['chainId']}", "--open"]
    flags += [f"--node={host}:9000", f"--node-key={node['keyFingerprint']}", "--unencrypted"]
    chain.run("cretoai-backup", "create", *flags, f"--reader={chain.chain}/control/control.key")
    seal(chain)
    # RocksDB's other files have a size that does not grow with the chain.
    patterns = "db/*.sst", "db/segments/*", "search-index/*"
    homes = [chain.chain / node for node in chain.nodes]
    files = ([file for pattern in patterns for file in home.glob(pattern)] for home in homes)
    return max(sum(file.stat().st_size for file in own) for own in files), size_of(bucket)


def ordinary(options: argparse.Namespace) -> None:
    nodes = {"replicas": options.nodes}
    with running(options.binaries, nodes) as chain:
        empty = lasting_bytes(chain)

    def for_each_event(fleet: Fleet) -> list[float]:
        sizes = zip(lasting_bytes(fleet.chain), empty, strict=True)
        return [(size - base) / fleet.acknowledged for size, base in sizes]

    with running(options.binaries, nodes) as chain:
        fleet = Fleet(chain, "audit", chain.urls)
        asyncio.run(fleet.drain(1, [fleet.body(500) for _ in range(options.seconds // 5)]))
        batched = for_each_event(fleet)[0]
        report("batches of 500: lasting bytes for each event", batched)

    for shippers, events in (10, 1), (50, 2), (50, 20):
        costs, disks = [], []
        for scale in NO_LINGER, {}:
            with running(options.binaries, nodes | scale) as chain:
                fleet = Fleet(chain, "audit", chain.urls)
                cost = cost_of(fleet, shippers, events, options.seconds)
                disk, bucket = for_each_event(fleet)
            costs.append(cost)
            disks.append(disk)
            row = {"eventsPerSecond": shippers * events, "lingers": not scale}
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


def traffic(options: argparse.Namespace) -> None:
    with running(options.binaries, {"replicas": options.nodes}) as chain:
        urls = [chain.start_proxy()]
        for shippers, events in (10, 1), (50, 2), (50, 20):
            print(f"{shippers} shippers, {shippers * events} events a second: TB a month")
            for name, period, delay in ("current", 1, 0), ("current", 10, 0), ("late", 1, 60):
                fleet = Fleet(chain, "audit", urls, delay=delay)
                cost = cost_of(fleet, shippers, events, min(options.seconds, 20), period)
                report(f"  {name} events, flushed every {period} s", cost.traffic * MONTH / 1e12)
                if (events, period, delay) == (2, 1, 0):
                    report("    decisions a second", cost.decisions)
                    report("    KB between nodes for each request", cost.traffic / 50e3, 8)


def zone(options: argparse.Namespace) -> None:
    """Six nodes, 1,000 events a second, no lingering. The zone is down in every other period."""
    with running(options.binaries, NO_LINGER | {"replicas": 6}) as chain:
        up, failing, down = (Fleet(chain, "zone", chain.urls[:1]) for _ in range(3))
        for _ in range(3):
            asyncio.run(up.flush_at_random(50, 20, 6))
            with chain.without(*chain.leader_and_successor()):
                asyncio.run(failing.flush_at_random(50, 20, 4))
                asyncio.run(down.flush_at_random(50, 20, 6))
            chain.await_ready(*chain.nodes)
            await_idle("the ledger", chain.cpu)
        report("a zone dies: the longest wait of a write, s", max(failing.latencies), 2)
        before, after = (fleet.percentile(0.99) * 1e3 for fleet in (up, down))
        report(f"p99 with a zone down: {after:.0f} ms against {before:.0f}", after / before, 2)
        acknowledged = up.acknowledged + failing.acknowledged + down.acknowledged
        report("stored for each acknowledged event", chain.stored("zone") / acknowledged, least=1)


def peak_of(chain: FleetChain, url: str, path: str, body: bytes, connections: int) -> float:
    """The successful requests a second of a closed loop."""
    kind = "octet-stream" if path.startswith("payloads") else "x-ndjson"
    script = chain.directory / "request.lua"
    script.write_text(f"wrk.method = 'POST'\nwrk.body = [==[{body.decode()}]==]")
    command = ["wrk", "-t1", f"-c{connections}", "-d4s", "--timeout=20s", f"-s{script}"]
    command += [f"-HAuthorization: Bearer {chain.token('shipper')}"]
    command += [f"-HContent-Type: application/{kind}"]
    await_idle("the ledger", chain.cpu)
    output = subprocess.check_output([*command, f"{url}/v1/{path}"], text=True)
    total, seconds = re.findall(r"(\d+) requests in ([\d.]+)s", output)[0]
    failed = sum(map(int, re.findall(r"Non-2xx or 3xx responses: (\d+)", output)))
    return (int(total) - failed) / float(seconds)


def peak(options: argparse.Namespace) -> None:
    """Both gateways write to the same nodes, in turn."""
    # The sample's topic takes no payloads, so the shipper gets a second one.
    scale = NO_LINGER | NO_RATE_LIMIT | {"api.clients.0.topics": ["audit", "raw"]}
    with running(options.binaries, scale) as chain:
        urls, old_pod = chain.urls[:2], chain.gateways[0]
        chain.kill(old_pod)
        chain.write_gateway(old_pod, options.old)
        chain.start_pod(old_pod)
        chain.await_ready(old_pod)
        fleets = [Fleet(chain, "audit", [url]) for url in urls]
        for fleet in [*fleets, *reversed(fleets)]:
            asyncio.run(fleet.flush_at_random(20, 1, 5))
        old, new = (fleet.percentile(0.5) * 1e3 for fleet in fleets)
        report(f"p50 at 20 requests/s: {new:.1f} ms against {old:.1f}", new / old, 1.1)
        for name, path, events, connections in [
            ("single payloads", "payloads?topic=raw", 1, 1_000),
            ("single events", "intake/audit", 1, 1_000),
            ("batches of 500 events", "intake/audit", 500, 16),
        ]:
            rates: dict[str, list[float]] = {url: [] for url in urls}
            for url in [*urls, *reversed(urls), *urls]:
                requests = peak_of(chain, url, path, fleets[0].body(events), connections)
                rates[url].append(events * requests)
            old, new = map(statistics.median, rates.values())
            report(f"peak of {name}: {new:.0f}/s against {old:.0f}", new / old, least=0.9)


def main() -> None:
    functions = senders, outages, backlog, ordinary, traffic, zone, peak
    parts = {part.__name__: part for part in functions}
    parser = argparse.ArgumentParser(__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binaries", type=Path)
    parser.add_argument("--only", choices=parts, action="append")
    parser.add_argument("--old", type=Path, help="the directory of an earlier release's gateway")
    parser.add_argument("--events", type=int, default=200_000, help="of the backlog")
    parser.add_argument("--outages", type=int, nargs="+", default=[3, 7, 10, 60], help="seconds")
    parser.add_argument("--cpus", type=float, default=0.12, help="of each node under the backlog")
    parser.add_argument("--seconds", type=int, default=60, help="of each ordinary load")
    parser.add_argument("--nodes", type=int, default=4, help="the bars are for four")
    options = parser.parse_args()
    for name in options.only or parts:
        if name == "peak" and not options.old:
            print("peak: not measured, because --old is missing")
        else:
            parts[name](options)


if __name__ == "__main__":
    main()
