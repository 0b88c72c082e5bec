"""Takes Nodes of the local Kubernetes away, and brings them back."""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from itertools import permutations

from harness import ROOT
from ledger import get, hosts, pods, run, until


def power(verb: str, host: str) -> None:
    run(ROOT / "e2e/kubernetes/cluster", f"power-{verb}", host.removeprefix("worker-"))


def validators_of_two_hosts() -> dict[str, str]:
    """Returns all validators of two Nodes, each with its Node. The others are no quorum.

    No operator runs on those Nodes, so the status goes on.
    """
    placed = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in pods("name=cretoai-node")}
    chosen = sorted(set(placed.values()) - set(hosts("name=creto-operator")))[:2]
    assert len(chosen) == 2, placed
    return {pod: host for pod, host in placed.items() if host in chosen}


@contextmanager
def powered_off(nodes: list[str]) -> Iterator[None]:
    try:
        for node in nodes:
            power("off", node)
        yield
    finally:
        for node in nodes:
            power("on", node)


@contextmanager
def firewall(rules: Sequence[tuple[str, ...]]) -> Iterator[None]:
    """Adds rules to the first Node, which routes between the others. A later rule comes first."""
    for rule in rules:
        run("iptables", "--wait", "--insert", *rule)
    try:
        yield
    finally:
        for rule in rules:
            run("iptables", "--wait", "--delete", *rule)


def partitioned(nodes: list[str]) -> AbstractContextManager[None]:
    """Drops all packets from and to these Nodes, whose pods keep running."""
    directions = [("INPUT", "-i"), ("FORWARD", "-i"), ("FORWARD", "-o")]
    return firewall([(*way, node, "-j", "DROP") for node in nodes for way in directions])


@contextmanager
def split_off(nodes: list[str]) -> Iterator[None]:
    """These Nodes reach each other, but neither the API server nor the other Nodes."""
    links = [("FORWARD", "-i", a, "-o", b, "-j", "ACCEPT") for a, b in permutations(nodes, 2)]
    with partitioned(nodes), firewall(links):
        yield


def wait_until_unschedulable(nodes: list[str]) -> None:
    """Until Kubernetes has noticed the loss of a Node, it may place a backup's Job there."""
    until("tainted Nodes", lambda: all(get("node", node)["spec"].get("taints") for node in nodes))
