"""No route returns a hidden canary or confirms a guess of it, although one node ignores the order.

The canaries lie in the bucket alone, in the nodes' segments, and in their tails. Each request is
first sent before the order, which shows that the test would notice a leak.
"""

import json
import re
import shutil
from base64 import b64decode
from contextlib import closing
from copy import deepcopy
from http.client import HTTPConnection
from random import Random
from urllib.parse import quote

from cluster import GATEWAY, NODES, SERVICES, Cluster
from harness import ROOT, request, wait_for
from model import PAYLOAD_BYTES, TOPICS
from operations import Run, hide, lagging_node
from oracle import Oracle
from traffic import LAGGING, Traffic, save_lagging_copy

TOPIC = TOPICS[0]
RANGE = f"topic={TOPIC}&from={{sequence}}&to={{sequence}}"
# The routes that return content, with requests for it.
CONTENT = {
    "/v1/payloads/{id}": [""],
    "/v1/entries/{id}": [""],
    "/v1/extracts/{topic}": ["cursor={sequence}.0.{sequence}"],
    "/v1/entries": [RANGE, f"{RANGE}&limit=1000&order=desc", f"{RANGE}&sort=eventTime"],
    "/v1/export": [RANGE, f"{RANGE}&format=csv&column=note"],
    "/v1/counts": [f"{RANGE}&by=note", f"{RANGE}&by=sha256"],
    "/v1/scan": [RANGE],
    "/v1/stream/entries": [f"topic={TOPIC}&from={{sequence}}"],
}
FILTERED = ["/v1/entries", "/v1/export", "/v1/counts", "/v1/scan"]
# These also take their parameters in the body of a POST.
POSTED = ["/v1/entries", "/v1/export", "/v1/counts"]
GUESSES = ["sha256={sha256}", "contains={note}", "field=/note={note}", "q=note:%22{note}%22"]
# These return positions, ids and proofs. An order does not change the first group's responses.
PROOFS = {
    "/v1/receipts/{id}": "",
    "/v1/records/{sequence}": "",
    "/v1/records/{sequence}/proposal": "",
}
CHAIN_EPOCHS = {"/v1/chains/{chain}/epochs", "/v1/chains/{chain}/epochs/{epoch}/end"}
METADATA = {
    "/v1/records": "from={sequence}&limit=1",
    "/v1/stream": "from={sequence}",
    "/v1/sources": RANGE,
    "/v1/tips": "",
    **dict.fromkeys(CHAIN_EPOCHS, ""),
    **dict.fromkeys(["/v1/anchors", "/v1/anchors/{sequence}", "/v1/epochs", "/v1/erasures"], ""),
    **dict.fromkeys(["/v1/evidence", "/v1/evidence/{number}", "/v1/genesis", "/v1/status"], ""),
    **dict.fromkeys(["/v1/queries", "/v1/validators", "/v1/vertices/{author}/{height}"], ""),
}
# This cluster has no evidence and no ancestor, and its gateway does not pass on the anchor log.
UNSERVED = {"/v1/evidence/{number}", "/v1/anchors", *CHAIN_EPOCHS}
# These store their body. They recognise a retry only by its key, which is hidden too.
WRITES = {"/v1/payloads", "/v1/payloads:batch", "/v1/periods:close", "/v1/intake/{topic}"}
WRITES |= {"/v1/intake/{topic}/batch", "/v1/intake/{topic}/v1/logs", "/v1/intake:batch"}


def test_every_route_is_classified():
    paths = json.loads((ROOT / "docs/openapi.json").read_text())["paths"]
    reads = {(path, "get") for path in [*CONTENT, *PROOFS, *METADATA]}
    reads |= {(path, "post") for path in POSTED}
    writes = {(path, "post") for path in WRITES}
    assert {(path, method) for path in paths for method in paths[path]} == reads | writes


def fetch(server, template, canary):
    """Returns the status and the body, or a stream up to its first event."""
    values = {name: quote(str(value), safe="") for name, value in canary.items()}
    path, responses = template.format(**values, topic=TOPIC, number=0, chain="0" * 64, epoch=0), []

    def is_served():
        with closing(HTTPConnection(server.removeprefix("http://"), timeout=60)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            is_stream = response.status == 200 and path.startswith("/v1/stream")
            events = (line for line in response if b'"sequence"' in line)
            responses.append((response.status, next(events, b"") if is_stream else response.read()))
        return response.status != 503 and responses[-1] != (200, b"" if is_stream else None)

    wait_for(path, is_served)
    return responses[-1]


def leaks(response, canary):
    _, body = response
    body += b"".join(map(b64decode, re.findall(rb'"data":"([A-Za-z0-9+/=]+)"', body)))
    return canary["note"].encode() in body or canary["sha256"].encode() in body


def check(server, canary, is_hidden):
    """Checks all requests for one canary, and returns the responses with content."""
    responses = {}
    for template in (f"{path}?{query}" for path in CONTENT for query in CONTENT[path]):
        status, _ = responses[template] = fetch(server, template, canary)
        assert leaks(responses[template], canary) != is_hidden, (server, template, canary)
        assert status == (410 if is_hidden and "{id}" in template else 200), (server, template)
    wrong = canary | {"note": "wrong", "sha256": "0" * 64}
    for template in (f"{path}?{RANGE}&{guess}" for path in FILTERED for guess in GUESSES):
        right, other = fetch(server, template, canary), fetch(server, template, wrong)
        assert right[0] == 200 and (right == other) == is_hidden, (server, template, right, other)
    for path, query in (PROOFS | METADATA).items():
        response = fetch(server, f"{path}?{query}", canary)
        assert not leaks(response, canary), (server, path)
        assert response[0] == 200 or path in UNSERVED, (server, path, response)
    for path in "/v1/entries", "/v1/counts", "/v1/sources":
        assert (b"holds hidden entries" in fetch(server, f"{path}?{RANGE}", canary)[1]) == is_hidden
    return responses


def vertex_of(reads, id, sequence):
    previous, own = (reads.get(f"/v1/records/{it}")["lanes"] for it in (sequence - 1, sequence))
    return next(
        {"author": author, "height": height}
        for author in range(len(NODES))
        for height in range(previous[author] + 1, own[author] + 1)
        if id.encode() in reads.download(f"/v1/vertices/{author}/{height}")
    )


def sealed_sequence():
    metrics = request("GET", f"http://{NODES['node-0']}:9090/metrics", {}).body
    return int(re.search(rb"\ncretoai_sealed_sequence (\d+)", metrics)[1])


def test_no_route_returns_a_hidden_canary_or_confirms_a_guess(history):
    root, model, seconds_ago = history
    shutil.rmtree(root / "run", ignore_errors=True)
    cluster, model = Cluster(shutil.copytree(root / "template", root / "run"), 1), deepcopy(model)
    cluster.seconds_ago = seconds_ago - 300
    run = Run(cluster, Traffic(cluster, model), Oracle(cluster, model), Random(1))
    honest, byzantine = (f"http://{NODES[name]}:8080" for name in ("node-0", LAGGING))
    with cluster.running():
        cluster.start(*NODES, *SERVICES)
        run.traffic.write(80)
        cluster.await_nodes("pruning", lambda status: status.get("first", 1) > 1)
        # A node at its size limit seals early, and one canary has to stay in the unsealed tail.
        cluster.configure("node-0", "storage", retention_mb=1_000, seal_records=4_096)
        cluster.restart("node-0")
        run.traffic.write(8)
        run.oracle.check_recovery(TOPICS)
        small = [event for event in model.placed(TOPIC) if event.size < PAYLOAD_BYTES]
        sealed = sealed_sequence()
        in_segment = [event for event in small if model.positions[event].sequence <= sealed][-1]
        events, canaries = [small[0], in_segment, small[-2]], []
        for event in events:
            id, sequence = model.ids[event], model.positions[event].sequence
            data = run.oracle.reads.download(f"/v1/entries/{id}")
            note = json.loads(data.decode("latin-1"))["note"]
            canaries.append({"id": id, "sequence": sequence, "sha256": event.sha256, "note": note})
            canaries[-1] |= vertex_of(run.oracle.reads, id, sequence)
        archived, segment, tail = (canary["sequence"] for canary in canaries)
        assert archived < cluster.node_status("node-0")["first"] <= segment <= sealed < tail
        cases = [(GATEWAY, canary) for canary in canaries]
        cases += [(honest, canary) for canary in canaries[1:]]
        before = [check(*case, is_hidden=False) for case in cases]
        proofs = [fetch(honest, path, canaries[1]) for path in PROOFS]

        shutil.rmtree(cluster.directory / "lagging")
        save_lagging_copy(cluster)
        plan = hide(run, events)
        for _ in lagging_node(run):
            stale_read = fetch(byzantine, "/v1/payloads/{id}?stale=true", canaries[2])
            assert leaks(stale_read, canaries[2])
            for case in cases:
                check(*case, is_hidden=True)
        assert [fetch(honest, path, canaries[1]) for path in PROOFS] == proofs
        assert sealed_sequence() < tail
        run.oracle.reads.extract(TOPIC)

        cluster.erase("show", plan)
        model.hidden.clear()
        assert [check(*case, is_hidden=False) for case in cases] == before
        run.oracle.reads.extract(TOPIC)
        assert (cluster.directory / "extract").read_bytes().startswith(b"creto extract\x01")
