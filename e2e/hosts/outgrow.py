"""Writes three times the nodes' size limit, and waits until each has pruned half of the records.

`scripts/check/main-path full` runs it against the CretoCluster `prod`.
"""

import json
import os
from base64 import b64encode
from http.client import HTTPConnection, HTTPSConnection

from ledger import GATEWAY, Client, get, until

# Nodes prune 256 records at a time, and each of these requests gets a record of its own.
REQUESTS = 1024


def first_records(replicas: int) -> list[int]:
    """Returns the oldest record that each node keeps."""
    firsts = []
    for number in range(replicas):
        node = HTTPConnection(get("pod", f"prod-{number}")["status"]["podIP"], 8080, timeout=30)
        node.request("GET", "/v1/status")
        firsts.append(json.load(node.getresponse())["first"])
    return firsts


def main() -> None:
    spec, shipper = get("creto", "prod")["spec"], Client("shipper")
    limit = spec["storage"]["records"]["maxSizeMb"] << 20
    gateway = HTTPSConnection(GATEWAY, 8080, timeout=60, context=shipper.tls)
    headers = {"Authorization": f"Bearer {shipper.token}", "Content-Type": "text/plain"}

    def write(size: int) -> None:
        # Random bytes keep their size in a compressed segment.
        gateway.request("POST", "/v1/intake/audit", b64encode(os.urandom(size)), headers)
        response = gateway.getresponse()
        body = response.read()
        if response.status != 200:
            raise RuntimeError(f"a write got {response.status}: {body!r}")

    def has_pruned() -> bool:
        # Records are pruned only after a later snapshot, which an idle chain does not take.
        for _ in range(8):
            write(16)
        return min(first_records(spec["replicas"])) > REQUESTS // 2

    for _ in range(REQUESTS):
        write(3 * limit // REQUESTS)
    until("pruning on every node", has_pruned, 600)


if __name__ == "__main__":
    main()
