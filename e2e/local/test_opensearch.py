"""Generated queries against OpenSearch's matches: recorded ones, or those of CRETO_OPENSEARCH.

Each has exactly the matches that the manual promises. Where Kibana's differ, it has a warning.
In KQL, each has exactly Kibana's matches.
"""

import json
import os
import zlib
from collections import Counter
from collections.abc import Callable
from functools import reduce
from operator import and_, or_
from typing import Any
from urllib.parse import urlencode

import kql_trees
from conftest import HOST, Lab, get
from harness import ROOT, request, wait_for
from query_trees import MAPPING, NOW_MS, Dsl, Tree, generate

OPENSEARCH = os.environ.get("CRETO_OPENSEARCH")
SEED = int(os.environ.get("SEED", "1")) if OPENSEARCH else 1
RECORDED = ROOT / "e2e/opensearch/matches.txt"
RECORDED_QUERIES = 400
RECORDED_KQL = ROOT / "e2e/opensearch/kql-matches.txt"
RECORDED_KQL_QUERIES = 100
# The manual names this difference, which gets no advice.
WORD_INSIDE = "default: a plain word is inside a keyword or a token"
JSON = {"Content-Type": "application/json"}


def checksum(events: list[str], tree: Tree) -> int:
    return zlib.crc32(json.dumps([events, tree.kibana, tree.manual]).encode())


def load(name: str, mapping: Dsl, events: list[str], settings: Dsl) -> Callable[[Dsl], int]:
    """Indexes the events. Returns a function that gives the matches of a query as a bit set."""

    def matches(query: Dsl) -> int:
        body = json.dumps({"query": query, "size": len(events), "_source": False})
        response = request("POST", f"{index}/_search", JSON, body)
        assert response.status == 200, (query, response.body)
        return sum(1 << int(hit["_id"]) for hit in response.json()["hits"]["hits"])

    index = f"{OPENSEARCH}/{name}"
    mappings = {"mappings": {"properties": mapping}, "settings": {"index": settings}}
    wait_for("OpenSearch", lambda: bool(get(f"{OPENSEARCH}/_cluster/health")))
    assert request("PUT", index, JSON, json.dumps(mappings)).status == 200
    for number, event in enumerate(events):
        assert request("PUT", f"{index}/_doc/{number}", JSON, event).status == 201
    assert get(f"{index}/_refresh")
    return matches


def ask_opensearch(events: list[str], trees: list[Tree]) -> list[str]:
    """For each tree its checksum, and as bit sets the matches of both of its meanings."""
    matches = load("events", MAPPING, events, {})
    return [
        f"{checksum(events, tree):08x} {matches(tree.kibana):012x} {matches(tree.manual):012x}\n"
        for tree in trees
    ]


def start_node(lab: Lab, topic: str, events: list[str]) -> None:
    lab.init()
    lab.start_node(0)
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))
    body = f"[{','.join(events)}]"
    assert request("POST", f"http://{HOST}:8080/v1/intake/{topic}", JSON, body).status == 200


def count(text: str, **parameters: str) -> tuple[int | None, dict[str, Any]]:
    """The matches of a query as a bit set, unless it is refused, and the response."""
    query = urlencode({"q": text, "now": NOW_MS, "by": "n", "top": 100} | parameters)
    response = request("GET", f"http://{HOST}:8080/v1/counts?{query}", {})
    counts = response.json()
    if response.status != 200:
        return None, counts
    return sum(1 << int(one["value"]) for one in counts["fields"][0]["values"]), counts


def verdict(tree: Tree, kibana: int, manual: int) -> str:
    found, counts = count(tree.text)
    if found is None:
        is_expected = tree.is_refused and "position" in counts
        return "refused" if is_expected else f"{tree.text}: {counts['detail']}"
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
    start_node(lab, "events", events)
    verdicts: Counter[str] = Counter()
    for tree, line in zip(trees, lines, strict=True):
        recorded, kibana, manual = (int(word, 16) for word in line.split())
        assert recorded == checksum(events, tree), "the generator has changed; run make opensearch"
        verdicts[verdict(tree, kibana, manual)] += 1
    print(*(f"{number} {name}" for name, number in verdicts.most_common(20)), sep="\n")
    assert set(verdicts) == {"equal", "warned", "refused"}


def with_wider_words(tree: kql_trees.Tree, is_negated: bool = False) -> int:
    """KQL's matches as a bit set, if each plain word also finds what it does in the default syntax.

    Below a negation, the manual allows that only for a word inside a keyword.
    """
    if tree.precedence == 2:
        return ~with_wider_words(tree.operands[0], True)
    if tree.operands:
        operands = (with_wider_words(operand, is_negated) for operand in tree.operands)
        return reduce(and_ if tree.precedence == 1 else or_, operands)
    word = tree.kibana.get("multi_match")
    is_wider = word and (not is_negated or word["_name"] == kql_trees.INSIDE)
    matches = 0
    for syntax in ["kql", "lucene"] if is_wider else ["kql"]:
        found, counts = count(tree.text, syntax=syntax)
        assert found is not None, (tree.text, counts)
        matches |= found
    return matches


def test_kql_equals_opensearch_and_the_default_never_differs_in_silence(lab: Lab) -> None:
    events, trees = kql_trees.generate(SEED, 2_000 if OPENSEARCH else RECORDED_KQL_QUERIES)
    sums = [f"{zlib.crc32(json.dumps([events, tree.kibana]).encode()):08x}" for tree in trees]
    if OPENSEARCH:
        matches = load("kql", kql_trees.MAPPING, events, kql_trees.SETTINGS)
        lines = [f"{sums[nth]} {matches(tree.kibana):012x}\n" for nth, tree in enumerate(trees)]
        if SEED == 1:
            RECORDED_KQL.write_text("".join(lines[:RECORDED_KQL_QUERIES]))
    else:
        lines = RECORDED_KQL.read_text().splitlines()
    assert [line.split()[0] for line in lines] == sums, "the generator changed; run make opensearch"
    start_node(lab, "kql", events)
    verdicts: Counter[str] = Counter()
    for tree, line in zip(trees, lines, strict=True):
        kibana = int(line.split()[1], 16)
        verdicts["some events match"] += 0 < kibana.bit_count() < len(events)
        # With a first record, the server skips its search for advice.
        found, counts = count(tree.text, syntax="kql", **{"from": "1"})
        outcome = "equal" if found == kibana else f"{tree.text!r}: {counts.get('detail', found)}"
        verdicts[f"KQL: {outcome}"] += 1
        found, counts = count(tree.text)
        if found is None and "position" in counts:
            verdicts["default: refused"] += 1
        elif found == kibana:
            verdicts["default: equal"] += 1
        elif "kql_differs" in counts.get("adviceCodes", []):
            verdicts["default: advised"] += 1
        elif found == with_wider_words(tree) & ((1 << len(events)) - 1):
            verdicts[WORD_INSIDE] += 1
        else:
            verdicts[f"default: {tree.text!r} differs"] += 1
    print(*(f"{number} {name:.300}" for name, number in verdicts.most_common(30)), sep="\n")
    default = {"default: equal", "default: advised", "default: refused"}
    assert set(verdicts) - {WORD_INSIDE} == {"some events match", "KQL: equal", *default}
