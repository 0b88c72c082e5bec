"""A fleet of log shippers that repeat a failed request unchanged, and a ledger for them."""

import asyncio
import json
import random
import re
import signal
import ssl
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http.client import HTTPSConnection
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from events import batch, time_of
from harness import body_of, request
from harness.production import Production
from stores import cpu_seconds, eventually

MAX_SHIPPERS = 200
# A CretoCluster has at most 64 clients, so larger fleets share these.
CLIENTS = [f"shipper-{number}" for number in range(50)]
# No request is repeated for longer, so that every run ends.
GIVE_UP_SECONDS = 600
TIME_START = len('{"time":"')
TIME_END = TIME_START + len(time_of(0))


def lines() -> Iterator[bytes]:
    """Distinct JSON lines of 266 bytes, which begin with their time."""
    for number in count():
        yield from batch(number).splitlines(keepends=True)


def stamp(unix_seconds: float) -> bytes:
    text = datetime.fromtimestamp(unix_seconds, UTC).isoformat(timespec="milliseconds")
    return text.removesuffix("+00:00").encode()


class FleetChain(Production):
    """The production manifest with four nodes, and further clients like its shipper."""

    def __init__(
        self,
        directory: Path,
        network: str,
        binaries: Path,
        scale: Mapping[str, object] | None = None,
        shippers: Mapping[str, Sequence[str]] | None = None,
        renderer: Path | None = None,
    ) -> None:
        shippers = shippers or {name: ["audit"] for name in CLIENTS}
        scale = {"replicas": 4, **(scale or {})}
        super().__init__(directory, network, binaries, scale, shippers, renderer)
        self.tls = ssl.create_default_context(cafile=self.ca)
        self.urls = [f"https://{self.address(pod)}:8080" for pod in self.gateways]

    def start_proxy(self) -> str:
        """Starts nginx before the gateways, and returns its URL."""
        url = self.write_proxy()
        self.start_pod("proxy")
        eventually("the proxy", lambda: request("GET", f"{url}/openapi.json", {}).status == 200)
        return url

    def call(self, client: str, path: str, body: bytes | None = None) -> Any:
        """The document of the first gateway's response, if its status is 200."""
        host = self.address(self.gateways[0])
        headers = {"Authorization": f"Bearer {self.token(client)}"}
        with closing(HTTPSConnection(host, 8080, timeout=60, context=self.tls)) as connection:
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            return json.loads(response.read()) if response.status == 200 else None

    def write_marker(self) -> None:
        eventually("a marker", lambda: self.call("shipper", "/v1/intake/audit", b"marker"))

    def stored(self, subject: str) -> int:
        """The number of entries, once a later write has passed all that may still execute."""
        self.write_marker()
        pages: list[Any] = []

        def is_counted() -> bool:
            # On a busy host, a count ends with a cursor after a few seconds.
            rest = f"&cursor={pages[-1]['next']}&to={pages[0]['to']}" if pages else ""
            page = self.call("auditor", f"/v1/counts?topic=audit&subject={subject}{rest}")
            if page is None or not page["complete"]:
                return False
            pages.append(page)
            return not page.get("next")

        eventually("a count", is_counted)
        return sum(int(page["total"]) for page in pages)

    def cpu(self) -> float:
        """The CPU time of the nodes and the gateways."""
        return sum(cpu_seconds(self.processes[pod].pid) for pod in self.nodes + self.gateways)

    def status(self, node: str) -> Any:
        return json.loads(body_of(f"http://{self.address(node)}:8080/v1/status") or "{}")

    def leader_and_successor(self) -> list[str]:
        position = self.nodes.index(self.status(self.nodes[0])["leader"])
        return (self.nodes * 2)[position : position + 2]

    def node_metric(self, name: str) -> list[float]:
        """Each node's sum over the series of a metric."""
        urls = (f"http://{self.address(node)}:9090/metrics" for node in self.nodes)
        pattern = re.compile(rf"^{name}(?:{{.*}})? (\S+)$", re.MULTILINE)
        pages = (request("GET", url, {}).body.decode() for url in urls)
        return [sum(map(float, pattern.findall(page))) for page in pages]

    @contextmanager
    def without(self, *nodes: str) -> Iterator[None]:
        """Suspends nodes. As after a power loss, nothing closes their connections."""
        paused = [self.processes[node] for node in nodes]
        try:
            for node in paused:
                node.send_signal(signal.SIGSTOP)
            yield
        finally:
            for node in paused:
                node.send_signal(signal.SIGCONT)

    @contextmanager
    def cpu_limit(self, cpus: float) -> Iterator[None]:
        """Stops each node for the rest of a period of 100 ms once it has used its quota."""
        nodes, is_over = [self.processes[f"node-{n}"] for n in range(4)], threading.Event()

        def used() -> list[float]:
            # This is the id of a process's CPU clock on Linux.
            return [time.clock_gettime(~node.pid << 3 | 2) for node in nodes]

        def enforce() -> None:
            limits = used()
            while not is_over.is_set():
                limits = [min(pair) + cpus / 10 for pair in zip(limits, used(), strict=True)]
                for _ in range(10):
                    for node, seconds, limit in zip(nodes, used(), limits, strict=True):
                        node.send_signal(signal.SIGSTOP if seconds > limit else signal.SIGCONT)
                    time.sleep(0.01)
            for node in nodes:
                node.send_signal(signal.SIGCONT)

        thread = threading.Thread(target=enforce)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()


@dataclass
class Fleet:
    """Shippers of the topic `audit`. Each attempt uses a new connection, to the next of `urls`."""

    chain: FleetChain
    # All its entries get this subject, which tells them from those of another fleet.
    subject: str
    urls: Sequence[str]
    # After this time a shipper closes its connection, and retries.
    timeout: float = 30
    clients: Sequence[str] = tuple(CLIENTS)
    # How many seconds old the events are when their shipper gets them.
    delay: float = 0
    acknowledged: int = 0
    statuses: Counter[int] = field(default_factory=Counter)
    # The seconds from each request's first attempt to its 200.
    latencies: list[float] = field(default_factory=list)
    events: Iterator[bytes] = field(default_factory=lines)
    draw: random.Random = field(default_factory=lambda: random.Random(0))

    def body(self, events: int, period: float = 0) -> bytes:
        """Returns events that have come to their shipper within the last `period` seconds."""
        end = time.time() - self.delay
        times = sorted(end - period * self.draw.random() for _ in range(events))
        pairs = zip(times, self.events, strict=False)
        return b"".join(line[:TIME_START] + stamp(at) + line[TIME_END:] for at, line in pairs)

    async def attempt(self, shipper: int, url: str, body: bytes) -> tuple[int, int]:
        """Returns the status, or 0 without a response, and the seconds of `Retry-After`."""
        server, token = urlsplit(url), self.chain.token(self.clients[shipper % len(self.clients)])
        path = f"{server.path}/v1/intake/audit?subject={self.subject}&overrideSubject=true"
        head = f"POST {path} HTTP/1.1\r\nHost: {server.netloc}\r\n"
        head += f"Authorization: Bearer {token}\r\nConnection: close\r\n"
        head += f"Content-Type: application/x-ndjson\r\nContent-Length: {len(body)}\r\n\r\n"
        tls = self.chain.tls if server.scheme == "https" else None
        reader, writer = await asyncio.open_connection(server.hostname, server.port, ssl=tls)
        try:
            writer.write(head.encode() + body)
            response = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), self.timeout)
        except (OSError, asyncio.IncompleteReadError):
            return 0, 1
        finally:
            writer.transport.abort()
        delay = re.search(rb"retry-after: (\d+)", response, re.IGNORECASE)
        return int(response.split()[1]), int(delay[1]) if delay else 1

    async def deliver(self, shipper: int, body: bytes) -> None:
        started = time.monotonic()
        for attempt in count(shipper):
            status, delay = await self.attempt(shipper, self.urls[attempt % len(self.urls)], body)
            self.statuses[status] += 1
            if status == 200:
                break
            if status not in (0, 503) or time.monotonic() - started > GIVE_UP_SECONDS:
                raise RuntimeError(f"a request for {self.subject} has failed with {status}")
            await asyncio.sleep(delay)
        self.acknowledged += body.count(b"\n")
        self.latencies.append(time.monotonic() - started)

    async def drain(self, shippers: int, bodies: Sequence[bytes]) -> None:
        """Each shipper sends its share of the bodies, one at a time."""

        async def run(shipper: int) -> None:
            for body in bodies[shipper::shippers]:
                await self.deliver(shipper, body)

        await asyncio.gather(*map(run, range(shippers)))

    async def flush_in_turn(self, shippers: int, events: int, is_over: asyncio.Event) -> None:
        """Each shipper pauses for a second between one 200 and its next request."""

        async def run(shipper: int) -> None:
            await asyncio.sleep(shipper / shippers)
            while not is_over.is_set():
                await self.deliver(shipper, self.body(events))
                await asyncio.sleep(1)

        await asyncio.gather(*map(run, range(shippers)))

    async def flush_at_random(
        self, shippers: int, events: int, seconds: int, period: int = 1
    ) -> None:
        """Each shipper sends once in every period, whether or not its last request has ended."""
        started = time.monotonic()

        async def send(due: float, shipper: int) -> None:
            await asyncio.sleep(started + due - time.monotonic())
            await self.deliver(shipper, self.body(events, period))

        slots = ((at, shipper) for at in range(0, seconds, period) for shipper in range(shippers))
        await asyncio.gather(*(send(at + period * self.draw.random(), n) for at, n in slots))

    async def send_one_at_a_time(self, rate: int, seconds: int) -> float:
        """One shipper sends each event alone, and waits for its 200. Returns its longest lag."""
        started, longest = time.time(), 0.0
        for number in range(rate * seconds):
            happened = started + number / rate
            await asyncio.sleep(happened - time.time())
            self.delay = time.time() - happened
            await self.deliver(0, self.body(1))
            longest = max(longest, time.time() - happened)
            if longest > seconds:
                break
        return longest

    def percentile(self, share: float) -> float:
        return sorted(self.latencies)[int(share * len(self.latencies))]


async def ship_through_outage(chain: FleetChain, fleets: Sequence[Fleet], seconds: float) -> None:
    """Twenty shippers of each fleet send ten lines a second, while two nodes pause."""
    is_over = asyncio.Event()
    shipping = asyncio.gather(*(fleet.flush_in_turn(20, 10, is_over) for fleet in fleets))
    await asyncio.sleep(2)
    with chain.without("node-0", "node-1"):
        await asyncio.sleep(seconds)
    is_over.set()
    await shipping
