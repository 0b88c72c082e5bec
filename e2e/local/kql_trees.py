"""Seeded events and KQL trees. A tree is rendered as KQL, and as the Query DSL that Kibana sends
for it, given the types of the fields. The values have the symbols of published detection rules."""

import json
import re
from dataclasses import dataclass
from fnmatch import fnmatchcase
from random import Random

from query_trees import ADDRESSES, CLOCKS, DAYS, NETWORKS, NOW, NUMBERS, SIGNS, Dsl, boolean

VALUES = ["-c", "-l", "--no-sandbox", "+x", "!x", "a=b&c=d", "/etc/passwd", "/usr/bin/*", "~/.ssh"]
VALUES += ["C:\\Windows\\temp\\run.exe", "Azure Portal", "Azure", "add or update", "do not track"]
VALUES += ["/bin/sh -c", "$HOME", "[kworker]", "a|b", "a && b", "what?", "<none>", "{guid}", "é\tè"]
VALUES += ['say "hi"', "(root)", "arn:aws:iam::1:root", "Root", "root", "not", "and", "'x'", "true"]
OWN = ["kql", "orders", "anonymous", "success", "ada@example.com"]
WORDS = ["Failed", "password", "größe", "timeout", "db.sample.org", "re-try", "won't", "key=value"]
WORDS += ["sample", "peer:quux", "198.51.100.7:22", "x_y"]
# No keyword has these words inside it.
BARE = ["failed", "password", "größe", "timeout", "db.sample.org", "re-try", "sample", "quux"]
# No number, address, date or boolean fits these. Elasticsearch would skip such a field.
BARE_PATTERNS = ["pass*", "*ampl*", "*word", "time*t", "db.sam*", "Az*", "az*", "*tal", "/etc/*"]
BARE_PATTERNS += ["*sh*", "ro*", "R*t", "*sand*", "ord*", "Azure Po*", "add or* --no*", "*@*.com"]
# The name of a query for a word that the default syntax also finds inside keywords.
INSIDE = "inside keywords"
KEYWORDS = dict.fromkeys(["process.args", "process.name", "Event name", "host.a", "host.b"], VALUES)
KEYWORDS |= dict.fromkeys(["topic", "sender", "action", "result"], OWN)
TYPES = dict.fromkeys(KEYWORDS, "keyword") | {"source.ip": "ip", "price": "double"}
TYPES |= {"serial": "long", "@timestamp": "date", "message": "text", "ok": "boolean"}
TYPES |= {"error.message": "text"}
MAPPING: Dsl = {name: {"type": kind} for name, kind in TYPES.items()}
MAPPING["process.name"]["fields"] = {
    "text": {"type": "text"},
    "caseless": {"type": "keyword", "normalizer": "lowercase"},
}
MAPPING["items"] = {
    "type": "nested",
    "include_in_parent": True,
    "properties": {"kind": {"type": "keyword"}, "size": {"type": "long"}},
}
# A value without a field is tried on all but `.caseless`, which the Elastic Common Schema lacks.
DEFAULT_FIELDS = [*TYPES, "process.name.text", "items.kind", "items.size"]
SETTINGS: Dsl = {"query.default_field": DEFAULT_FIELDS, "query_string.lenient": True}


@dataclass(frozen=True)
class Tree:
    text: str
    kibana: Dsl
    precedence: int = 3
    operands: tuple[Tree, ...] = ()


def event(rng: Random, number: int) -> str:
    items = [{"kind": rng.choice(OWN), "size": rng.randrange(4)} for _ in range(rng.randrange(3))]
    values = {
        "process": {"args": rng.sample(VALUES, rng.randint(0, 6)), "name": rng.choice(VALUES)},
        "Event name": rng.choice([*VALUES, None]),
        "host": {name: rng.choice([*VALUES, None]) for name in "ab" if rng.random() < 0.6},
        "source.ip": rng.choice(ADDRESSES),
        "@timestamp": rng.choice(DAYS) + rng.choice(CLOCKS),
        "message": rng.choice([" ", ", ", " - "]).join(rng.sample(WORDS, rng.randint(1, 4))),
        "error": {"message": " ".join(rng.sample(WORDS, 2))},
        "ok": rng.random() < 0.5,
        "items": items,
    } | {name: rng.choice(OWN) for name, pool in KEYWORDS.items() if pool is OWN}
    members = {name: json.dumps(one, ensure_ascii=number % 2 == 0) for name, one in values.items()}
    members |= {name: rng.choice(spellings) for name, spellings in NUMBERS.items()}
    kept = "".join(f', "{name}": {text}' for name, text in members.items() if rng.random() < 0.85)
    return f'{{"n": {number}{kept}}}'


def unquoted(text: str) -> str:
    text = re.sub(r'[\\():<>"*{}]', r"\\\g<0>", text).replace("\t", "\\t")
    # A backslash before "not" would start a line feed.
    return re.sub(r"\b(and|or|AND|OR|NOT)\b", r"\\\1", re.sub(r"^not\b", r"\\u006eot", text))


def spelled(rng: Random, text: str) -> tuple[str, bool]:
    """A value, and whether it is in quotes."""
    is_quoted = rng.random() < 0.5
    quoted = json.dumps(text, ensure_ascii=rng.random() < 0.2)
    return quoted if is_quoted else unquoted(text), is_quoted


def name(rng: Random, field: str) -> str:
    return json.dumps(field) if rng.random() < 0.1 else field


def starred(pieces: list[str]) -> str:
    """The query string that has a star between each two pieces."""
    return "*".join(re.sub(r'[-+=&|><!(){}[\]^"~*?:\\/]', r"\\\g<0>", piece) for piece in pieces)


def pattern(rng: Random, text: str, most_dropped: int) -> tuple[str, str]:
    """A text with stars, in KQL and as a query string."""
    start = rng.randint(0, len(text))
    pieces = [text[:start], text[start + rng.randint(0, most_dropped) :]]
    pieces = rng.choice([pieces, ["", pieces[1] or text], [pieces[0] or text, ""], ["", text, ""]])
    pieces = ["", text, ""] if not any(pieces) else pieces
    pieces[0], pieces[-1] = pieces[0].lstrip(), pieces[-1].rstrip()
    return "*".join(map(unquoted, pieces)), starred(pieces)


def value(rng: Random, field: str) -> Tree:
    """One value of a field, without the field's name."""
    kind, roll = TYPES.get(field, "text" if field.endswith(".text") else "keyword"), rng.random()
    if roll < 0.06:
        return Tree("*", {"exists": {"field": field}})
    if kind == "text":
        pool = WORDS if field in TYPES else VALUES
        words = " ".join(rng.sample(pool, rng.choice([1, 1, 2])))
        words = rng.choice([words, words.lower()])
        if roll < 0.3 and field in TYPES:
            text, query = pattern(rng, words, 2)
            return Tree(text, {"query_string": {"fields": [field], "query": query}})
        text, is_quoted = spelled(rng, words)
        return Tree(text, {"match_phrase" if is_quoted else "match": {field: words}})
    pools = {"source.ip": ADDRESSES + NETWORKS, "@timestamp": DAYS, "ok": ["true", "false"]}
    chosen = rng.choice((KEYWORDS | NUMBERS | pools).get(field, VALUES))
    chosen = chosen.upper() if field.endswith(".caseless") and chosen.islower() else chosen
    if kind == "keyword" and roll < 0.3 and not field.endswith(".caseless"):
        text, query = pattern(rng, chosen, 4)
        return Tree(text, {"wildcard": {field: {"value": query}}})
    text, _ = spelled(rng, chosen)
    if kind == "date":
        return Tree(text, {"range": {field: {"gte": chosen, "lte": chosen}}})
    return Tree(text, {"term" if kind == "keyword" else "match": {field: chosen}})


def combined(rng: Random, precedence: int, operands: list[Tree]) -> Tree:
    """The disjunction (0), the conjunction (1) or the negation (2) of some trees."""
    least = min(precedence + 1, 3)
    texts = [
        f"({one.text})" if one.precedence < least or rng.random() < 0.05 else one.text
        for one in operands
    ]
    word = ["or", "and", "not"][precedence]
    word, space = rng.choice([word, word, word.upper()]), rng.choice([" ", " ", "\n  "])
    text = f"{word} {texts[0]}" if precedence == 2 else f" {word}{space}".join(texts)
    kind = ["should", "filter", "must_not"][precedence]
    return Tree(text, boolean(kind, *(one.kibana for one in operands)), precedence, tuple(operands))


def values(rng: Random, field: str, depth: int) -> Tree:
    precedence = rng.choice([0, 0, 1, 2, 3, 3]) if depth else 3
    if precedence == 3:
        return value(rng, field)
    count = 1 if precedence == 2 else rng.randint(2, 3)
    return combined(rng, precedence, [values(rng, field, depth - 1) for _ in range(count)])


def term(rng: Random, field: str, listed: Tree) -> Tree:
    text = listed.text if listed.precedence == 3 else f"({listed.text})"
    return Tree(name(rng, field) + rng.choice([":", ": ", " : "]) + text, listed.kibana)


def field_term(rng: Random) -> Tree:
    field = rng.choice([*TYPES, "message", "message", "process.name.text", "process.name.caseless"])
    return term(rng, field, values(rng, field, rng.randrange(3)))


def long_list(rng: Random) -> Tree:
    """A list of exceptions, most of which no event has."""
    field = rng.choice(["process.args", "process.name"])
    paths = [f"/opt/vendor-{number}/bin/agent" for number in range(rng.randint(70, 300))]
    operands = [Tree(spelled(rng, path)[0], {"term": {field: path}}) for path in paths]
    operands += [value(rng, field) for _ in range(4)]
    return term(rng, field, combined(rng, 0, rng.sample(operands, len(operands))))


def comparison(rng: Random) -> Tree:
    rounded = ["now-1d/d", "now/d", "now-1M/M", "now/w", "now-30d", "now-1y/y", "now+1h/h"]
    limits = NUMBERS | {"source.ip": ADDRESSES, "topic": OWN}
    limits["@timestamp"] = [*DAYS, *rounded, f"{DAYS[1]}T12:00:00Z", f"{DAYS[0]}||+1M/d"]
    field, operator = rng.choice([*limits, "@timestamp"]), rng.choice(list(SIGNS))
    limit, space = rng.choice(limits[field]), rng.choice(["", " "])
    text = space.join([name(rng, field), SIGNS[operator], spelled(rng, limit)[0]])
    return Tree(text, {"range": {field: {operator: limit.replace("now", f"{NOW}||")}}})


def bare(rng: Random) -> Tree:
    roll = rng.random()
    if roll < 0.35:
        pieces = rng.choice(BARE_PATTERNS).split("*")
        return Tree("*".join(map(unquoted, pieces)), {"query_string": {"query": starred(pieces)}})
    words = " ".join(rng.sample(BARE, rng.choice([1, 1, 2])))
    words, label = (words, "") if roll < 0.7 else (rng.choice([*VALUES, *OWN, "portal"]), INSIDE)
    text, is_quoted = spelled(rng, words)
    kind = "phrase" if is_quoted else "best_fields"
    query = {"query": words, "type": kind, "lenient": True, "_name": label or "word"}
    return Tree(text, {"multi_match": query})


def several_fields(rng: Random) -> Tree:
    if rng.random() < 0.3:
        return Tree("host:*", {"exists": {"field": "host"}})
    names = rng.choice(["host.*", "ho*", "*.args", "*message", "process.*t"])
    chosen = rng.choice(WORDS if names == "*message" else VALUES)
    text, is_quoted = spelled(rng, chosen)
    fields = (field for field in DEFAULT_FIELDS if fnmatchcase(field, names))
    terms = ({"match_phrase" if is_quoted else "match": {field: chosen}} for field in fields)
    return Tree(f"{names}:{text}", boolean("should", *terms))


def nested(rng: Random) -> Tree:
    kind, size = rng.choice(OWN), rng.randrange(4)
    operands = [Tree(f"kind:{kind}", {"term": {"items.kind": kind}})]
    operands += [Tree(f"size > {size}", {"range": {"items.size": {"gt": size}}})]
    operands[0] = rng.choice([operands[0], combined(rng, 2, operands[:1])])
    inner = combined(rng, rng.randrange(2), operands)
    return Tree(f"items:{{ {inner.text} }}", {"nested": {"path": "items", "query": inner.kibana}})


def tree(rng: Random, depth: int) -> Tree:
    precedence = rng.randrange(4) if depth else 3
    if precedence == 3:
        leaves = [field_term, comparison, bare, several_fields, nested, long_list]
        return rng.choices(leaves, [56, 15, 16, 6, 4, 3])[0](rng)
    count = 1 if precedence == 2 else rng.randint(2, 3)
    return combined(rng, precedence, [tree(rng, depth - 1) for _ in range(count)])


def generate(seed: int, count: int) -> tuple[list[str], list[Tree]]:
    rng = Random(seed)
    events = [event(rng, number) for number in range(48)]
    return events, [tree(rng, rng.randrange(4)) for _ in range(count)]
