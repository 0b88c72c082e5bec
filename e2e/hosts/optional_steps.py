"""Takes the optional steps of the main path, while a shipper writes with its first credentials.

`scripts/check/main-path` runs it in the directory that has `prod.yaml`.
"""

import json
import os
import re
from base64 import b64decode
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

from ledger import NAMESPACE, Client, Writer, condition, get, is_settled, kubectl, until

DOCS = Path(__file__).resolve().parents[2] / "docs"
COLLECTOR = Path("config/samples/shippers/otel-collector-kubernetes.yaml")


def apply_edit(kind: str, patch: str) -> None:
    """Edits prod.yaml, and applies it."""
    flags = "--local", "--filename=prod.yaml", f"--type={kind}", f"--patch={patch}", "--output=yaml"
    Path("prod.yaml").write_text(kubectl("patch", *flags))
    kubectl("apply", "--filename=prod.yaml")


def add(path: str, value: object) -> None:
    apply_edit("json", json.dumps([{"op": "add", "path": path, "value": value}]))


def secret_of(client: str) -> dict[str, str]:
    found: Any = kubectl("get", "secret", f"prod-client-{client}", "--ignore-not-found", "-ojson")
    data = json.loads(found)["data"] if found else {}
    return {key: b64decode(value).decode() for key, value in data.items()}


def apply_example(page: str, word: str) -> None:
    """Merges into prod.yaml the page's only YAML block that has this word."""
    blocks = re.findall(r"```yaml\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)
    [example] = (block for block in blocks if word in block)
    apply_edit("merge", example)


def add_load_balancer() -> None:
    apply_example("start/production.md", "LoadBalancer")
    until("load balancer", lambda: get("service", "prod-api")["spec"]["type"] == "LoadBalancer")


def add_client_and_rotate_token() -> None:
    old_token = secret_of("shipper")["token"]
    apply_example("how-to/configure-topics.md", "clients:")
    add("/spec/api/clients/-", {"name": "billing", "roles": ["submit"], "topics": ["audit"]})
    add("/spec/api/clients/0/tokenGeneration", 1)
    until("new tokens", lambda: secret_of("billing") and secret_of("shipper")["token"] != old_token)
    until("write of the new client", Client("billing").is_admitted)


def run_collector() -> None:
    """Without a local image, the API server only validates the manifest."""
    if not (image := os.environ.get("CRETO_COLLECTOR_IMAGE")):
        kubectl("apply", "--dry-run=server", "--validate=strict", f"--filename={COLLECTOR}")
        return
    manifest = re.sub("image: .*", f"image: {image}", COLLECTOR.read_text())
    kubectl("apply", "--filename=-", stdin=manifest)
    kubectl("rollout", "status", "statefulset/collector", "--timeout=3m")
    subject = {"key": "subject", "value": {"stringValue": "collected"}}
    logs = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"attributes": [subject]}]}]}]}
    url = f"http://collector.{NAMESPACE}.svc.cluster.local:4318/v1/logs"
    request = Request(url, json.dumps(logs).encode(), {"Content-Type": "application/json"})

    def is_accepted() -> bool:
        try:
            return bool(build_opener(ProxyHandler({})).open(request, timeout=10).status == 200)
        except OSError:
            return False

    until("response of the Collector", is_accepted, 60)
    auditor = Client("auditor")
    until("its entry", lambda: any(one.get("subject") == "collected" for one in auditor.entries()))


def main() -> None:
    writer, before = Writer(), secret_of("shipper")
    with writer.writing():
        add_load_balancer()
        add_client_and_rotate_token()
        run_collector()
        until("settled ledger", is_settled)
        acknowledged = len(writer.acknowledged)
        until("write after all steps", lambda: len(writer.acknowledged) > acknowledged, 60)
    after = secret_of("shipper")
    if changed := [key for key in ("url", "ca.crt") if after[key] != before[key]]:
        raise SystemExit(f"an optional step has changed the shipper's {changed}")
    if condition("RecoveryFileCurrent")[0] != "True":
        raise SystemExit("an optional step has outdated the recovery file")
    if writer.failures or writer.missing():
        raise SystemExit(f"{writer.failures} writes failed, and {writer.missing()} are missing")


if __name__ == "__main__":
    main()
