"""Writes `clients/vectors/audits`: `PYTHONPATH=src python tests/write_audits.py`.

A case is the arguments of `verify`, and its result. The period is minute 10 to 60.
Then run `write_erased.py`, which adds its cases.
"""

import contextlib
import io
import json
import shutil
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from builder import Chain, vector
from cretoai.__main__ import main as command
from forger import LOG, ORIGIN, Anchor, Fork, Signer, at, monitored, witnessed
from write_extracts import envelope

AUDITS = Path(__file__).parents[2] / "vectors" / "audits"
ONE, TWO, QUANTUM = Signer("one.example", 4), Signer("two.example", 4), Signer("pq.example", 6)
Seen = list[tuple[float, Anchor]]
index: dict[str, object] = {}


def event(text: str, sender: str = "billing") -> bytes:
    stored = envelope(text.encode(), f'"data":{json.dumps(text)}')
    return stored.replace(b"billing", sender.encode())


def save(name: str, content: bytes | str) -> str:
    name = name.replace(" ", "-")
    Path(name).write_bytes(content.encode() if isinstance(content, str) else content)
    return name


def run(case: Mapping[str, object], *more: str) -> tuple[int, str]:
    """The exit code and the output of a case."""
    given = ((name, value) for name, value in case.items() if name != "file")
    flags = [f"--{name}" if value is True else f"--{name}={value}" for name, value in given]
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(out):
        with TemporaryDirectory() as home:
            code = command(["verify", str(case["file"]), f"--home={home}", *flags, *more])
        return code, out.getvalue()


def refusal(text: str, phrase: str) -> dict[str, object]:
    """The record of a failure: its first line, and a phrase that names its cause."""
    return {"headline": text.splitlines()[0], "refuses": phrase}


def case(name: str, code: int, phrase: str, file: str, **flags: str | bool) -> None:
    """`code` is the exit code with `--strict`, and `phrase` is part of the output.

    An extract without anchors gets `--unanchored`, unless the case turns that off.
    """
    has_anchors = "anchors" in flags or "policy" in flags
    flags = {"unanchored": file.endswith(".extract") and not has_anchors} | flags
    given = {"file": file, "genesis": "chain.genesis"} | {
        flag.strip("_").replace("_", "-"): value for flag, value in flags.items() if value
    }
    found, text = run(given, "--strict")
    assert (found, phrase in text) == (code, True), f"{name}: {found} {text}"
    index[name] = {"given": given, "code": code, **result(given, code, phrase)}


def result(given: Mapping[str, object], code: int, phrase: str) -> dict[str, object]:
    if code == 1:
        return refusal(run(given)[1], phrase)
    [statement] = report_lines(run(given, "-ojson")[1])
    return {"says": report_lines(run(given)[1]), "json": json.loads(statement)}


def report_lines(output: str) -> list[str]:
    """The lines that went to standard output."""
    return [line for line in output.splitlines() if not line.startswith("cretoai: ")]


def logged(name: str, code: int, phrase: str, file: str, text: str, **flags: str) -> None:
    flags = {"policy": "one.policy", "anchors": save(f"{name}.anchors", text)} | flags
    case(name, code, phrase, file, **flags)


def both(name: str, verdict: str, file: str, seen: Seen, **flags: str) -> None:
    code = {"witnessed": 0, "conflict": 1}.get(verdict, 3)
    phrase = "conflict with" if code == 1 else f"verdict: {verdict}"
    case(name, code, phrase, file, anchors=save(f"{name}.anchors", monitored(seen)), **flags)
    logged(f"{name} in a log", code, phrase, file, witnessed(seen, ONE), **flags)


def policy(name: str, quorum: str, *witnesses: Signer) -> str:
    listed = "".join(f"witness w{nth} {it.text}\n" for nth, it in enumerate(witnesses))
    return save(f"{name}.policy", f"# The audit of March\nlog {LOG.text}\n\n{listed}{quorum}\n")


def histories(base: Fork, true: Fork, steady: Seen) -> None:
    honest, fork = "honest.extract", base.add(45, event("logout")).add(61)
    rolled, early = save("rolled-back.extract", fork.file()), steady[:4]
    both("honest", "witnessed", honest, steady)
    both("rollback", "conflict", rolled, early + fork.seen(42, 52, 62))
    both("paused", "unwitnessed", rolled, steady[:3] + fork.seen(52, 62))
    both("backdated", "late", honest, base.seen(2, 12, 22, 32, 42) + steady[5:])
    both("hibernation", "unwitnessed", honest, base.seen(2, 12, 22, 30.5) + steady[5:])
    both("lagging server", "witnessed", honest, early + base.seen(33) + steady[4:])
    both("anchor past the end", "witnessed", honest, steady + true.add(70).seen(72))
    both("end not anchored", "unwitnessed", honest, steady[:6] + true.add(62).seen(62))
    both("anchor out of order", "unwitnessed", honest, steady[:6] + true.add(61).seen(61) + steady)
    both("stale head", "unwitnessed", honest, base.seen(*range(2, 99, 10)))
    both("seen before its time", "unwitnessed", honest, [(t, true.head(61)) for t, _ in steady])
    both("started late", "unwitnessed", honest, steady[3:])
    both("first seen after the period", "unwitnessed", honest, true.seen(62), max_delay="60m")
    both("first seen before its end", "witnessed", honest, true.seen(59, 62), max_delay="60m")
    both("earlier rollback", "witnessed", honest, Fork(base.chain).add(0.5).seen(1) + steady)
    rotated = save("rotated.extract", base.rotate().add(45, event("logout")).add(61).file())
    case("rollback before a rotation", 1, "conflict with", rotated, with_="event.proof")
    padded = Fork(base.chain).add(1, skip=99).add(61)
    both("padded fork", "conflict", save("padded.extract", padded.file()), steady)
    short = save("shortened.extract", Fork(base.chain).add(1).add(61).file())
    both("shortened fork", "conflict", short, steady[3:6])
    other = Fork(Chain(name="payments", created_ms=at(0))).add(1)
    both("second chain", "conflict", honest, other.add(20).seen(22))
    both("idle second chain", "unwitnessed", short, other.seen(*range(2, 99, 10)))
    quiet = steady[:6] + true.seen(60.5)
    anchors = save("quiet.anchors", monitored(quiet))
    case("quiet end", 0, "verdict: witnessed", honest, anchors=anchors)
    logged("log cut before its close", 3, "verdict: unwitnessed", honest, witnessed(quiet, ONE))

    idle = Fork(base.chain).add(1)
    hidden = idle.add(50, event("export")).add(61).add(62)
    stale = idle.seen(*range(2, 62, 9), 61) + hidden.seen(62)
    both("stale head until the end", "unwitnessed", short, stale)
    both("idle head in conflict", "unwitnessed", short, idle.add(2).add(3).seen(*range(4, 99, 10)))
    ahead = [*idle.seen(7), (8, idle.add(20).head(20)), *idle.seen(*range(9, 99, 10))]
    logged("leaf dated ahead", 3, "verdict: unwitnessed", short, witnessed(ahead, ONE, start=2))
    anchors = save("open.anchors", monitored(steady))
    opened = save("open.extract", base.file(10, None))
    case("open end", 3, "anchors past the end", opened, anchors=anchors)

    anchors = save("open-watched.anchors", monitored(base.seen(2, 12, 16)))
    case("watched open end", 3, "until the warnings", opened, anchors=anchors)

    new = base.restore(40).add(41).add(45, event("logout")).add(61)
    restored = save("restored.extract", new.file())
    genesis = save("restored.genesis", new.chain.genesis)
    both("restore", "lost", restored, early + new.seen(42, 52, 62), genesis=genesis)
    kept = save("lossless.anchors", monitored(base.seen(2, 12, 22, 32) + new.seen(42, 52, 62)))
    case("lossless restore", 3, "restore discarded: 0", restored, anchors=kept, genesis=genesis)
    cut = "restore.anchors"
    case("lossy restore", 3, "restore discarded: 1", restored, anchors=cut, genesis=genesis)
    abandoned = base.restore(33).add(34).seen(35)
    both("second restore", "lost", restored, early + abandoned + new.seen(42), genesis=genesis)
    both("later restore", "witnessed", honest, steady + true.restore(70).add(71).seen(72))
    later = save("after-restore.extract", new.file(43, first=3))
    both("earlier restore", "witnessed", later, early + new.seen(42, 52, 62), genesis=genesis)
    both("old chain runs on", "lost", later, steady, genesis=genesis)
    case("restore alone", 3, "may have been discarded", restored, genesis=genesis)
    case("old genesis", 1, "ask for the new genesis", restored)
    tail = "lost tail: a restore discarded any records after record 2, which observers saw reach"
    case("followed restore", 3, tail, restored, anchors=cut, restored=genesis)
    watched = "earlier-restore.anchors"
    case("followed earlier restore", 0, "file's word", later, anchors=watched, restored=genesis)
    claimed = "warning: chain"
    case("followed restore alone", 3, claimed, later, restored=genesis, epochs="first.epochs")
    foreign = save("other.genesis", other.chain.genesis)
    case("restore of another", 1, "is from chain", restored, restored=genesis, genesis=foreign)
    case("other genesis", 1, "is from chain", honest, genesis=foreign)
    case(
        "cut genesis", 1, "cut short", honest, genesis=save("cut.genesis", other.chain.genesis[:99])
    )

    receipt = save("plain.receipt", true.receipt(true.records[2]))
    for held in (receipt, "event.proof", honest):
        case(f"agrees with {held}", 0, "agrees", honest, with_=held, epochs="first.epochs")
        case(f"contradicts {held}", 1, f"conflict with {held}", rolled, with_=held)
        case(f"loses {held}", 3, "warning: lost", restored, with_=held, genesis=genesis)
    case("proof before a padded fork", 1, "conflict with", "padded.extract", with_="event.proof")
    case("receipt past the end", 3, "share no record", short, with_=receipt)
    case("proof against a fork", 1, "conflict with", "event.proof", with_=rolled)
    case("file of a newer chain", 3, "of another chain", honest, with_=restored)
    forged = save("unsigned.receipt", Path(receipt).read_bytes()[:-99] + bytes(99))
    case("forged earlier file", 1, forged, honest, with_=forged)


def clocks(chain: Chain, steady: Seen) -> None:
    """Whatever an observer saw appear in the period counts, whatever its date."""
    honest, quiet, polls = "honest.extract", Fork(chain).add(1), range(2, 63, 5)

    def watch(*stages: tuple[float, Fork]) -> Seen:
        return [(t, [fork for since, fork in stages if since <= t][-1].newest()) for t in polls]

    behind = quiet.add(2, event("export"))
    closed = behind.add(50, event("logout")).add(61)
    file = save("clock-behind.extract", closed.file(first=2))
    ending = (50, closed.without_last()), (61, closed)
    both("clock behind", "late", file, watch((0, quiet), (40, behind), *ending))
    both("clock behind between polls", "late", file, watch((0, quiet), *ending))
    both("lag at the start", "witnessed", file, watch((0, quiet), (20, behind), *ending))
    other = Fork(chain).add(0.5, event("hidden"))
    both("backdated fork", "late", file, watch((0, behind), (35, other), (40, behind), *ending))
    ahead = quiet.add(61, event("export"))
    both(
        "clock ahead",
        "unwitnessed",
        save("ahead.extract", ahead.file()),
        watch((0, quiet), (55, ahead)),
    )

    # Observers anchor no empty record, so an extract reaches back to the last one with a payload.
    idle = quiet.idle(2).idle(3).add(61)
    seen = watch((0, quiet), (61, idle))
    for first, verdict in enumerate(("witnessed", "witnessed", "unwitnessed"), 1):
        both(
            f"from record {first}", verdict, save(f"{first}.extract", idle.file(first=first)), seen
        )

    busy = Fork(chain)
    for minute in range(1, 64):
        busy = busy.add(minute)
    slow = [(t - 1.5 * (t < 50), head) for t, head in busy.seen(*polls)]
    both("slow observer", "witnessed", save("busy.extract", busy.file()), slow)
    for name, clock in ("ahead", 525_600), ("behind", -525_600):
        both(
            f"one poll {name}", "witnessed", honest, [steady[0], (clock, steady[0][1]), *steady[1:]]
        )
    minutes = (minute for n in range(2, 12) for minute in (n * n / 2, n * n / 2 + 0.5))
    patchy = save("patchy.anchors", monitored(busy.seen(*minutes)))
    case("many gaps", 3, "unwitnessed: 2 more", "busy.extract", anchors=patchy, max_delay="1m")


def scopes(true: Fork, steady: Seen) -> None:
    honest, look_alike = "honest.extract", save("look-alike.extract", true.file(topic="\u0430udit"))
    case("look-alike", 3, '(spelled "\\u{430}udit")', look_alike)
    case("other topic", 1, "its topic is", look_alike, topic="audit")
    period = {"since": "2026-03-01T00:10:00Z", "until": "2026-03-01T01:00:00Z"}
    case(
        "expected scope",
        0,
        "if you kept",
        honest,
        anchors="honest.anchors",
        topic="audit",
        **period,
    )
    case("other start", 1, "its period starts at", honest, since="2026-03-01")
    case("other end", 1, "should end at", honest, until="2026-03-02")
    case("no end", 1, "is open-ended", "open.extract", until=period["until"])
    case("parting", 1, "parted between", "rolled-back.extract", anchors="honest.anchors")

    old, new = ONE, Signer(ONE.name, 6)
    early = [(-6, steady[0][1])] * 2 + steady
    before, after = (witnessed(early, key, start=1).splitlines(True) for key in (old, new))
    file = policy("new key", "group g any w0 w1\nquorum g", old, new)
    logged(
        "new key", 3, "verdict: witnessed", honest, "".join(before[:12] + after[12:]), policy=file
    )
    logged("truncated", 1, "cut short", honest, witnessed(steady, ONE)[:-200])


def logs(steady: Seen) -> None:
    honest, text, removed = "honest.extract", witnessed(steady, ONE), "was removed"
    lines, own = text.splitlines(keepends=True), monitored(steady).splitlines(keepends=True)
    logged("removed anchor", 1, removed, honest, "".join(lines[:8] + lines[10:]))
    for name, code, phrase, content in [
        ("removed line", 1, removed, "".join(own[:4] + own[5:])),
        ("torn line", 0, "verdict: witnessed", "".join(own) + "7 17"),
        ("utf-16", 0, "verdict: witnessed", "".join(own).replace("\n", "\r\n").encode("utf-16")),
        ("no anchors", 3, "verdict: unwitnessed", own[0]),
        ("no policy", 1, "need a policy", text),
    ]:
        case(name, code, phrase, honest, anchors=save(f"{name}.anchors", content))
    second = witnessed(steady, ONE, log=Signer("ledger.example/second", 1, ORIGIN))
    logged("second origin", 1, "its origin is", honest, second)
    logged("renamed origin", 1, removed, honest, second.replace("/second", "/audit"))
    other = witnessed(steady, ONE, log=Signer(ORIGIN, 1, "other"))
    logged("other log key", 1, "did not sign", honest, other)
    logged("unknown witness", 3, "verdict: unwitnessed", honest, witnessed(steady, TWO))
    ranged = witnessed([(-6, steady[0][1])] * 6 + steady, ONE, start=5)
    logged("range", 0, "not post-quantum", honest, ranged)
    logged("wrong range", 1, "line 2", honest, ranged.replace("audit 5", "audit 4"))
    logged("hidden start", 3, "verdict: unwitnessed", honest, witnessed(steady, ONE, start=1))
    logged("monitor for a policy", 1, "needs witnessed anchors", honest, "".join(own))
    case("policy alone", 1, "needs witnessed anchors", honest, policy="one.policy")
    anchors = save("two.anchors", witnessed(steady, ONE, QUANTUM))
    for name, code, phrase, quorum in [
        ("post-quantum", 0, "of witnesses;", "quorum w2"),
        ("majority", 0, "not post-quantum", "group g 2 w0 w1 w2\nquorum g"),
        ("all", 3, "verdict: unwitnessed", "group g all w0 w1 w2\nquorum g"),
        ("any", 3, "disjoint quorums", "group g any w0 w1\nquorum g"),
        ("nested", 0, "verdict: witnessed", "group g any w0 w1\ngroup h all g w2\nquorum h"),
        ("none", 1, "no earlier witness", "quorum none"),
        ("zero", 1, "out of range", "group g 0 w0\nquorum g"),
        ("member twice", 1, "listed twice", "group g 2 w0 w0\nquorum g"),
        ("key twice", 1, "there twice", f"witness x {Signer('x', 1, ONE.name).text}"),
        ("two logs", 1, "second log", f"log {Signer('x', 1).text}\nquorum w0"),
    ]:
        file = policy(name, quorum, ONE, TWO, QUANTUM)
        case(f"policy: {name}", code, phrase, honest, anchors=anchors, policy=file)
    changed = witnessed(steady[:1], QUANTUM).replace(f" {at(1)} ", f" {at(0)} ")
    logged("changed leaf", 1, removed, honest, changed, policy="post-quantum.policy")


def dates(base: Fork) -> None:
    start, outside = Fork(base.chain), "dated outside its epoch"
    old = start.add(1).add(2).add(3).add(20).rotate()
    timed = save("timed.epochs", b"creto epochs\1" + old.steps[1] + vector([old.header()]))
    retired = save("retired.extract", start.add(1).add(61).file(30))
    case("retired key", 1, outside, retired, epochs=timed, pin=base.chain.pin(1, [0, 1]))
    case("retired key's proof", 1, outside, "event.proof", epochs=timed)
    plain = save("plain.epochs", old.steps[1])
    case("retired key without times", 3, "dates are unchecked", retired, epochs=plain)
    forged = b"creto epochs\1" + old.steps[1] + vector([start.add(99, skip=3).header()])
    undated = "lacks the time at which epoch 0 ended"
    case("forged time", 3, undated, retired, epochs=save("forged.epochs", forged))
    lost = save("lost.epochs", b"creto epochs\1" + old.steps[1] + vector([]))
    case("lost time", 3, undated, save("rotation.extract", old.add(61).file()), epochs=lost)
    rewritten = start.add(1).add(2).add(4).add(20).rotate(old).add(61)
    for name, code, phrase, file in [
        ("rotation", 0, "topic is empty", old.add(61).file()),
        ("closed epoch", 0, "closed epoch 0", start.add(1).add(2).add(3).file(2, 3)),
        ("before its epoch", 1, outside, old.add(5).add(61).file(first=5)),
        ("epoch rewritten", 1, "two different histories", rewritten.file()),
    ]:
        case(name, code, phrase, save(f"{name}.extract", file), epochs=timed)
    for name, code, phrase, file in [
        ("time goes back", 1, "time goes back", base.add(5, b"hidden").add(61).file()),
        ("skipped sequence", 1, "next one is missing", base.add(61, skip=1).file()),
        ("late first sequence", 1, "do not reach back", start.add(61, skip=1).file()),
        ("before the chain", 3, "before the chain began", base.file(-50, -10)),
        ("future", 3, "in the future", base.add(1e8).file()),
    ]:
        case(name, code, phrase, save(f"{name}.extract", file), epochs="first.epochs")


def main() -> None:
    chain = Chain(name="payments", created_ms=at(0))
    save("chain.genesis", chain.genesis)
    save("first.epochs", b"creto epochs\1" + vector([]) * 2)
    policy("one", "quorum w0", ONE)
    base = Fork(chain).add(1).add(15, event("login"), event("deploy", "ci"))
    exported = base.add(30, event("export"))
    true = exported.add(45, event("logout")).add(61)
    case("alone", 3, "nobody outside", save("honest.extract", true.file()), unanchored=False)
    dated = {"file": "honest.extract", "epochs": "first.epochs"}
    case("dated", 3, "Do not rely on this file alone", unanchored=False, **dated)
    case("accepted", 0, "as far as you trust its owner", **dated)
    head = true.head(61)
    certificate = b"\1" + vector([]) + b"\1" + chain.checkpoint(0, head[1], head[2], [0])
    record = save("head.record", b"creto record\1" + true.header() + certificate + vector([]))
    save("head.txt", run({"file": record, "genesis": "chain.genesis"})[1])
    proof = save("event.proof", exported.proof())
    save("event.envelope", event("export"))
    case("event", 0, "given event", proof, data=save("event.txt", "export"), epochs="first.epochs")
    case("other event", 1, "not that of payload", proof, data=save("other.txt", "login"))
    save("swapped.envelope", event("login"))
    swapped = save("swapped.proof", exported.proof())
    case("other envelope", 1, "not that of payload", swapped, data="other.txt")
    steady = true.seen(*range(2, 63, 10))
    histories(base, true, steady)
    clocks(chain, steady)
    scopes(true, steady)
    logs(steady)
    dates(base)

    cells = ["=1+1", "a; -- b", "192.0.2.7", "TRUE", 'say "a"\n "@b', "x" * 31_999 + "\U0001f600=1"]
    part = b'{"specversion":"1.0","type":"ai.creto.entry.part.v1","id":"a.0","data_base64":"YQ=="}'
    table = base.add(20, *map(event, cells), b"\xff", part).add(61)
    case("cells", 3, "holds 9 entries", save("cells.extract", table.file()))
    for form in ("csv", "csv-excel", "csv-exact"):
        given = {"file": "cells.extract", "genesis": "chain.genesis"}
        run(given, f"--entries=cells.{form}", f"--format={form}")
    lines = [f"{json.dumps(name)}: {json.dumps(value)}" for name, value in index.items()]
    save("index.json", "{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    shutil.rmtree(AUDITS, ignore_errors=True)
    AUDITS.mkdir()
    with contextlib.chdir(AUDITS):
        main()
