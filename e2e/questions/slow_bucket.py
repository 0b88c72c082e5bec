"""A proxy for reads that makes a local S3 server as slow as a cloud's, and counts its work."""

import asyncio
import re
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

LATENCY_SECONDS = 0.03
BYTES_PER_SECOND = 90e6
CHUNK = 256 << 10


class SlowBucket:
    """All responses share the bandwidth."""

    def __init__(self, host: str, port: int, upstream_port: int) -> None:
        self.host, self.port, self.upstream_port = host, port, upstream_port
        self.requests = self.bytes = 0
        self.free_at = 0.0

    async def pass_on(self, size: int, source: asyncio.StreamReader) -> bytes:
        data, now = await source.readexactly(size), asyncio.get_running_loop().time()
        # A timer is late by up to a millisecond, which must not lower the bandwidth.
        self.free_at = max(self.free_at, now - 0.002) + size / BYTES_PER_SECOND
        await asyncio.sleep(self.free_at - now)
        return data

    async def relay(self, client: asyncio.StreamReader, out: asyncio.StreamWriter) -> None:
        server, upstream = await asyncio.open_connection(self.host, self.upstream_port)
        clock = asyncio.get_running_loop().time
        with closing(out), closing(upstream), suppress(OSError, asyncio.IncompleteReadError):
            while request := await client.readuntil(b"\r\n\r\n"):
                due = clock() + LATENCY_SECONDS
                # The reader lists the bucket on a timer, whatever it is asked.
                is_counted = b"list-type" not in request
                self.requests += is_counted
                upstream.write(request)
                head = await server.readuntil(b"\r\n\r\n")
                await asyncio.sleep(due - clock())
                out.write(head)
                if request.startswith(b"HEAD"):
                    continue
                if re.search(rb"(?im)^transfer-encoding: chunked", head):
                    while size := int(line := await server.readline(), 16):
                        out.write(line + await self.pass_on(size + 2, server))
                    out.write(line + await server.readline())
                length = re.search(rb"(?im)^content-length: (\d+)", head)
                for left in range(int(length[1]) if length else 0, 0, -CHUNK):
                    out.write(await self.pass_on(min(left, CHUNK), server))
                    self.bytes += is_counted * min(left, CHUNK)
                    await out.drain()

    @contextmanager
    def serving(self) -> Iterator[None]:
        is_over = threading.Event()

        async def serve() -> None:
            server = await asyncio.start_server(self.relay, self.host, self.port, backlog=1024)
            await asyncio.to_thread(is_over.wait)
            server.close()

        thread = threading.Thread(target=lambda: asyncio.run(serve()))
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
