"""Buckets on an S3 server, and their replication with the defaults of each cloud."""

import hmac
import random
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from hashlib import sha256
from http.client import HTTPConnection
from threading import Event, Thread
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

ACCESS_KEY, SECRET_KEY = "key", "secret"
INTERVAL_SECONDS = 3
MAX_DELAY_SECONDS = 5


@dataclass(frozen=True)
class Cloud:
    """What a rule does by default. On no cloud does it copy the objects that exist already."""

    copies_deletes: bool
    is_target_writable: bool


# docs/how-to/failover.md names the sources.
CLOUDS = {
    "s3": Cloud(copies_deletes=False, is_target_writable=True),
    "s3-delete-markers": Cloud(copies_deletes=True, is_target_writable=True),
    "google": Cloud(copies_deletes=False, is_target_writable=True),
    "azure": Cloud(copies_deletes=True, is_target_writable=False),
}


@dataclass(frozen=True, order=True)
class Version:
    modified: str
    etag: str


@dataclass(frozen=True)
class Bucket:
    authority: str
    name: str
    prefix: str = ""
    replicas: dict[str, bytes] = field(default_factory=dict)
    """The digests of the objects that a rule has written. No other rule copies those."""

    def request(self, method: str, key: str = "", query: str = "", body: bytes = b"") -> bytes:
        """Sends a request with AWS Signature Version 4. The query must be sorted."""
        now = datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")
        path = quote(f"/{self.name}/{key and self.prefix + key}")
        headers = {
            "host": self.authority,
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
        with closing(HTTPConnection(self.authority, timeout=60)) as connection:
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
            after = self.prefix + max(found) if found else ""
            query = urlencode({"list-type": 2, "prefix": self.prefix, "start-after": after})
            page = ElementTree.fromstring(self.request("GET", query=query))
            for row in page.findall("{*}Contents"):
                version = Version(row.findtext("{*}LastModified", ""), row.findtext("{*}ETag", ""))
                found[row.findtext("{*}Key", "").removeprefix(self.prefix)] = version
            if page.findtext("{*}IsTruncated") != "true":
                return found

    def receive(self, key: str, content: bytes) -> None:
        self.replicas[key] = sha256(content).digest()
        self.request("PUT", key, body=content)


class Rule:
    """Copies the changes of one bucket in random order. Of two writes, the later one wins."""

    def __init__(self, cloud: Cloud, source: Bucket, target: Bucket) -> None:
        self.cloud, self.source, self.target = cloud, source, target
        self.handled = source.objects()
        """The version of each object that was copied, or that is older than the rule."""
        self.due: dict[str, float] = {}

    def copy_existing(self) -> None:
        """Does what a batch job does."""
        for key in self.source.objects().keys() - self.target.objects().keys():
            self.handled.pop(key, None)
        self.deliver()

    def is_delayed(self, key: str) -> bool:
        now = time.monotonic()
        return now < self.due.setdefault(key, now + random.uniform(0, MAX_DELAY_SECONDS))

    def deliver(self, is_late: Callable[[str], bool] = lambda _: False) -> None:
        ours, theirs = self.source.objects(), self.target.objects()
        changed = [key for key in ours | self.handled if ours.get(key) != self.handled.get(key)]
        random.shuffle(changed)
        for key in changed:
            if is_late(key):
                continue
            self.due.pop(key, None)
            if key not in ours:
                if self.cloud.copies_deletes and key in theirs:
                    self.target.request("DELETE", key)
                del self.handled[key]
                continue
            try:
                content = self.source.request("GET", key)
            except FileNotFoundError:
                continue  # It was deleted after the listing.
            is_replica = self.source.replicas.get(key) == sha256(content).digest()
            is_theirs = key in theirs and key not in self.target.replicas
            if not is_replica and not (is_theirs and theirs[key] > ours[key]):
                self.target.receive(key, content)
            self.handled[key] = ours[key]


class Replication:
    """The rules between two buckets. There is no way back from a target that refuses writes."""

    def __init__(self, cloud: Cloud, active: Bucket, standby: Bucket) -> None:
        self.forward = Rule(cloud, active, standby)
        self.rules = [self.forward]
        if cloud.is_target_writable:
            self.rules.append(Rule(cloud, standby, active))

    def synchronize(self) -> None:
        for rule in self.rules:
            rule.deliver()

    @contextmanager
    def running(self) -> Iterator[None]:
        stop = Event()

        def run() -> None:
            while not stop.wait(INTERVAL_SECONDS):
                try:
                    for rule in self.rules:
                        rule.deliver(rule.is_delayed)
                except OSError as error:
                    print(f"the replication will retry: {error}")

        thread = Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
