"""Generated queries against OpenSearch's matches: recorded ones, or those of CRETO_OPENSEARCH.

Each has exactly the matches that the manual promises. Where Kibana's differ, it has a warning.
"""

import json
import os
import zlib
from collections import Counter
from urllib.parse import urlencode

from conftest import HOST, Lab, get
from harness import ROOT, request, wait_for
from query_trees import MAPPING, NOW_MS, Dsl, Tree, generate

OPENSEARCH = os.environ.get("CRETO_OPENSEARCH")
SEED = int(os.environ.get("SEED", "1")) if OPENSEARCH else 1
RECORDED = ROOT / "e2e/opensearch/matches.txt"
RECORDED_QUERIES = 400
JSON = {"Content-Type": "application/json"}


def checksum(events: list[str], tree: Tree) -> int:
    return zlib.crc32(json.dumps([events, tree.kibana, tree.manual]).encode())


def ask_opensearch(events: list[str], trees: list[Tree]) -> list[str]:
    """For each tree its checksum, and as bit sets the matches of both of its meanings."""

    def matches(query: Dsl) -> int:
        body = json.dumps({"query": query, "size": len(events), "_source": False})
        response = request("POST", f"{index}/_search", JSON, body)
        assert response.status == 200, (query, response.body)
        return sum(1 << int(hit["_id"]) for hit in response.json()["hits"]["hits"])

    index, mappings = f"{OPENSEARCH}/events", {"mappings": {"properties": MAPPING}}
    wait_for("OpenSearch", lambda: bool(get(f"{OPENSEARCH}/_cluster/health")))
    assert request("PUT", index, JSON, json.dumps(mappings)).status == 200
    for number, event in enumerate(events):
        assert request("PUT", f"{index}/_doc/{number}", JSON, event).status == 201
    assert get(f"{index}/_refresh")
    return [
        f"{checksum(events, tree):08x} {matches(tree.kibana):012x} {matches(tree.manual):012x}\n"
        for tree in trees
    ]


def verdict(tree: Tree, kibana: int, manual: int) -> str:
    query = urlencode({"q": tree.text, "now": NOW_MS, "by": "n", "top": 100})
    response = request("GET", f"http://{HOST}:8080/v1/counts?{query}", {})
    counts = response.json()
    if response.status != 200:
        is_expected = tree.is_refused and "position" in counts
        return "refused" if is_expected else f"{tree.text}: {counts['detail']}"
    found = sum(1 << int(one["value"]) for one in counts["fields"][0]["values"])
    if found != manual:
        return f"{tree.text}: matches {found:x}, not {manual:x}"
    if found == kibana:
        return "equal"
    is_warned = any(code in counts.get("adviceCodes", []) for code in tree.warnings)
    return "warned" if is_warned else f"{tree.text}: differs with {counts.get('advice')}"


def test_no_query_differs_from_opensearch_in_silence(lab: Lab) -> None:
    events, trees = generate(SEED, 2_000 if OPENSEARCH else RECORDED_QUERIES)
    lines = ask_opensearch(events, trees) if OPENSEARCH else RECORDED.read_text().splitlines()
    if OPENSEARCH and SEED == 1:
        RECORDED.write_text("".join(lines[:RECORDED_QUERIES]))
    lab.init()
    lab.start_node(0)
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))
    body = f"[{','.join(events)}]"
    assert request("POST", f"http://{HOST}:8080/v1/intake/events", JSON, body).status == 200
    verdicts: Counter[str] = Counter()
    for tree, line in zip(trees, lines, strict=True):
        recorded, kibana, manual = (int(word, 16) for word in line.split())
        assert recorded == checksum(events, tree), "the generator has changed; run make opensearch"
        verdicts[verdict(tree, kibana, manual)] += 1
    print(*(f"{count} {name}" for name, count in verdicts.most_common(20)), sep="\n")
    assert set(verdicts) == {"equal", "warned", "refused"}
