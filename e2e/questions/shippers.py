"""A fleet of log shippers that repeat a failed request unchanged, and a chain for them."""

import asyncio
import json
import random
import re
import signal
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from events import batch
from harness import gateway_arguments, request, token_entry
from stores import Creto, eventually

MAX_SHIPPERS = 200
# No request is repeated for longer, so that every run ends.
GIVE_UP_SECONDS = 600


def lines() -> Iterator[bytes]:
    """Distinct JSON lines of 266 bytes."""
    for number in count():
        yield from batch(number).splitlines(keepends=True)


class FleetChain(Creto):
    """Four nodes behind one or more gateways, which know a token for each shipper."""

    def __init__(self, directory: Path, host: str, binaries: Path, *flags: str) -> None:
        super().__init__("fleet", directory, host, binaries)
        self.flags = flags
        numbers = range(MAX_SHIPPERS + 1)
        tokens = (token_entry(f"s{n}", self.token_of(n), ["submit"]) for n in numbers)
        (self.directory / "tokens").write_text("".join(tokens))

    def token_of(self, shipper: int) -> str:
        return f"{self.token}-{shipper}"

    def add_gateway(self, binaries: Path | None = None) -> int:
        """Starts a further gateway, and returns its port."""
        number = sum(name.startswith("gateway") for name in self.processes)
        nodes = [f"https://{self.host}:8{n}80" for n in range(4)]
        port, status = self.port + number, f"{self.host}:{19090 + number}"
        flags = gateway_arguments(self.chain, nodes, f"{self.host}:{port}", status)
        flags += ["--tokens=tokens", "--key=key", "--stop-grace-ms=0", *self.flags]
        self.launch(f"gateway-{number}", [(binaries or self.binaries) / "cretoai-api", *flags])
        eventually("a gateway", lambda: request("GET", f"http://{status}/ready", {}).status == 200)
        return port

    def stored(self, topic: str) -> int:
        """The number of entries, once a later write has passed all that may still execute."""
        self.write_marker()
        self.await_indexes()
        path = f"/v1/counts?topic={topic}"
        eventually("a count", lambda: self.request(path))
        return int(json.loads(self.fetch(path) or b"")["total"])

    def node_metric(self, name: str) -> list[float]:
        """Each node's sum over the series of a metric."""
        pages = (request("GET", f"http://{self.host}:9{n}90/metrics", {}) for n in range(4))
        pattern = re.compile(rf"^{name}(?:{{.*}})? (\S+)$", re.MULTILINE)
        return [sum(map(float, pattern.findall(page.body.decode()))) for page in pages]

    @contextmanager
    def without_quorum(self) -> Iterator[None]:
        paused = [self.processes[f"node-{n}"] for n in range(2)]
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
    """Shippers of one topic. Each attempt uses a new connection, to the next of the `ports`."""

    chain: FleetChain
    topic: str
    ports: Sequence[int]
    # After this time a shipper closes its connection, and retries.
    timeout: float = 30
    acknowledged: int = 0
    statuses: Counter[int] = field(default_factory=Counter)
    # The seconds from each request's first attempt to its 200.
    latencies: list[float] = field(default_factory=list)
    events: Iterator[bytes] = field(default_factory=lines)

    def body(self, events: int) -> bytes:
        return b"".join(next(self.events) for _ in range(events))

    async def attempt(self, shipper: int, port: int, body: bytes) -> tuple[int, int]:
        """Returns the status, or 0 without a response, and the seconds of `Retry-After`."""
        head = f"POST /v1/intake/{self.topic} HTTP/1.1\r\nHost: {self.chain.host}\r\n"
        head += f"Authorization: Bearer {self.chain.token_of(shipper)}\r\nConnection: close\r\n"
        head += f"Content-Type: application/x-ndjson\r\nContent-Length: {len(body)}\r\n\r\n"
        reader, writer = await asyncio.open_connection(self.chain.host, port)
        try:
            writer.write(head.encode() + body)
            response = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), self.timeout)
        except (OSError, asyncio.IncompleteReadError):
            return 0, 1
        finally:
            writer.close()
        delay = re.search(rb"retry-after: (\d+)", response)
        return int(response.split()[1]), int(delay[1]) if delay else 1

    async def deliver(self, shipper: int, body: bytes) -> None:
        started = time.monotonic()
        for attempt in count(shipper):
            status, delay = await self.attempt(shipper, self.ports[attempt % len(self.ports)], body)
            self.statuses[status] += 1
            if status == 200:
                break
            if status not in (0, 503) or time.monotonic() - started > GIVE_UP_SECONDS:
                raise RuntimeError(f"a request for {self.topic} has failed with {status}")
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

    async def flush_at_random(self, shippers: int, events: int, seconds: int) -> None:
        """Each shipper sends once in every second, whether or not its last request has ended."""
        draw, started = random.Random(0), time.monotonic()

        async def send(due: float, shipper: int, body: bytes) -> None:
            await asyncio.sleep(started + due - time.monotonic())
            await self.deliver(shipper, body)

        slots = ((second, shipper) for second in range(seconds) for shipper in range(shippers))
        await asyncio.gather(*(send(at + draw.random(), n, self.body(events)) for at, n in slots))

    def percentile(self, share: float) -> float:
        return sorted(self.latencies)[int(share * len(self.latencies))]


async def ship_through_outage(chain: FleetChain, fleets: Sequence[Fleet], seconds: float) -> None:
    """Twenty shippers of each fleet send ten lines a second, while two nodes pause."""
    is_over = asyncio.Event()
    shipping = asyncio.gather(*(fleet.flush_in_turn(20, 10, is_over) for fleet in fleets))
    await asyncio.sleep(2)
    with chain.without_quorum():
        await asyncio.sleep(seconds)
    is_over.set()
    await shipping
