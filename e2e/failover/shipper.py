"""The ledger's clients. They keep their tokens and CA, and only their address ever changes."""

import json
import ssl
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from socket import create_connection
from threading import Event, Thread
from typing import Any
from uuid import uuid4

from region import DNS_NAME

INTAKE = "/v1/intake/audit?ids=true&listAbsent=true"


@dataclass(frozen=True)
class Response:
    status: int
    """0 if the gateway did not respond."""
    body: bytes
    is_absent: bool = False
    """Whether the gateway says that the event was not stored, and never will be."""


class Client:
    def __init__(self, token: str, ca: str, address: tuple[str, int]) -> None:
        self.token, self.address = token, address
        self.tls = ssl.create_default_context(cadata=ca)

    def request(
        self, path: str, body: bytes | None = None, headers: dict[str, str] | None = None
    ) -> Response:
        common = {"Authorization": f"Bearer {self.token}", "Content-Type": "text/plain"}
        try:
            with closing(HTTPConnection(DNS_NAME)) as connection:
                stream = create_connection(self.address, timeout=3)
                stream.settimeout(60 if body is None else 15)
                connection.sock = self.tls.wrap_socket(stream, server_hostname=DNS_NAME)
                method = "GET" if body is None else "POST"
                connection.request(method, path, body, common | (headers or {}))
                response = connection.getresponse()
                is_absent = "X-Creto-Absent" in response.headers
                return Response(response.status, response.read(), is_absent)
        except (OSError, HTTPException) as error:
            return Response(0, repr(error).encode())

    def write(self, event: bytes = b"") -> Response:
        return self.request("/v1/intake/audit?ids=true", event or uuid4().hex.encode())

    def entries(self) -> list[Any] | None:
        """All entries of the topic, oldest first. `None` while a search is not complete."""
        entries: list[Any] = []
        cursor = ""
        while True:
            response = self.request(f"/v1/entries?topic=audit&order=asc&from=1&limit=1000{cursor}")
            page = json.loads(response.body) if response.status == 200 else {}
            if not page.get("complete"):
                print(f"a search is not complete: {response.status} {page.get('warning', '')}")
                return None
            entries += page["entries"]
            if not page.get("next"):
                return entries
            cursor = f"&cursor={page['next']}"


class Shipper:
    """Sends two events a second, each until it is acknowledged, with exactly-once delivery."""

    def __init__(self, client: Client, acknowledged: dict[str, float]) -> None:
        self.client = client
        self.acknowledged = acknowledged
        """The time of the acknowledgement of each event, by its id."""

    def deliver(self, event: bytes, stop: Event) -> None:
        headers: dict[str, str] = {}
        while not stop.wait(0.5):
            valid_until = str(int(time.time() + 20) * 1000)
            headers = headers or {"Idempotency-Key": str(uuid4()), "Valid-Until": valid_until}
            response = self.client.request(INTAKE, event, headers)
            if response.status == 200:
                self.acknowledged[json.loads(response.body)["ids"][0]] = time.time()
                return
            # After a short restore, the nodes may lack the records that would tell.
            is_unknown = response.status == 400 and json.loads(response.body)["code"] == "pruned"
            if response.is_absent or is_unknown:
                headers = {}
            elif response.status not in (0, 503):
                print(f"the shipper will retry: {response.status} {response.body[:300]!r}")

    @contextmanager
    def running(self) -> Iterator[None]:
        stop = Event()

        def run() -> None:
            while not stop.is_set():
                self.deliver(uuid4().hex.encode(), stop)

        thread = Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
