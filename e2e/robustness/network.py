"""The links that a fault can disturb: a relay before a node, and a proxy before the bucket."""

import re
import socket
import time
from collections.abc import Callable
from contextlib import closing, suppress
from datetime import UTC, datetime
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from random import Random
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread
from typing import Any

Address = tuple[str, int]
# A slow link passes this many bytes of each response at once. A node's certificates and snapshot
# must fit, or the archiver would skip the node before it asks for records.
BURST = 256_000
LISTED_OBJECT = re.compile(rb"(/objects/[^<]*</Key><LastModified>)([^<]*)")
HOP_BY_HOP = {"connection", "content-length", "transfer-encoding"}


class Relay(ThreadingTCPServer):
    """Forwards TCP connections, unless it is cut. A slow one delivers 1 kB/s after a burst."""

    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def __init__(self, address: Address, target: Address) -> None:
        super().__init__(address, RelayHandler)
        self.target, self.is_cut, self.is_slow = target, False, False
        self.falsify: Callable[[bytes], bytes] | None = None
        """Rewrites what the target sends. The result must have the same length."""
        self.falsified = 0


class RelayHandler(BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection(self.server.target) as upstream:
            for end in (self.request, upstream):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            Thread(target=self.pump, args=(self.request, upstream), daemon=True).start()
            self.pump(upstream, self.request)

    def pump(self, source: socket.socket, sink: socket.socket) -> None:
        sent = 0
        with suppress(OSError):
            while not self.server.is_cut:
                is_slow = self.server.is_slow and sent > BURST
                data = source.recv(1_000 if is_slow else BURST)
                if not data or self.server.is_cut:
                    break
                if (falsify := self.server.falsify) and sink is self.request:
                    honest, data = data, falsify(data)
                    self.server.falsified += data != honest
                sink.sendall(data)
                sent += len(data)
                time.sleep(is_slow)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


class BucketProxy(ThreadingHTTPServer):
    """Passes signed requests on to the S3 server, with the faults of a cloud."""

    request_queue_size = 256

    def __init__(self, address: Address, target: Address, seed: int) -> None:
        super().__init__(address, BucketHandler)
        self.target, self.random = target, Random(seed)
        self.latency, self.error_rate = 0.0, 0.0
        self.hides_missing = False
        """Whether a missing object gives 403, as in Ceph."""
        self.aged_before = b""
        """Data objects from before this time are listed as years old, so pruning may take them."""

    def age_objects(self) -> None:
        self.aged_before = datetime.now(UTC).isoformat().encode()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Killed clients are expected."""


class BucketHandler(BaseHTTPRequestHandler):
    server: BucketProxy
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def forward(self) -> None:
        proxy, length = self.server, int(self.headers.get("Content-Length", 0))
        if len(request := self.rfile.read(length)) < length:
            return
        time.sleep(proxy.latency)
        if proxy.random.random() < proxy.error_rate:
            return self.respond(503, {}, b"<Error><Code>SlowDown</Code></Error>")
        with closing(HTTPConnection(*proxy.target, timeout=60)) as upstream:
            upstream.request(self.command, self.path, request, dict(self.headers))
            response = upstream.getresponse()
            status, headers, body = response.status, dict(response.headers), response.read()
        if status == 404 and proxy.hides_missing and self.command in ("GET", "HEAD"):
            status, body = 403, b"<Error><Code>AccessDenied</Code></Error>"
        if "list-type" in self.path:
            body = LISTED_OBJECT.sub(self.aged, body)
        self.respond(status, headers, body)

    do_DELETE = do_GET = do_HEAD = do_PUT = forward

    def aged(self, listed: re.Match[bytes]) -> bytes:
        is_old = listed[2] < self.server.aged_before
        return listed[1] + (b"2020" + listed[2][4:] if is_old else listed[2])

    def respond(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers.items():
            if name.lower() not in HOP_BY_HOP:
                self.send_header(name, value)
        is_head = self.command == "HEAD"
        length = headers.get("Content-Length", "0") if is_head else str(len(body))
        self.send_header("Content-Length", length)
        self.end_headers()
        self.wfile.write(b"" if is_head else body)

    def log_message(self, format: str, *arguments: object) -> None:
        pass
