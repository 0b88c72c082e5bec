"""The ledger of production.yaml on a clock that a test moves, and what its owner does to it."""

import json
import os
import secrets
import shutil
import ssl
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from hashlib import sha256
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

from cretoai.receipt import genesis_of
from forger import Signer  # type: ignore
from harness import body_of, serving, wait_for
from harness.counting_bucket import CountingBucket
from harness.moving_clock import MovingClock
from harness.production import S3_PORTS, Production
from harness.witness import Witness

NETWORK = "127.0.87"
WITNESS = Signer("witness.example", 4)
WITNESS_ADDRESS = f"{NETWORK}.81", 8000
ANCHOR_SEED = "log"
WITNESSED = {
    "keySecret": "anchor-key",
    "witnesses": [{"key": WITNESS.text, "url": "http://{}:{}".format(*WITNESS_ADDRESS)}],
}


class AgingLedger(Production):
    """Runs the manifest's pods with a witness, and takes the operator's part in each change."""

    def __init__(
        self, stack: ExitStack, directory: Path, binaries: Path, scale: Mapping[str, object]
    ) -> None:
        self.clock = MovingClock(directory)
        scale = {**scale, "+backup.continuous.anchoring": dict(WITNESSED)}
        super().__init__(directory, NETWORK, binaries, scale)
        self.tls = ssl.create_default_context(cafile=self.ca)
        self.bucket = CountingBucket((self.address("bucket"), int(S3_PORTS[0])), self.clock.now)
        log = Signer(f"cretoai.io/anchors/{self.chain_id}", 1, ANCHOR_SEED)
        self.witness = Witness(WITNESS_ADDRESS, log.text, [WITNESS])
        self.witness.now = self.clock.now
        stack.enter_context(serving(self.bucket))
        stack.enter_context(serving(self.witness))
        stack.callback(self.stop)

    @property
    def chain_id(self) -> str:
        return genesis_of((self.chain / "genesis").read_bytes()).chain_id.hex()

    @property
    def services(self) -> list[str]:
        return ["archiver", *self.readers, *self.gateways]

    def credentials(self, gateway_key: Path, bucket_secret: str) -> dict[str, dict[str, bytes]]:
        """Adds the witnessed log's key, and a certificate that outlasts the run."""
        files, key = super().credentials(gateway_key, bucket_secret), self.directory / "tls.key"
        names = ",".join(f"IP:{self.address(f'gateway-{number}')}" for number in range(2))
        command = [
            "openssl",
            "req",
            "-x509",
            "-key",
            str(key),
            "-out",
            str(self.ca),
            "-days",
            "7300",
        ]
        command += ["-subj", "/CN=gateway", "-addext", f"subjectAltName={names}"]
        subprocess.run([*command, "-addext", "basicConstraints=CA:FALSE"], check=True)
        files[f"{self.name}-api-tls"]["tls.crt"] = self.ca.read_bytes()
        anchor_key = sha256(ANCHOR_SEED.encode()).hexdigest().encode()
        return files | {"anchor-key": {"CRETO_ANCHOR_KEY": anchor_key}}

    def write_script(self, pod: str, command: Sequence[object], env: Mapping[str, str]) -> Path:
        return super().write_script(pod, command, {**env, **self.clock.environment})

    def start_pod(self, pod: str) -> None:
        if pod != "bucket":
            super().start_pod(pod)

    def attempt(
        self, program: str | Path, *arguments: object, env: Mapping[str, str], input: str = ""
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [str(self.binaries / program), *map(str, arguments)],
            cwd=self.directory,
            env={**os.environ, **self.clock.environment, **env},
            input=input,
            capture_output=True,
            text=True,
            timeout=300,
        )

    def run(
        self, program: str | Path, *arguments: object, input: str = "", env: Mapping[str, str] = {}
    ) -> str:
        result = self.attempt(program, *arguments, env=env, input=input)
        if result.returncode:
            raise RuntimeError(f"{program} {arguments} failed: {result.stderr}")
        return result.stdout

    def as_auditor(self) -> dict[str, str]:
        """The environment of a client that reads through the gateway, and remembers nothing."""
        return {
            "CRETO_SERVER": f"https://{self.address(self.gateways[0])}:8080",
            "CRETO_CA": str(self.ca),
            "CRETO_TOKEN": self.token("auditor"),
            "CRETO_HOME": str(self.directory / "homes" / secrets.token_hex(8)),
        }

    def run_on_bucket(self, *arguments: object) -> Any:
        """Runs `cretoai-backup` with the bucket and the keys of a Job, and returns its result."""
        [container] = self.template("Job", "verify-0")["spec"]["containers"]
        env = self.environment("job", container)
        del env["CRETO_BACKUP_CLIENT_LIST"]
        return json.loads(self.run("cretoai-backup", *arguments, env=env) or "null")

    def status(self, pod: str, path: str = "status") -> Any:
        """A pod's status, or an empty one if it does not respond."""
        url = f"8080/v1/{path}" if pod in self.nodes else f"9090/{path}"
        return json.loads(body_of(f"http://{self.address(pod)}:{url}") or "{}")

    def ship(self, events: Sequence[object]) -> int:
        """Sends one request until it is acknowledged, and returns the number of attempts."""
        body = "".join(f"{json.dumps(event)}\n" for event in events)
        headers = {"Authorization": f"Bearer {self.token('shipper')}"}
        headers["Content-Type"] = "application/x-ndjson"
        attempts = 0

        def is_stored() -> bool:
            nonlocal attempts
            attempts += 1
            host = self.address(self.gateways[0])
            connection = HTTPSConnection(host, 8080, timeout=60, context=self.tls)
            with closing(connection), suppress(OSError, HTTPException):
                connection.request("POST", "/v1/intake/audit", body, headers)
                return connection.getresponse().status == 200
            return False

        wait_for("an acknowledgement", is_stored)
        return attempts

    def restart(self, *pods: str) -> None:
        self.kill(*pods)
        for pod in pods:
            self.start_pod(pod)
        self.await_ready(*pods)

    def rotate(self, node: str) -> None:
        self.run("cretoai-node", "members", "rotate", node, f"--dir={self.chain}")
        self.restart(node)

    def change_backup_key(self) -> None:
        secret = self.files[f"{self.name}-backup-key"]
        keyring = self.files.setdefault(f"{self.name}-backup-keyring", {})
        old = [secret["CRETO_BACKUP_KEY"], *keyring.values()]
        keyring["CRETO_BACKUP_OLD_KEYS"] = b",".join(old)
        secret["CRETO_BACKUP_KEY"] = secrets.token_hex(32).encode()
        self.write_services()
        self.restart("archiver", *self.readers)

    def hide(self, text: str) -> None:
        plan, env = self.directory / f"{text}.erasure", self.as_auditor()
        flags = "--topic=audit", "--reason=secret", f"--output={plan}"
        self.run("cretoai-node", "erase", "plan", f'contains:"{text}"', *flags, env=env)
        pods = [f"--reader={self.address(reader)}:9090" for reader in self.readers]
        pods.append(f"--archiver={self.address('archiver')}:9090")
        self.run("cretoai-node", "erase", "hide", plan, f"--dir={self.chain}", *pods, env=env)

    def add_validator(self) -> None:
        node = f"node-{len(self.nodes)}"
        command = ["members", "add", node, f"--host={self.address(node)}", f"--dir={self.chain}"]
        env = {**os.environ, **self.clock.environment}
        log = self.launch("add", [self.binaries / "cretoai-node", *command], env)
        wait_for("the new node's directory", lambda: f"{node}/node.toml" in log.read_text())
        self.nodes.append(node)
        self.write_node(node)
        self.start_pod(node)
        if self.processes["add"].wait(300):
            raise RuntimeError(f"members add failed: {log.read_text()}")
        del self.processes["add"]
        self.write_services()
        self.restart("archiver", *self.gateways)

    def restore(self) -> None:
        """Destroys all nodes, and continues the ledger from the bucket as a new chain."""
        ancestor, old, self.chain = self.chain_id, self.chain, self.directory / "restored"
        self.stop()
        lost, self.nodes = self.nodes, self.nodes[: self.spec["replicas"]]
        hosts = ",".join(map(self.address, self.nodes))
        flags = f"--like={old}", f"--nodes={len(self.nodes)}", f"--host={hosts}"
        self.run("cretoai-node", "init", "--restore", *flags, self.chain)
        for node in lost:
            shutil.rmtree(old / node)
        for node in self.nodes:
            self.write_node(node)
            self.start_pod(node)
        max_age = f"--max-age={self.spec['storage']['records']['maxAgeHours']}h"
        self.run_on_bucket("restore", "latest", f"--dir={self.chain}", max_age)
        self.await_ready(*self.nodes)

        self.files[f"{self.name}-genesis"]["genesis"] = (self.chain / "genesis").read_bytes()
        for reader in "archiver", "upload-0":
            control_key = (self.chain / "control/control.key").read_bytes()
            self.files[f"{self.name}-{reader}"]["seed"] = control_key
        self.spec["backup"]["continuous"]["anchoring"]["takeOverFrom"] = ancestor
        self.render()
        self.write_services()
        self.restart("archiver", *self.gateways)
        self.back_up()
        self.restart(*self.readers)
