"""Adds the cases with erased rows to `clients/vectors`. Then run `write_orders.py`."""

import contextlib
import json
from pathlib import Path

import write_audits
import write_bundles
from builder import KEY, VALID_UNTIL, Chain, blob, number
from forger import Fork, at, monitored
from write_audits import event, save
from write_extracts import envelope, join

CHAIN = Chain(name="erasures", created_ms=at(0))
BASE = Fork(CHAIN).add(1).add(15, event("login"))
HEAD = b'{"specversion":"1.0","type":"ai.creto.entry.part.v1"'
PARTS = [b'%b,"id":"a-0.%d","data_base64":"YQ=="}' % (HEAD, nth) for nth in range(2)]
IDS = " ".join(BASE.id(("audit", part, 0)).hex() for part in PARTS)
LARGE = envelope(b"aa", f'"parts":"{IDS}"')
SECRETS = [event(f"password-{nth}") for nth in range(7)]
TRUE = BASE.add(30, *SECRETS).add(45, *PARTS, LARGE).add(61)
STEADY = TRUE.seen(*range(2, 63, 5))


def stub(reason: int = 1, order: int = 5) -> bytes:
    return b"\2" + number(order) + bytes([reason])


def content(data: bytes) -> bytes:
    return b"\1" + KEY + number(VALID_UNTIL) + blob(data)


def rewritten(file: bytes, ends: dict[bytes, bytes], version: int = 2) -> bytes:
    """Replaces the ends of frames."""
    frames, rest = [], file[14:]
    while rest:
        size = 4 + int.from_bytes(rest[:4], "little")
        frame, rest = rest[4:size], rest[size:]
        old = next(filter(frame.endswith, ends), None)
        frames.append(frame.removesuffix(old) + ends[old] if old else frame)
    return file[:13] + bytes([version]) + join(frames)[14:]


def hiding(*hidden: bytes, version: int = 2) -> bytes:
    return rewritten(TRUE.file(), {content(data): stub() for data in hidden}, version)


def all_reasons() -> bytes:
    stubs = [stub(255, 2**64 - 1), *map(stub, range(6)), stub()]
    ends = zip(map(content, [*SECRETS, PARTS[0]]), stubs, strict=True)
    return rewritten(TRUE.file(), dict(ends))


def audits() -> None:
    genesis, secret = save("erased.genesis", CHAIN.genesis), SECRETS[0]
    anchors, one = save("erased.anchors", monitored(STEADY)), save("erased.extract", hiding(secret))

    def case(name: str, code: int, phrase: str, file: str | bytes, **flags: str) -> None:
        name = f"erased {name}"
        path = file if isinstance(file, str) else save(f"{name}.extract", file)
        write_audits.case(name, code, phrase, path, genesis=genesis, **flags)

    case("row", 3, "verdict: erased", one, anchors=anchors)
    case("without anchors", 3, "verdict: unanchored", one)
    few = save("erased-gap.anchors", monitored(STEADY[:6]))
    case("with a gap", 3, "verdict: unwitnessed", one, anchors=few)
    fork = save("erased-fork.anchors", monitored(BASE.add(31, b"x").seen(32)))
    case("in a fork", 1, "conflict with", one, anchors=fork)
    case("after the header", 3, "verdict: erased", hiding(secret, version=1), anchors=anchors)
    case("and shown", 0, "verdict: witnessed", hiding(), anchors=anchors, with_=one)
    case("reasons", 3, f"order {2**64 - 1}, reason 255", all_reasons(), anchors=anchors)
    case("parts", 3, "(2 without content, 1 incomplete)", hiding(*PARTS), anchors=anchors)
    case("entry of parts", 3, "9 entries (1 without content)", hiding(LARGE), anchors=anchors)
    case("entry and parts", 3, "11 entries (3 without", hiding(*PARTS, LARGE), anchors=anchors)
    other, own = TRUE.id(("other", b"x", 0)) + b"\0", TRUE.id(("audit", secret, 0))
    for name, phrase, ends in [
        ("and missing", "is missing", {content(SECRETS[1]): b"\0"}),
        ("outside the scope", "outside its topic", {other + b"\0": other + stub()}),
        ("with another id", "was changed", {own + b"\0" + stub(): bytes(33) + stub()}),
    ]:
        case(name, 1, phrase, rewritten(hiding(secret), ends))
    for topic in ("creto.erasure", "creto.admin", "creto.expiry", "creto.loss"):
        ledger = BASE.add(30)
        ledger.records[-1].payloads = [(topic, secret, 0)]
        file = rewritten(ledger.add(61).file(topic=topic), {content(secret): stub()})
        case(topic, 1, "cannot be hidden", file)
    given = {"file": "erased-reasons.extract", "genesis": genesis}
    write_audits.run(given, "--entries=erased.csv")


def bundles() -> None:
    own, members = {"a.anchors": monitored(STEADY)}, {"1.extract": all_reasons()}
    clean = members | {"2.extract": TRUE.file(topic="other")}
    case = write_bundles.write_case
    case("erased", 3, "audit: erased", own, members, CHAIN)
    case("erased-in-one", 3, "audit: erased", own, clean, CHAIN, topics=["other", "audit"])
    case("erased-unanchored", 3, "audit: unanchored", {}, members, CHAIN)
    # The claimed reason is not content, so it does not match.
    probe = {"topic": "audit", "text": "personal-data", "timeMs": at(29)}
    own["test-events.jsonl"] = json.dumps(probe)
    members = {"1.extract": rewritten(BASE.add(30, b"x").add(61).file(), {content(b"x"): stub(2)})}
    own["a.anchors"] = monitored(BASE.add(30, b"x").add(61).seen(*range(2, 63, 5)))
    case("erased-test-event", 3, "it may have been erased", own, members, CHAIN)


def extend_index(cases: dict[str, object]) -> None:
    index = json.loads(Path("index.json").read_text()) | cases
    lines = [f"{json.dumps(name)}: {json.dumps(value)}" for name, value in index.items()]
    save("index.json", "{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    with contextlib.chdir(write_audits.AUDITS):
        audits()
        extend_index(write_audits.index)
    with contextlib.chdir(write_bundles.BUNDLES):
        bundles()
        extend_index(write_bundles.index)
