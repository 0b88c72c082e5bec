"""A failover, the return of the old region and a switchover back, as the manual describes them."""

import json
import os
import re
import shutil
import subprocess
import time
from base64 import b64encode
from contextlib import ExitStack
from pathlib import Path

import recovery_file
from audit_trail import upload
from conftest import BINARIES, Lab, get
from cretoai.receipt import genesis_of
from harness import Programs, Response, preloadable, request, wait_for
from history import KEYS

KEY = KEYS["CRETO_BACKUP_KEY"]


class Region:
    """One validator with its archiver, history reader and gateway, and a directory as its bucket.

    Its clocks are set back by `seconds_ago`. A restore waits for a minute after the last record,
    and a later region skips that wait by having a later clock.
    """

    def __init__(self, lab: Lab, name: str, host: str, seconds_ago: int) -> None:
        self.lab, self.name, self.host = lab, name, host
        self.bucket = Path(f"{name}-bucket").resolve()
        self.bucket.mkdir()
        self.env = {"LD_PRELOAD": str(Path("clock.c.so").resolve()), "CRETO_BACKUP_KEY": KEY}
        self.env |= {"SECONDS_AGO": str(seconds_ago)}
        self.env |= {"CRETO_BACKUP_BUCKET": f"file://{self.bucket}"}
        self.archiver_flags: list[str] = []

    @property
    def chain_id(self) -> str:
        return genesis_of(Path(f"{self.name}/genesis").read_bytes()).chain_id.hex()

    def spawn(self, role: str, program: str, *arguments: str) -> None:
        self.lab.spawn(f"{self.name}-{role}", program, *arguments, **self.env)

    def attempt(self, program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command, env = [str(BINARIES / program), *arguments], os.environ | self.env
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=120)

    def run(self, program: str, *arguments: str) -> str:
        result = self.attempt(program, *arguments)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def status(self, port: int, path: str) -> dict:
        return json.loads(get(f"http://{self.host}:{port}{path}") or "{}")

    def init(self, *flags: str) -> None:
        flags += ("--anonymous", "--nodes=1", f"--host={self.host}")
        self.run("cretoai-node", "init", *flags, self.name)
        self.start_node()
        if "--restore" not in flags:
            wait_for("a ready node", lambda: bool(get(f"http://{self.host}:9090/ready")))

    def start_node(self) -> None:
        flags = f"--config={self.name}/node-0/node.toml", f"--api-listen={self.host}:8080"
        self.spawn("node", "cretoai-node", "run", *flags)
        wait_for("the node", lambda: bool(get(f"http://{self.host}:9090/health")))

    def restore(self, chain_id: str, *flags: str) -> subprocess.CompletedProcess[str]:
        flags += (f"--chain-id={chain_id}", f"--dir={self.name}")
        return self.attempt("cretoai-backup", "restore", "latest", *flags)

    def start_archiver(self) -> None:
        flags = [f"--node={self.host}:9000", f"--reader={self.name}/control/control.key"]
        flags += [f"--listen={self.host}:8002", "--cluster=ledger/prod", "--max-lag=1s"]
        flags += self.archiver_flags
        self.spawn("archiver", "cretoai-backup", "archive", f"--chain-id={self.chain_id}", *flags)

    def start_services(self, *gateway_flags: str) -> None:
        self.start_archiver()
        flags = [f"--listen={self.host}:8003", "--history-key=history.key"]
        self.spawn("reader", "cretoai-backup", "serve", f"--chain-id={self.chain_id}", *flags)
        self.start_gateway(*gateway_flags)

    def start_gateway(self, *more: str) -> None:
        flags = [f"--genesis={self.name}/genesis", f"--node=node-0=http://{self.host}:8080"]
        flags += [f"--listen={self.host}:8000", f"--metrics-listen={self.host}:8001"]
        flags += [f"--history=https://{self.host}:8003", "--history-key=history.key"]
        flags += [f"--state-dir={self.name}/gateway"]
        self.spawn("gateway", "cretoai-api", *flags, f"--fence=http://{self.host}:8002", *more)
        wait_for("the gateway", lambda: bool(get(f"http://{self.host}:8001/ready")))

    def stop(self, *roles: str) -> None:
        roles = roles or ("gateway", "reader", "archiver", "node")
        self.lab.kill(*(f"{self.name}-{role}" for role in roles))

    def send(self, event: bytes) -> Response:
        url = f"http://{self.host}:8000/v1/intake/audit?ids=true"
        return request("POST", url, {"Content-Type": "text/plain"}, event)

    def write(self, event: bytes) -> str:
        """Returns the event's id once the bucket has it."""
        response = self.send(event)
        assert response.status == 200, response.body
        self.await_archive()
        return response.json()["ids"][0]

    def await_archive(self) -> int:
        end = self.status(8080, "/v1/status")["sequence"]

        def has_end() -> bool:
            archived = self.status(8002, "/status").get("sequence")
            return archived is not None and archived >= end

        wait_for("the archive", has_end)
        return end

    def replicate_to(self, other: Region) -> None:
        # A file that is still being written has a "#" in its name.
        pending = shutil.ignore_patterns("*#*")
        shutil.copytree(self.bucket, other.bucket, ignore=pending, dirs_exist_ok=True)

    def ids(self) -> list[str]:
        pages = []

        def is_complete() -> bool:
            pages.append(self.status(8000, "/v1/entries?topic=audit&order=asc&from=1"))
            # A busy server may end a page early.
            return bool(pages[-1].get("complete")) and not pages[-1].get("next")

        wait_for("a complete search", is_complete)
        return [entry["id"] for entry in pages[-1]["entries"]]


def publish(bucket: list[str], directory: Path, prefix: str = "") -> str:
    """Uploads the chains of a directory below a prefix, by default a new one, and returns it."""
    prefix, staged = prefix or f"replica-{time.time_ns()}", Path(f"upload-{time.time_ns()}")
    shutil.copytree(directory, staged / prefix, ignore=shutil.ignore_patterns("*#*"))
    upload(bucket, staged)
    return prefix


class Plugin:
    """`kubectl creto` with a mock of Kubernetes, and a recovery file of the chain in `prefix`."""

    def __init__(self, bucket: list[str], prefix: str, chain_id: str) -> None:
        self.bucket, self.programs = bucket, Programs(BINARIES, Path("plugin"))
        self.file = f"{prefix}.age"
        status = {"bootstrapped": True, "chainId": chain_id}
        objects = recovery_file.secrets() | {
            "configmaps/prod-genesis": {"metadata": {"name": "prod-genesis"}},
            "cretoclusters/prod": self.cluster(prefix) | {"status": status},
        }
        command = "recovery-file", "prod", f"--file={self.file}"
        recovery_file.run_plugin(self.programs, objects, *command)

    def cluster(self, prefix: str, **more: object) -> dict:
        s3 = {"bucket": self.bucket[1], "endpoint": self.bucket[3], "credentialsSecret": "bucket"}
        destination = {"s3": s3 | {"prefix": prefix}, "encryptionSecret": "backup-key"}
        backup = {"destination": destination, "continuous": {"history": {}}} | more
        api = {"anonymous": True, "tls": {"generate": False}}
        return {"metadata": {"name": "prod"}, "spec": {"replicas": 4, "api": api, "backup": backup}}

    def restore(self, objects: dict, *flags: str) -> subprocess.CompletedProcess[str]:
        command = "restore", f"--recovery-file={self.file}", *flags
        return recovery_file.attempt_plugin(self.programs, objects, *command)


def check_plugin(bucket: list[str], replica: Path, first_chain: str, end: str) -> None:
    """A recovery file of the first chain, whose own bucket is lost, finds its successor."""
    prefix, plugin = publish(bucket, replica), Plugin(bucket, "lost", first_chain)
    created: dict = {}
    result = plugin.restore(created, f"--bucket=s3://{bucket[1]}/{prefix}", "--newest=1")
    assert result.returncode == 0, result.stderr
    spec = created["cretoclusters/prod"]["spec"]
    recovery = spec["bootstrap"]["recovery"]
    assert (recovery["chainId"], recovery["newestMb"]) == (end.partition(":")[0], 1)
    assert recovery["destination"] == spec["backup"]["destination"]
    assert recovery["destination"]["s3"]["prefix"] == prefix

    standby = {"cretoclusters/prod": plugin.cluster(prefix)}
    assert plugin.restore(standby, f"--end={end}0").returncode == 1
    assert list(standby) == ["cretoclusters/prod"], "a refused restore creates nothing"
    result = plugin.restore(standby, f"--end={end}")
    assert result.returncode == 0 and "are lost" not in result.stderr, result.stderr


def test_plugin_drills_an_empty_ledger_and_stops_at_a_hole_or_at_unreadable_orders(
    lab: Lab, bucket: list[str], tmp_path: Path
) -> None:
    preloadable("clock.c", tmp_path)
    own, other = Region(lab, "own", "127.0.80.43", 400), Region(lab, "other", "127.0.80.44", 0)
    other.env["CRETO_BACKUP_KEY"] = "7c" * 32
    for region in (own, other):
        region.init()
        region.start_archiver()
        region.await_archive()
    other.stop()
    prefix = publish(bucket, own.bucket)
    plugin = Plugin(bucket, prefix, own.chain_id)
    # The mock never makes the copy ready, which is the last finding.
    findings = plugin.restore({}, "--drill", "--timeout=1s").stdout.splitlines()[-3:]
    assert [line.split()[0] for line in findings] == ["ok", "ok", "FAILED"], findings

    # In a failback, the standby's replica is the file's own destination.
    for event in ("first", "second", "third"):
        url = f"http://{own.host}:8080/v1/intake/audit"
        assert request("POST", url, {"Content-Type": "text/plain"}, event).status == 200
        own.await_archive()
    own.stop()
    sorted(own.bucket.glob("*/continuous/*"))[-2].unlink()
    publish(bucket, own.bucket, prefix)
    standby = {"cretoclusters/prod": plugin.cluster(prefix, standby={})}
    assert plugin.restore(standby).returncode == 1, "nobody has confirmed the hole"
    assert list(standby) == ["cretoclusters/prod"]

    # A chain that has taken the name keeps its volumes unless a quorum has confirmed its end.
    accident = plugin.cluster(prefix)
    accident["spec"]["hibernate"] = True
    stopped = {"type": "Hibernated", "status": "True", "reason": "Hibernated", "message": ""}
    stopped["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    accident["status"] = {"bootstrapped": True, "chainId": other.chain_id, "sequence": 1}
    accident["status"]["conditions"] = [stopped]
    genesis = {"configmaps/prod-genesis": {"metadata": {"name": "prod-genesis"}}}
    result = plugin.restore(genesis | {"cretoclusters/prod": accident}, "--yes")
    assert result.returncode == 1 and "status.chainEnd" in result.stderr, result.stderr

    # Only the name of an order can be read without its key.
    orders = other.bucket / other.chain_id / "erasures"
    orders.mkdir()
    (orders / other.chain_id).write_bytes(b"encrypted")
    publish(bucket, other.bucket, prefix)
    result = plugin.restore(standby, "--yes", "--roll-back")
    assert result.returncode == 1 and list(standby) == ["cretoclusters/prod"], result.stderr
    giving_up = plugin.cluster(prefix, standby={}, abandonedChains=[other.chain_id])
    result = plugin.restore({"cretoclusters/prod": giving_up}, "--yes")
    assert result.returncode == 0, result.stderr


def test_restore_stops_at_a_fork_and_names_both_ends(
    lab: Lab, bucket: list[str], tmp_path: Path
) -> None:
    preloadable("clock.c", tmp_path)
    east, west = Region(lab, "east", "127.0.80.45", 400), Region(lab, "west", "127.0.80.46", 200)

    def archive_an_event(region: Region) -> int:
        region.start_archiver()
        url, headers = f"http://{region.host}:8080/v1/intake/audit", {"Content-Type": "text/plain"}
        wait_for("a write", lambda: request("POST", url, headers, region.name).status == 200)
        end = region.await_archive()
        region.stop("archiver", "node")
        return end

    east.init()
    archive_an_event(east)
    east.replicate_to(west)
    west.init("--restore")
    assert west.restore(east.chain_id).returncode == 0
    ends = {west.chain_id: archive_an_event(west)}
    # The old region returns after the start of its successor, and takes a write.
    east.env["SECONDS_AGO"] = "100"
    east.start_node()
    ends[east.chain_id] = archive_an_event(east)

    home = Region(lab, "home", "127.0.80.45", 0)
    for region in (west, east):
        region.replicate_to(home)
    home.init("--restore")
    plugin, created = Plugin(bucket, publish(bucket, home.bucket), east.chain_id), {}
    for refusal in (home.restore(east.chain_id), plugin.restore(created, "--yes")):
        assert refusal.returncode == 1 and not created
        for chain_id, end in ends.items():
            assert re.search(rf"{chain_id}\D+{end}\b", refusal.stderr), refusal.stderr
    assert plugin.restore(created, "--yes", f"--chain-id={west.chain_id}").returncode == 0


def test_failover_fences_the_old_region_and_a_switchover_loses_nothing(
    bucket: list[str], tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.chdir(tmp_path)
    preloadable("clock.c", tmp_path)
    Path("history.key").write_bytes(os.urandom(32))
    with ExitStack() as stack:
        lab = Lab(stack, bucket)
        east = Region(lab, "east", "127.0.80.41", 400)
        west = Region(lab, "west", "127.0.80.42", 200)
        east.init()
        east.start_services()
        # Random bytes do not compress, so a restore of 1 MiB leaves some of them in the bucket.
        kept = [east.write(b64encode(os.urandom(450_000))) for _ in range(4)]
        east.replicate_to(west)
        east.write(b"the replication had no time for this event")
        east.stop()

        west.init("--restore")
        restored = west.restore(east.chain_id, "--newest=1")
        assert restored.returncode == 0, restored.stderr
        result = json.loads(restored.stdout)
        assert result["first"] > 1 and result["warning"]
        repeated = west.restore(east.chain_id, "--newest=1")
        assert json.loads(repeated.stdout) == result | {"genesisExisted": True}
        assert west.restore(east.chain_id).returncode == 1, "the nodes keep what they got"
        west.start_services()
        kept.append(west.write(b"after the failover"))
        assert west.ids() == kept

        # The old region returns, and the replication resumes.
        west.replicate_to(east)
        east.start_node()
        east.start_services()
        refused = east.send(b"from a shipper that still has the old address")
        assert (refused.status, refused.json()["code"]) == (503, "superseded")
        assert len(east.ids()) == 5 and east.status(8001, "/config")["fenced"]
        # Without an archiver, its state directory or the operator's flag keeps the fence closed.
        for flags in ([], [f"--successor={west.chain_id}"]):
            east.stop("gateway", "archiver")
            if flags:
                Path(f"east/gateway/{east.chain_id}.successor").unlink()
            east.start_gateway(*flags)
            assert east.send(b"after a restart").json().get("code") == "superseded"
        east.start_archiver()
        east.stop("gateway")
        east.start_gateway(f"--abandoned-chain={west.chain_id}", "--queries-toml=[[query]]")
        config = east.status(8001, "/config")
        assert not config["fenced"] and config["queryError"]
        east.stop()

        kept.append(west.write(b"before the switchover"))
        west.stop("gateway")
        end = f"{west.chain_id}:{west.await_archive()}"
        west.stop()
        home = Region(lab, "home", "127.0.80.41", 0)
        east.replicate_to(home)
        home.init("--restore")
        assert home.restore(east.chain_id).returncode == 1, "another chain continues it"
        assert home.restore(west.chain_id, f"--end={end}").returncode == 1, "the replica lags"
        west.replicate_to(home)
        check_plugin(bucket, home.bucket, east.chain_id, end)
        restored = home.restore(west.chain_id, f"--end={end}", "--wait=1m")
        assert restored.returncode == 0, restored.stderr
        [abandoned] = json.loads(restored.stdout)["abandoned"]
        assert (abandoned["chainId"], abandoned["first"]) == (east.chain_id, result["sequence"] + 1)
        home.start_services()
        kept.append(home.write(b"after the switchover"))
        assert home.ids() == kept
