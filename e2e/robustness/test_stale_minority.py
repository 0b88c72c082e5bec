"""Six validators in three zones: two that are cut off or full convince no reader."""

import json
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import datetime
from threading import Event

import pytest
from cluster import BINARIES, NETWORK, Cluster, status_of
from harness import body_of, gateway_arguments, node_arguments, request, serving, wait_for
from network import Relay

HOSTS = {f"node-{nth}": f"{NETWORK}.{nth + 21}" for nth in range(6)}
ZONES = [list(HOSTS)[zone::3] for zone in range(3)]
GATEWAYS = {"outside": f"{NETWORK}.31", "inside": f"{NETWORK}.32"}
OUTSIDE, INSIDE = (f"http://{host}:8000" for host in GATEWAYS.values())
RELAY_PORT = 9080


class SixNodes(Cluster):
    """The gateway `inside` reaches the nodes through relays, so that it can lose some of them."""

    def initialize_nodes(self, *flags):
        hosts = ",".join(HOSTS.values())
        self.run("cretoai-node", "init", "--anonymous", "--nodes=6", f"--host={hosts}", "chain")
        for node in HOSTS:
            self.configure(node, "network", discovery='"static"')

    def command(self, name):
        if name in HOSTS:
            return ["cretoai-node", *node_arguments(f"chain/{name}", f"{HOSTS[name]}:8080")]
        port = RELAY_PORT if name == "inside" else 8080
        nodes = [f"http://{host}:{port}" for host in HOSTS.values()]
        listen = GATEWAYS[name]
        flags = gateway_arguments("chain", nodes, f"{listen}:8000", f"{listen}:8001")
        return ["cretoai-api", *flags]

    @contextmanager
    def reaching_only(self, zone):
        for node, relay in self.relays.items():
            relay.is_cut = node not in zone
        try:
            yield
        finally:
            for relay in self.relays.values():
                relay.is_cut = False

    def hide(self, actor):
        """Orders an erasure. The command would wait for the stale nodes, so it is not awaited."""
        plan = f"{actor}.json"
        server = f"--server={OUTSIDE}"
        self.run("cretoai-node", "erase", "plan", f"actor:{actor}", server, f"--output={plan}")
        flags = "--dir=chain", "--no-reader", "--no-bucket", "--timeout=60"
        command = [BINARIES / "cretoai-node", "erase", "hide", plan, *flags]
        self.launch("hide", command, {})
        wait_for("the order", lambda: count(OUTSIDE, actor) == 0)
        self.kill("hide")


def url_of(node):
    return f"http://{HOSTS[node]}:8080"


def get(server, path):
    return request("GET", f"{server}/v1/{path}", {})


def count(server, actor):
    return status_of(f"{server}/v1/counts?actor={actor}").get("total")


def write(actor):
    """Stores one event, and returns its id."""
    event = json.dumps({"user": actor})
    headers = {"Content-Type": "application/json"}
    response = request("POST", f"{OUTSIDE}/v1/intake/audit?ids=true", headers, event)
    assert response.status == 200, response.body
    return response.json()["ids"][0]


def await_everybody(actor):
    for server in *map(url_of, HOSTS), OUTSIDE, INSIDE:
        wait_for(f"{actor} at {server}", lambda server=server: count(server, actor) == 1)
    wait_for("all streams", lambda: all(peer["connected"] for peer in peers(INSIDE)))


def peers(gateway):
    return status_of(f"{gateway}/v1/status")["peers"]


def assert_refuses_every_read(servers, hidden, acknowledged):
    lookups = [f"{kind}/{id}" for kind in ("entries", "payloads") for id in (hidden, acknowledged)]
    lists = ["entries?topic=audit", "entries?to=1", "counts?by=actor", "export", "sources"]
    paths = [*lookups, *lists, "erasures", "extracts/audit", f"receipts/{acknowledged}"]
    reads = [(server, path) for server in servers for path in paths]
    with ThreadPoolExecutor(len(reads)) as pool:
        statuses = pool.map(lambda read: get(*read).status, reads)
    assert dict(zip(reads, statuses, strict=True)) == dict.fromkeys(reads, 503)


@pytest.fixture(scope="module")
def chain(tmp_path_factory):
    chain = SixNodes(tmp_path_factory.mktemp("six"), 0)
    chain.initialize()
    chain.relays = {node: Relay((host, RELAY_PORT), (host, 8080)) for node, host in HOSTS.items()}
    with ExitStack() as stack:
        for relay in chain.relays.values():
            stack.enter_context(serving(relay))
        stack.callback(lambda: chain.kill(*chain.processes))
        chain.start(*HOSTS)
        for node in HOSTS:
            wait_for(node, lambda node=node: status_of(f"{url_of(node)}/v1/status").get("ready"))
        chain.start(*GATEWAYS)
        wait_for("the gateway", lambda: count(OUTSIDE, "nobody") == 0)
        yield chain


@pytest.mark.parametrize("zone", range(3))
def test_zone_that_is_cut_off_serves_only_stale_reads(chain, zone):
    secret, later = f"secret{zone}", f"later{zone}"
    hidden = write(secret)
    await_everybody(secret)
    wait_for("a receipt", lambda: get(url_of(ZONES[zone][0]), f"receipts/{hidden}").status == 200)

    with ExitStack() as faults:
        faults.enter_context(chain.reaching_only(ZONES[zone]))
        for node in ZONES[zone]:
            faults.enter_context(chain.grey_failure(node, "isolated"))
        cut_at = time.time()
        acknowledged = write(later)
        chain.hide(secret)
        assert (get(OUTSIDE, f"entries/{hidden}").status, count(OUTSIDE, later)) == (410, 1)

        wait_for("the gateway to notice", lambda: status_of(f"{INSIDE}/v1/status")["catchingUp"])
        assert_refuses_every_read([INSIDE, url_of(ZONES[zone][0])], hidden, acknowledged)
        assert get(INSIDE, f"receipts/{hidden}").status == 200

        stale = get(INSIDE, f"counts?actor={later}&stale=true")
        assert stale.json()["total"] == 0
        assert "stale" in stale.json()["warningCodes"]
        since = datetime.fromisoformat(stale.headers["X-Creto-Stale-Since"])
        assert cut_at - 60 < since.timestamp() <= cut_at

        command = "cretoai", "count", f"--server={INSIDE}", f"--actor={later}", "--stale"
        result = chain.attempt(*command)
        assert (result.returncode, result.stdout.strip()) == (0, "0")
        assert "stale" in result.stderr
    await_everybody(later)
    assert get(INSIDE, f"entries/{hidden}").status == 410


def test_rolling_restart_under_a_writer_refuses_no_read(chain):
    is_done = Event()

    def write_and_read():
        statuses = Counter()
        while not is_done.is_set():
            paths = f"entries/{write('busy')}", "counts?actor=busy", "entries?limit=1&order=desc"
            statuses.update(get(OUTSIDE, path).status for path in paths)
        return statuses

    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(write_and_read) for _ in range(2)]
        try:
            for node in ZONES[0]:
                chain.kill(node, gracefully=True)
                chain.start(node)
                wait_for(node, lambda node=node: count(url_of(node), "nobody") == 0)
        finally:
            is_done.set()
    assert [set(client.result()) for client in clients] == [{200}, {200}]


def test_two_full_nodes_convince_neither_an_old_nor_a_new_gateway(chain):
    full = ZONES[0]
    hidden = write("password")
    await_everybody("password")
    chain.kill(*full)
    for node in full:
        chain.configure(node, "storage", reserve_mb=1_000_000)
    chain.start(*full)
    for node in full:
        wait_for(node, lambda node=node: body_of(f"{url_of(node)}/v1/entries/{hidden}"))

    acknowledged = write("afterwards")
    chain.hide("password")
    wait_for("the gateway", lambda: get(INSIDE, f"entries/{hidden}").status == 410)
    for node in full:
        wait_for(node, lambda node=node: status_of(f"{url_of(node)}/v1/status")["catchingUp"])

    with chain.reaching_only(full):
        wait_for("the gateway to notice", lambda: status_of(f"{INSIDE}/v1/status")["catchingUp"])
        assert_refuses_every_read([INSIDE, url_of(full[0])], hidden, acknowledged)
        assert get(INSIDE, f"entries/{hidden}?stale=true").status == 503, "it has seen the order"

        chain.restart("inside")
        wait_for("the new gateway", lambda: status_of(f"{INSIDE}/v1/status").get("ready"))
        assert_refuses_every_read([INSIDE], hidden, acknowledged)
