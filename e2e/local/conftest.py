"""A chain with a gateway, a bucket, an archiver, witnesses and a monitor, all on loopback."""

import json
import os
import re
import shutil
import subprocess
import threading
import time
from contextlib import ExitStack, suppress
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
from cretoai.receipt import genesis_of
from forger import Signer
from harness import (
    ProcessGroup,
    Programs,
    configure_node,
    gateway_arguments,
    node_arguments,
    now,
    request,
    token_entry,
    wait_for,
)
from harness.witness import OMNIWITNESS, Witness, omniwitness_flags

BINARIES = Path(os.environ["CRETO_BINARIES"])
HOST = "127.0.80.1"
GATEWAY = f"http://{HOST}:8000"
SIGNERS = [Signer("classical.example", 4), Signer("quantum.example", 6)]


def pytest_configure(config: pytest.Config) -> None:
    """Registers the markers that keep a test out of the suite `local`."""
    config.addinivalue_line("markers", "decade: moves the clock, so it runs in a stage of its own")
    config.addinivalue_line("markers", "long: only a long check runs it, and CI does not")


def witness_tools() -> Path:
    """The directory in which `scripts/long/witnesses` has installed OpenSSL and libfaketime."""
    return Path(os.environ["CRETO_WITNESS_TOOLS"])


def get(url: str) -> bytes:
    with suppress(OSError):
        response = request("GET", url, {})
        return response.body if response.status == 200 else b""
    return b""


class Lab(ProcessGroup):
    def __init__(self, stack: ExitStack, bucket: list[str]) -> None:
        super().__init__(Path())
        self.stack, self.bucket = stack, bucket
        self.mocks: list[Witness] = []
        self.anchor_key = sha256(b"log").hexdigest()
        stack.callback(lambda: self.kill(*self.processes))

    def spawn(self, name: str, program: str, *arguments: str, **env: str) -> None:
        self.launch(name, [BINARIES / program, *arguments], os.environ | env)

    def attempt(self, program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a program that remembers nothing, so that only anchors can expose a fork."""
        return Programs(BINARIES, Path(f"homes/{time.time_ns()}")).attempt(program, *arguments)

    def run(self, program: str, *arguments: str) -> str:
        result = self.attempt(program, *arguments)
        assert result.returncode == 0, result.stderr
        return result.stdout

    @property
    def chain_id(self) -> str:
        return genesis_of(Path("chain/genesis").read_bytes()).chain_id.hex()

    def init(self, nodes: int = 1, first_host: int = 1, is_open: bool = True) -> None:
        self.hosts = [f"127.0.80.{first_host + nth}" for nth in range(nodes)]
        hosts = ",".join(self.hosts)
        flags = [f"--nodes={nodes}", f"--host={hosts}"] + (["--anonymous"] if is_open else [])
        self.run("cretoai-node", "init", *flags, "chain")
        for nth in range(nodes):
            file = Path(f"chain/node-{nth}/node.toml")
            configure_node(file.parent, "network", discovery='"static"')
            text = file.read_text()
            file.write_text(re.sub("data_dir = .*", f'data_dir = "{file.parent.resolve()}"', text))

    def start_node(self, nth: int, **env: str) -> None:
        arguments = node_arguments(f"chain/node-{nth}", f"{self.hosts[nth]}:8080")
        self.spawn(f"node-{nth}", "cretoai-node", *arguments, **env)

    def start(self, **env: str) -> None:
        for nth in range(len(self.hosts)):
            self.start_node(nth, **env)
        wait_for("the nodes", lambda: all(get(f"http://{it}:9090/ready") for it in self.hosts))
        tokens = (token_entry(role, role, [role]) for role in ("monitor", "extract"))
        Path("tokens.toml").write_text("".join(tokens))
        nodes = [f"http://{host}:8080" for host in self.hosts]
        flags = gateway_arguments("chain", nodes, f"{HOST}:8000", f"{HOST}:8001")
        flags += ["--tokens=tokens.toml", f"--anchor-log=http://{HOST}:8002"]
        self.spawn("gateway", "cretoai-api", *flags)
        wait_for("the gateway", lambda: bool(get(f"http://{HOST}:8001/ready")))

    def stop(self) -> None:
        self.kill("gateway", *(f"node-{nth}" for nth in range(len(self.hosts))))

    def copy_volumes(self, source: str, target: str, **env: str) -> None:
        self.stop()
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(source, target)
        self.start(**env)

    def start_witnesses(self, real: str | None = OMNIWITNESS) -> None:
        log = Signer(f"cretoai.io/anchors/{self.chain_id}", 1, "log")
        policy = f"log {log.text}\n" + "".join(f"witness w{it.kind} {it.text}\n" for it in SIGNERS)
        Path("policy").write_text(f"{policy}group both all w4 w6\nquorum both\n")
        self.spawn_witnesses(log, real)

    def start_second_origin(self) -> str:
        """Does what an owner does who has lost the log's key. Returns the new log's key."""
        log = Signer(f"cretoai.io/anchors/{self.chain_id}/2", 1, "second key")
        self.kill("archiver", *(signer.name for signer in SIGNERS))
        for mock in self.mocks:
            mock.register(log.text)
        if not self.mocks:
            self.spawn_witnesses(log, OMNIWITNESS)
        self.anchor_key = sha256(b"second key").hexdigest()
        self.start_archiver("--origin-number=2")
        return log.text

    def spawn_witnesses(self, log: Signer, real: str | None) -> None:
        for signer in SIGNERS:
            port = 8010 + signer.kind
            if real:
                flags = omniwitness_flags(Path.cwd(), f"{HOST}:{port}", log, signer)
                self.spawn(signer.name, real, *flags)
            else:
                mock = self.stack.enter_context(Witness((HOST, port), log.text, SIGNERS))
                threading.Thread(target=mock.serve_forever, daemon=True).start()
                self.stack.callback(mock.shutdown)
                self.mocks.append(mock)

    def start_archiver(self, *more: str, name: str = "archiver") -> None:
        flags = [f"--witness={it.text} http://{HOST}:{8010 + it.kind}" for it in SIGNERS]
        flags += [f"--node={host}:9000" for host in self.hosts] + self.bucket
        flags += [f"--chain-id={self.chain_id}", "--reader=chain/control/control.key"]
        flags += [f"--listen={HOST}:8002"] if name == "archiver" else []
        command = "cretoai-backup", "archive", "--anchor-interval=1s", *flags, *more
        self.spawn(name, *command, CRETO_ANCHOR_KEY=self.anchor_key)

    def start_monitor(self, *more: str) -> None:
        flags = f"--server={GATEWAY}", "--token=monitor", f"--metrics={HOST}:8003", "--home=monitor"
        self.spawn("monitor", "cretoai", "monitor", "--interval=500ms", *flags, *more)

    def observe(self) -> None:
        self.start_archiver()
        self.start_monitor()

    def log(self, text: str, node: int = 0) -> int:
        url = f"http://{self.hosts[node]}:8080/v1/payloads?topic=audit&wait=25000"
        response = request("POST", url, {"Content-Type": "application/octet-stream"}, text)
        assert response.status == 200, response.body
        return response.json()["sequence"]

    def await_anchors(self, sequence: int) -> None:
        anchor = f"{self.chain_id} {sequence} "
        cosigned = f"{anchor}.*\n— classical.*\n— quantum".encode()
        wait_for("witnesses", lambda: re.search(cosigned, get(f"http://{HOST}:8002/v1/anchors")))
        wait_for("the monitor", lambda: anchor in Path("chain.anchors").read_text())

    def bundles(self, since: str, until: str | None = None) -> list[str]:
        """Makes the bundle of a period, by default until now: by gateway, and from the bucket."""
        scope = "--topic=audit", f"--since={since}", f"--until={until or now()}"
        flags = f"--server={GATEWAY}", "--token=extract", "--file=gateway.zip", "-ojson"
        made = json.loads(self.run("cretoai", "audit", "bundle", *scope, *flags))
        self.await_anchors(made["topics"][0]["lastSequence"])
        Path("bucket.zip").unlink(missing_ok=True)
        command = ["bundle", *scope, "--file=bucket.zip", f"--chain-id={self.chain_id}"]
        command += self.bucket
        self.spawn("bundle", "cretoai-backup", *command, CRETO_ANCHOR_KEY=self.anchor_key)
        assert self.processes["bundle"].wait(60) == 0, Path("bundle.log").read_text()
        return ["gateway.zip", "bucket.zip"]

    def verdicts(self, since: str, delay: str = "15m", wait: str = "90s") -> list[str]:
        """Those of the monitor and of the witnesses, on an extract that ends now."""
        period = f"--since={since}", f"--until={now()}", f"--wait={wait}"
        flags = f"--server={GATEWAY}", "--token=extract", "--topic=audit", "-ojson"
        last = json.loads(self.run("cretoai", "extract", *period, *flags))["lastSequence"]
        if wait != "0s":
            self.await_anchors(last)
        command = "verify", "audit.extract", "--genesis=chain/genesis", f"--max-delay={delay}"
        sources = "--anchors=chain.anchors", "--policy=policy"
        results = [self.attempt("cretoai", *command, it, "-ojson") for it in sources]
        print(results)
        self.reports = [json.loads(it.stdout) for it in results]
        return [it["verdict"] for it in self.reports]


@pytest.fixture(scope="session")
def bucket(tmp_path_factory):
    directory = tmp_path_factory.mktemp("bucket")
    with Programs(BINARIES, directory).bucket(directory / "s3") as flags:
        yield flags


@pytest.fixture
def lab(bucket, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # A test that sets no backup key has an unencrypted archive.
    monkeypatch.setenv("CRETO_BACKUP_UNENCRYPTED", "true")
    with ExitStack() as stack:
        yield Lab(stack, bucket)


class Feed:
    """A follower whose output is NAME.jsonl, and whose position is in NAME.cursor."""

    def __init__(self, lab: Lab, name: str, *arguments: str) -> None:
        self.lab = lab
        self.name = name
        self.arguments = arguments
        self.output = Path(f"{name}.jsonl")
        self.cursor_file = Path(f"{name}.cursor")
        self.start()

    def start(self) -> None:
        command = [str(BINARIES / "cretoai"), "search", "--follow", f"--home={self.name}", "-ojson"]
        command += [f"--cursor-file={self.cursor_file}", *self.arguments]
        with self.output.open("ab") as output, Path(f"{self.name}.log").open("ab") as log:
            self.lab.processes[self.name] = subprocess.Popen(command, stdout=output, stderr=log)

    def kill(self) -> None:
        self.lab.kill(self.name)

    def entries(self) -> list[Any]:
        """The whole lines so far."""
        found = []
        for line in self.output.read_text().splitlines():
            with suppress(ValueError):
                found.append(json.loads(line))
        return found

    def ids(self) -> list[str]:
        return [entry["id"] for entry in self.entries()]
