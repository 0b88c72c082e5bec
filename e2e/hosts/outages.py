"""Takes Nodes of the local Kubernetes away, and brings them back."""

from collections.abc import Iterator
from contextlib import contextmanager

from harness import ROOT
from ledger import get, hosts, pods, run, until


def power(verb: str, host: str) -> None:
    run(ROOT / "e2e/kubernetes/cluster", f"power-{verb}", host.removeprefix("worker-"))


def two_validators() -> dict[str, str]:
    """Returns two validators, with their Nodes. No operator runs there, so the status goes on."""
    placed = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in pods("name=cretoai-node")}
    spared = hosts("name=creto-operator")
    chosen = dict([(pod, host) for pod, host in placed.items() if host not in spared][:2])
    assert len(set(chosen.values())) == 2, placed
    return chosen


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
def partitioned(nodes: list[str]) -> Iterator[None]:
    """Drops all packets from and to these Nodes, whose pods keep running.

    The tests run in the network namespace of the first Node, which routes between the others.
    """
    directions = [("INPUT", "-i"), ("FORWARD", "-i"), ("FORWARD", "-o")]
    rules = [(chain, flag, node, "-j", "DROP") for node in nodes for chain, flag in directions]
    for rule in rules:
        run("iptables", "--wait", "--insert", *rule)
    try:
        yield
    finally:
        for rule in rules:
            run("iptables", "--wait", "--delete", *rule)


def wait_until_unschedulable(nodes: list[str]) -> None:
    """Until Kubernetes has noticed the loss of a Node, it may place a backup's Job there."""
    until("tainted Nodes", lambda: all(get("node", node)["spec"].get("taints") for node in nodes))
