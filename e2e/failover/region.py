"""A Kubernetes cluster with its bucket and the CretoCluster `prod`, as an administrator uses it."""

import json
import os
import subprocess
import time
from base64 import b64decode
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]
from forger import Signer  # type: ignore
from harness.replication import ACCESS_KEY, SECRET_KEY, Bucket
from harness.samples import production_sample

ROOT = Path(__file__).resolve().parents[2]
NAMESPACE = "ledger"
DNS_NAME = "ledger.example.com"
MAX_LAG_SECONDS = 10
S3_PORT, WITNESS_PORT = 18330, 18340
ANCHOR_KEY = sha256(b"log").hexdigest()
WITNESS = Signer("witness.example", 4)
CREDENTIALS = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}


def run(*command: object, stdin: str = "") -> str:
    words = list(map(str, command))
    result = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=900)
    if result.returncode:
        raise RuntimeError(f"{' '.join(words)}: {result.stdout}{result.stderr}")
    return result.stdout


class Region:
    def __init__(self, name: str, address: str) -> None:
        self.name, self.address = name, address
        self.bucket = Bucket(f"{address}:{S3_PORT}", f"chains-{name}")
        self.endpoint = f"http://{address}:{S3_PORT}"

    def write_kubeconfig(self, path: Path) -> None:
        """Turns the cluster's own kubeconfig into a context that works from outside."""
        config = yaml.safe_load(path.read_text())
        server = {"server": f"https://{self.address}:6443", "tls-server-name": "kubernetes"}
        config["clusters"][0]["cluster"] |= server
        context = {"cluster": self.name, "user": self.name, "namespace": NAMESPACE}
        config["contexts"][0]["context"] = context
        for section in ("clusters", "users", "contexts"):
            config[section][0]["name"] = self.name
        del config["current-context"]
        path.write_text(json.dumps(config))

    def set_reachable(self, is_reachable: bool) -> None:
        """An unreachable region keeps running, which is the worst case for a fork."""
        run("ip", "link", "set", f"to-{self.name}", "up" if is_reachable else "down")

    def kubectl(self, *arguments: object, stdin: str = "") -> str:
        return run("kubectl", *arguments, f"--context={self.name}", stdin=stdin)

    def get(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("get", *arguments, "--output=json"))

    def secret(self, name: str, key: str) -> str:
        return b64decode(self.get("secret", name)["data"][key]).decode()

    def patch(self, **spec: object) -> None:
        self.kubectl("patch", "creto", "prod", "--type=merge", "-p", json.dumps({"spec": spec}))

    def status(self) -> Any:
        return self.get("creto", "prod").get("status", {})

    def conditions(self) -> dict[str, tuple[str, str]]:
        """The status and the reason of each condition."""
        conditions = self.status().get("conditions", [])
        return {it["type"]: (it["status"], it["reason"]) for it in conditions}

    def until(self, what: str, is_done: Callable[[], object], seconds: float = 480) -> None:
        deadline = time.monotonic() + seconds
        while not is_done():
            if time.monotonic() > deadline:
                state = self.kubectl("creto", "status", "prod") + self.kubectl("get", "pods")
                raise TimeoutError(f"{self.name} had no {what} within {seconds:.0f} s:\n{state}")
            time.sleep(3)

    def await_conditions(self, **wanted: str) -> None:
        def have_their_status() -> bool:
            found = {kind: status for kind, (status, _) in self.conditions().items()}
            return wanted.items() <= found.items()

        self.until(f"conditions {wanted}", have_their_status)

    def gateway(self) -> tuple[str, int]:
        """The operator exposes the Service only once a gateway runs, and asks for tokens."""

        def node_port() -> Any:
            return self.get("service", "prod-api")["spec"]["ports"][0].get("nodePort")

        self.until("address for clients", node_port)
        return self.address, node_port()

    def install_operator(self) -> None:
        flags = [f"--kube-context={self.name}", "--namespace=creto-system", "--create-namespace"]
        flags += ["--wait", "--set=crds.install=true,extraArgs={--test-timing}"]
        images = {"image": "OPERATOR", "nodeImage": "NODE", "gatewayImage": "API"}
        for value, image in images.items():
            repository, tag = os.environ[f"CRETO_{image}_IMAGE"].rsplit(":", 1)
            flags.append(f"--set-string={value}.repository={repository},{value}.tag={tag}")
        run("helm", "upgrade", "--install", "creto", ROOT / "charts/creto-operator", *flags)
        self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
        self.create_secret("bucket", **CREDENTIALS)
        self.create_secret("anchor-key", CRETO_ANCHOR_KEY=ANCHOR_KEY)

    def apply(self, resource: object) -> None:
        self.kubectl("apply", "--filename=-", stdin=json.dumps(resource))

    def sync(self, resource: object) -> None:
        """Applies a manifest again, as a self-healing sync under Helm's name would."""
        flags = "--server-side", "--force-conflicts", "--field-manager=helm", "--filename=-"
        self.kubectl("apply", *flags, stdin=json.dumps(resource))

    def create_secret(self, name: str, **data: str) -> None:
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}}
        self.apply(secret | {"stringData": data})

    def helm(self, *arguments: object, stdin: str = "") -> str:
        flags = f"--kube-context={self.name}", f"--namespace={NAMESPACE}"
        return run("helm", *arguments, *flags, stdin=stdin)

    def release(self, manifest: object) -> None:
        """Installs or upgrades the chart with the CretoCluster, until Helm calls that finished."""
        chart, values = Path(__file__).with_name("chart"), json.dumps({"cluster": manifest})
        flags = "--install", "--values=-", "--wait", "--timeout=8m"
        self.helm("upgrade", "prod", chart, *flags, stdin=values)

    def hibernate(self, writers: list[str]) -> None:
        manifest = json.loads(self.helm("get", "values", "prod", "--output=json"))["cluster"]
        manifest["spec"] |= {"hibernate": True, "api": self.manifest(writers)["spec"]["api"]}
        self.release(manifest)

    def manifest(self, writers: list[str], standby_origin: str | None = None) -> Any:
        """The production sample, scaled to a small host, with a witness and these clients."""
        resource = production_sample()
        spec, small = resource["spec"], {"requests": {"cpu": "20m", "memory": "64Mi"}}
        spec["replicas"] = int(os.environ.get("VALIDATORS") or 1)
        spec["tuning"] = {"cacheSizeMb": 16, "writeBufferMb": 8}
        spec["api"] |= {"replicas": 1, "service": {"type": "NodePort"}}
        spec["api"]["tls"] = {"hosts": [DNS_NAME]}
        spec["api"]["intake"]["topics"][0]["lingerMs"] = 50
        spec["api"]["clients"] += [{"name": name, "roles": ["submit"]} for name in writers]
        backup = spec["backup"]
        backup["destination"]["s3"] |= {"bucket": self.bucket.name, "endpoint": self.endpoint}
        backup["continuous"] = {"maxLagSeconds": MAX_LAG_SECONDS}
        backup["continuous"]["history"] = {"replicas": 1}
        witness = {"key": WITNESS.text, "url": f"http://{self.address}:{WITNESS_PORT}"}
        backup["continuous"]["anchoring"] = {"keySecret": "anchor-key", "witnesses": [witness]}
        if standby_origin:
            backup["continuous"]["anchoring"]["origin"] = standby_origin
            backup["standby"] = {"maxAgeSeconds": 900}
        for part in (spec, spec["api"], backup):
            part["resources"] = small
        return resource
