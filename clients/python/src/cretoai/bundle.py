"""Checks an owner's bundle against an auditor's directory, as `cretoai audit check` does."""

import json
import os
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from pathlib import Path, PurePosixPath
from typing import BinaryIO, NoReturn, cast
from zipfile import ZIP_DEFLATED, ZIP_STORED, BadZipFile, ZipFile

from ._bounded import MAX_TEXT_FILE, read_bounded
from ._order_proofs import TOPIC, OrderCheck, ProvedOrders
from ._report import describe, headline, lacks_orders
from ._zip import name_of, open_zip
from .anchors import Anchors, read_ranges
from .audit import Audit, Expected, judge
from .coverage import is_spanned
from .encoding import InvalidReceipt, own_file, quoted, refuse
from .entries import Entry
from .erased import check_erased
from .extract import MAX_RECEIPT, Frames
from .genesis import Genesis
from .history import Conflict
from .policy import FOREVER, Key, Policy, text_of
from .receipt import date, decode, genesis_of
from .scan import Scan

OWN_FILES = ("audit.json", "requirements.json", "genesis", "policy", "test-events.jsonl")
MAX_GENESIS = 1 << 20
VERDICTS = (
    *("missing", "unproved", "lost", "late", "unwitnessed", "unanchored"),
    *("withheld", "erased", "witnessed"),
)
UNSHOWN_ORDERS = (
    "the bundle does not show the orders that its erased rows cite, so anybody may have removed "
    "their content; ask for a new bundle"
)
UNAGREED_DIGESTS = (
    "the directory does not say which topics may hold only digests, so the verdict ignores them; "
    "`cretoai audit upgrade` changes that"
)
UNSPANNED = (
    "the witnessed anchors are absent or do not span the period, so a conflict that only "
    "witnesses saw may be hidden"
)


@dataclass(frozen=True, slots=True)
class BundleAudit:
    """The audits of a directory's topics, in its order."""

    audits: list[Audit]
    notes: list[str]

    @property
    def verdict(self) -> str:
        """The gravest verdict."""
        return min((audit.verdict for audit in self.audits), key=VERDICTS.index)

    @property
    def is_complete(self) -> bool:
        """Whether the check passes: each topic is `witnessed`, and no warning weakens that."""
        return all(audit.is_complete for audit in self.audits)

    @property
    def report(self) -> str:
        """All lines that `cretoai audit check` prints."""
        gravest = min(self.audits, key=rank)
        head = "\n".join([headline(gravest), f"verdict of the audit: {self.verdict}", *self.notes])
        return "\n\n".join([head, *map(describe, self.audits)])


def rank(audit: Audit) -> tuple[bool, int, bool]:
    """The lowest audit's headline stands for the whole bundle."""
    return not lacks_orders(audit), VERDICTS.index(audit.verdict), audit.is_complete


@contextmanager
def naming(name: str) -> Iterator[None]:
    """Names a member of the bundle in its errors."""
    try:
        yield
    except Conflict:
        raise
    except InvalidReceipt as error:
        refuse(f"{name}: {error}", "altered" if error.fault == "own-file" else error.fault)
    except (BadZipFile, zlib.error, EOFError, RuntimeError) as error:
        refuse(f"{name}: {error}")


def is_time(value: object) -> bool:
    return type(value) is int and value >= 0


class Directory:
    """All that the auditor trusts."""

    def __init__(self, path: Path) -> None:
        if not (path / "audit.json").is_file():
            why = f"{path} has no audit.json; make the directory with `cretoai audit init`"
            refuse(why, "input")
        data = read_bounded(path / "audit.json", MAX_TEXT_FILE)
        try:
            settings = json.loads(text_of(data))
            self.topics: list[str] = settings.pop("topics")
            self.max_delay_ms: int = settings.pop("maxDelayMs")
            self.period = settings.pop("sinceMs", None), settings.pop("untilMs", None)
            origins = [parse_origin(origin) for origin in settings.pop("origins", [])]
            is_valid = settings == {"version": 1} and isinstance(self.topics, list) and self.topics
        except ValueError, KeyError, AttributeError, TypeError:
            is_valid = False
        if not (
            is_valid
            and all(isinstance(topic, str) for topic in self.topics)
            and is_time(self.max_delay_ms)
            and all(time is None or is_time(time) for time in self.period)
        ):
            refuse("audit.json is damaged, or of a later version")
        self.digest_topics = read_requirements(path / "requirements.json")
        """The topics that may hold digests, or `None` if the directory requires nothing of rows."""
        with own_file("genesis"):
            self.genesis = genesis_of(read_bounded(path / "genesis"))
        policy = path / "policy"
        # An owner with two cosigned logs must not choose between them afterwards.
        self.origins = [(Key.parse(key), max(since, added or 0)) for key, since, added in origins]
        self.warnings = [
            f"the directory does not say when log {Key.parse(key).label} was added, so the owner "
            "may have chosen it afterwards"
            for key, _, added in origins
            if added is None
        ]
        self.policies: list[Policy] = []
        if policy.exists():
            self.policies = Policy(read_bounded(policy, MAX_TEXT_FILE)).with_origins(self.origins)
        elif origins:
            refuse("a later origin needs a policy in the directory")
        self.anchors: dict[str, Anchors] = {}
        self.hashes: dict[str, str] = {}
        """The SHA-256 of each file that counts."""
        self.restored: list[Genesis] = []
        """The geneses of restored chains whose admins may hide entries of the audited one."""
        self.ignored: list[str] = []
        self.conflicts: list[str] = []
        for file in sorted(path.iterdir(), key=str):
            self._add(file)
        events = path / "test-events.jsonl"
        lines = text_of(read_bounded(events)).split("\n") if events.exists() else []
        self.events = [parse_event(nth, line) for nth, line in enumerate(lines, 1) if line.strip()]

    def agree_on(self, since_ms: int | None, until_ms: int | None) -> None:
        """Sets the ends of the period that the directory leaves open."""
        ends = []
        for name, own, given in zip(
            ("start", "end"), self.period, (since_ms, until_ms), strict=True
        ):
            if None not in (own, given) and own != given:
                raise ValueError(f"the given {name} differs from the directory's {date(own)}")
            ends.append(own if given is None else given)
        self.period = ends[0], ends[1]

    def _add(self, file: Path) -> None:
        name = os.fsencode(file.name).decode(errors="replace")
        if name.endswith(".anchors") and not name.startswith("."):
            with own_file(name):
                ranges = read_ranges(file, self.policies)
            self.anchors |= named(name, ranges)
            self.hashes[name] = ranges[0].sha256
        elif name in OWN_FILES:
            self.hashes[name] = sha256(read_bounded(file)).hexdigest()
        elif name.startswith("restored") and name.endswith(".genesis"):
            with own_file(name):
                self.restored.append(genesis_of(read_bounded(file)))
            self.hashes[name] = sha256(read_bounded(file)).hexdigest()
        elif name.endswith(".anchors.conflict"):
            self.conflicts.append(name)
            for proof in filter(Path.is_file, (file / "anchored.record", file / "served.record")):
                self.hashes[f"{name}/{proof.name}"] = sha256(read_bounded(proof)).hexdigest()
        elif not name.endswith((".anchors.lock", ".anchors.record")) and not is_empty(file):
            self.ignored.append(name)


def read_requirements(file: Path) -> list[str] | None:
    if not file.exists():
        return None
    with suppress(ValueError):
        match json.loads(text_of(read_bounded(file, MAX_TEXT_FILE))):
            case {"version": 1, "digestTopics": list(topics), **rest} if not rest:
                if all(isinstance(topic, str) for topic in topics):
                    return topics
    refuse("requirements.json is damaged, or of a later version")


def is_empty(path: Path) -> bool:
    """Whether it is an empty directory, which a browser does not see."""
    return path.is_dir() and os.access(path, os.R_OK) and not any(path.iterdir())


def read_directory(path: Path, since_ms: int | None, until_ms: int | None) -> Directory:
    with own_file("cannot use the directory"):
        own = Directory(path)
    own.agree_on(since_ms, until_ms)
    return own


def parse_origin(origin: object) -> tuple[str, int, int | None]:
    match origin:
        case {"key": str(key), "sinceMs": int(since_ms), **rest} if is_time(since_ms):
            added_ms = rest.pop("addedMs", None)
            if not rest and (added_ms is None or is_time(added_ms)):
                return key, since_ms, cast(int | None, added_ms)
    raise ValueError("it is not an origin")


def named(file: str, ranges: list[Anchors]) -> dict[str, Anchors]:
    """The ranges of a file by their names in the report."""
    if len(ranges) == 1:
        return {file: ranges[0]}
    return {f"{file} for origin {quoted(one.policy.log.name)}": one for one in ranges if one.policy}


def parse_event(nth: int, line: str) -> tuple[str, str, int]:
    try:
        match json.loads(line):
            case {"topic": str(topic), "text": str(text), "timeMs": int(time_ms)} if text:
                return topic, text, time_ms
    except ValueError:
        pass
    refuse(f"line {nth} of test-events.jsonl is damaged")


class Bundle:
    """The members of a ZIP file, by their extension. None of them is trusted."""

    def __init__(self, archive: ZipFile) -> None:
        self.archive = archive
        self.files = {name_of(member): member for member in archive.infolist()}

    def members(self, extension: str) -> list[str]:
        names = (name for name in self.files if name.endswith(extension))
        return sorted({name for name in names if not PurePosixPath(name).name.startswith(".")})

    @contextmanager
    def open(self, name: str) -> Iterator[BinaryIO]:
        with naming(label(name)):
            # `zipfile` knows further methods, but does not bound the output of one read for them.
            if self.files[name].compress_type not in (ZIP_STORED, ZIP_DEFLATED):
                refuse("it is compressed with another method than Deflate")
            with self.archive.open(self.files[name]) as file:
                yield cast(BinaryIO, file)

    def geneses(self) -> list[Genesis]:
        found = []
        for name in self.members(".genesis"):
            with self.open(name) as file:
                found.append(genesis_of(file.read(MAX_GENESIS)))
        return found

    def orders(self, trusted: list[Genesis]) -> ProvedOrders | None:
        """The verified erasure orders, if the bundle has a file of them."""
        if len(names := self.members(".orders")) > 1:
            refuse("the bundle has more than one file of orders")
        if not names:
            return None
        orders = ProvedOrders(trusted, self.geneses())
        with self.open(names[0]) as file:
            orders.read(file)
        return orders

    def chains(self, trusted: Genesis) -> dict[bytes, Genesis]:
        """The trusted chain, and those that the bundle shows to be restored from it."""
        later, chains = self.geneses(), {trusted.chain_id: trusted}
        for _ in later:
            chains |= {chain.chain_id: chain for chain in later if chain.origin_id in chains}
        return chains

    def extracts(self) -> dict[str, tuple[str, bytes]]:
        """For each topic, the name of its extract and the chain that this claims."""
        found = {}
        for name in self.members(".extract"):
            with self.open(name) as file:
                frames = Frames(file)
                if frames.topic in found:
                    refuse(f"it is the second extract of topic {quoted(frames.topic)}")
                found[frames.topic] = name, decode(frames.next(MAX_RECEIPT).data)[0].chain_id
        return found


def label(member: str) -> str:
    return f"the bundle's {quoted(member)}"


def audit_bundle(
    directory: str | os.PathLike[str],
    bundle: str | os.PathLike[str] | BinaryIO,
    *,
    now_ms: int | None = None,
    on_entry: Callable[[str, Entry], object] | None = None,
    allow_erased: bool = False,
    since_ms: int | None = None,
    until_ms: int | None = None,
) -> BundleAudit:
    """Verifies a bundle, and judges it by the auditor's directory alone.

    `on_entry` gets each topic's entries before they are known to be valid. A contradiction raises
    `Conflict`, and any other fault `InvalidReceipt`. A gap only sets the verdict, so check
    `is_complete`. Erased rows raise `ErasedContent` unless `allow_erased` is set. `since_ms` and
    `until_ms` are the agreed period, where the directory has none.
    """
    own = read_directory(Path(directory), since_ms, until_ms)
    result = open_and_check(own, bundle, now_ms, on_entry, [])
    check_erased(sum(audit.extract.erased_payloads for audit in result.audits), allow_erased)
    return result


def open_and_check(
    own: Directory,
    bundle: str | os.PathLike[str] | BinaryIO,
    now_ms: int | None,
    on_entry: Callable[[str, Entry], object] | None,
    notes: list[str],
) -> BundleAudit:
    """Adds to `notes` as it goes, so that the report of a failure has them too."""
    notes += [f"ignored: the directory's {quoted(name)}" for name in own.ignored]
    if own.conflicts:
        raise Conflict(f"conflict: a monitor kept the proofs of one in {own.conflicts[0]}")
    if isinstance(bundle, str | os.PathLike):
        if Path(bundle).is_dir():
            refuse("it is a directory; name the ZIP file itself", "input")
        with open(bundle, "rb") as file, open_zip(file) as archive:
            return check(own, Bundle(archive), now_ms, on_entry, notes)
    with open_zip(bundle) as archive:
        return check(own, Bundle(archive), now_ms, on_entry, notes)


def max_anchor_bytes(since_ms: int | None, until_ms: int | None, packed: int) -> int:
    """A leaf for each second, and signatures, which hardly compress."""
    seconds = max((until_ms or FOREVER) - (since_ms or 0), 0) // 1000
    return (16 << 20) + min(200 * seconds, 512 << 20) + 4 * packed


def check(
    own: Directory,
    bundle: Bundle,
    now_ms: int | None,
    on_entry: Callable[[str, Entry], object] | None,
    notes: list[str] | None = None,
) -> BundleAudit:
    files, logs = dict(own.anchors), bundle.members(".anchors")
    notes = [] if notes is None else notes
    for key, since_ms in own.origins:
        notes.append(f"from {date(since_ms)} on, the directory trusts log {key.label}")
    if len(logs) > 1:
        refuse("the bundle has more than one file of anchors")
    if logs and own.policies:
        with bundle.open(logs[0]) as file:
            member = bundle.files[logs[0]]
            if member.file_size > (limit := max_anchor_bytes(*own.period, member.compress_size)):
                refuse(f"it unpacks to more than the {limit} bytes that the period allows")
            ranges = read_ranges(file, own.policies)
            files |= named(label(logs[0]), ranges)
            if not ranges[0].policy:
                refuse("its anchors are unsigned, and count only in the auditor's directory")
    elif logs:
        notes.append("the bundle's anchors are ignored, because the directory has no policy")
    elif own.policies:
        notes.append("the directory has a policy, but the bundle has no witnessed anchors")
    chains, extracts, audits = bundle.chains(own.genesis), bundle.extracts(), []
    since, until = own.period
    # Otherwise a wrong genesis would first fail the orders, which looks like a forgery.
    for name, chain_id in (extracts[topic] for topic in own.topics if topic in extracts):
        if chain_id not in chains:
            refuse(f"{label(name)}: its chain does not continue the directory's", "other-ledger")
    shown = bundle.orders([own.genesis, *own.restored])
    # The undos must be known before the first topic is judged.
    if shown and TOPIC in own.topics and TOPIC in extracts and extracts[TOPIC][1] in chains:
        name, chain_id = extracts[TOPIC]
        with bundle.open(name) as file:
            Scan(file, chains[chain_id], (None, None), set(), shown.note_undo)
    orders = shown or (None if own.digest_topics is None else ProvedOrders([]))
    used = {extracts[topic][0] for topic in own.topics if topic in extracts}
    used |= {*logs, *bundle.members(".genesis"), *bundle.members(".orders")}
    unused = bundle.files.keys() - used
    notes += [f"ignored: {label(name)}" for name in sorted(unused) if not name.endswith("/")]
    strays = (text for topic, text, _ in own.events if topic not in own.topics)
    notes += [f"ignored: test event {quoted(text)} of another topic" for text in strays]
    for topic in own.topics:
        name, chain_id = extracts.get(topic) or refuse_missing(bundle, topic)
        chain = chains[chain_id]
        wanted = {leaf.sequence for file in files.values() for leaf in file.leaves}
        events = [event[1:] for event in own.events if event[0] == topic]
        rows = OrderCheck(orders, topic, chain_id) if orders else None
        with bundle.open(name) as file:
            sink = partial(pass_on, topic, rows, on_entry)
            scan = Scan(file, chain, (None, None), wanted | {chain.opening}, sink, events)
            Expected(topic, since, until).check(scan.extract)
            if scan.extract.until_ms is None:
                refuse("it is open-ended", "other-scope")
        # All topics must have one period.
        since, until = scan.extract.since_ms, scan.extract.until_ms
        restored = f"chain {chain_id.hex()} was restored from the directory's, by the bundle's word"
        if chain is not own.genesis and restored not in notes:
            notes.append(restored)
        warnings = list(own.warnings)
        warnings += [UNSPANNED] if own.policies and not is_spanned(scan, files.values()) else []
        rules = rows, own.digest_topics is None or topic in own.digest_topics
        audits.append(judge(scan, files, own.max_delay_ms, now_ms, ([], warnings), True, *rules))
    if None in own.period and since is not None and until is not None:
        notes.append(open_period_note(own, since, until))
    if not shown and any(audit.extract.erased for audit in audits):
        notes.append(UNSHOWN_ORDERS)
    if own.digest_topics is None and any(audit.withheld_entries for audit in audits):
        notes.append(UNAGREED_DIGESTS)
    return BundleAudit(audits, notes)


def refuse_missing(bundle: Bundle, topic: str) -> NoReturn:
    why = f"the bundle has no extract of topic {quoted(topic)}"
    if bundle.members(".zip"):
        refuse(f"{why}; it holds a ZIP file, so unpack it once", "input")
    refuse(why, "other-scope")


def open_period_note(own: Directory, since_ms: int, until_ms: int) -> str:
    """Names the ends of the period that the auditor has left to the owner."""
    ends = zip(("start", "end"), own.period, (since_ms, until_ms), strict=True)
    chosen = {name: date(time_ms) for name, agreed, time_ms in ends if agreed is None}
    what, times = "period" if len(chosen) == 2 else "".join(chosen), " to ".join(chosen.values())
    return f"you set no {what}; the owner chose {times}. Is that the agreed one?"


def pass_on(
    topic: str,
    rows: OrderCheck | None,
    on_entry: Callable[[str, Entry], object] | None,
    entry: Entry,
) -> None:
    if rows:
        rows.add(entry)
    if on_entry:
        on_entry(topic, entry)
