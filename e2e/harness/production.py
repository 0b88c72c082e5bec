"""Runs config/samples/production.yaml as processes on loopback.

The operator's own code builds the workloads (`cretoai-e2e render`), and this module takes the
kubelet's part. It replaces only addresses, paths and credentials, and the fields that a test names.
Each pod gets a loopback address of its own, and keeps its ports.

As a program it only writes the files, so that a shell script can start DIRECTORY/POD/run.
"""

import argparse
import copy
import json
import re
import secrets
import shlex
import subprocess
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from .http import body_of
from .processes import ProcessGroup, wait_for
from .programs import ROOT
from .samples import production_sample

NAMESPACE = "ledger"
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}
S3_PORTS = [str(port) for port in range(8330, 8338)]
# The last byte of the address of each component's first pod.
FIRST_ADDRESS = dict(node=10, gateway=50, archiver=60, history=70, bucket=80, proxy=90)
# These let the operator attest a node. A node from `init` has its genesis and its peers' keys.
ATTESTATION = {"POD_NAMESPACE", "POD_UID", "CRETO_CLUSTER_UID", "CRETO_TOKEN_PATH"}


def manifest(scale: Mapping[str, object], shippers: Mapping[str, Sequence[str]]) -> Any:
    """The sample, with the fields of `scale` changed, such as {"api.replicas": 1}.

    Each of `shippers` is a copy of the sample's first client, with these topics. Each new topic is
    a copy of the sample's first one. A path that starts with "+" adds a field instead.
    """
    resource = production_sample()
    resource["metadata"]["namespace"] = NAMESPACE
    for path, value in scale.items():
        parts = path.removeprefix("+").split(".")
        *steps, name = (int(step) if step.isdigit() else step for step in parts)
        parent = resource["spec"]
        for step in steps:
            parent = parent[step]
        if path.startswith("+") and name in parent:
            raise KeyError(f"production.yaml already sets spec.{path[1:]}")
        if not path.startswith("+") and name not in parent:
            raise KeyError(f"production.yaml has no spec.{path} that a test could scale")
        parent[name] = value
    api = resource["spec"]["api"]
    clients, topics = api["clients"], api["intake"]["topics"]
    for client, names in shippers.items():
        clients.append(clients[0] | {"name": client, "topics": list(names)})
        known = {topic["name"] for topic in topics}
        topics += [topics[0] | {"name": topic} for topic in names if topic not in known]
    return resource


class Production(ProcessGroup):
    """The pods of one ledger and its S3 server, at the addresses NETWORK.x."""

    def __init__(
        self,
        directory: Path,
        network: str,
        binaries: Path,
        scale: Mapping[str, object] | None = None,
        shippers: Mapping[str, Sequence[str]] | None = None,
        renderer: Path | None = None,
    ) -> None:
        """`renderer` is the directory of `cretoai-e2e`, if `binaries` are of an earlier release."""
        super().__init__(directory.resolve())
        self.renderer = (renderer or binaries).resolve() / "cretoai-e2e"
        self.network, self.binaries = network, binaries.resolve()
        self.chain, self.ca = self.directory / "chain", self.directory / "ca.crt"
        self.resource = resource = manifest(scale or {}, shippers or {})
        self.name, self.spec = resource["metadata"]["name"], resource["spec"]
        # Only the `init` of an earlier release makes a chain that has to be raised to this.
        self.protocol = "4"
        s3 = self.spec["backup"]["destination"]["s3"]
        s3["endpoint"] = f"http://{self.address('bucket')}:{S3_PORTS[0]}"
        self.nodes = [f"node-{number}" for number in range(self.spec["replicas"])]
        hosts = ",".join(map(self.address, self.nodes))
        flags = [f"--nodes={len(self.nodes)}", f"--host={hosts}"]
        self.run("cretoai-node", "init", *flags, self.chain)

        gateway_key = self.directory / "gateway.key"
        gateway_key.write_bytes(secrets.token_bytes(32))
        self.files = self.credentials(gateway_key, s3["credentialsSecret"])
        self.render()

        (self.directory / "s3").mkdir()
        server = [ROOT / "scripts/lib/s3-server", self.address("bucket"), self.directory / "s3"]
        self.write_script("bucket", [*server, s3["bucket"], *S3_PORTS], CREDENTIALS)
        for node in self.nodes:
            self.write_node(node)
        self.write_services()

    def render(self) -> None:
        """Has the operator's code build the objects of the chain in `self.chain`."""
        flags = [f"--genesis={self.chain}/genesis", f"--gateway-key={self.directory}/gateway.key"]
        rendered = self.run(self.renderer, "render", *flags, input=json.dumps(self.resource))
        self.objects = {(it["kind"], it["metadata"]["name"]): it for it in json.loads(rendered)}
        self.gateways = self.replicas("gateway", "api")
        self.readers = self.replicas("history", "history")
        for (kind, name), one in self.objects.items():
            if kind in ("ConfigMap", "Secret"):
                data = one.get("data") or one["stringData"]
                self.files[name] = {key: text.encode() for key, text in data.items()}

    def write_services(self) -> None:
        for gateway in self.gateways:
            self.write_gateway(gateway, self.binaries)
        for pod in "archiver", *self.readers:
            self.write_pod(pod, self.template("Deployment", pod.partition("-")[0]))

    def address(self, pod: str) -> str:
        component, _, number = pod.partition("-")
        return f"{self.network}.{FIRST_ADDRESS[component] + int(number or 0)}"

    def token(self, client: str) -> str:
        return self.files[f"{self.name}-client-{client}"]["token"].decode()

    def run(self, program: str | Path, *arguments: object, input: str = "") -> str:
        command = [str(self.binaries / program), *map(str, arguments)]
        return subprocess.run(
            command, input=input, stdout=subprocess.PIPE, text=True, check=True, timeout=300
        ).stdout

    def template(self, kind: str, suffix: str = "") -> Any:
        name = f"{self.name}-{suffix}" if suffix else self.name
        return copy.deepcopy(self.objects[kind, name]["spec"]["template"])

    def replicas(self, component: str, suffix: str) -> list[str]:
        count = self.objects["Deployment", f"{self.name}-{suffix}"]["spec"]["replicas"]
        return [f"{component}-{number}" for number in range(count)]

    def credentials(self, gateway_key: Path, bucket_secret: str) -> dict[str, dict[str, bytes]]:
        """The Secrets and the ConfigMap that the operator would generate, or the user create."""
        key, names = self.directory / "tls.key", (f"IP:{self.network}.{n}" for n in range(50, 60))
        command = ["openssl", "req", "-x509", "-newkey", "ec", "-nodes", "-subj", "/CN=gateway"]
        command += ["-pkeyopt", "ec_paramgen_curve:P-256", "-keyout", str(key)]
        command += ["-out", str(self.ca), "-addext", f"subjectAltName={','.join(names)}"]
        subprocess.run(command, check=True, capture_output=True)
        # No operator admits keys to the nodes here, so their readers use the control key.
        control = {"seed": (self.chain / "control/control.key").read_bytes()}
        generated = {
            "genesis": {"genesis": (self.chain / "genesis").read_bytes()},
            "api-tls": {"tls.crt": self.ca.read_bytes(), "tls.key": key.read_bytes()},
            "gateway-key": {"seed": gateway_key.read_bytes()},
            "backup-key": {"CRETO_BACKUP_KEY": secrets.token_hex(32).encode()},
            "history": {"seed": secrets.token_bytes(32)},
            "archiver": control,
            "upload-0": control,
        }
        bucket = {name: value.encode() for name, value in CREDENTIALS.items()}
        return {f"{self.name}-{name}": data for name, data in generated.items()} | {
            bucket_secret: bucket
        }

    def write_script(self, pod: str, command: Sequence[object], env: Mapping[str, str]) -> Path:
        script = self.directory / pod / "run"
        script.parent.mkdir(exist_ok=True)
        words = ["env", *(f"{name}={value}" for name, value in env.items()), *map(str, command)]
        script.write_text(f"#!/bin/sh\nexec {shlex.join(words)}\n")
        script.chmod(0o700)
        return script

    def mount(self, pod: str, spec: Any) -> dict[str, str]:
        """Writes a pod's Secrets and ConfigMaps. Returns the local path of each mount."""
        volumes, paths = {volume["name"]: volume for volume in spec["volumes"]}, {}
        for mount in spec["containers"][0]["volumeMounts"]:
            volume, directory = volumes[mount["name"]], self.directory / pod / mount["name"]
            source = volume.get("secret") or volume["configMap"]
            files = self.files[source.get("secretName") or source["name"]]
            directory.mkdir(parents=True, exist_ok=True)
            for item in source.get("items") or [{"key": key, "path": key} for key in files]:
                (directory / item["path"]).write_bytes(files[item["key"]])
                (directory / item["path"]).chmod(0o600)
            paths[mount["mountPath"]] = str(directory)
        return paths

    def environment(self, pod: str, container: Any) -> dict[str, str]:
        env = {}
        for variable in container["env"]:
            name, source = variable["name"], variable.get("valueFrom", {})
            if secret := source.get("secretKeyRef"):
                data = self.files.get(secret["name"], {})
                if secret["key"] in data or not secret.get("optional"):
                    env[name] = data[secret["key"]].decode()
            else:
                env[name] = pod if "fieldRef" in source else variable["value"].replace("$$", "$")
        return env

    def write_pod(
        self,
        pod: str,
        template: Any,
        program: Path | None = None,
        values: Mapping[str, str] | None = None,
    ) -> Path:
        """Writes the script that runs a pod. `values` has further texts to replace."""
        [container], domain = template["spec"]["containers"], f"{NAMESPACE}.svc"
        replacements = self.mount(pod, template["spec"]) | {
            f"{self.name}-history.{domain}": self.address("history-0"),
            f"{self.name}-archiver.{domain}": self.address("archiver"),
            "/dev/termination-log": str(self.directory / pod / "result"),
            **(values or {}),
        }
        if "0.0.0.0" not in replacements:
            replacements["0.0.0.0"] = self.address(pod)
        pattern = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))

        def local(text: str) -> str:
            text = re.sub(pattern, lambda found: replacements[found[0]], text)
            if domain in text:
                raise ValueError(f"{pod} names a Service that has no address here: {text}")
            return text

        arguments = []
        for argument in container.get("args", []):
            # The headless Service resolves to all nodes.
            if found := re.fullmatch(rf"--node=.*\.{domain}(:\d+)", argument):
                arguments += [f"--node={self.address(node)}{found[1]}" for node in self.nodes]
            else:
                arguments.append(local(argument))
        env = {name: local(value) for name, value in self.environment(pod, container).items()}
        program = program or self.binaries / Path(container["command"][0]).name
        return self.write_script(pod, [program, *arguments], env)

    def write_gateway(self, pod: str, binaries: Path) -> None:
        template = self.template("Deployment", "api")
        env = template["spec"]["containers"][0]["env"]
        env[:] = [variable for variable in env if variable["name"] != "CRETO_NODE_ADDRESS"]
        addresses = {
            "CRETO_NODES": ",".join(f"{n}=https://{self.address(n)}:8080" for n in self.nodes),
            "CRETO_LISTEN": "0.0.0.0:8080",
            "CRETO_METRICS_LISTEN": "0.0.0.0:9090",
        }
        env += [{"name": name, "value": value} for name, value in addresses.items()]
        self.write_pod(pod, template, binaries.resolve() / "cretoai-api")

    def write_node(self, node: str) -> None:
        """Puts the operator's node.toml into the directory that `init` has made."""
        home = self.chain / node
        network = tomllib.loads((home / "node.toml").read_text())["network"]
        text = self.files[f"{self.name}-config"]["node.toml"].decode()
        text = text.replace('"/data', f'"{home}')
        for name in "listen_addr", "bootstrap_peers":
            line = f"{name} = {json.dumps(network[name])}"
            text = re.sub(rf"(?m)^{name} = (\[[^]]*]|.*)", line, text)
        (home / "node.toml").write_text(re.sub("(?m)^id = .*", f'id = "{node}"', text))
        annotations = self.template("Deployment", "api")["metadata"]["annotations"]
        (home / "gateway").write_text(annotations["cretoai.io/gateway-key"])
        [container] = self.template("StatefulSet")["spec"]["containers"]
        env = self.environment(node, container) | {"CRETO_CONTROL_KEY": network["control_key"]}
        arguments = [word.replace("/etc/cretoai", str(home)) for word in container["args"]]
        env = {name: value for name, value in env.items() if name not in ATTESTATION}
        self.write_script(node, [self.binaries / "cretoai-node", *arguments], env)

    def start_pod(self, pod: str) -> None:
        self.launch(pod, [self.directory / pod / "run"])

    def await_ready(self, *pods: str) -> None:
        def is_ready(pod: str) -> bool:
            path = "status" if pod == "archiver" else "ready"
            return body_of(f"http://{self.address(pod)}:9090/{path}") is not None

        wait_for(", ".join(pods), lambda: all(map(is_ready, pods)))

    def start(self, has_history: bool = True) -> None:
        for pod in "bucket", *self.nodes:
            self.start_pod(pod)
        self.await_ready(*self.nodes)
        self.run("cretoai-node", "protocol", self.protocol, f"--dir={self.chain}")
        pods = (["archiver", *self.readers] if has_history else []) + self.gateways
        for pod in pods:
            self.start_pod(pod)
        self.await_ready(*pods)

    def stop(self) -> None:
        self.kill(*self.processes)

    def back_up(self, timeout: float = 300) -> Any:
        """Runs the two Jobs of a scheduled backup, and returns the verification's result."""

        def run_job(name: str, values: dict[str, str], *flags: str) -> Any:
            template = self.template("Job", name)
            template["spec"]["containers"][0]["args"] += flags
            script = self.write_pod(name, template, values=values | {"0.0.0.0": address})
            subprocess.run([script], stdout=subprocess.DEVNULL, check=True, timeout=timeout)
            return json.loads(script.with_name("result").read_text())

        node, address = self.nodes[0], self.address(self.nodes[0])
        key = json.loads(body_of(f"http://{address}:8080/v1/status") or "")["keyFingerprint"]
        # The operator would open the node's archive for the Job's key.
        created = run_job("upload-0", {"{node}": node, "{nodeKey}": key}, "--open")
        return run_job("verify-0", {"{id}": created["id"], "{chainHash}": created["chainHash"]})

    def write_proxy(self) -> str:
        """Writes the pod `proxy`: the manual's nginx, before all gateways. Returns its URL."""
        page = (ROOT / "docs/reference/http-api.md").read_text()
        [location] = re.findall(r"```nginx\n(.*?)```", page, re.DOTALL)
        # A gateway on loopback accepts no other host name.
        location = location.replace("http://prod-api:8080", "https://localhost")
        servers = "".join(f"server {self.address(pod)}:8080; " for pod in self.gateways)
        home, listen = self.directory / "proxy", f"{self.address('proxy')}:8080"
        kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
        paths = "".join(f"{kind}_temp_path {home}/{kind}; " for kind in kinds)
        self.write_script("proxy", ["nginx", "-c", home / "nginx.conf", "-e", "stderr"], {})
        (home / "nginx.conf").write_text(
            f"daemon off; master_process off; pid {home}/pid;\n"
            "events { worker_connections 4096; }\n"
            f"http {{ access_log off; {paths}\nupstream localhost {{ {servers}}}\n"
            f"server {{ listen {listen};\n{location}}} }}\n"
        )
        return f"http://{listen}/ledger"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("network")
    parser.add_argument("binaries", type=Path)
    parser.add_argument("--scale", type=json.loads, default={}, help="fields and their values")
    parser.add_argument("--shippers", type=json.loads, default={}, help="clients and their topics")
    ledger = Production(**vars(parser.parse_args()))
    ledger.write_proxy()
    for name, data in ledger.files.items():
        if "token" in data:
            client = name.removeprefix(f"{ledger.name}-client-")
            (ledger.directory / f"{client}.token").write_bytes(data["token"])


if __name__ == "__main__":
    main()
