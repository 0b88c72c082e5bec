"""Compares a verified file with earlier receipts, proof files and extracts."""

import io
import os
import time
from collections.abc import Mapping, Sequence
from typing import BinaryIO

from .encoding import own_file
from .extract import EXTRACT_MAGIC, MAX_RECEIPT, Frames
from .genesis import Genesis
from .history import History, conflict_with
from .receipt import Receipt, chain_hashes, date, decode, verify_against
from .scan import Scan
from .sightings import CLOCK_SKEW_MS

File = bytes | os.PathLike[str]
Trust = tuple[str | None, bytes | None]
"""A pin and a trust file."""


def open_file(file: File) -> BinaryIO:
    return open(file, "rb") if isinstance(file, os.PathLike) else io.BytesIO(file)


def receipt_in(file: File) -> tuple[bytes, bool]:
    """The receipt or proof in a file, and whether the file is an extract."""
    with open_file(file) as reader:
        is_extract = reader.read(len(EXTRACT_MAGIC)) == EXTRACT_MAGIC
        reader.seek(0)
        if is_extract:
            return Frames(reader).next(MAX_RECEIPT).data, True
        return reader.read(2 * MAX_RECEIPT), False


def sequences_in(earlier: Mapping[str, File]) -> set[int]:
    found: set[int] = set()
    for name, file in earlier.items():
        with own_file(name):
            found.update(at for at, _ in chain_hashes(decode(receipt_in(file)[0])[0]))
    return found


def receipt_history(data: bytes, genesis: Genesis, trust: Trust) -> History:
    receipt, _ = verify_against(data, genesis, *trust)
    times, records = {receipt.sequence: receipt.time_ms}, chain_hashes(decode(data)[0])
    return History([genesis], [(genesis.chain_id, *it, times.get(it[0])) for it in records])


def history_of(file: File, own: History, trust: Trust, newer: Sequence[Genesis]) -> History | None:
    """Verifies an earlier file, unless the genesis of its chain is unknown."""
    data, is_extract = receipt_in(file)
    chain_id = decode(data)[0].chain_id
    genesis = next((it for it in (*own.chains, *newer) if it.chain_id == chain_id), None)
    if genesis is None:
        return None
    trust = trust if genesis is own.chains[0] else (None, None)
    if is_extract:
        return Scan(file, genesis, trust, set(own.points)).history
    return receipt_history(data, genesis, trust)


def compare(
    own: History, earlier: Mapping[str, File], trust: Trust, newer: Sequence[Genesis] = ()
) -> tuple[list[str], list[str]]:
    """Returns notes and warnings, or raises `Conflict`."""
    notes, warnings = [], []
    for name, file in earlier.items():
        with own_file(name):
            other = history_of(file, own, trust, newer)
        relations = {own.relate(it): it for it in reversed(other.points.values())} if other else {}
        if "conflict" in relations:
            raise conflict_with(name, relations["conflict"])
        if "lost" in relations:
            warnings.append(f"lost: a restore discarded a record that {name} proves")
        elif "same" in relations:
            notes.append(f"{name} agrees with this history")
        else:
            why = "they share no record" if other else "it is of another chain"
            warnings.append(f"{name} was not compared: {why}")
    return notes, warnings


def time_warnings(
    receipt: Receipt,
    time_ms: int,
    now_ms: int | None,
    is_anchored: bool = False,
    is_in_bundle: bool = False,
) -> list[str]:
    warnings = []
    if time_ms > (time.time() * 1000 if now_ms is None else now_ms) + CLOCK_SKEW_MS:
        warnings.append(f"a record is dated {date(time_ms)}, which is in the future")
    if not receipt.are_dates_checked and not is_anchored:
        remedy = (
            "to check them, ask the owner for the .timed file that `cretoai extract` or "
            "`cretoai epochs` writes, and pass it as --epochs"
        )
        if is_in_bundle:
            remedy = "only anchors can check those of a bundle"
        elif receipt.undated_epoch is not None:
            remedy = (
                f"the trust file lacks the time at which epoch {receipt.undated_epoch} ended. The "
                "owner can add it with `cretoai epochs` if a server or an earlier .timed file has "
                "it. If not, only anchors check this period, and a key rotation lets later ones "
                "be checked"
            )
        unchecked = "the dates are unchecked, so retired keys could have signed them"
        warnings.append(f"{unchecked}; {remedy}")
    return warnings
