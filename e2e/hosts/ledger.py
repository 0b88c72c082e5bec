"""The CretoCluster `prod` as a platform team and its clients use it."""

import json
import os
import ssl
import subprocess
import time
from base64 import b64decode
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from datetime import datetime
from http.client import HTTPException, HTTPSConnection
from threading import Event, Thread
from typing import Any

NAMESPACE = "ledger"
GATEWAY = f"prod-api.{NAMESPACE}.svc.cluster.local"


def run(*command: object, stdin: str | None = None) -> str:
    words = list(map(str, command))
    result = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=600)
    if result.returncode:
        raise RuntimeError(f"{' '.join(words)}: {result.stdout}{result.stderr}")
    return result.stdout


def kubectl(*arguments: object, stdin: str | None = None) -> str:
    return run("kubectl", *arguments, f"--namespace={NAMESPACE}", stdin=stdin)


def get(*arguments: str) -> Any:
    return json.loads(kubectl("get", *arguments, "--output=json"))


def pods(selector: str) -> list[Any]:
    """Lists the running pods with a label, such as `component=archiver`."""
    listed = get("pods", "--all-namespaces", f"--selector=app.kubernetes.io/{selector}")["items"]
    present = [pod for pod in listed if "deletionTimestamp" not in pod["metadata"]]
    return [pod for pod in present if pod["status"]["phase"] == "Running"]


def hosts(selector: str) -> list[str]:
    return [pod["spec"]["nodeName"] for pod in pods(selector)]


def status() -> Any:
    return get("creto", "prod").get("status", {})


def condition(kind: str) -> tuple[str, str]:
    """Returns the status and the message of a condition, which are empty if it is absent."""
    found = [one for one in status().get("conditions", []) if one["type"] == kind]
    return (found[0]["status"], found[0]["message"]) if found else ("", "")


def archived_until() -> float:
    return datetime.fromisoformat(status()["archive"]["archivedUntil"]).timestamp()


def report() -> str:
    return kubectl("creto", "status", "prod")


def until(what: str, is_done: Callable[[], object], seconds: float = 300) -> None:
    deadline = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > deadline:
            state = report() + kubectl("get", "pods")
            raise TimeoutError(f"no {what} within {seconds:.0f} s:\n{state}")
        time.sleep(2)


def is_healthy() -> bool:
    """Whether all validators participate, and everything around them works."""
    now = status()
    replicas = os.environ.get("EXPECTED_VALIDATORS", "6" if "ZONES" in os.environ else "4")
    conditions = {one["type"]: one["status"] for one in now.get("conditions", [])}
    wanted = ["Ready", "ContinuousArchiving", "HistoryAvailable", "CredentialsApplied"]
    return (
        now.get("summary", {}).get("nodes") == f"{replicas}/{replicas}"
        and all(conditions.get(kind) == "True" for kind in wanted)
        and conditions.get("Degraded") == "False"
        and "HostsAvailable" not in conditions
    )


def is_settled() -> bool:
    return is_healthy() and condition("Progressing")[0] == "False"


class Client:
    """The credentials that a client's Secret has now."""

    def __init__(self, name: str) -> None:
        data = get("secret", f"prod-client-{name}")["data"]
        self.token = b64decode(data["token"]).decode()
        self.url = b64decode(data["url"]).decode()
        # A gateway without TLS has no CA.
        ca = b64decode(data.get("ca.crt", "")).decode()
        self.tls = ssl.create_default_context(cadata=ca or None)

    def request(self, path: str, body: bytes | None = None, seconds: int = 5) -> tuple[int, bytes]:
        """Sends a request over a new connection. Without a response, returns 0 and the cause."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "text/plain"}
        connection = HTTPSConnection(GATEWAY, 8080, timeout=seconds, context=self.tls)
        try:
            with closing(connection):
                connection.request("GET" if body is None else "POST", path, body, headers)
                response = connection.getresponse()
                return response.status, response.read()
        except (OSError, HTTPException) as error:
            return 0, repr(error).encode()

    def is_admitted(self) -> bool:
        return self.request("/v1/intake/audit", b"probe")[0] == 200

    def is_rejected(self) -> bool:
        # Several requests reach every gateway.
        return all(self.request("/v1/intake/audit", b"probe")[0] == 401 for _ in range(8))

    def event_ids(self) -> set[str]:
        return {str(entry["id"]) for entry in self.entries()}

    def entries(self) -> list[Any]:
        entries, cursor, deadline = [], "", time.monotonic() + 30
        while True:
            code, body = self.request(f"/v1/entries?topic=audit&limit=1000{cursor}", seconds=60)
            page = json.loads(body) if code == 200 else None
            # A gateway may learn of the quorum a moment later than the operator does.
            if code == 503 and b"not_current" in body and time.monotonic() < deadline:
                time.sleep(1)
                continue
            if page is None or not page["complete"]:
                raise RuntimeError(f"a search got {code}: {body[:400]!r}")
            entries += page["entries"]
            if not page.get("next"):
                return entries
            cursor = f"&cursor={page['next']}"


class Writer:
    """Writes four events a second, and keeps the ids of the acknowledged ones."""

    def __init__(self) -> None:
        self.acknowledged: set[str] = set()
        self.failures = 0

    @contextmanager
    def writing(self) -> Iterator[None]:
        stop, client, before = Event(), Client("shipper"), len(self.acknowledged)

        def write() -> None:
            while not stop.wait(0.25):
                code, body = client.request("/v1/intake/audit?ids=true", b"%d" % time.time_ns())
                if code == 200:
                    self.acknowledged.update(json.loads(body)["ids"])
                self.failures += code != 200

        self.failures, thread = 0, Thread(target=write)
        thread.start()
        try:
            until("acknowledgement", lambda: len(self.acknowledged) > before)
            yield
        finally:
            stop.set()
            thread.join()
        print(f"{len(self.acknowledged) - before} writes acknowledged, {self.failures} failed")

    def missing(self) -> set[str]:
        return self.acknowledged - Client("auditor").event_ids()
