"""Sends HTTP requests without a proxy, and runs mock servers."""

import json
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from email.message import Message
from socketserver import BaseServer
from typing import Any

# All requests share the opener, because each new one parses the system's CA certificates.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass(frozen=True)
class Response:
    status: int
    content_type: str
    body: bytes
    headers: Message = field(default_factory=Message, compare=False, repr=False)

    def json(self) -> Any:
        return json.loads(self.body)


def request(
    method: str,
    url: str,
    headers: dict[str, str],
    body: str | bytes | None = None,
    timeout: float = 30,
) -> Response:
    data = body.encode() if isinstance(body, str) else body
    try:
        prepared = urllib.request.Request(url, data, headers, method=method)
        response = OPENER.open(prepared, None, timeout)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        received = response.headers
        return Response(response.status, received.get_content_type(), response.read(), received)


def body_of(url: str) -> str | None:
    """The body of a successful GET; None while the server is down or not ready."""
    try:
        response = request("GET", url, {})
    except OSError:
        return None
    return response.body.decode() if response.status == 200 else None


@contextmanager
def serving(server: BaseServer) -> Iterator[None]:
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()
