"""Saves a recovery file and restores from one, against a mock of the Kubernetes API."""

import json
import os
import subprocess
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from unittest.mock import patch

from harness import HOST, Programs, serving
from history import KEYS, History

SECRETS = {
    "bucket": {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"},
    "backup-key": {"CRETO_BACKUP_KEY": KEYS["CRETO_BACKUP_KEY"]},
    "prod-backup-keyring": {"CRETO_BACKUP_OLD_KEYS": "4b" * 32},
}


class ApiServer(HTTPServer):
    objects: dict[str, Any]
    """The objects of one namespace, by PLURAL/NAME."""


class Handler(BaseHTTPRequestHandler):
    server: ApiServer

    def do_GET(self) -> None:
        words = self.path.partition("?")[0].split("/")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.command == "POST":
            words.append(json.loads(body)["metadata"]["name"])
            self.server.objects["/".join(words[-2:])] = json.loads(body)
        found = self.server.objects.get("/".join(words[-2:]))
        missing = {"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}
        self.send_response(200 if found else 404)
        self.end_headers()
        self.wfile.write(json.dumps(found or missing).encode())

    do_POST = do_PATCH = do_GET


def attempt_plugin(
    programs: Programs, objects: dict[str, Any], *arguments: str
) -> subprocess.CompletedProcess[str]:
    server, config = ApiServer((HOST, 0), Handler), programs.home.with_suffix(".kubeconfig")
    server.objects = objects
    cluster = {"name": "mock", "cluster": {"server": f"http://{HOST}:{server.server_port}"}}
    context = {"name": "mock", "context": {"cluster": "mock", "namespace": "ledger"}}
    content = {"current-context": "mock", "clusters": [cluster], "contexts": [context]}
    config.write_text(json.dumps(content))
    # With an empty environment, the bucket's credentials and key can only come from the file.
    with serving(server), patch.dict(os.environ, clear=True):
        os.environ["CRETO_RECOVERY_PASSPHRASE"] = "this fixture protects nothing"
        return programs.attempt("kubectl-creto", "--kubeconfig", config, *arguments)


def run_plugin(programs: Programs, objects: dict[str, Any], *arguments: str) -> None:
    result = attempt_plugin(programs, objects, *arguments)
    if result.returncode:
        raise RuntimeError(f"kubectl-creto {arguments} failed: {result.stderr}")


def secrets() -> dict[str, Any]:
    return {
        f"secrets/{name}": {
            "metadata": {"name": name},
            "data": {key: b64encode(value.encode()).decode() for key, value in data.items()},
        }
        for name, data in SECRETS.items()
    }


def record(programs: Programs, history: History) -> None:
    bucket, endpoint, chain_id = history.place[1::2]
    s3 = {"bucket": bucket, "endpoint": endpoint, "credentialsSecret": "bucket"}
    backup = {"continuous": {}, "destination": {"s3": s3, "encryptionSecret": "backup-key"}}
    genesis = {"genesis": b64encode((history.chain / "genesis").read_bytes()).decode()}
    objects = secrets() | {
        "configmaps/prod-genesis": {"metadata": {"name": "prod-genesis"}, "binaryData": genesis},
        "cretoclusters/prod": {
            "metadata": {"name": "prod"},
            "spec": {"replicas": 4, "backup": backup},
            "status": {"bootstrapped": True, "chainId": chain_id},
        },
    }
    run_plugin(programs, objects, "recovery-file", "prod", f"--file={history.directory}/prod.age")


def restore(programs: Programs, history: History) -> dict[str, Any]:
    """Returns the objects that a restore creates in an empty Kubernetes."""
    objects: dict[str, Any] = {}
    run_plugin(programs, objects, "restore", f"--recovery-file={history.directory}/prod.age")
    return objects
