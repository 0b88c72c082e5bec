"""Four nodes and a gateway: what writers and readers get beside a node that cannot decide."""

import re

import pytest
from cluster import GATEWAY, GATEWAY_STATUS, NODES, Cluster, listen, status_of
from harness import body_of, request, wait_for

SICK = "node-3"
QUERY_UP = 'cretoai_api_query_up{query="audit"}'


class Nodes(Cluster):
    """A cluster without a bucket, whose gateway reaches the nodes directly."""

    def command(self, name):
        if name != "gateway":
            return super().command(name)
        flags = [f"--node={node}={url_of(node)}" for node in NODES]
        flags += [f"--listen={listen(GATEWAY)}", f"--metrics-listen={listen(GATEWAY_STATUS)}"]
        return ["cretoai-api", "--genesis=chain/genesis", "--queries=queries.toml", *flags]


def url_of(node):
    return f"http://{NODES[node]}:8080"


def get(server, path):
    return request("GET", server + path, {})


def metric(series):
    found = re.search(f"(?m)^{re.escape(series)} (.+)", body_of(f"{GATEWAY_STATUS}/metrics") or "")
    return found and int(found[1])


def write(server=GATEWAY):
    """Stores one event, and returns its id."""
    response = request("POST", f"{server}/v1/intake/audit?ids=true", {}, "event")
    assert response.status == 200, response.body
    return response.json()["ids"][0]


def is_behind(server):
    response = get(server, "/v1/entries")
    return response.status == 503 and response.json()["code"] == "not_current"


def await_complete(server):
    wait_for("a complete search", lambda: status_of(f"{server}/v1/entries").get("complete"))


@pytest.fixture
def cluster(tmp_path):
    nodes = Nodes(tmp_path, 0)
    nodes.initialize()
    (tmp_path / "queries.toml").write_text('[[query]]\nname = "audit"\nq = "topic:audit"\n')
    try:
        nodes.start(*NODES)
        nodes.await_nodes("the nodes", lambda status: status.get("ready"))
        nodes.start("gateway")
        wait_for("the gateway", lambda: metric("cretoai_api_followed_nodes") == len(NODES))
        write()
        yield nodes
    finally:
        nodes.kill(*nodes.processes)


@pytest.mark.parametrize("fault", ["isolated", "hung"])
def test_sick_node_is_avoided_and_named(cluster, fault):
    def accepted():
        metrics = body_of(f"http://{NODES[SICK]}:9090/metrics")
        return int(re.search(r"(?m)^cretoai_payloads_accepted_total (\d+)", metrics)[1])

    before = accepted()
    with cluster.grey_failure(SICK, fault):
        ids = [write() for _ in range(40)]
        assert accepted() - before <= 2
        status = status_of(f"{GATEWAY}/v1/status")
        shown = status["peers"][3]["sequence"]
        assert shown <= cluster.node_status(SICK)["sequence"] < status["sequence"]
        assert metric(f'cretoai_api_node_sequence{{validator="{SICK}"}}') == shown
        wait_for("the node's refusal", lambda: is_behind(url_of(SICK)))
        assert get(url_of(SICK), f"/v1/payloads/{ids[-1]}").status == 503
        await_complete(GATEWAY)
    await_complete(url_of(SICK))
    wait_for("its return", lambda: metric("cretoai_api_current_nodes") == len(NODES))


def test_gateway_that_restarts_beside_a_stale_node_reports_no_absence(cluster):
    with cluster.grey_failure(SICK, "isolated"):
        id = [write() for _ in range(3)][-1]
        newest = status_of(f"{GATEWAY}/v1/status")["sequence"]
        wait_for("its loss of the quorum", lambda: cluster.node_status(SICK)["catchingUp"])
        cluster.kill("node-1", "node-2")
        cluster.restart("gateway")
        wait_for("a stale search", lambda: status_of(f"{GATEWAY}/v1/entries?stale=true"))
        assert is_behind(GATEWAY)
        for path in f"payloads/{id}", f"entries/{id}", f"records/{newest}", "vertices/0/999":
            assert get(GATEWAY, f"/v1/{path}").status == 503, path
        for path in "erasures?to=999", "scan?to=999", "extracts/audit?cursor=999.0.999":
            assert get(GATEWAY, f"/v1/{path}").status == 503, path


def test_two_survivors_of_four_serve_a_gateway_and_alone_only_stale_reads(cluster):
    cluster.await_nodes("the record", lambda status: status["sequence"])
    wait_for("the named query", lambda: metric(QUERY_UP) == 1)
    for server in url_of("node-0"), url_of("node-1"):
        wait_for("a proof", lambda server=server: get(server, "/v1/extracts/audit").status == 200)
    cluster.kill("node-2", "node-3")
    for server in url_of("node-0"), url_of("node-1"):
        wait_for("the refusal", lambda server=server: is_behind(server))
    wait_for("the gateway to notice", lambda: metric("cretoai_api_current_nodes") == 0)

    # No quorum can decide without one of the two, so the gateway knows where the chain ends.
    for server, stale, warning in (GATEWAY, "false", None), (url_of("node-0"), "true", "stale"):
        query = f"?topic=audit&stale={stale}"
        assert len(get(server, f"/v1/entries{query}").json()["entries"]) == 1
        assert get(server, f"/v1/counts{query}").json()["total"] == 1
        export = get(server, f"/v1/export{query}")
        assert len(export.body.splitlines()) == 1
        assert export.headers["X-Creto-Warning-Codes"] == warning
        assert get(server, f"/v1/extracts/audit{query}").headers["X-Creto-Warning-Codes"] == warning
        assert get(server, f"/v1/payloads/{'0' * 64}?stale={stale}").status == 404
        assert get(server, f"/v1/receipts/{'0' * 64}").status == 503

    cluster.kill("node-1")
    wait_for("the named query to be down", lambda: metric(QUERY_UP) == 0)


def test_walk_from_the_tips_reaches_every_payload_also_of_a_dead_node(cluster):
    ids = {write(url_of(node)) for node in [*NODES, *NODES]}
    cluster.kill(SICK)
    ids.add(write())
    edges, walked = get(GATEWAY, "/v1/tips").json()["tips"], {}
    assert [tip["author"] for tip in edges] == [0, 1, 2, 3]
    while edges:
        if (edge := edges.pop())["id"] not in walked:
            vertex = get(GATEWAY, "/v1/vertices/{author}/{height}".format(**edge)).json()
            assert vertex["id"] == edge["id"]
            assert ("parent" in vertex) == (vertex["height"] > 1)
            walked[edge["id"]] = vertex
            edges += vertex["links"] + ([vertex["parent"]] if "parent" in vertex else [])
    assert any(vertex["links"] for vertex in walked.values())
    assert ids <= {payload["id"] for vertex in walked.values() for payload in vertex["payloads"]}


def test_node_without_a_genesis_names_the_command_that_makes_one(tmp_path):
    nodes = Nodes(tmp_path, 0)
    nodes.initialize()
    (tmp_path / "chain" / SICK / "genesis").unlink()
    try:
        nodes.start(SICK)
        wait_for("the node", lambda: nodes.node_status(SICK))
        assert "cretoai-node init" in nodes.node_status(SICK)["waitingFor"]
    finally:
        nodes.kill(SICK)
