"""Seeded events and syntax trees. A tree is rendered as a query's text and as Query DSL."""

import json
import re
from dataclasses import dataclass, replace
from random import Random
from typing import Any

Dsl = dict[str, Any]
NOW, NOW_MS = "2026-03-31T12:00:00.000Z", 1_774_958_400_000
WORDS = ["access", "denied", "Disk", "full", "größe", "timeout"]
NAMES = ["Root", "root", "IAMUser", "ada l", "a*b", "aXb", "abab", "C:\\bin\\sh", "10.0.0.0/8"]
NAMES += ["1.0"]
ADDRESSES = ["10.0.0.1", "10.255.0.9", "11.0.0.0", "2001:db8::1", "2001:DB8:0::1", "2001:db9::"]
ADDRESSES += ["::ffff:10.0.0.1"]
NETWORKS = ["10.0.0.0/8", "10.0.0.0/31", "0.0.0.0/0", "2001:db8::/32", "2001:db8::/31", "::/0"]
NUMBERS = {
    "price": ["1", "1.0", "10e-1", "1.5", "0.15E1", "-2", "0", "250", "2.5e2", "0.001", "1e-3"],
    "serial": ["9007199254740992", "9007199254740993", "-9007199254740993", "200", "404"],
}
DAYS = ["2026-01-31", "2026-02-28", "2026-03-01", "2026-03-31"]
CLOCKS = ["T00:00:00.000Z", "T12:00:00.000Z", "T12:00:00.500Z", "T23:30:00.000-02:00"]
SIGNS = {"gt": ">", "gte": ">=", "lt": "<", "lte": "<="}
TYPES = {"identity.kind": "keyword", "tags": "keyword", "source.ip": "ip", "price": "double"}
TYPES |= {"serial": "long", "@timestamp": "date", "message": "text"}
MAPPING = {name: {"type": kind} for name, kind in TYPES.items()} | {
    "error.reason": {"type": "text", "fields": {"whole": {"type": "keyword"}}}
}
INSIDE = ("value_inside_field",)


@dataclass(frozen=True)
class Tree:
    text: str
    kibana: Dsl
    manual: Dsl
    """The meaning that the manual gives it."""
    warnings: tuple[str, ...] = ()
    """The code of the advice for each form in which the two differ."""
    is_refused: bool = False
    precedence: int = 3


def event(rng: Random, number: int) -> str:
    def sentence() -> str:
        return " ".join(rng.sample(WORDS, rng.randint(1, 3)))

    values = {
        "identity": {"kind": rng.choice([*NAMES, None])},
        "tags": rng.sample(NAMES, rng.randint(0, 3)),
        "source.ip": rng.choice(ADDRESSES),
        "@timestamp": rng.choice(DAYS) + rng.choice(CLOCKS),
        "message": sentence(),
        "error": {"reason": sentence()},
    }
    members = {name: json.dumps(one, ensure_ascii=number % 2 == 0) for name, one in values.items()}
    members |= {name: rng.choice(spellings) for name, spellings in NUMBERS.items()}
    kept = "".join(f', "{name}": {text}' for name, text in members.items() if rng.random() < 0.85)
    return f'{{"n": {number}{kept}}}'


def same(text: str, dsl: Dsl) -> Tree:
    return Tree(text, dsl, dsl)


def boolean(kind: str, *operands: Dsl) -> Dsl:
    return {"bool": {kind: list(operands)}}


def escaped(text: str) -> str:
    return re.sub(r"[\\ :*]", r"\\\g<0>", text)


def spelled(rng: Random, value: str) -> str:
    return rng.choice([json.dumps(value, ensure_ascii=False), escaped(value)])


def named(rng: Random, field: str, text: str) -> str:
    alias = {"source.ip": "address", "@timestamp": "eventTime"}.get(field, field)
    return rng.choice([field, alias]) + rng.choice([":", ": ", " : ", " :"]) + text


def equality(rng: Random) -> Tree:
    values = {"identity.kind": [*NAMES, "1"], "tags": NAMES, "source.ip": ADDRESSES + NETWORKS}
    values |= NUMBERS | {"@timestamp": DAYS + [f"{day}T12:00:00Z" for day in DAYS]}
    field = rng.choice(list(values))
    value = rng.choice(values[field])
    return same(named(rng, field, spelled(rng, value)), {"match": {field: value}})


def wildcard(rng: Random) -> Tree:
    field = rng.choice(["identity.kind", "tags", "message", "error.reason"])
    parts = [escaped(one) for one in rng.choice(NAMES if TYPES.get(field) == "keyword" else WORDS)]
    for _ in range(rng.randint(1, 3)):
        start = rng.randint(0, len(parts))
        parts[start : start + rng.randint(0, 3)] = ["*"]
    pattern = "".join(parts)
    dsl = {"query_string": {"fields": [field], "query": pattern.replace("/", "\\/")}}
    tree = same(named(rng, field, pattern), dsl)
    if field == "error.reason":
        return replace(tree, manual={"wildcard": {f"{field}.whole": pattern}}, warnings=INSIDE)
    return tree


def words(rng: Random) -> Tree:
    text = " ".join(rng.sample([*WORDS, "reason", "tags"], rng.choice([1, 1, 2])))
    text = rng.choice([text, text.title()])
    field, value = rng.choice([None, "message", "error.reason"]), spelled(rng, text)
    if field is None:
        return same(value, {"multi_match": {"query": text, "type": "phrase", "lenient": True}})
    tree = same(named(rng, field, value), {"match_phrase": {field: text}})
    if field == "error.reason":
        return replace(tree, manual={"term": {f"{field}.whole": text}}, warnings=INSIDE)
    return tree


def limit(rng: Random, field: str) -> tuple[str, str, str]:
    """A limit in a query, in Kibana's DSL, and as the manual reads it."""
    if field in NUMBERS:
        number = rng.choice(NUMBERS[field])
        return number, number, number
    day, age = rng.choice(DAYS), rng.choice(["1M", "2M", "30d", "1w", "12h", "1y"])
    second, exact = f"{day}T12:00:00Z", day + rng.choice(CLOCKS)
    forms = [(day, day, day + CLOCKS[0]), (second, second, day + CLOCKS[1]), (exact, exact, exact)]
    return rng.choice([*forms, (f"now-{age}", f"{NOW}||-{age}", f"{NOW}||-{age}")])


def comparison(rng: Random) -> Tree:
    field, operator = rng.choice([*NUMBERS, "@timestamp", "@timestamp"]), rng.choice(list(SIGNS))
    (text, *limits), sign = limit(rng, field), SIGNS[operator]
    bracketed = {"gt": "{% TO *]", "gte": "[% TO *]", "lt": "[* TO %}", "lte": "[* TO %]"}[operator]
    forms = [f"{field} {sign} {spelled(rng, text)}", field + sign + text]
    forms += [named(rng, field, sign + text), named(rng, field, bracketed.replace("%", text))]
    kibana, manual = ({"range": {field: {operator: one}}} for one in limits)
    advice = ("limit_not_rounded",) if kibana != manual else ()
    return Tree(rng.choice(forms), kibana, manual, advice)


def two_values(rng: Random) -> Tree:
    field, values = rng.choice(["identity.kind", "tags"]), rng.sample(NAMES, 2)
    operator, texts = rng.choice([" ", " or ", " AND "]), [spelled(rng, one) for one in values]
    grouped = named(rng, field, f"({operator.join(texts)})")
    text = rng.choice([grouped, f"({operator.join(named(rng, field, one) for one in texts)})"])
    terms = [{"term": {field: one}} for one in values]
    either, both = boolean("should", *terms), boolean("filter", *terms)
    if operator == " ":
        return Tree(text, either, both, ("values_must_all_match",))
    return same(text, either if operator == " or " else both)


def existence(rng: Random) -> Tree:
    field = rng.choice(list(MAPPING))
    text = rng.choice([named(rng, field, "*"), f"_exists_:{field}"])
    return same(text, {"exists": {"field": field}})


def unsupported(rng: Random) -> Tree:
    text = rng.choice(["tags:R?ot", "tags:/ro+t/", "disk~1", "*isk", "ta\\*:x~", "tags:[a TO b]"])
    return replace(same(text, {"query_string": {"query": text}}), is_refused=True)


def tree(rng: Random, depth: int) -> Tree:
    def inside(operand: Tree, precedence: int) -> str:
        is_enclosed = operand.precedence < precedence or rng.random() < 0.1
        return f"({operand.text})" if is_enclosed else operand.text

    precedence = rng.randrange(4) if depth else 3
    if precedence == 3:
        leaves = [equality, wildcard, words, comparison, two_values, existence, unsupported]
        return rng.choices(leaves, [30, 18, 15, 22, 8, 6, 1])[0](rng)
    operands = [tree(rng, depth - 1) for _ in range(1 if precedence == 2 else 2)]
    if precedence == 2:
        text = rng.choice(["NOT ", "not ", "-", "!"]) + inside(operands[0], 3)
        # Before a bare word, the lower case needs a preceding operator.
        if text.startswith("not ") and not set(text) & set(':<>("'):
            text = "NOT" + text.removeprefix("not")
    else:
        operator = rng.choice([[" OR ", " or ", " || "], [" AND ", " and ", " && "]][precedence])
        text = operator.join(inside(one, precedence) for one in operands)
    kind = ["should", "filter", "must_not"][precedence]
    kibana = boolean(kind, *(one.kibana for one in operands))
    manual = boolean(kind, *(one.manual for one in operands))
    warnings = tuple(warning for one in operands for warning in one.warnings)
    return Tree(text, kibana, manual, warnings, any(one.is_refused for one in operands), precedence)


def generate(seed: int, count: int) -> tuple[list[str], list[Tree]]:
    rng = Random(seed)
    events = [event(rng, number) for number in range(48)]
    return events, [tree(rng, rng.randrange(3)) for _ in range(count)]
