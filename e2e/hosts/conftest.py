"""Installs the operator, an S3 server and the production sample. The tests share them."""

import json
import os
from pathlib import Path

import pytest
from harness import ROOT, background
from harness.samples import production_sample
from ledger import NAMESPACE, Writer, condition, is_healthy, kubectl, run, until

# The address of the first Node, which all pods reach.
S3_HOST, S3_PORTS = "10.77.0.1", [str(port) for port in range(18330, 18338)]
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}


class Manifest:
    """The sample, scaled to a small host. It is applied as a Helm chart, or by `kubectl apply`."""

    def __init__(self, chart):
        self.chart, self.uses_helm = chart, True
        self.resource = production_sample()
        spec, small = self.resource["spec"], {"requests": {"cpu": "50m", "memory": "64Mi"}}
        if "ZONES" not in os.environ:
            spec["replicas"] = 4
        # A replaced validator copies older records only if twice its reserve is free.
        size = "1Gi" if "ZONES" in os.environ else "512Mi"
        spec["storage"] |= {"size": size, "autoExpand": {"maxSize": "2Gi"}}
        spec["tuning"] = {"cacheSizeMb": 16, "writeBufferMb": 8}
        spec["api"]["intake"]["topics"][0]["lingerMs"] = 50
        spec["backup"]["destination"]["s3"]["endpoint"] = f"http://{S3_HOST}:{S3_PORTS[0]}"
        for part in (spec, spec["api"], spec["backup"]):
            part["resources"] = small
        self.clients = spec["api"]["clients"]
        self.clients += [{"name": name, "roles": ["submit"]} for name in ("app", "one", "two")]
        (chart / "templates").mkdir()
        (chart / "Chart.yaml").write_text("apiVersion: v2\nname: ledger\nversion: 1.0.0\n")

    def client(self, name):
        return next(client for client in self.clients if client["name"] == name)

    def apply(self):
        if not self.uses_helm:
            kubectl("apply", "--filename=-", stdin=json.dumps(self.resource))
            return
        (self.chart / "templates/prod.yaml").write_text(json.dumps(self.resource))
        run("helm", "upgrade", "--install", "ledger", self.chart, f"--namespace={NAMESPACE}")


def install_operator(*extra):
    images = {"image": "OPERATOR", "nodeImage": "NODE", "gatewayImage": "API"}
    flags = ["--namespace=creto-system", "--create-namespace", "--wait", "--set=crds.install=true"]
    for value, image in images.items():
        repository, tag = os.environ[f"CRETO_{image}_IMAGE"].rsplit(":", 1)
        flags.append(f"--set-string={value}.repository={repository},{value}.tag={tag}")
    run("helm", "upgrade", "--install", "creto", ROOT / "charts/creto-operator", *flags, *extra)


def save_recovery_file(directory):
    """A new ledger takes no write before this."""
    kubectl("creto", "recovery-file", "prod", f"--file={directory / 'prod.recovery.age'}")


@pytest.fixture(scope="session")
def manifest(tmp_path_factory):
    os.environ.update(CREDENTIALS, CRETO_RECOVERY_PASSPHRASE="six words only for these tests")
    os.environ["CRETO_HOME"] = str(tmp_path_factory.mktemp("home"))
    # The bucket lives as long as the cluster, so that a kept one can be used again.
    bucket = Path(os.environ["KUBECONFIG"]).with_name("bucket")
    bucket.mkdir(exist_ok=True)
    server = [ROOT / "scripts/lib/s3-server", S3_HOST, bucket, "chains", *S3_PORTS]
    with background(["sh", "-c", 'exec "$@" 2>>"$0"', bucket.with_name("log") / "s3", *server]):
        install_operator()
        namespace = {"kind": "Namespace", "metadata": {"name": NAMESPACE}}
        secret = {"kind": "Secret", "metadata": {"name": "bucket"}, "stringData": CREDENTIALS}
        for resource in (namespace, secret):
            kubectl("apply", "--filename=-", stdin=json.dumps({"apiVersion": "v1"} | resource))
        manifest = Manifest(tmp_path_factory.mktemp("chart"))
        manifest.apply()
        save_recovery_file(tmp_path_factory.mktemp("recovery"))
        until("first backup", lambda: condition("BackupHealthy")[0] == "True", 600)
        yield manifest


@pytest.fixture(scope="session")
def shared_writer():
    return Writer()


@pytest.fixture(autouse=True)
def writer(manifest, shared_writer):
    """Each test starts with a healthy cluster, and leaves one that has all acknowledged events."""
    until("healthy cluster", is_healthy)
    yield shared_writer
    until("healthy cluster", is_healthy)
    assert not shared_writer.missing()
