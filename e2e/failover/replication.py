"""Two buckets, and their replication in both directions as an object store does it."""

import hmac
import random
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from http.client import HTTPConnection
from threading import Event, Thread
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

ACCESS_KEY, SECRET_KEY, PORT = "key", "secret", 18330
INTERVAL_SECONDS = 3


@dataclass(frozen=True, order=True)
class Version:
    modified: str
    etag: str


@dataclass(frozen=True)
class Bucket:
    host: str
    name: str

    def request(self, method: str, key: str = "", query: str = "", body: bytes = b"") -> bytes:
        """Sends a request with AWS Signature Version 4. The query must be sorted."""
        now, path = datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ"), quote(f"/{self.name}/{key}")
        headers = {
            "host": f"{self.host}:{PORT}",
            "x-amz-content-sha256": "UNSIGNED-PAYLOAD",
            "x-amz-date": now,
        }
        names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
        lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
        canonical = "\n".join([method, path, query, lines, names, "UNSIGNED-PAYLOAD"])
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, sha256(canonical.encode()).hexdigest()])
        signature = f"AWS4{SECRET_KEY}".encode()
        for part in [*scope.split("/"), text]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, "
            f"Signature={signature.hex()}"
        )
        with closing(HTTPConnection(self.host, PORT, timeout=60)) as connection:
            connection.request(method, f"{path}?{query}".rstrip("?"), body, headers)
            response = connection.getresponse()
            content = response.read()
        if response.status >= 300:
            kind = FileNotFoundError if response.status == 404 else OSError
            raise kind(f"{method} {path}: {response.status} {content[:200]!r}")
        return content

    def objects(self) -> dict[str, Version]:
        found: dict[str, Version] = {}
        while True:
            query = urlencode({"list-type": 2, "start-after": max(found, default="")})
            page = ElementTree.fromstring(self.request("GET", query=query))
            for row in page.findall("{*}Contents"):
                version = Version(row.findtext("{*}LastModified", ""), row.findtext("{*}ETag", ""))
                found[row.findtext("{*}Key", "")] = version
            if page.findtext("{*}IsTruncated") != "true":
                return found

    def copy(self, key: str, target: "Bucket") -> None:
        target.request("PUT", key, body=self.request("GET", key))


class Replication:
    """Copies writes and deletions in random order. Of two conflicting writes, the later wins."""

    def __init__(self, one: Bucket, other: Bucket) -> None:
        self.buckets = one, other
        self.synchronized: dict[str, str] = {}
        """The ETag of each object when both buckets last had the same."""

    def synchronize(self) -> None:
        listings = [bucket.objects() for bucket in self.buckets]
        keys = list(listings[0].keys() | listings[1].keys())
        random.shuffle(keys)
        for key in keys:
            holders = [(it[key], index) for index, it in enumerate(listings) if key in it]
            changed = [it for it in holders if it[0].etag != self.synchronized.get(key)]
            version, source = max(changed or holders)
            if len(holders) == 1 and not changed:
                self.buckets[source].request("DELETE", key)
                del self.synchronized[key]
                continue
            if len(holders) == 1 or holders[0][0].etag != holders[1][0].etag:
                try:
                    self.buckets[source].copy(key, self.buckets[1 - source])
                except FileNotFoundError:
                    continue  # It was deleted after the listing.
            self.synchronized[key] = version.etag

    @contextmanager
    def running(self) -> Iterator[None]:
        stop = Event()

        def run() -> None:
            while not stop.wait(INTERVAL_SECONDS):
                try:
                    self.synchronize()
                except OSError as error:
                    print(f"the replication will retry: {error}")

        thread = Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
