"""Spreading, NetworkPolicies, drains, lost hosts, full volumes and restores on four Nodes."""

import json
import os
import shlex
import subprocess
import sys
import time
from base64 import b64encode
from pathlib import Path

import pytest
from ledger import (
    NAMESPACE,
    Client,
    archived_until,
    condition,
    get,
    hosts,
    is_healthy,
    is_settled,
    kubectl,
    pods,
    report,
    run,
    until,
)
from outages import power

VALIDATORS, GATEWAYS = "name=cretoai-node", "name=cretoai-api"
ARCHIVER, READERS, OPERATOR = "component=archiver", "component=history", "name=creto-operator"
# Prints the ports that respond. A QUIC server responds to an unknown version with its own.
PROBE = """
import socket, sys
for target in sys.argv[1:]:
    protocol, host, port = target.split(":")
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    with socket.socket(socket.AF_INET, kind) as client:
        client.settimeout(3)
        try:
            client.connect((host, int(port)))
            if protocol == "udp":
                client.send(bytes.fromhex("c01a2a3a4a08" + "11" * 8 + "08").ljust(1200, b"x"))
                client.recv(2000)
            print(target)
        except OSError:
            pass
"""


def reachable(pod, targets):
    """Returns the targets that respond in the network namespace of a pod."""
    own = f"-- {pod['status']['podIP']}\n"
    for process in Path("/proc").glob("[0-9]*"):
        try:
            is_inside = own in (process / "net/fib_trie").read_text()
            if is_inside and (process / "comm").read_text() == "busybox\n":
                command = "nsenter", f"--target={process.name}", "--net", sys.executable
                return set(run(*command, "-c", PROBE, *targets).split())
        except OSError:
            continue
    raise AssertionError(f"no process has the address of {pod['metadata']['name']}")


def targets(selector, port, protocol="tcp"):
    return {f"{protocol}:{pod['status']['podIP']}:{port}" for pod in pods(selector)}


def next_command(start):
    """Waits until the status advises a command that starts so, and returns its words."""
    advised = []

    def is_advised():
        steps = json.loads(kubectl("creto", "status", "prod", "--output=json"))["next"]
        advised[:] = [step["command"] or "" for step in steps]
        return advised[0].startswith(start)

    until(f"advice to run {start}", is_advised)
    return shlex.split(advised[0])


def test_pods_are_spread():
    for selector, count in [(VALIDATORS, 4), (GATEWAYS, 2), (READERS, 2)]:
        assert len(set(hosts(selector))) == count, selector
    assert condition("FailureDomains")[0] == "True"


@pytest.mark.parametrize("namespace", ["default", NAMESPACE])
def test_foreign_pod_reaches_only_the_gateway_and_metrics(namespace):
    command = "kubectl", f"--namespace={namespace}"
    run(*command, "run", "foreign", "--image=localhost/creto-busybox:local")
    try:
        run(*command, "wait", "pod/foreign", "--for=condition=Ready", "--timeout=2m")
        pod = json.loads(run(*command, "get", "pod/foreign", "--output=json"))
        public = targets(GATEWAYS, 8080)
        for selector in (VALIDATORS, GATEWAYS, ARCHIVER, READERS):
            public |= targets(selector, 9090)
        closed = {
            GATEWAYS: targets(VALIDATORS, 8080) | targets(READERS, 8080),
            OPERATOR: targets(VALIDATORS, 9000),
            VALIDATORS: targets(VALIDATORS, 9001, "udp"),
        }
        assert reachable(pod, public.union(*closed.values())) == public
        for selector, ports in closed.items():
            assert reachable(pods(selector)[0], ports) == ports, selector
    finally:
        run(*command, "delete", "pod/foreign", "--grace-period=1")


def test_backup_and_extract_pass_the_policies(writer, tmp_path):
    with writer.writing():
        kubectl("creto", "backup", "prod", "--wait")
    connect = "kubectl", "creto", "connect", "prod", f"--namespace={NAMESPACE}", "--client=auditor"
    extract, entries, genesis = (tmp_path / name for name in ("extract", "entries", "genesis"))
    run(*connect, "--", "cretoai", "extract", "--topic=audit", f"--file={extract}")
    genesis.write_bytes(Client("auditor").request("/v1/genesis")[1])
    flags = "--unanchored", f"--genesis={genesis}", f"--entries={entries}"
    run("cretoai", "verify", extract, *flags)
    proved = {json.loads(row)["id"] for row in entries.read_text().splitlines()}
    assert writer.acknowledged <= proved


def test_drain_fails_no_write_and_a_second_one_waits(writer):
    first = hosts(GATEWAYS)[0]
    second = next(host for host in hosts(VALIDATORS) if host != first)
    drain = "kubectl", "drain", "--delete-emptydir-data"
    until("settled cluster", is_settled)
    with writer.writing():
        run(*drain, first, "--timeout=4m")
        with pytest.raises(RuntimeError, match="disruption budget"):
            run(*drain, second, f"--pod-selector=app.kubernetes.io/{VALIDATORS}", "--timeout=15s")
        run("kubectl", "uncordon", first, second)
        until("healthy cluster", is_healthy)
    assert writer.failures == 0


def test_host_of_the_archiver_dies_and_returns(manifest, writer):
    host, old = hosts(ARCHIVER)[0], Client("app")
    with writer.writing():
        power("off", host)
        lost = time.time()
        until("archiving", lambda: archived_until() > lost + 5)
        print(f"archiving resumed after {time.time() - lost:.0f} s")
        assert time.time() - lost <= 150
        manifest.client("app").update(tokenGeneration=2, overlapSeconds=0)
        manifest.apply()
        until("new token", lambda: Client("app").token != old.token)
        until("rotation", lambda: Client("app").is_admitted() and old.is_rejected())
        assert host in next_command("kubectl taint")
        assert host in condition("HostsAvailable")[1] and condition("Degraded")[0] == "True"
        check = ["kubectl", "creto", "status", "prod", "--check", f"--namespace={NAMESPACE}"]
        assert subprocess.run(check, capture_output=True, check=False).returncode == 1
        power("on", host)
        until("healthy cluster", is_healthy)
    assert old.is_rejected()
    assert is_settled() or "10 min after a restart" in condition("Progressing")[1]


def test_volumes_grow_before_they_are_full():
    def sizes():
        return {claim["status"]["capacity"]["storage"] for claim in get("pvc")["items"]}

    def free_bytes():
        volumes = [volume["spec"]["local"]["path"] for volume in get("pv")["items"]]
        return sorted(usage.f_bavail * usage.f_frsize for usage in map(os.statvfs, volumes))

    def has_grown():
        # The operator acts once two nodes report less than 15 %. Volumes fill unevenly, and a flush
        # frees space again, so every poll refills them. Random bytes do not compress.
        while sizes() == {"512Mi"} and free_bytes()[1] - reserve > (512 << 20) * 0.13:
            code, body = shipper.request("/v1/intake/audit", b64encode(os.urandom(700_000)), 60)
            assert code == 200, body
        assert min(free_bytes()) > reserve, "a volume is full"
        return sizes() == {"1Gi"}

    shipper, reserve = Client("shipper"), 256 << 20
    assert sizes() == {"512Mi"} and max(free_bytes()) < 512 << 20
    until("larger volumes", has_grown)
    assert min(free_bytes()) > 512 << 20


def check_restore(manifest, writer, directory, client):
    """Loses the namespace, restores it, and then revokes a client by the manifest."""
    file = directory / "prod.recovery.age"
    manifest.apply()
    kubectl("creto", "recovery-file", "prod", f"--file={file}")
    revoked = Client(client)
    with writer.writing():
        pass
    written = time.time()
    until("archive", lambda: archived_until() > written + 2)
    run("kubectl", "delete", "namespace", NAMESPACE)
    kubectl("creto", "restore", f"--recovery-file={file}")
    manifest.apply()
    until("healthy cluster", is_healthy, 600)
    until("restored token", revoked.is_admitted)
    manifest.clients.remove(manifest.client(client))
    manifest.apply()
    until("revocation", revoked.is_rejected)
    assert Client("shipper").is_admitted()


def test_helm_owns_the_spec_after_a_restore(manifest, writer, tmp_path):
    check_restore(manifest, writer, tmp_path, "one")


def test_host_of_the_operator_never_returns(writer):
    until("settled cluster", is_settled, 700)
    host = hosts(OPERATOR)[0]
    with writer.writing():
        power("off", host)
        lost = time.time()
        until("lost Node", lambda: host in condition("HostsAvailable")[1], 200)
        print(f"a new operator named the Node after {time.time() - lost:.0f} s")
        run(*next_command("kubectl taint"))
        run(*next_command("kubectl creto replace"), "--yes")
        until("replacement", is_settled, 600)
    assert host not in hosts(VALIDATORS)
    assert condition("FailureDomains")[0] == "False", report()


def test_client_side_apply_owns_the_spec_after_a_restore(manifest, writer, tmp_path):
    manifest.uses_helm = False
    check_restore(manifest, writer, tmp_path, "two")
