"""Four nodes, a gateway, an archiver, a reader, a monitor, a witness and MinIO, on loopback."""

import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import Any

from bucket import ACCESS_KEY, SECRET_KEY, Bucket
from cretoai.receipt import genesis_of
from forger import Signer  # type: ignore
from harness import (
    ROOT,
    ProcessGroup,
    body_of,
    configure_node,
    gateway_arguments,
    node_arguments,
    serving,
    wait_for,
)
from harness.witness import OMNIWITNESS, Witness, omniwitness_flags
from network import BucketProxy, Relay

BINARIES = Path(os.environ["CRETO_BINARIES"]).resolve()
# The binaries of 0.3 show that the oracle finds their faults. They lack queries and some commands.
IS_RELEASE_0_3 = b" 0.3." in subprocess.check_output([BINARIES / "cretoai", "--version"])
# Runs with different networks can share a host.
NETWORK = os.environ.get("CRETO_NETWORK", "127.0.82")
NODES = {f"node-{nth}": f"{NETWORK}.{nth + 1}" for nth in range(4)}
HOST = f"{NETWORK}.9"
GATEWAY, GATEWAY_STATUS, ARCHIVER, READER, PROXY, S3, WITNESS, REAL_WITNESS = (
    f"http://{HOST}:{port}" for port in range(8000, 8008)
)
SERVICES = ["gateway", "archiver", "reader", "monitor"]
# The gateway and the archiver reach each node's ports through relays, which listen this far above.
RELAYED = 1_000
COSIGNER = Signer("witness.example.org", 4)
DAY = 86_400


def address(url: str) -> tuple[str, int]:
    return HOST, int(url.rpartition(":")[2])


def listen(url: str) -> str:
    return url.removeprefix("http://")


def status_of(url: str) -> dict[str, Any]:
    """Returns a JSON status, which is empty while its server does not respond."""
    return dict(json.loads(body_of(url) or "{}"))


class Cluster(ProcessGroup):
    """The processes of one ledger. All its files and logs are in `directory`."""

    def __init__(self, directory: Path, seed: int) -> None:
        super().__init__(directory)
        self.seed = seed
        self.bucket, self.prefix = Bucket(f"{S3}/chains"), "first"
        self.keys = ["1" * 64]
        """The key ring. The last key encrypts."""
        self.seconds_ago = 0
        """How far the clocks of nodes, gateway and monitor are set back. S3 needs the true time."""
        self.archiver_flags: list[str] = []
        self.ancestors: list[str] = []
        """The chains that the running one continues, oldest first."""
        self.paused: set[str] = set()

    def initialize(self) -> None:
        sources = ROOT / "e2e/harness/clock.c", ROOT / "e2e/robustness/grey.c"
        subprocess.run(["cc", "-shared", "-fPIC", *sources, "-o", self.clock], check=True)
        (self.directory / "history.key").write_bytes(os.urandom(32))
        self.initialize_nodes()

    def initialize_nodes(self, *flags: str) -> None:
        flags += ("--anonymous", f"--host={','.join(NODES.values())}")
        self.run("cretoai-node", "init", *flags, "chain")
        for node in NODES:
            self.configure(node, "network", discovery='"static"')
            self.configure(node, "storage", retention_mb=1, seal_records=64)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Starts the bucket and the network, and ends every process afterwards."""
        with ExitStack() as stack:
            self.proxy = BucketProxy(address(PROXY), address(S3), self.seed)
            log = Signer(f"cretoai.io/anchors/{self.chain_id}", 1, "log")
            self.witness = Witness(address(WITNESS), log.text, [COSIGNER])
            self.relays = {
                node: [Relay((host, port + RELAYED), (host, port)) for port in (8080, 9000)]
                for node, host in NODES.items()
            }
            relays = [relay for pair in self.relays.values() for relay in pair]
            for server in (self.proxy, self.witness, *relays):
                stack.enter_context(serving(server))
            stack.callback(lambda: self.kill(*self.processes))
            self.start("s3")
            if OMNIWITNESS:
                flags = omniwitness_flags(self.directory, listen(REAL_WITNESS), log, COSIGNER)
                self.launch("witness", [OMNIWITNESS, *flags], {})
                self.witness.upstream = REAL_WITNESS
            wait_for("MinIO", lambda: body_of(f"{S3}/minio/health/cluster") is not None)
            yield

    @property
    def clock(self) -> Path:
        return self.directory / "clock.so"

    @property
    def chain_id(self) -> str:
        return genesis_of((self.directory / "chain/genesis").read_bytes()).chain_id.hex()

    @property
    def first_chain_id(self) -> str:
        """The chain that started the anchor log."""
        return self.ancestors[0] if self.ancestors else self.chain_id

    def geneses(self) -> list[bytes]:
        """Returns the genesis of the running chain and of each ancestor."""
        files = self.directory / "chain/genesis", *self.directory.glob("*.genesis")
        return [file.read_bytes() for file in files]

    def now_ms(self) -> int:
        """Returns the time on the nodes' clocks."""
        return int((time.time() - self.seconds_ago) * 1000)

    def configure(self, node: str, section: str, **settings: object) -> None:
        configure_node(self.directory / "chain" / node, section, **settings)

    def environment(self, program: str) -> dict[str, str]:
        variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.directory),
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "CRETO_ANCHOR_KEY": sha256(b"log").hexdigest(),
            "CRETO_BACKUP_BUCKET": "chains",
            "CRETO_BACKUP_ENDPOINT": PROXY,
            "CRETO_BACKUP_KEY": self.keys[-1],
            "CRETO_BACKUP_OLD_KEYS": ",".join(self.keys[:-1]),
            "CRETO_BACKUP_PREFIX": self.prefix,
            "CRETO_RELOAD_INTERVAL_MS": "500",
            "CRETO_SERVER": GATEWAY,
        }
        if program == "minio":
            account = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY}
            offline = {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "MINIO_CI_CD": "on"}
            return variables | account | offline
        variables["LD_PRELOAD"] = str(self.clock)
        if program == "cretoai-backup":
            has_chain = (self.directory / "chain/genesis").exists()
            chain_id = self.chain_id if has_chain else self.ancestors[-1]
            return variables | {"CRETO_CHAIN_ID": chain_id}
        return variables | {"SECONDS_AGO": str(self.seconds_ago)}

    def command(self, name: str) -> list[str]:
        key, genesis = "--history-key=history.key", "--genesis=chain/genesis"
        if name in NODES:
            return ["cretoai-node", *node_arguments(f"chain/{name}", f"{NODES[name]}:8080")]
        if name == "gateway":
            nodes = [f"http://{host}:{8080 + RELAYED}" for host in NODES.values()]
            flags = gateway_arguments("chain", nodes, listen(GATEWAY), listen(GATEWAY_STATUS))
            return ["cretoai-api", key, f"--history=https://{HOST}:8010", *flags]
        if name == "archiver":
            flags = [f"--node={host}:{9000 + RELAYED}" for host in NODES.values()]
            flags += ["--reader=chain/control/control.key", f"--listen={listen(ARCHIVER)}"]
            flags += [f"--witness={COSIGNER.text} {WITNESS}", "--anchor-interval=2s", "--summaries"]
            flags += [f"--take-over-from={chain}" for chain in self.ancestors[-1:]]
            return ["cretoai-backup", "archive", *flags, *self.archiver_flags]
        if name == "reader":
            flags = [f"--listen={HOST}:8010", f"--metrics-listen={listen(READER)}"]
            return ["cretoai-backup", "serve", key, *flags]
        if name == "monitor":
            return ["cretoai", "monitor", genesis, "--interval=3s"]
        return ["minio", "server", "--quiet", f"--address={listen(S3)}", "s3"]

    def start(self, *names: str, **variables: str) -> None:
        for name in names:
            program, *arguments = self.command(name)
            path = shutil.which(program) if name == "s3" else BINARIES / program
            faults = {"ISOLATED_FILE": f"{name}.isolated", "HUNG_FILE": f"{name}.hung"}
            env = self.environment(program) | faults | variables
            self.launch(name, [str(path), *arguments], env)

    def restart(self, *names: str, **variables: str) -> None:
        self.kill(*names)
        self.start(*names, **variables)

    def pause(self, name: str, is_paused: bool) -> None:
        self.processes[name].send_signal(signal.SIGSTOP if is_paused else signal.SIGCONT)
        (self.paused.add if is_paused else self.paused.discard)(name)

    @contextmanager
    def grey_failure(self, node: str, kind: str) -> Iterator[None]:
        """Cuts a node's links to its peers (`isolated`), or hangs its disk (`hung`)."""
        switch = self.directory / f"{node}.{kind}"
        switch.touch()
        try:
            yield
        finally:
            switch.unlink()

    def is_running(self, name: str) -> bool:
        return name in self.processes and name not in self.paused

    def attempt(
        self, program: str, *arguments: str, kill_after: float = 120, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        command, env = [str(BINARIES / program), *arguments], self.environment(program) | variables
        result = subprocess.CompletedProcess(command, 124, "", "timed out")
        with suppress(subprocess.TimeoutExpired):
            result = subprocess.run(
                command,
                cwd=self.directory,
                env=env,
                capture_output=True,
                text=True,
                timeout=kill_after,
            )
        with open(self.directory / "commands.log", "a") as log:
            print(program, *arguments, f"-> {result.returncode}\n{result.stderr}", file=log)
        return result

    def run(self, program: str, *arguments: str, **variables: str) -> str:
        result = self.attempt(program, *arguments, kill_after=120, **variables)
        if result.returncode:
            raise RuntimeError(f"{program} {' '.join(arguments)} failed: {result.stderr[-1500:]}")
        return result.stdout

    def node_status(self, node: str) -> dict[str, Any]:
        return status_of(f"http://{NODES[node]}:8080/v1/status")

    def await_nodes(self, what: str, condition: Callable[[dict[str, Any]], object]) -> None:
        wait_for(what, lambda: all(condition(self.node_status(node)) for node in NODES))

    def advance_clocks(self, seconds: int) -> None:
        """Cuts the power for that long. Nodes prune only before a snapshot that is minutes old."""
        names = [name for name in (*NODES, "gateway", "monitor") if name in self.processes]
        self.kill(*names)
        self.seconds_ago -= seconds
        self.start(*names)
        self.await_nodes("the nodes", lambda status: status.get("ready"))

    def backup(self, node: str, *flags: str) -> dict[str, Any]:
        """Creates and verifies a backup, as the operator's Jobs do."""
        source = f"--node={NODES[node]}:9000", "--reader=chain/control/control.key", "--open"
        key = f"--node-key={self.node_status(node)['keyFingerprint']}"
        created = json.loads(self.run("cretoai-backup", "create", *source, key))
        return dict(json.loads(self.run("cretoai-backup", "verify", created["id"], *flags)))

    def erase(self, verb: str, plan: str) -> str:
        """Runs `erase hide`, `show` or `status` until every component has the order."""
        flags = [f"--reader={listen(READER)}", f"--archiver={listen(ARCHIVER)}", "--timeout=100"]
        flags += [f"--gateway={listen(GATEWAY_STATUS)}", "--dir=chain"]
        return self.run("cretoai-node", "erase", verb, plan, *flags)

    def objects(self, directory: str) -> list[str]:
        return self.bucket.keys(f"{self.prefix}/{self.chain_id}/{directory}/")
