"""A failover and a switchover with a witness, on the replication that each cloud has by default.

CRETO_CLOUDS names the presets, or `all`. Each runs on the tests' S3 server, and on no real cloud.
"""

import json
import os
import time
from base64 import b64encode
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from conftest import BINARIES, HOST, Lab
from forger import Signer
from harness import now, preloadable, serving, wait_for
from harness.auditor import Auditor
from harness.replication import CLOUDS, Bucket, Replication
from harness.witness import Witness
from test_failover import Region

SELECTED = os.environ.get("CRETO_CLOUDS", "azure")
SIGNER = Signer("witness.example", 4)


class ReadOnlyHandler(BaseHTTPRequestHandler):
    """Shows the S3 server as the destination of an Azure rule, which refuses every write."""

    def do_GET(self) -> None:
        with closing(HTTPConnection(self.server.upstream, timeout=60)) as connection:
            connection.request(self.command, self.path, headers=dict(self.headers))
            response = connection.getresponse()
            self.send_response(response.status)
            for name, value in response.getheaders():
                if name.lower() not in ("connection", "transfer-encoding"):
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.read())

    do_HEAD = do_GET

    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(409)
        self.end_headers()
        self.wfile.write(b"<Error><Code>BlobOperationNotSupported</Code></Error>")

    def log_message(self, *_: object) -> None:
        pass


class Story:
    def __init__(self, lab: Lab, cloud: str) -> None:
        self.lab, self.cloud, self.auditor = lab, CLOUDS[cloud], Auditor(BINARIES / "cretoai")
        self.endpoint = self.replica_endpoint = lab.bucket[3]
        authority = self.endpoint.removeprefix("http://")
        self.buckets = [Bucket(authority, lab.bucket[1], f"{cloud}-{side}/") for side in "ab"]
        if not self.cloud.is_target_writable:
            proxy = ThreadingHTTPServer((HOST, 0), ReadOnlyHandler)
            proxy.upstream, self.replica_endpoint = authority, f"http://{HOST}:{proxy.server_port}"
            lab.stack.enter_context(serving(proxy))

    def region(self, name: str, side: int, seconds_ago: int) -> Region:
        region = Region(self.lab, name, f"127.0.80.{51 + side}", seconds_ago)
        region.env["CRETO_BACKUP_BUCKET"] = f"s3://{self.lab.bucket[1]}/{self.buckets[side].prefix}"
        region.env["CRETO_BACKUP_ENDPOINT"] = self.replica_endpoint
        region.env["CRETO_ANCHOR_KEY"] = self.lab.anchor_key
        return region

    def start_witness(self, log: str) -> None:
        self.witness = Witness((HOST, 0), log, [SIGNER])
        self.lab.stack.enter_context(serving(self.witness))

    def start(self, region: Region) -> None:
        """On Azure, the administrator has deleted the rule by now."""
        region.env["CRETO_BACKUP_ENDPOINT"] = self.endpoint
        witness = f"--witness={SIGNER.text} http://{HOST}:{self.witness.server_port}"
        region.archiver_flags = [witness, "--anchor-interval=1s"]
        region.start_services(f"--anchor-log=http://{region.host}:8002")

    def await_cosignatures(self, key: str) -> None:
        origin = key.partition("+")[0]
        size = self.witness.heads[origin][0]
        wait_for(f"new anchors of {origin}", lambda: self.witness.heads[origin][0] >= size + 2)

    def prepare(self, standby: Region) -> tuple[str, dict]:
        """Registers the standby's log with the witness. Returns its key, and the standby's view."""
        standby.env["CRETO_ANCHOR_ORIGIN"] = f"ledger.example/{standby.name}"
        result = json.loads(standby.run("cretoai-backup", "ledgers", "--cluster=ledger/prod"))
        self.witness.register(result["anchorLog"]["key"])
        return result["anchorLog"]["key"], result["restore"]

    def restore(self, standby: Region, key: str, old: Region, *flags: str) -> dict:
        standby.init("--restore")
        restored = standby.restore(old.chain_id, *flags)
        assert restored.returncode == 0, restored.stderr
        result = json.loads(restored.stdout)
        assert "missing_records" not in result["warningCodes"]
        assert ("destination_unwritable" in result["warningCodes"]) != self.cloud.is_target_writable
        self.auditor.add_origin(key)
        # The plugin always names the old chain, and the archiver decides.
        standby.env["CRETO_TAKE_OVER_FROM"] = old.chain_id
        self.start(standby)
        return result


def back_up(region: Region) -> None:
    chain = f"--chain-id={region.chain_id}"
    key = region.status(8080, "/v1/status")["keyFingerprint"]
    flags = [f"--node={region.host}:9000", f"--node-key={key}", "--cluster=ledger/prod", "--open"]
    flags.append(f"--reader={region.name}/control/control.key")
    made = json.loads(region.run("cretoai-backup", "create", chain, *flags))
    region.run("cretoai-backup", "verify", chain, made["id"], "--prune", "--keep=1")


@pytest.mark.parametrize("cloud", CLOUDS if SELECTED == "all" else SELECTED.split(","))
def test_standby_and_auditor_agree_with_the_acknowledgements(
    lab: Lab, cloud: str, tmp_path: Path
) -> None:
    preloadable("clock.c", tmp_path)
    Path("history.key").write_bytes(os.urandom(32))
    story = Story(lab, cloud)
    east, west = story.region("east", 0, 200), story.region("west", 1, 100)
    east.init()
    east_key = Signer(f"cretoai.io/anchors/{east.chain_id}", 1, "log").text
    story.start_witness(east_key)
    story.start(east)
    east.write(b"before the period")
    since = (datetime.now(UTC) - timedelta(seconds=200)).isoformat()
    story.auditor.begin(Path("east/genesis"), east_key, SIGNER.text, since)
    # Random bytes do not compress, so a restore of 1 MiB leaves some of them in the bucket.
    kept = [east.write(b64encode(os.urandom(450_000))) for _ in range(3)]
    back_up(east)

    # The rule is added to a ledger that has been running.
    replication = Replication(story.cloud, *story.buckets)
    kept.append(east.write(b"after the rule was added"))
    back_up(east)
    replication.synchronize()
    assert story.prepare(west)[1]["problem"]
    replication.forward.copy_existing()
    complete = east.await_archive()

    # One increment is overtaken by the next, and the newest anchors never arrive.
    kept.append(east.write(b"its increment is late"))
    earlier = story.buckets[0].objects()
    kept.append(east.write(b"its increment is in time"))
    replication.forward.deliver(lambda key: key in earlier)
    west_key, seen = story.prepare(west)
    assert (seen["sequence"], seen["lagging"], seen["problem"]) == (complete, True, None)
    replication.forward.deliver(lambda key: key.startswith("anchors/"))
    promised = story.prepare(west)[1]["sequence"]
    east.write(b"the replication had no time for this event")
    story.await_cosignatures(east_key)

    # The old region is only cut off, and goes on with its log.
    assert story.restore(west, west_key, east, "--newest=1")["sequence"] == promised
    kept.append(west.write(b"after the failover"))
    assert west.ids()[1:] == kept
    story.await_cosignatures(west_key)
    if story.cloud.is_target_writable:
        replication.synchronize()
        east.stop("archiver")
        east.start_archiver()
        wait_for("the fence", lambda: east.status(8001, "/config").get("fenced"))
        assert east.send(b"to the old address").json()["code"] == "superseded"
        east.stop()
    else:
        east.stop()
        replication = Replication(story.cloud, *reversed(story.buckets))
        replication.forward.copy_existing()
    west.stop("archiver")
    west.start_archiver()
    story.await_cosignatures(west_key)

    home = story.region("home", 0, 0)
    home_key, seen = story.prepare(home)
    assert (seen["chainId"], seen["problem"]) == (west.chain_id, None)
    with replication.running():
        kept.append(west.write(b"before the switchover"))
        west.stop("gateway")
        end = f"--end={west.chain_id}:{west.await_archive()}"
        west.stop()
        story.restore(home, home_key, west, end, "--wait=90s")
    kept.append(home.write(b"after the switchover"))
    story.await_cosignatures(home_key)

    scope = "--topic=audit", f"--since={since}", f"--until={now()}"
    time.sleep(0.01)
    home.write(b"after the period")
    story.await_cosignatures(home_key)
    assert home.ids()[1:-1] == kept
    chain = f"--chain-id={home.chain_id}"
    home.run("cretoai-backup", "check", chain)
    home.run("cretoai-backup", "bundle", chain, *scope, "--file=bucket.zip")
    story.auditor.audit("bundle", *scope, f"--server=http://{home.host}:8000", "--file=gateway.zip")
    for bundle in ("bucket.zip", "gateway.zip"):
        report, ids = story.auditor.check(bundle)
        logs = [file for file in report["files"] if "witnessed.anchors" in file["name"]]
        assert (report["verdict"], ids, len(logs)) == ("lost", kept, 3)
        assert report["witnessedMs"] > 0, "the newest log counts"
