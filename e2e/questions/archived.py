"""Moves a benchmark's records into a bucket, and counts what the history reader fetches from it."""

import json
import secrets
import subprocess
import time
from contextlib import closing, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from events import RARE_USER, Workload
from harness import body_of, configure_node, serving
from stores import Creto, cpu_seconds, eventually, size_of

S3_PORT, PROXY_PORT, READER_PORT, READER_STATUS_PORT = 19000, 19001, 19002, 19003
BYTES_BAR = 0.1


class CountingProxy(ThreadingHTTPServer):
    """Passes reads on to the S3 server, and notes the size of each object or range."""

    request_queue_size = 256

    def __init__(self, host: str) -> None:
        super().__init__((host, PROXY_PORT), ProxyHandler)
        self.host = host
        self.sizes: list[int] = []


class ProxyHandler(BaseHTTPRequestHandler):
    server: CountingProxy

    def do_GET(self) -> None:
        with closing(HTTPConnection(self.server.host, S3_PORT, timeout=60)) as upstream:
            upstream.request(self.command, self.path, headers=dict(self.headers))
            response = upstream.getresponse()
            body = response.read()
        # The reader lists the bucket on a timer, whatever it is asked.
        if "list-type" not in self.path:
            self.server.sizes.append(len(body))
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() != "transfer-encoding":
                self.send_header(name, value)
        with suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(body)

    do_HEAD = do_GET  # noqa: N815


def archive(creto: Creto, minio: Path) -> tuple[dict[str, str], int]:
    """Backs the chain up with summaries. Returns the bucket's settings and its objects' bytes."""
    host, backup = creto.host, creto.binaries / "cretoai-backup"
    (creto.directory / "s3/chains").mkdir(parents=True)
    account = {"MINIO_ROOT_USER": "bench", "MINIO_ROOT_PASSWORD": creto.token}
    offline = {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "HOME": str(creto.directory)}
    creto.launch("s3", [minio, "server", f"--address={host}:{S3_PORT}", "s3"], account | offline)
    eventually("MinIO", lambda: body_of(f"http://{host}:{S3_PORT}/minio/health/cluster") == "")
    settings = {
        "AWS_ACCESS_KEY_ID": "bench",
        "AWS_SECRET_ACCESS_KEY": creto.token,
        "CRETO_BACKUP_BUCKET": "chains",
        "CRETO_BACKUP_ENDPOINT": f"http://{host}:{S3_PORT}",
        "CRETO_BACKUP_KEY": secrets.token_hex(32),
        "CRETO_CHAIN_ID": json.loads(creto.fetch("/v1/status") or b"")["chainId"],
    }
    with (creto.directory / "backup.log").open("w") as log:

        def run(*arguments: str) -> bytes:
            return subprocess.check_output([backup, *arguments], env=settings, stderr=log)

        run("verify", json.loads(run("create", f"--dir={creto.chain}"))["id"])
    flags = [f"--reader={creto.chain}/control/control.key", f"--node={host}:9000", "--summaries"]
    creto.launch("archiver", [backup, "archive", f"--listen={host}:19004", *flags], settings)
    chain = creto.directory / "s3/chains" / settings["CRETO_CHAIN_ID"]
    eventually("the summaries", (chain / "summaries").exists)
    creto.await_idle()
    creto.kill("archiver", gracefully=True)
    return settings, size_of(chain / "objects")


def start_with_retention(creto: Creto) -> int:
    """Starts nodes that prune what is archived. Returns the last record with events."""
    for number in range(creto.nodes):
        node = creto.chain / f"node-{number}"
        configure_node(node, "storage", retention_mb=1, require_archived="true")
    (creto.directory / "history.key").write_bytes(secrets.token_bytes(32))
    creto.flags = (f"--history=https://{creto.host}:{READER_PORT}", "--history-key=history.key")
    creto.run_servers()
    creto.write_marker()
    newest = int(json.loads(creto.fetch("/v1/status") or b"")["sequence"])
    # A node keeps its newest megabyte, so these entries take the place of the events there.
    for _ in range(300):
        creto.request("/v1/intake/filler", secrets.token_hex(4_000).encode())
    return newest


def has_pruned(creto: Creto, sequence: int) -> bool:
    creto.write_marker()
    # No reader runs yet, so a pruned record cannot be served.
    return not creto.request(f"/v1/counts?from={sequence}&to={sequence}")


def ask_the_bucket(creto: Creto, minio: Path, workload: Workload) -> None:
    """Asks each question once, of a reader that has just started. The servers must be stopped."""
    host, proxy = creto.host, CountingProxy(creto.host)
    last = start_with_retention(creto)
    settings, object_bytes = archive(creto, minio)
    eventually("pruning", lambda: has_pruned(creto, last))
    settings["CRETO_BACKUP_ENDPOINT"] = f"http://{host}:{PROXY_PORT}"
    flags = [f"--listen={host}:{READER_PORT}", f"--metrics-listen={host}:{READER_STATUS_PORT}"]
    reader = [str(creto.binaries / "cretoai-backup"), "serve", "--history-key=history.key", *flags]
    sidebar = ["topic", "actor", "action", "result"]
    denied = f"{workload.status}:403"
    questions = {
        "count by members": creto.paged("counts", q=denied, by=workload.user, to=last),
        "first screen": creto.paged("counts", by=sidebar, interval=1_000, to=last),
        "rare actor by flag": creto.paged("entries", actor=RARE_USER, to=last),
        "substring": creto.paged("counts", contains=workload.part_of_id, to=last),
    }
    print(f"from the bucket, whose objects have {object_bytes / 1e6:.1f} MB")
    with serving(proxy):
        for name, question in questions.items():
            creto.launch("reader", reader, settings)
            eventually("the reader", lambda: creto.request("/v1/counts?from=1&to=1"))
            pid = creto.processes["reader"].pid
            proxy.sizes, began, cpu = [], time.monotonic(), cpu_seconds(pid)
            results, share = question(), sum(proxy.sizes) / object_bytes
            print(
                f"  {name}: {time.monotonic() - began:.2f} s, reader's CPU "
                f"{cpu_seconds(pid) - cpu:.3f} s, {results} results, {len(proxy.sizes)} requests, "
                f"{sum(proxy.sizes) / 1e6:.2f} MB, {share:.3f} of the objects"
            )
            if name == "count by members":
                print(f"    bar {BYTES_BAR}: {'met' if share <= BYTES_BAR else 'MISSED'}")
            creto.kill("reader")
