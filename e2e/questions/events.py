"""The synthetic events of the benchmarks. A batch depends only on its number."""

import json
import random
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

BATCH = 500
# This user has a single event, with the serial number below.
RARE_USER, RARE_SERIAL = "lovelace@example.com", 777
RESOURCES = ["pods", "secrets", "configmaps", "leases", "endpoints", "deployments"]


def time_of(serial: int) -> str:
    minute, millisecond = divmod(serial % 3_600_000, 60_000)
    return f"2026-01-05T10:{minute:02}:{millisecond / 1000:06.3f}"


def log_line(draw: random.Random, serial: int) -> dict[str, Any]:
    """Returns a line of 266 bytes. A quarter of the requests are denied."""
    return {
        "time": f"{time_of(serial)}Z",
        "level": "info",
        "service": draw.choice(["billing", "orders", "identity"]),
        "request": str(uuid.UUID(bytes=draw.randbytes(16))),
        "user": RARE_USER if serial == RARE_SERIAL else f"user{draw.randrange(300)}@example.com",
        "address": "10.0.{}.{}".format(*draw.randbytes(2)),
        "action": draw.choice(["invoice.read", "order.create", "session.login"]),
        "subject": f"/tenants/{draw.randrange(50)}/objects/{draw.randrange(10_000_000)}",
        "status": 403 if draw.random() < 0.25 else 200,
        "durationMs": draw.randrange(400),
    }


def kubernetes_event(draw: random.Random, serial: int) -> dict[str, Any]:
    """Returns an audit event of the level Metadata, of about 900 bytes. One in fifty is denied."""
    account, is_denied = draw.randrange(200), draw.random() < 0.02
    home, namespace = f"team-{account % 20}", f"team-{draw.randrange(40)}"
    resource, name = draw.choice(RESOURCES), f"web-{draw.randrange(100_000):05x}"
    user = RARE_USER if serial == RARE_SERIAL else f"system:serviceaccount:{home}:app-{account}"
    reason = f'RBAC: allowed by RoleBinding "app-{account}/{home}" of ClusterRole "edit"'
    groups = ["system:serviceaccounts", f"system:serviceaccounts:{home}", "system:authenticated"]
    reference = {"resource": resource, "namespace": namespace, "name": name, "apiVersion": "v1"}
    return {
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "level": "Metadata",
        "auditID": str(uuid.UUID(bytes=draw.randbytes(16))),
        "stage": "ResponseComplete",
        "requestURI": f"/api/v1/namespaces/{namespace}/{resource}/{name}",
        "verb": draw.choice(["get", "get", "update", "patch", "create", "delete"]),
        "user": {"username": user, "uid": str(uuid.UUID(int=account * 7**42)), "groups": groups},
        "sourceIPs": [f"10.1.{account % 20}.{account}"],
        "userAgent": f"app-{account}/v1.4.0 (linux/amd64) kubernetes/3a1f9c2",
        "objectRef": reference,
        "responseStatus": {"metadata": {}, "code": 403 if is_denied else 200},
        "requestReceivedTimestamp": f"{time_of(serial)}{draw.randrange(1_000):03}Z",
        "stageTimestamp": f"{time_of(serial + 3)}{draw.randrange(1_000):03}Z",
        "annotations": {
            "authorization.k8s.io/decision": "forbid" if is_denied else "allow",
            "authorization.k8s.io/reason": "" if is_denied else reason,
        },
    }


@dataclass(frozen=True)
class Workload:
    """One kind of event, and the dotted paths of the members that the questions name."""

    event: Callable[[random.Random, int], dict[str, Any]]
    user: str
    status: str
    # A member with a new value in each event, and one whose values are rare.
    unique: str
    rare: str
    # The query by derived fields that matches the status 403.
    denied: str
    # A member with numbers, and one with IP addresses.
    number: str
    address: str

    def batch(self, number: int) -> bytes:
        draw, encode = random.Random(number), json.JSONEncoder(separators=(",", ":")).encode
        serials = range(number * BATCH, (number + 1) * BATCH)
        return "".join(encode(self.event(draw, serial)) + "\n" for serial in serials).encode()

    def sample(self, path: str) -> str:
        """Returns the value of a member in the first event."""
        value: Any = self.event(random.Random(0), 0)
        for step in path.split("."):
            value = value[step]
        return str(value)

    @property
    def part_of_id(self) -> str:
        return self.sample(self.unique)[-11:]


WORKLOADS = {
    "lines": Workload(
        log_line,
        user="user",
        status="status",
        unique="request",
        rare="address",
        denied="outcome:403",
        number="durationMs",
        address="address",
    ),
    "kubernetes": Workload(
        kubernetes_event,
        user="user.username",
        status="responseStatus.code",
        unique="auditID",
        rare="objectRef.name",
        denied="result:denied",
        number="responseStatus.code",
        address="sourceIPs",
    ),
}
batch = WORKLOADS["lines"].batch
