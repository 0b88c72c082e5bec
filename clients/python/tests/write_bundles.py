"""Writes `clients/vectors/bundles`: `PYTHONPATH=src python tests/write_bundles.py`.

A case is an auditor's directory, a bundle of the same name, and the result of `audit check`.
Then run `write_erased.py` and `write_orders.py`, which add their cases and the reports.
"""

import contextlib
import io
import json
import shutil
import tempfile
import zlib
from base64 import b64encode
from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path
from typing import Any
from zipfile import ZIP_BZIP2, ZIP_STORED

from builder import Chain
from cretoai.__main__ import main as command
from forger import LOG, ORIGIN, Fork, Signer, at, bundle, monitored, witnessed
from write_audits import ONE, TWO, event, refusal
from write_extracts import envelope

BUNDLES = Path(__file__).parents[2] / "vectors" / "bundles"
SETTINGS = {"version": 1, "topics": ["audit"], "sinceMs": at(10), "untilMs": at(60)}
POLICY = f"log {LOG.text}\nwitness a {ONE.text}\nwitness b {TWO.text}\ngroup g all a b\nquorum g\n"
REPORTED = ["population", "two-topics", "open-period", "idle-copy", "origin-added", "restore"]
REPORTED += ["test-event-late", "conflict-in-one", "kept-conflict", "look-alike", "erased"]
REPORTED += ["erased-beside-its-order", "erased-in-the-period", "digests-only", "no-orders"]
REPORTED += ["imported"]
index: dict[str, object] = {}


def run(name: str, *more: str) -> tuple[int, str]:
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(out):
        return command(["audit", "check", name, f"{name}.zip", *more]), out.getvalue()


def expected_reports() -> dict[str, object]:
    """The evidence reports of `REPORTED`, without their program and date."""
    reports = {}
    for name in REPORTED:
        with tempfile.TemporaryDirectory() as directory:
            run(name, f"--report={directory}/out", "--sample=5", "--seed=2026")
            report = json.loads(Path(directory, "out/report.json").read_text())
            page = Path(directory, "out/report.html").read_text()
        page = page.replace(report.pop("program"), "").replace(report.pop("checkedAt"), "")
        reports[name] = {"json": report, "htmlSha256": sha256(page.encode()).hexdigest()}
    return reports


def write_case(
    name: str,
    code: int,
    phrase: str,
    own: Mapping[str, str],
    members: Mapping[str, bytes] | bytes,
    chain: Chain,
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
    index[name] = {"code": code, **result(name, code, phrase)}


def result(name: str, code: int, phrase: str) -> dict[str, object]:
    text = run(name)[1]
    if code == 1:
        return refusal(text, phrase)
    return {"says": text.splitlines(), "json": json.loads(run(name, "-ojson")[1])}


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
        chain: Chain = chain,
        **settings: object,
    ) -> None:
        write_case(name, code, phrase, own, members, chain, **settings)

    good, whole = "audit: witnessed", {"a.anchors": monitored(steady)}
    early, later = {"a.anchors": monitored(steady[:6])}, {"b.anchors": monitored(steady[6:])}
    case("monitors-in-turn", 0, good, early | later)
    case("partial-second-monitor", 0, good, whole | later)
    case("partial-monitor", 3, "coverage: 34.00% of the time, and 1 of 3", early)
    after = {"a.anchors": monitored(true.seen(62))}
    case("monitor-after-the-period", 3, "after the period;", after, maxDelayMs=3_600_000)
    case("no-anchors", 3, "audit: unanchored", {})
    fork = monitored(base.add(31, event("hidden")).seen(32))
    case("conflict-in-one", 1, "conflict with b.anchors", whole | {"b.anchors": fork})
    kept = {"b.anchors.conflict/served.record": "x", "notes.txt": "x"}
    case("kept-conflict", 1, "kept the proofs", whole | kept)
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
    case("policy-without-anchors", 3, unspanned, policy | whole)
    forked = [*steady[:6], *base.add(31, event("hidden")).seen(32), *steady[7:]]
    case("log-in-conflict", 1, "conflict with", policy | whole, logged(witnessed(forked, ONE, TWO)))
    case("log-cut", 3, unspanned, policy | whole, logged(witnessed(forked[:6], ONE, TWO)))
    tail = witnessed(forked, ONE, TWO, start=7)
    case("log-starts-late", 3, unspanned, policy | whole, logged(tail))

    def spliced(before: str, after: str, lines: int) -> dict[str, bytes]:
        """The `lines` that `before` has for six leaves, and `after` from the seventh on."""
        head, rest = before.splitlines(True), after.splitlines(True)
        leaves = [nth for nth, line in enumerate(rest) if nth > 1 and not line.startswith("—")]
        return logged("".join(head[: 2 + lines] + rest[leaves[6] :]))

    minority = spliced(log, witnessed(steady, ONE), 18)
    case("log-closed-by-a-minority", 3, unspanned, policy | whole, minority)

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
    added["origins"][0]["addedMs"] = at(33)
    old = "".join(witnessed(steady[:7], ONE, TWO).splitlines(True)[:-1])
    new = witnessed(steady[7:], ONE, TWO, log=new_log)
    both = logged(new + witnessed(steady[:7], ONE, TWO))
    case("origin-added", 3, "coverage: 60.00% of the time", policy, both, **added)
    case("origin-not-added", 3, "which is not trusted", policy, both)
    around = {"a.anchors": monitored(steady[:8])}
    case("origin-and-monitor", 3, unspanned, policy | around, logged(new + old), **added)
    case("old-origin-unsigned", 1, "did not sign", policy, logged(new + old))
    case("new-origin-unsigned", 1, "did not sign", policy, logged(new.rsplit("—", 1)[0]), **added)
    # Each log has all cosignatures, but counts only in its own time.
    complete = witnessed(steady, ONE, TWO, log=new_log)
    case("origins-overlap", 0, good, policy, logged(complete + log), **added)
    case("origin-before-its-time", 3, "coverage: 50.00%", policy, logged(complete), **added)
    case("origin-after-its-time", 3, "coverage: 50.00%", policy, logged(log), **added)
    # The owner has had both logs cosigned, and chooses one after the period.
    claim = {"key": new_log.text, "sinceMs": at(1)}
    chosen = [claim | {"addedMs": at(90)}]
    case("origin-added-afterwards", 3, "coverage: 0.00%", policy, logged(complete), origins=chosen)
    case("origin-undated", 3, "does not say when", policy, logged(complete), origins=[claim])
    other_history = witnessed(forked[6:], ONE, TWO, log=new_log)
    case("origin-in-conflict", 1, "conflict with", policy, logged(other_history + log), **added)
    case("origin-twice-in-a-file", 1, "is damaged", policy, logged(log + log))
    earlier = [*added["origins"], {"key": Signer(f"{ORIGIN}/3", 1).text, "sinceMs": at(20)}]
    case("origins-out-of-order", 1, "must start later", policy, both, origins=earlier)

    case("look-alike", 1, "has no extract of topic", whole, topics=["\u0430udit"])
    case("other-period", 1, "its period starts at", whole, {"1.extract": true.file(20)})
    case("open-period", 0, "no period; the owner chose", whole, sinceMs=None, untilMs=None)
    case("open-start", 0, "no start; the owner chose 2026-03-01T00:10:00", whole, sinceMs=None)
    case("open-end", 0, "no end; the owner chose 2026-03-01T01:00:00", whole, untilMs=None)
    case("open-ended", 1, "open-ended", whole, {"1.extract": true.file(10, None)}, untilMs=None)
    case("two-extracts", 1, "second extract", whole, honest | {"2.extract": true.file(20)})
    case("later-version", 1, "later version", whole, version=2)
    case("not-a-zip", 1, "this is an extract", whole, true.file())
    case("text-file", 1, "not a ZIP file", whole, b"The bundle is attached.\n")
    case("cut-short", 1, "cut short", whole, bundle(honest)[:-30])
    repacked = {"march/1.extract": true.file(), "__MACOSX/march/._1.extract": b"x", "a.txt": b""}
    case("repacked", 0, 'ignored: the bundle\'s "a.txt"', whole, bundle(repacked, ZIP_STORED))
    case("bzip2", 1, "compress", whole, bundle(honest, ZIP_BZIP2))
    packed, stored = bundle(honest), bundle(honest, ZIP_STORED)
    twice = bundle(honest | {"2.extract": true.file()}).replace(b"2.extract", b"1.extract")
    case("name-twice", 1, "two files of one name", whole, twice)
    case("joined-archives", 1, "several ZIP files", whole, stored + packed)
    commented = stored[:-2] + len(packed).to_bytes(2, "little") + packed
    case("archive-in-the-comment", 1, "several ZIP files", whole, commented)
    case("leading-bytes", 1, "other data before", whole, b"mail\n" + packed)
    checksum = zlib.crc32(honest["1.extract"]).to_bytes(4, "little")
    case("wrong-checksum", 1, "1.extract", whole, packed.replace(checksum, bytes(4)))
    case("zipped-twice", 1, "unpack it once", whole, {"audit.zip": packed})
    strays = whole | {"test-events.jsonl.txt": "x", "b/b.anchors": fork, "a.anchors.lock": "x"}
    strays["test-events.jsonl"] = '{"topic": "Audit", "text": "probe-7f3a", "timeMs": 1}'
    extra = bundle(honest | {"2.extract": true.file(topic="other"), "Pr\u00fcfung.csv": b"x"})
    case("ignored-files", 0, 'ignored: the directory\'s "b"', strays, extra + bytes(512))
    case("blank-lines", 1, "blank or short lines", policy, logged(log + "\n" * 1000))
    case("oversized-anchors", 1, "the period allows", policy, logged(log + " " * (18 << 20)))

    # In the period's first minutes, a record appears that is dated a day earlier.
    quiet = Fork(Chain(name="payments", created_ms=at(-3000))).add(-2000)
    moved = quiet.add(-1430, event("hidden")).add(61)
    own = {"a.anchors": monitored(quiet.seen(7, 12) + moved.seen(*range(17, 63, 5)))}
    case("backdated-at-the-start", 3, "audit: late", own, {"1.extract": moved.file()}, quiet.chain)
    zero = Fork(chain).add(-at(0) / 60_000, event("hidden"))
    case("dated-zero", 3, "audit: late", whole | {"b.anchors": monitored([(33, zero.newest())])})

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
    case("test-event-at-the-end", 0, "may be stored after", probe("probe-0000", 59))
    case("test-event-outside", 0, "outside the period", probe("probe-0000", 5))
    case("test-event-late", 3, "stored 31 min later, which exceeds", probe("logout", 14))
    case("test-event-early", 3, "stored 25 min earlier, which exceeds", probe("probe-7f3a", 40))
    # This text is in the entries of the minutes 15 and 45.
    case("test-event-repeated", 3, "stored 20 min later", probe("log", 25), maxDelayMs=540_000)
    case("test-event-noted-after", 0, "stored 10 min earlier\n", probe("log", 25))
    wide = "Z\u00fcrich-0008".encode("utf-16-le")
    spellings = {
        "REF/77/0001": rb'{"ref":"REF\/77\/0001"}',
        "Gr\u00f6\u00dfe-0002": rb'{"ref":"Gr\u00f6\u00DFe-0002"}',
        "A&B+\U0001f600-0003": rb'{"ref":"A\u0026B\u002B\ud83d\ude00-0003"}',
        "HQ\\nina-0004": rb'{"log":"{\"user\":\"HQ\\\\nina-0004\"}"}',
        "Ticket 0005": b"\x1b[1mTICKET\x1b[0m 0005",
        "subject-0006": envelope(b"", '"subject":"subject-0006"', '"hmacsha256":"ab"'),
        "label-0007": envelope(b"x", r'"attributes":"{\"a\":\"label-0007\"}"', '"data":"x"'),
        "Z\u00fcrich-0008": envelope(
            wide, f'"data_base64":"{b64encode(wide).decode()}"', kind="text/plain; charset=utf-16le"
        ),
        "Caf\u00e9-0009": b"Caf\xe9-0009",
    }
    spelt = base.add(30, *spellings.values()).add(61)
    noted = (json.dumps({"topic": "audit", "text": text, "timeMs": at(29)}) for text in spellings)
    own = {"a.anchors": monitored(spelt.seen(*range(2, 63, 5)))}
    own["test-events.jsonl"] = "\n".join(noted)
    case("test-events-encoded", 0, "found: 9 of 9", own, {"1.extract": spelt.file()})
    for name, code, phrase, payload in [
        ("longest", 0, "found: 1 of 1", b"probe-0000".ljust(64 << 10)),
        ("too-long", 3, "was not searched", b"probe-0000".ljust((64 << 10) + 1)),
        ("in-parts", 3, "was not searched", envelope(bytes(200_000), f'"parts":"{"0" * 64}"')),
    ]:
        long = base.add(30, payload).add(61)
        own = probe("probe-0000", 29) | {"a.anchors": monitored(long.seen(*range(2, 63, 5)))}
        case(f"test-event-{name}", code, phrase, own, {"1.extract": long.file()})

    # Two months, more senders than a page lists, and events in parts: whole, cut and stray.
    head = b'{"specversion":"1.0","type":"ai.creto.entry.part.v1"'
    parts = [b'%b,"id":"a-%d.0","data_base64":"YQ=="}' % (head, nth) for nth in range(3)]
    large = [envelope(b"a", f'"parts":"{quiet.id(("audit", part, 0)).hex()}"') for part in parts]
    login = '{"user":"u%d","action":"login","status":"ok","target":"crm","ip":"192.0.2.1"}'
    logins = [event(login % nth, f"<app-{nth % 14}>") for nth in range(30)]
    mixed = quiet.add(-21, parts[0]).add(-5, large[0], *logins[:9], b"=1+1")
    mixed = mixed.add(30, *parts[1:], large[1], *logins[9:]).add(61)
    own = {"a.anchors": monitored(mixed.seen(*range(-23, 63, 5)))}
    members = {"1.extract": mixed.file(-20)}
    case("population", 0, "33 entries (1 incomplete)", own, members, quiet.chain, sinceMs=at(-20))

    # Six file entries, of which one is not UTF-8, and ten events, of which three resemble one.
    described = '{"action":"creto.import","events":1,"file":"%d.log"}'
    latin = b'{"action":"creto.import","file":"\xe9.log"}'
    files = [event(described % nth) for nth in range(5)]
    files.append(envelope(latin, f'"data_base64":"{b64encode(latin).decode()}"'))
    similar = [event('{"action":"creto.imported"}'), event(f'{{"request":{described % 6}}}')]
    imported = base.add(30, *logins[:6], *files, *similar, (described % 7).encode()).add(61)
    own = {"a.anchors": monitored(imported.seen(*range(2, 63, 5)))}
    case("imported", 0, "events: 10; file entries: 6,", own, {"1.extract": imported.file()})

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
