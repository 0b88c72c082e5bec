"""Writes `clients/vectors/bundles`: `PYTHONPATH=src python tests/write_bundles.py`.

A case is an auditor's directory, a bundle of the same name, and the result of `audit check`.
"""

import contextlib
import io
import json
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from zipfile import ZIP_BZIP2, ZIP_STORED

from builder import Chain
from cretoai.__main__ import main as command
from forger import LOG, ORIGIN, Fork, Signer, at, bundle, monitored, witnessed
from write_audits import ONE, TWO, event
from write_extracts import envelope

BUNDLES = Path(__file__).parents[2] / "vectors" / "bundles"
SETTINGS = {"version": 1, "topics": ["audit"], "sinceMs": at(10), "untilMs": at(60)}
POLICY = f"log {LOG.text}\nwitness a {ONE.text}\nwitness b {TWO.text}\ngroup g all a b\nquorum g\n"
index: dict[str, object] = {}


def run(name: str, *more: str) -> tuple[int, str]:
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(out):
        return command(["audit", "check", name, f"{name}.zip", *more]), out.getvalue()


def main() -> None:
    chain = Chain(name="payments", created_ms=at(0))
    base = Fork(chain).add(1).add(15, event("login probe-7f3a"))
    true = base.add(30, event("export")).add(45, event("logout")).add(61)
    steady, honest = true.seen(*range(2, 63, 5)), {"1.extract": true.file()}

    def case(
        name: str,
        code: int,
        phrase: str,
        own: Mapping[str, str],
        members: Mapping[str, bytes] | bytes = honest,
        **settings: object,
    ) -> None:
        text = json.dumps(SETTINGS | {"maxDelayMs": 900_000} | settings)
        for file, content in {"audit.json": text, **own}.items():
            Path(name, file).parent.mkdir(parents=True, exist_ok=True)
            Path(name, file).write_text(content)
        Path(name, "genesis").write_bytes(chain.genesis)
        Path(f"{name}.zip").write_bytes(members if isinstance(members, bytes) else bundle(members))
        found, text = run(name)
        assert (found, phrase in text) == (code, True), f"{name}: {found} {text}"
        index[name] = {"code": code, "refuses": phrase}
        if code != 1:
            result = {"says": text.splitlines(), "json": json.loads(run(name, "-ojson")[1])}
            index[name] = {"code": code, **result}

    good, whole = "audit: witnessed", {"a.anchors": monitored(steady)}
    early, later = {"a.anchors": monitored(steady[:6])}, {"b.anchors": monitored(steady[6:])}
    case("monitors-in-turn", 0, good, early | later)
    case("partial-second-monitor", 0, good, whole | later)
    case("partial-monitor", 3, "coverage: 34.00% of the time, and 1 of 3", early)
    case("no-anchors", 3, "audit: unanchored", {})
    fork = monitored(base.add(31, event("hidden")).seen(32))
    case("conflict-in-one", 1, "conflict with b.anchors", whole | {"b.anchors": fork})
    case("kept-conflict", 1, "kept the proofs", whole | {"b.anchors.conflict/served.record": "x"})
    backdated = Fork(chain).add(0.5).add(0.6, event("hidden"))
    shown = {"b.anchors": monitored([*steady[:5], (32, backdated.newest())])}
    case("backdated-fork-in-one", 3, "audit: late", whole | shown)
    shown = {"b.anchors": monitored([*steady[:5], (32, true.add(70).newest())])}
    case("postdated-fork-in-one", 3, "audit: unwitnessed", whole | shown)

    def logged(text: str) -> dict[str, bytes]:
        return honest | {"witnessed.anchors": text.encode()}

    policy, log = {"policy": POLICY}, witnessed(steady, ONE, TWO)
    case("witnesses", 0, good, policy, logged(log))
    outage = witnessed(steady[:2] + steady[6:], ONE, TWO)
    case("witness-outage", 3, "audit: unwitnessed", policy, logged(outage))
    case("monitor-fills-outage", 0, good, policy | early, logged(outage))
    case("no-quorum", 3, "audit: unwitnessed", policy | early, logged(witnessed(steady, ONE)))
    case("unsigned-anchors", 1, "are unsigned", policy, logged(monitored(steady)))
    case("anchors-without-policy", 3, "are ignored", {}, logged(monitored(steady)))
    unspanned = "warning: the witnessed anchors are absent or do not span the period"
    case("policy-without-anchors", 0, unspanned, policy | whole)
    forked = [*steady[:6], *base.add(31, event("hidden")).seen(32), *steady[7:]]
    case("log-in-conflict", 1, "conflict with", policy | whole, logged(witnessed(forked, ONE, TWO)))
    case("log-cut", 0, unspanned, policy | whole, logged(witnessed(forked[:6], ONE, TWO)))
    tail = witnessed(forked, ONE, TWO, start=7)
    case("log-starts-late", 0, unspanned, policy | whole, logged(tail))

    def spliced(before: str, after: str, lines: int) -> dict[str, bytes]:
        """The `lines` that `before` has for six leaves, and `after` from the seventh on."""
        head, rest = before.splitlines(True), after.splitlines(True)
        leaves = [nth for nth, line in enumerate(rest) if nth > 1 and not line.startswith("—")]
        return logged("".join(head[: 2 + lines] + rest[leaves[6] :]))

    minority = spliced(log, witnessed(steady, ONE), 18)
    case("log-closed-by-a-minority", 0, unspanned, policy | whole, minority)

    # The backdated head is the first thing that the second observer sees.
    handover = [*steady[:6], (28, backdated.newest()), *steady[6:]]
    case("backdated-at-handover", 3, "audit: late", early | {"b.anchors": monitored(handover[6:])})
    case("backdated-in-one-file", 3, "audit: late", {"a.anchors": monitored(handover)})
    either = {"policy": POLICY.replace("g all", "g any")}
    rotation = spliced(witnessed(handover, ONE), witnessed(handover, TWO), 12)
    case("backdated-at-key-rotation", 3, "audit: late", either, rotation)
    # The witnesses first cosign in the period, and their log has an older head than the extract.
    older = [*Fork(chain).add(0.5).seen(0.7), *steady]
    joined = spliced(witnessed(older), witnessed(older, ONE, TWO), 6)
    case("witnesses-join-late", 0, good, policy | early, joined)
    second = witnessed(steady, ONE, TWO, log=Signer("ledger.example/second", 1, ORIGIN))
    case("new-origin", 1, "its origin is", policy, logged(second))

    # The first log's key is lost after minute 32, and the second log counts from minute 35.
    new_log = Signer(f"{ORIGIN}/2", 1)
    added: dict[str, Any] = {"origins": [{"key": new_log.text, "sinceMs": at(35)}]}
    old = "".join(witnessed(steady[:7], ONE, TWO).splitlines(True)[:-1])
    new = witnessed(steady[7:], ONE, TWO, log=new_log)
    both = logged(new + witnessed(steady[:7], ONE, TWO))
    case("origin-added", 3, "coverage: 60.00% of the time", policy, both, **added)
    case("origin-not-added", 3, "which is not trusted", policy, both)
    around = {"a.anchors": monitored(steady[:8])}
    case("origin-and-monitor", 0, unspanned, policy | around, logged(new + old), **added)
    case("old-origin-unsigned", 1, "did not sign", policy, logged(new + old))
    case("new-origin-unsigned", 1, "did not sign", policy, logged(new.rsplit("—", 1)[0]), **added)
    # Each log has all cosignatures, but counts only in its own time.
    complete = witnessed(steady, ONE, TWO, log=new_log)
    case("origins-overlap", 0, good, policy, logged(complete + log), **added)
    case("origin-before-its-time", 3, "coverage: 50.00%", policy, logged(complete), **added)
    case("origin-after-its-time", 3, "coverage: 50.00%", policy, logged(log), **added)
    other_history = witnessed(forked[6:], ONE, TWO, log=new_log)
    case("origin-in-conflict", 1, "conflict with", policy, logged(other_history + log), **added)
    case("origin-twice-in-a-file", 1, "is damaged", policy, logged(log + log))
    earlier = [*added["origins"], {"key": Signer(f"{ORIGIN}/3", 1).text, "sinceMs": at(20)}]
    case("origins-out-of-order", 1, "must start later", policy, both, origins=earlier)

    case("look-alike", 1, "has no extract of topic", whole, topics=["\u0430udit"])
    case("other-period", 1, "its period starts at", whole, {"1.extract": true.file(20)})
    case("open-period", 0, "leaves the period open", whole, sinceMs=None, untilMs=None)
    case("open-ended", 1, "open-ended", whole, {"1.extract": true.file(10, None)}, untilMs=None)
    case("two-extracts", 1, "second extract", whole, honest | {"2.extract": true.file(20)})
    case("later-version", 1, "later version", whole, version=2)
    case("not-a-zip", 1, "not a ZIP file", whole, true.file())
    case("cut-short", 1, "cut short", whole, bundle(honest)[:-30])
    repacked = {"march/1.extract": true.file(), "__MACOSX/march/._1.extract": b"x", "a.txt": b""}
    case("repacked", 0, good, whole, bundle(repacked, ZIP_STORED))
    case("bzip2", 1, "compress", whole, bundle(honest, ZIP_BZIP2))

    digests = base.add(30, envelope(b"", '"hmacsha256":"ab"')).add(61)
    own = {"a.anchors": monitored(digests.seen(*range(2, 63, 5)))}
    case("digests-only", 0, "of 1 entry is withheld", own, {"1.extract": digests.file()})

    busy = base.add(20).add(30, event("export")).add(45, event("logout")).add(61)
    own = {"a.anchors": monitored(busy.seen(*range(2, 63, 5)))}
    members = {"1.extract": busy.file(), "2.extract": busy.file(topic="other")}
    case("two-topics", 0, good, own, members, topics=["audit", "other"])
    members["2.extract"] = busy.file(20, topic="other")
    case("two-periods", 1, "starts at", own, members, topics=["audit", "other"], sinceMs=None)

    def probe(text: str, minute: int) -> dict[str, str]:
        line = json.dumps({"topic": "audit", "text": text, "timeMs": at(minute)})
        return whole | {"test-events.jsonl": f"{line}\n"}

    case("test-event", 0, "test events found: 1 of 1", probe("probe-7f3a", 14))
    case("idle-copy", 3, "audit: missing", probe("probe-0000", 14))
    case("test-event-at-the-end", 0, good, probe("probe-0000", 59))

    new = base.restore(40).add(41).add(61)
    own = {"a.anchors": monitored(steady[:8] + new.seen(42, 52, 62))}
    members = {"1.extract": new.file(), "1.genesis": new.chain.genesis}
    case("restore", 3, "a restore discarded: 1", own, members)
    other = Fork(Chain(name="payments", created_ms=at(-1))).add(1).add(61)
    members = {"1.extract": other.file(), "1.genesis": other.chain.genesis}
    case("other-chain", 1, "does not continue", {}, members)
    lines = [f"{json.dumps(name)}: {json.dumps(value)}" for name, value in index.items()]
    Path("index.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    shutil.rmtree(BUNDLES, ignore_errors=True)
    BUNDLES.mkdir()
    with contextlib.chdir(BUNDLES):
        main()
