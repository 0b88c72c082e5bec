"""An S3 bucket in memory, which counts its requests and takes its time from the test.

Real servers cannot follow a moved clock: they date objects by their own, and refuse a signature
from another day. This one checks no signature, and has neither versions nor multipart uploads.
"""

import hashlib
import re
import threading
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

MAX_KEYS = 1000
Reply = tuple[int, dict[str, str], bytes]


@dataclass(frozen=True)
class Stored:
    body: bytes
    modified: float
    etag: str


def error(status: int, code: str) -> Reply:
    return status, {}, f"<Error><Code>{code}</Code></Error>".encode()


class CountingBucket(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, address: tuple[str, int], now: Callable[[], float]) -> None:
        super().__init__(address, Handler)
        self.now, self.lock = now, threading.Lock()
        self.objects: dict[str, Stored] = {}
        self.requests: Counter[str] = Counter()
        """By method, with LIST for listings."""

    def handle_error(self, request: object, client_address: object) -> None:
        """A step of the clock times out the requests in flight, and their clients hang up."""

    def keys(self) -> list[str]:
        with self.lock:
            return list(self.objects)

    def put(self, key: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        old, expected = self.objects.get(key), headers.get("if-match")
        if expected and not old:
            return error(404, "NoSuchKey")
        if old and ("if-none-match" in headers or expected not in (None, old.etag)):
            return error(412, "PreconditionFailed")
        self.objects[key] = Stored(body, self.now(), f'"{hashlib.md5(body).hexdigest()}"')
        return 200, {"ETag": self.objects[key].etag}, b""

    def get(self, key: str, headers: Mapping[str, str]) -> Reply:
        if not (stored := self.objects.get(key)):
            return error(404, "NoSuchKey")
        size = len(stored.body)
        fields = {"ETag": stored.etag, "Last-Modified": formatdate(stored.modified, usegmt=True)}
        if not (bounds := re.fullmatch(r"bytes=(\d*)-(\d*)", headers.get("range", ""))):
            return 200, fields, stored.body
        if bounds[1]:
            start, end = int(bounds[1]), min(int(bounds[2] or size) + 1, size)
        else:
            start, end = max(size - int(bounds[2]), 0), size
        if start >= size:
            return error(416, "InvalidRange")
        fields["Content-Range"] = f"bytes {start}-{end - 1}/{size}"
        return 206, fields, stored.body[start:end]

    def delete(self, keys: list[str]) -> Reply:
        for key in keys:
            self.objects.pop(key, None)
        deleted = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
        return 200, {}, f"<DeleteResult>{deleted}</DeleteResult>".encode()

    def list_objects(self, query: Mapping[str, str]) -> Reply:
        prefix, delimiter = query.get("prefix", ""), query.get("delimiter")
        after = query.get("continuation-token") or query.get("start-after", "")
        names = {key for key in self.objects if key.startswith(prefix)}
        if delimiter:
            parts = (name.removeprefix(prefix).partition(delimiter) for name in names)
            names = {prefix + head + separator for head, separator, _ in parts}
        later = sorted(name for name in names if name > after)
        page = later[: min(int(query.get("max-keys", MAX_KEYS)), MAX_KEYS)]
        contents, prefixes = [], []
        for name in page:
            if stored := self.objects.get(name):
                modified = datetime.fromtimestamp(stored.modified, UTC).strftime("%FT%T.000Z")
                contents.append(
                    f"<Contents><Key>{name}</Key><LastModified>{modified}</LastModified>"
                    f"<ETag>{stored.etag}</ETag><Size>{len(stored.body)}</Size></Contents>"
                )
            else:
                prefixes.append(f"<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>")
        token = [f"<NextContinuationToken>{it}</NextContinuationToken>" for it in page[-1:]]
        elements = contents + prefixes + (token if page != later else [])
        return 200, {}, f"<ListBucketResult>{''.join(elements)}</ListBucketResult>".encode()

    def respond(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Reply:
        url = urlsplit(target)
        key, query = unquote(url.path[1:]).partition("/")[2], dict(parse_qsl(url.query, True))
        method = "LIST" if method == "GET" and not key else method
        with self.lock:
            self.requests[method] += 1
            match method:
                case "LIST" if "list-type" in query:
                    return self.list_objects(query)
                case "GET" | "HEAD":
                    return self.get(key, headers)
                case "PUT" if not query:
                    return self.put(key, body, headers)
                case "DELETE":
                    self.delete([key])
                    return 204, {}, b""
                case "POST" if "delete" in query:
                    return self.delete(re.findall("<Key>(.+?)</Key>", body.decode()))
                case "LIST" if "versions" in query:
                    return 200, {}, b"<ListVersionsResult></ListVersionsResult>"
        return error(501, "NotImplemented")


class Handler(BaseHTTPRequestHandler):
    server: CountingBucket
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle_request(self) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        length = int(headers.get("content-length", 0))
        if len(body := self.rfile.read(length)) < length:
            self.close_connection = True
            return
        status, fields, body = self.server.respond(self.command, self.path, headers, body)
        self.send_response_only(status)
        fields |= {"Content-Length": str(len(body))}
        fields |= {"Date": formatdate(self.server.now(), usegmt=True)}
        for name, value in fields.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = handle_request
