"""`python -m cretoai verify` and `audit check`: the flags, reports and exit codes of `cretoai`."""

import io
import json
import os
import re
import shutil
import sys
import tempfile
from argparse import SUPPRESS, ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from ._bounded import MAX_PROOF_FILE, MAX_TEXT_FILE, MAX_TRUST_FILE, read_bounded
from ._exports import check_and_export
from ._failures import HEADLINES
from ._private_files import create_private
from ._workpapers import Unwritten
from .anchors import WITNESSED_HEADER
from .audit import Audit, audit_extract, audit_receipt
from .encoding import InvalidReceipt, own_file, refuse
from .epochs import TIMED_MAGIC
from .evidence import receipt_in
from .extract import EXTRACT_MAGIC
from .history import Conflict, kept_through
from .policy import text_of
from .proof import verify_proof
from .receipt import chain_hashes, date, decode, genesis_of, verify
from .record_proof import RECORD_MAGIC, verify_record
from .remembered import Remembered
from .rows import FORMATS, Rows

UNITS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000}
SIGNERS = "chain_id epoch pin signers validators is_epoch_closed"
UNANCHORED = (
    "nobody outside vouches for this extract; pass --anchors, or accept that with --unanchored"
)
# What could control a terminal or reorder its text.
CONTROL = re.compile(r"\r(?!\n)|[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
Result = tuple[str, dict[str, object], bool]
"""The report as text and as JSON, and whether a gap makes the command fail."""


def duration(text: str) -> int:
    part = "([0-9]+) *(ms|s|m|h) *"
    if not re.fullmatch(f"(?:{part})+", text):
        raise ValueError(text)
    return sum(int(number) * UNITS[unit] for number, unit in re.findall(part, text))


def instant(text: str) -> int:
    """Unix milliseconds, or an ISO 8601 date or time, which is in UTC unless it has an offset."""
    if re.fullmatch("0|[0-9]{11,}", text):
        return int(text)
    time = datetime.fromisoformat(text)
    elapsed = time.replace(tzinfo=time.tzinfo or UTC) - datetime.fromtimestamp(0, UTC)
    return -(-elapsed // timedelta(milliseconds=1))


def audit_parser() -> ArgumentParser:
    parser = ArgumentParser("python -m cretoai audit", description="Checks a bundle offline.")
    parser.add_argument("command", choices=["check"])
    parser.add_argument("directory", type=Path, help="the directory from `cretoai audit init`")
    parser.add_argument("file", type=Path, metavar="bundle", help="the owner's ZIP file")
    parser.add_argument("-o", "--output", choices=["human", "json"], default="human")
    parser.add_argument("--since", type=instant, help="the agreed start, if the directory has none")
    parser.add_argument("--until", type=instant, help="the agreed end, if the directory has none")
    parser.add_argument("--strict", action="store_true", help=SUPPRESS)
    parser.add_argument("--report", type=Path, help="a new directory for the evidence report")
    parser.add_argument("--sample", type=int, help="add a sample of so many rows to the report")
    parser.add_argument("--seed", help="any text, which decides the sample")
    parser.add_argument("--sample-events-only", action="store_true", help="draw no file entries")
    parser.add_argument("--entries", type=Path, help="a directory for each topic's entries")
    parser.add_argument("--format", choices=FORMATS, default="csv-excel", help="of the events")
    return parser


def parser() -> ArgumentParser:
    epilog = "`python -m cretoai audit check DIRECTORY BUNDLE` checks an owner's bundle."
    parser = ArgumentParser(
        "python -m cretoai", description="Verifies a file offline.", epilog=epilog
    )
    add = parser.add_argument
    many: dict[str, Any] = {"type": Path, "default": [], "metavar": "FILE"}
    add("command", choices=["verify"])
    add("file", type=Path, help="a receipt, proof, extract or record proof; - is standard input")
    add("--genesis", type=Path, required=True, help="the chain's genesis, or its ConfigMap")
    add("--pin", help="a trusted EPOCH:HASH")
    add("--epochs", type=Path, help="a trust file; without anchors, FILE.timed by default")
    add("--data", "--payload", type=Path, help="the document or event of a proof file")
    add("--restored", action="append", help="the genesis of a restored chain", **many)
    add("--with", dest="earlier", action="extend", nargs="+", help="earlier files", **many)
    add("--anchors", action="append", help="your monitor's anchors, or witnessed ones", **many)
    add("--policy", type=Path, help="a C2SP policy; the default anchors are FILE.anchors")
    add("--max-delay", type=duration, default="15m", help="the longest time without an anchor")
    add("--topic", help="the topic that an extract must have")
    add("--since", type=instant, help="the start that its period must have")
    add("--until", type=instant, help="the end that its period must have")
    add("--unanchored", action="store_true", help="accept an extract without anchors")
    add("--strict", action="store_true", help="exit with 3 on a warning about a receipt too")
    add("--entries", help="where to write the entries of an extract; - is standard output")
    add("--format", choices=FORMATS, help="the format of --entries")
    home = os.environ.get("CRETO_HOME") or os.path.expanduser("~/.config/cretoai")
    add("--home", type=Path, default=home, help="the directory that remembers verified files")
    add("-o", "--output", choices=["human", "json"], default="human")
    return parser


def fields(value: object, names: str) -> dict[str, object]:
    return {re.sub("_(.)", lambda m: m[1].upper(), it): getattr(value, it) for it in names.split()}


def is_wrapped(receipt: Path, proof: Path) -> bool:
    sizes = [file.stat().st_size for file in (receipt, proof)]
    return max(sizes) <= MAX_PROOF_FILE and proof.read_bytes().endswith(receipt.read_bytes())


def proof_beside(path: Path) -> Path:
    """The proof file that wraps this receipt, or else the file itself."""
    proof = Path(f"{str(path).removesuffix('.receipt')}.proof")
    return proof if proof.is_file() and is_wrapped(path, proof) else path


def read_epochs(path: Path) -> bytes:
    """A trust file, or the timed one beside it if that has the same epochs."""
    plain, beside = read_bounded(path, MAX_TRUST_FILE), Path(f"{path}.timed")
    timed = read_bounded(beside, MAX_TRUST_FILE) if beside.is_file() else b""
    return timed if timed.startswith(TIMED_MAGIC + plain) else plain


def read_genesis(path: Path) -> bytes:
    """Verifies it at once, so that its fault is not reported as one of the file to check."""
    data = read_bounded(path)
    with own_file(f"{path} proves nothing"):
        genesis_of(data)
    return data


def kept_by(data: bytes, restored: list[bytes]) -> str:
    """The newest of the restored chains, which must keep the receipt's record."""
    receipt, geneses = decode(data)[0], {it.chain_id: it for it in map(genesis_of, restored)}
    continued = {it.origin_id for it in geneses.values()}
    chains = [it for it in geneses.values() if it.chain_id not in continued][-1:]
    while (origin := chains[-1].origin_id) and origin != receipt.chain_id and origin in geneses:
        chains.append(geneses[origin])
    (sequence, chain_hash), end = chain_hashes(receipt)[0], chains[-1].origin
    is_other = end and end[0].sequence == sequence and end[0].chain_hash != chain_hash
    if origin != receipt.chain_id or sequence > kept_through(chains)[origin] or is_other:
        refuse(f"the given geneses do not show it to be part of chain {chains[0].chain_id.hex()}")
    return chains[0].chain_id.hex()


def check_receipt(flags: Namespace, data: bytes, shared: dict[str, Any]) -> Result:
    if flags.entries or flags.anchors or flags.policy:
        raise ValueError("--entries, --anchors and --policy need an extract")
    trust = {name: shared[name] for name in ("genesis", "pin", "epochs")}
    if flags.data:
        beside = flags.file.with_suffix(".envelope")
        envelope = read_bounded(beside) if beside.is_file() else None
        document = sys.stdin.buffer if str(flags.data) == "-" else flags.data
        receipt = verify_proof(data, data=document, envelope=envelope, **trust)
    else:
        receipt = verify(data, **trust)
    # Only the proof file has the record's time, which exposes a fork that ends before it.
    path = proof_beside(flags.file) if flags.file.is_file() else flags.file
    proof = None if path == flags.file else path.read_bytes()
    notes, warnings = audit_receipt(data, proof=proof, **shared)
    names = f"{SIGNERS} sequence index payload topic outcome executed_at is_final time_ms"
    statement = fields(receipt, f"{names} data_match") | (
        {"warnings": warnings} if warnings else {}
    )
    text = "\n".join([receipt.report, *notes, *(f"warning: {it}" for it in warnings)])
    return text, statement, flags.strict and bool(warnings)


def check_record(flags: Namespace, data: bytes) -> Result:
    others = "anchors policy strict earlier entries data epochs restored"
    if any(fields(flags, others).values()):
        raise ValueError("a record proof is verified with --genesis and --pin alone")
    record = verify_record(data, read_genesis(flags.genesis), pin=flags.pin)
    hashes = {"chainId": record.chain_id.hex(), "chainHash": record.chain_hash.hex()}
    signed = f"a quorum signed record {record.sequence} of {date(record.time_ms)}"
    text = f"{signed} with chain hash {record.chain_hash.hex()}"
    return text, fields(record, "sequence time_ms") | hashes, False


def entries_format(flags: Namespace) -> str:
    target = Path(flags.entries or "-")
    beside = [Path(f"{flags.file}.{end}") for end in ("timed", "genesis", "anchors")]
    inputs = [flags.file, flags.genesis, flags.epochs, flags.policy, *flags.restored, *beside]
    if target.resolve() in [it.resolve() for it in inputs + flags.earlier + flags.anchors if it]:
        if target.exists():
            raise ValueError("--entries would overwrite an input")
    elif target.suffix.lower() in (".xlsx", ".xls", ".ods") and not flags.format:
        raise ValueError("for a spreadsheet, name a .csv file")
    return flags.format or ("csv" if target.suffix.lower() == ".csv" else "jsonl")


def for_terminal(line: bytes) -> bytes:
    """Escapes control characters as JSON does. Tabs and line ends stay."""
    text = line.decode(errors="backslashreplace")
    return CONTROL.sub(lambda found: f"\\u{ord(found[0]):04x}", text).encode()


def is_witnessed(path: Path) -> bool:
    """A pipe can be read only once, so it is taken to hold the witnessed anchors."""
    if not path.is_file():
        return True
    with path.open("rb") as file:
        return text_of(file.read(64)).startswith(WITNESSED_HEADER)


def statement_of(audit: Audit) -> dict[str, object]:
    names = "topic since_ms until_ms payloads first_sequence last_sequence last_time_ms"
    return fields(audit.extract, names) | fields(audit.extract.receipt, SIGNERS) | audit.to_json()


def check_bundle(flags: Namespace) -> Result:
    result = check_and_export(flags)
    topics = [statement_of(audit) | {"keptBy": None} for audit in result.audits]
    statement: dict[str, object] = {
        "verdict": result.verdict,
        "isComplete": result.is_complete,
        "notes": result.notes,
        "topics": topics,
    }
    return result.report, statement, not result.is_complete


def genesis_beside(flags: Namespace) -> list[bytes]:
    """The genesis of a restored chain, if one came with the extract."""
    path = Path(f"{flags.file}.genesis")
    return [read_genesis(path)] if path.is_file() else []


def with_files_beside(flags: Namespace, shared: dict[str, Any]) -> dict[str, Any]:
    """Adds what `cretoai extract` saves beside an extract.

    That is the genesis of a restored chain, and the dates of the epochs. Anchors check the dates
    better, so with them that file is not read.
    """
    found = dict(shared)
    found["restored"] = shared["restored"] + genesis_beside(flags)
    timed = Path(f"{flags.file}.timed")
    if not flags.epochs and not flags.anchors and timed.is_file():
        found["epochs"] = read_bounded(timed, MAX_TRUST_FILE)
    return found


def check_extract(flags: Namespace, source: Path, shared: dict[str, Any]) -> Result:
    if flags.data:
        raise ValueError("--data is for proof files; an extract holds its data")
    if flags.policy and not any(map(is_witnessed, flags.anchors)):
        beside = Path(f"{flags.file}.anchors")
        if beside.exists():
            flags.anchors.append(beside)
    with tempfile.TemporaryFile() as spool:
        rows = Rows(spool, entries_format(flags))
        audit = audit_extract(
            source,
            anchors={str(path): path for path in flags.anchors},
            topic=flags.topic,
            since_ms=flags.since,
            until_ms=flags.until,
            policy=flags.policy and read_bounded(flags.policy, MAX_TEXT_FILE),
            max_delay_ms=flags.max_delay,
            on_entry=rows.add if flags.entries else None,
            allow_erased=True,
            allow_unanchored=flags.unanchored,
            **with_files_beside(flags, shared),
        )
        spool.seek(0)
        if flags.entries == "-" and sys.stdout.isatty():
            sys.stdout.buffer.writelines(map(for_terminal, spool))
        elif flags.entries == "-":
            shutil.copyfileobj(spool, sys.stdout.buffer)
        elif flags.entries:
            with create_private(flags.entries) as out:
                shutil.copyfileobj(spool, out)
    if rows.warning:
        print(f"cretoai: warning: {rows.warning}", file=sys.stderr)
    if audit.verdict == "unanchored" and not flags.unanchored:
        print(f"cretoai: {UNANCHORED}", file=sys.stderr)
    return audit.report, statement_of(audit), not audit.is_complete


@contextmanager
def regular_file(path: Path) -> Iterator[Path]:
    """The file, or a copy of a stream. A check reads the start of its file twice."""
    if path.is_file():
        yield path
        return

    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory, "input")
        stream = nullcontext(sys.stdin.buffer) if str(path) == "-" else path.open("rb")
        with stream as source, create_private(copy) as out:
            start = source.read(MAX_PROOF_FILE + 1)
            out.write(start)
            # Nothing else is as large.
            if start.startswith(EXTRACT_MAGIC):
                shutil.copyfileobj(source, out)
        yield copy


def is_newest(data: bytes, restored: list[bytes]) -> bool:
    """Whether a receipt is of one of the restored chains, and no other one continues that."""
    chain_id, chains = decode(data)[0].chain_id, list(map(genesis_of, restored))
    is_named = any(chain.chain_id == chain_id for chain in chains)
    return is_named and all(chain.origin_id != chain_id for chain in chains)


def check(flags: Namespace) -> Result:
    with regular_file(flags.file) as file:
        return check_file(flags, proof_beside(file) if flags.data else file)


def check_file(flags: Namespace, source: Path) -> Result:
    (data, is_extract), restored = receipt_in(source), [read_genesis(it) for it in flags.restored]
    if not is_extract and data.startswith(b"PK\3\4"):
        refuse("it is a ZIP file; unpack it first, or give a bundle to `audit check`", "input")
    if not is_extract and (flags.topic, flags.since, flags.until) != (None, None, None):
        raise ValueError("--topic, --since and --until need an extract")
    if not is_extract and data.startswith(RECORD_MAGIC):
        return check_record(flags, data)
    # Only a chain after the signer can have discarded an extract's records.
    is_last_chain = is_extract and is_newest(data, restored + genesis_beside(flags))
    must_be_kept = restored and not is_last_chain
    chain = kept_by(data, restored) if must_be_kept else None
    shared = {
        "genesis": read_genesis(flags.genesis),
        "pin": flags.pin,
        "epochs": flags.epochs and read_epochs(flags.epochs),
        "earlier": {str(path): proof_beside(path) for path in flags.earlier},
        "restored": restored,
        "remembered": Remembered(flags.home, flags.file),
    }
    text, statement, fails = (
        check_extract(flags, source, shared) if is_extract else check_receipt(flags, data, shared)
    )
    kept = f"\nchain {chain} continues that history" if chain else ""
    return text + kept, statement | {"keptBy": chain}, fails


def main(arguments: list[str] | None = None) -> int:
    arguments = sys.argv[1:] if arguments is None else arguments
    is_audit = arguments[:1] == ["audit"]
    flags = audit_parser().parse_args(arguments[1:]) if is_audit else parser().parse_args(arguments)
    out, is_json = sys.stderr if flags.entries == "-" else sys.stdout, flags.output == "json"
    if isinstance(out, io.TextIOWrapper):
        out.reconfigure(errors="backslashreplace")
    try:
        text, statement, fails = check_bundle(flags) if is_audit else check(flags)
    except (OSError, ValueError) as error:
        if isinstance(error, Conflict) and is_json:
            print(json.dumps({"verdict": "conflict", "error": str(error)}), file=out)
        message = f"cretoai: {error}"
        if isinstance(error, InvalidReceipt):
            print(HEADLINES[error.fault], file=sys.stderr)
            if error.fault not in ("own-file", "input"):
                message = f"cretoai: {flags.file} proves nothing: {error}"
        print(for_terminal(message.encode(errors="backslashreplace")).decode(), file=sys.stderr)
        return 4 if isinstance(error, Unwritten) else 1
    print(json.dumps(statement) if is_json else text, file=out)
    return 3 if fails else 0


if __name__ == "__main__":
    sys.exit(main())
