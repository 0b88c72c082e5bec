"""One ledger in a namespace with strict policies. The tests build on each other."""

import json
import os
import socket
import ssl
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from harness import ROOT, background, serving
from hosts.conftest import (
    CREDENTIALS,
    S3_HOST,
    S3_PORTS,
    Manifest,
    install_operator,
    save_recovery_file,
)
from ledger import Client, Writer, condition, get, is_settled, kubectl, report, run, status, until

POLICIES = Path(__file__).with_name("policies.yaml")
LIMITED = {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "1Gi"}}
SIDECAR = {
    "name": "injected",
    "image": "localhost/creto-busybox:local",
    "command": ["sh", "-c", "trap exit TERM; /bin/busybox sleep 86400 & wait"],
    "resources": {"limits": {"memory": "32Mi"}},
    "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
}


class Injector(BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        patch = json.dumps([{"op": "add", "path": "/spec/containers/0", "value": SIDECAR}])
        review["response"] = {
            "uid": review.pop("request")["uid"],
            "allowed": True,
            "patchType": "JSONPatch",
            "patch": b64encode(patch.encode()).decode(),
        }
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(review).encode())


def apply(version, kind, name, **fields):
    metadata = {"name": name, "labels": {"team": "platform"}}
    resource = {"apiVersion": version, "kind": kind, "metadata": metadata} | fields
    kubectl("apply", "--filename=-", stdin=json.dumps(resource))


def injector(directory):
    certificate, key = directory / "tls.crt", directory / "tls.key"
    request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=a -addext subjectAltName=IP:127.0.0.1"
    run("openssl", *request.split(), "-out", certificate, "-keyout", key)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)
    server = ThreadingHTTPServer(("127.0.0.1", 0), Injector)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
    hook = {
        "name": "sidecar.creto.test",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "namespaceSelector": {"matchLabels": {"policies": "strict"}},
        "rules": [rule | {"operations": ["CREATE"]}],
        "clientConfig": {
            "url": f"https://127.0.0.1:{server.server_port}",
            "caBundle": b64encode(certificate.read_bytes()).decode(),
        },
    }
    apply("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", "a", webhooks=[hook])
    return server


@pytest.fixture(scope="session")
def writer():
    return Writer()


@pytest.fixture(scope="session", autouse=True)
def platform(tmp_path_factory):
    os.environ.update(CREDENTIALS, CRETO_RECOVERY_PASSPHRASE="six words only for these tests")
    os.environ["CRETO_HOME"] = str(tmp_path_factory.mktemp("home"))
    bucket = Path(os.environ["KUBECONFIG"]).with_name("bucket")
    bucket.mkdir(exist_ok=True)
    server = [ROOT / "scripts/lib/s3-server", S3_HOST, bucket, "chains", *S3_PORTS]
    with (
        background(["sh", "-c", 'exec "$@" 2>>"$0"', bucket.with_name("log") / "s3", *server]),
        serving(injector(tmp_path_factory.mktemp("webhook"))),
    ):
        kubectl("apply", f"--filename={POLICIES}")
        install_operator("--set=extraArgs={--test-timing}")
        apply("v1", "Secret", "bucket", stringData=CREDENTIALS)
        yield


def edit(**spec):
    kubectl("patch", "creto", "prod", "--type=merge", f"--patch={json.dumps({'spec': spec})}")


def await_settled():
    generation = get("creto", "prod")["metadata"]["generation"]
    until("new status", lambda: status()["observedGeneration"] == generation)
    until("settled cluster", lambda: is_settled() and condition("Stalled")[0] == "False", 600)


def await_stall(*words):
    def is_named():
        value, message = condition("Stalled")
        return value == "True" and all(word in message for word in words)

    until(f"stall for {words}", is_named)
    steps = json.loads(kubectl("creto", "status", "prod", "--output=json"))["next"]
    assert words[-1] in report()
    assert "refuses" in steps[0]["why"] and "expected to pass" not in str(steps), report()


def validator_uids():
    listed = get("pods", "--selector=app.kubernetes.io/name=cretoai-node")["items"]
    return {pod["metadata"]["uid"] for pod in listed}


def test_each_violation_is_named_and_fixed_in_the_spec(tmp_path):
    spec = Manifest(tmp_path).resource["spec"]
    spec["api"]["replicas"] = spec["backup"]["continuous"]["history"]["replicas"] = 1
    unconfined = {"container.apparmor.security.beta.kubernetes.io/node": "unconfined"}
    spec["podTemplate"] = {"annotations": unconfined}
    apply("cretoai.io/v1alpha1", "CretoCluster", "prod", spec=spec)
    await_stall("needs the label team")
    edit(inheritedMetadata={"labels": {"team": "payments"}})
    await_stall("PodSecurity")
    edit(podTemplate={"annotations": None})
    await_stall("limits.memory for: node")
    edit(resources=LIMITED)
    await_stall("prod-ledgers", "limits.memory for: backup")
    edit(backup={"resources": LIMITED})
    await_stall("limits.memory for: api")
    edit(api={"resources": LIMITED})
    save_recovery_file(tmp_path)
    await_settled()
    assert Client("shipper").is_admitted()


def test_scheduled_backup_ends_with_its_containers():
    edit(backup={"schedule": "* * * * *"})
    until("backup", lambda: "prod-backup-" in status().get("lastBackup", {}).get("name", ""))
    edit(backup={"schedule": "@yearly"})
    until("end of all pods", lambda: not get("pods", "--selector=job-name")["items"])


def test_new_label_reaches_every_object_and_restarts_no_validator():
    before = validator_uids()
    edit(inheritedMetadata={"labels": {"team": "audit"}})
    kinds = "pods,pvc,secrets,cm,svc,sa,sts,deploy,jobs,cronjobs,netpol,pdb,roles,rolebindings"
    selector = "--selector=cretoai.io/cluster=prod,team!=audit"
    until("new labels", lambda: not get(kinds, selector)["items"])
    await_settled()
    assert validator_uids() == before


def test_key_rotation():
    epoch = status()["epoch"]
    kubectl("creto", "rotate", "prod", "prod-3")
    until("next epoch", lambda: status()["epoch"] > epoch)
    await_settled()


def test_storage_class_changes_under_load(writer):
    before = validator_uids()
    with writer.writing(), ThreadPoolExecutor() as pool:
        edit(storage={"storageClassName": "local-path-new"})
        await_settled()
        assert len(status()["outdatedClaims"]) == 4 and validator_uids() == before
        migration = pool.submit(kubectl, "creto", "migrate-storage", "prod", "--yes")
        while not migration.done():
            assert (quorum := condition("QuorumAvailable"))[0] == "True", quorum
            time.sleep(1)
        migration.result()
    classes = [claim["spec"]["storageClassName"] for claim in get("pvc")["items"]]
    assert classes == ["local-path-new"] * 4 and "outdatedClaims" not in status()
    assert not writer.missing()


def test_restore_from_a_machine_without_a_route_to_the_bucket(writer, tmp_path, monkeypatch):
    def archived_until():
        return datetime.fromisoformat(status()["archive"]["archivedUntil"]).timestamp()

    file, shipper = tmp_path / "prod.recovery.age", Client("shipper")
    kubectl("creto", "recovery-file", "prod", f"--file={file}")
    with writer.writing():
        pass
    written = time.time()
    until("archive", lambda: archived_until() > written + 2)
    kubectl("delete", "namespace", "ledger")
    kubectl("apply", f"--filename={POLICIES}")
    # Only the bucket speaks plain HTTP, and this proxy never listens.
    with socket.socket() as proxy, monkeypatch.context() as environment:
        proxy.bind(("127.0.0.1", 0))
        environment.setenv("HTTP_PROXY", f"http://127.0.0.1:{proxy.getsockname()[1]}")
        environment.setenv("NO_PROXY", "localhost")
        kubectl("creto", "restore", f"--recovery-file={file}")
    await_settled()
    until("restored token", shipper.is_admitted)
    assert not writer.missing()
    assert "creto-relay" in kubectl("get", "events") and "creto-relay" not in kubectl("get", "pods")
