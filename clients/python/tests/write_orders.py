"""Adds the bundles with proofs of orders, and the directories that require them, to
`clients/vectors/bundles`. Run it last: it also writes the expected reports.
"""

import contextlib
import json
from collections.abc import Mapping
from pathlib import Path

import write_bundles
from builder import ADMIN, Chain
from forger import Fork, at, monitored
from ordering import PERSONAL_DATA, SHOW, SUCCESSOR, Rotating, order, orders_file, recording
from write_audits import event
from write_erased import content, extend_index, rewritten, stub
from write_extracts import envelope

CHAIN = Chain(name="payments", created_ms=at(0), protocol=3)
EVENTS = [event(f"password-{nth}", f"app-{nth}") for nth in range(3)]
# The events are in record 2, and an order after the period is in record 4.
FIRST, ALL = [((2, 0), (2, 0))], [((2, 0), (2, 2))]
UNPROVED = "audit: unproved"


def history(chain: Chain) -> Fork:
    return Fork(chain).add(1).add(30, *EVENTS).add(61)


def requiring(*digest_topics: str) -> dict[str, str]:
    return {"requirements.json": json.dumps({"version": 1, "digestTopics": digest_topics})}


def blanked(fork: Fork, *stubs: bytes) -> dict[str, bytes]:
    """The extract, without the content of its first events."""
    ends = dict(zip(map(content, EVENTS), stubs, strict=False))
    return {"1.extract": rewritten(fork.file(), ends)}


def case(
    name: str,
    code: int,
    phrase: str,
    fork: Fork,
    members: Mapping[str, bytes],
    own: Mapping[str, str] | None = None,
    **settings: object,
) -> None:
    files = {"a.anchors": monitored(fork.seen(*range(2, 63, 5)))}
    files |= requiring() if own is None else own
    write_bundles.write_case(name, code, phrase, files, members, fork.chain, **settings)


def coverage() -> None:
    true, cites = history(CHAIN), stub(order=4)
    ordered = recording(true, 90, order(CHAIN, 90, FIRST))
    one, proof = blanked(true, cites), {"erasure.orders": orders_file(ordered)}
    case("erased-by-order", 3, "audit: erased", true, one | proof)
    two = blanked(true, cites, cites) | proof
    case("erased-beside-its-order", 3, "no proved order covers 1 of", true, two)
    case("erased-beside-its-order-older-directory", 3, UNPROVED, true, two, {})
    case("erased-orders-removed", 3, UNPROVED, true, one)
    case("erased-orders-emptied", 3, UNPROVED, true, one | {"erasure.orders": orders_file()})
    case("erased-reason-changed", 3, UNPROVED, true, blanked(true, stub(PERSONAL_DATA, 4)) | proof)
    later = recording(ordered, 91, order(CHAIN, 91, [((2, 1), (2, 2))]))
    both = {"erasure.orders": orders_file(ordered, later)}
    members = blanked(true, cites, stub(order=5), stub(order=5)) | both
    case("erased-by-two-orders", 3, "audit: erased", true, members)
    case("erased-orders-swapped", 3, UNPROVED, true, blanked(true, stub(order=5), cites) | both)
    for name, data in {
        "other-topic": order(CHAIN, 90, ALL, topic="other"),
        "show": order(CHAIN, 90, ALL, verb=SHOW),
    }.items():
        file = {"erasure.orders": orders_file(recording(true, 90, data))}
        case(f"erased-order-of-{name}", 3, UNPROVED, true, one | file)

    # An order within the period is a readable row of its own topic.
    early = Fork(CHAIN).add(1).add(30, *EVENTS)
    inside = recording(early, 40, order(CHAIN, 40, [((2, 1), (2, 1)), ((1, 0), (2, 0))]))
    closed = inside.add(61)
    members = blanked(closed, stub(order=3)) | {"erasure.orders": orders_file(inside)}
    members["2.extract"] = closed.file(topic="creto.erasure")
    topics = ["audit", "creto.erasure"]
    case("erased-in-the-period", 3, "audit: erased", closed, members, topics=topics)
    members = {"1.extract": true.file(), "2.extract": true.file(topic="creto.erasure")}
    case("no-orders", 0, "recorded no such action", true, members, topics=topics)


def undos() -> None:
    true, cites = history(CHAIN), stub(order=4)
    wide = recording(true, 90, order(CHAIN, 90, ALL))
    members = blanked(true, cites) | {"erasure.orders": orders_file(wide)}
    case("erased-by-a-wider-order", 3, "also covers the visible row 2-1", true, members)
    # All rows are blanked, so only the `show` order tells. An older one does not prevail.
    for name, minute, phrase in [("undone", 91, "record 5 has an"), ("renewed", 89, "is proved")]:
        shown = recording(wide, 91, order(CHAIN, minute, FIRST, verb=SHOW))
        members = blanked(true, cites, cites, cites) | {"erasure.orders": orders_file(shown, wide)}
        case(f"erased-order-{name}", 3, phrase, true, members)

    wide = recording(Fork(CHAIN).add(1).add(30, *EVENTS), 40, order(CHAIN, 40, ALL))
    closed = recording(wide, 41, order(CHAIN, 41, FIRST, verb=SHOW)).add(61)
    members = blanked(closed, *[stub(order=3)] * 3) | {"erasure.orders": orders_file(wide)}
    members["2.extract"] = closed.file(topic="creto.erasure")
    name, topics = "erased-order-undone-in-the-period", ["audit", "creto.erasure"]
    case(name, 3, "record 4 has an order that undoes it", closed, members, topics=topics)


def forgeries() -> None:
    true = history(CHAIN)
    one, valid = blanked(true, stub(order=4)), order(CHAIN, 90, ALL)
    file = orders_file(recording(true, 90, valid))
    narrow, ahead = order(CHAIN, 90, FIRST), order(CHAIN, 90, [((2, 0), (4, 0))])
    foreign = Chain(name="other", created_ms=at(0), protocol=3)
    invalid = {
        "widened": orders_file(recording(true, 90, narrow))[: -len(narrow)] + valid,
        "unsigned": orders_file(recording(true, 90, order(CHAIN, 90, ALL, signers=[SUCCESSOR]))),
        "in-another-topic": orders_file(recording(true, 90, valid, "audit")),
        "expired": orders_file(recording(true, 90 + 7 * 1440 + 1, valid)),
        "ahead-of-its-record": orders_file(recording(true, 90, ahead)),
        "for-another-chain": orders_file(recording(true, 90, order(foreign, 90, ALL))),
        "of-another-chain": orders_file(recording(history(foreign), 90, order(foreign, 90, ALL))),
    }
    for name, forged in invalid.items():
        case(f"order-{name}", 1, "record 4 is invalid", true, one | {"erasure.orders": forged})
    case("orders-cut-short", 1, "is damaged", true, one | {"erasure.orders": file[:-1]})
    case("orders-twice", 1, "more than one", true, one | {"a.orders": file, "b.orders": file})

    # Only the admins of the order's own epoch count, and only under protocol 3.
    chain = Rotating(name="payments", created_ms=at(0))
    true = history(chain)
    one = blanked(true, stub(order=4))
    for name, code, fork, signers in [
        ("erased-by-later-admins", 3, true.rotate(), [SUCCESSOR, SUCCESSOR - 1]),
        ("order-of-too-few-admins", 1, true.rotate(), [SUCCESSOR]),
        ("order-of-former-admins", 1, true.rotate(), [ADMIN]),
        ("order-before-protocol-3", 1, true, [ADMIN]),
    ]:
        file = orders_file(recording(fork, 90, order(chain, 90, ALL, signers=signers)))
        phrase = "audit: erased" if code == 3 else "is invalid"
        case(name, code, phrase, true, one | {"erasure.orders": file})


def restores() -> None:
    def restored(kept: Fork, admin: int) -> Fork:
        last = kept.records[-1]
        end = kept.chain.checkpoint(0, last.sequence, kept.chain_hash(last), [])
        origin = kept.chain.id + end + last.time_ms.to_bytes(8, "little")
        return Fork(Chain(origin=origin, created_ms=at(80), admins=[admin], protocol=3), kept)

    true = history(CHAIN)
    for name, phrase, kept, admin in [
        ("after-a-restore", "audit: erased", true, ADMIN),
        ("by-unknown-admins", UNPROVED, true, SUCCESSOR),
        ("by-trusted-admins", "audit: erased", true, SUCCESSOR),
        ("in-another-history", UNPROVED, Fork(CHAIN).add(1), ADMIN),
    ]:
        new = restored(kept, admin)
        new = new if kept is true else new.add(81).add(82)
        ordered = recording(new, 90, order(new.chain, 90, ALL, signers=[admin]))
        members = {"erasure.orders": orders_file(ordered), "1.genesis": new.chain.genesis}
        if name == "by-trusted-admins":
            Path(f"erased-{name}").mkdir(exist_ok=True)
            Path(f"erased-{name}", "restored.genesis").write_bytes(new.chain.genesis)
        case(f"erased-{name}", 3, phrase, true, blanked(true, stub(order=4)) | members)


def digests() -> None:
    true = Fork(CHAIN).add(1).add(30, EVENTS[0], envelope(b"", '"hmacsha256":"ab"')).add(61)
    members = {"1.extract": true.file()}
    case("digests-not-agreed", 3, "audit: withheld", true, members)
    case("digests-agreed", 0, "audit: witnessed", true, members, requiring("audit"))
    later = {"requirements.json": '{"version": 2, "digestTopics": []}'}
    case("later-requirements", 1, "later version", true, members, later)


if __name__ == "__main__":
    with contextlib.chdir(write_bundles.BUNDLES):
        coverage()
        undos()
        forgeries()
        restores()
        digests()
        extend_index(write_bundles.index)
        reports = json.dumps(write_bundles.expected_reports(), indent=1)
        Path("reports.json").write_text(f"{reports}\n")
