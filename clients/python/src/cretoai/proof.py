"""Proof files, which tie a receipt to a document and to a time."""

import hashlib
import os
import warnings
from collections.abc import Iterator
from dataclasses import replace
from itertools import count, islice
from typing import BinaryIO

from .certificates import Commit, proposal_digest, read_proposal
from .client import Client, Refused
from .encoding import VERSION, Reader, refuse, u32, u64
from .files import as_bytes
from .receipt import Receipt, decode, payload_id, verify
from .receipt_format import PROOF_MAGIC, RawReceipt, hash_payload
from .trust import fetch_page

MAX_PAYLOAD = 128 * 1024
# The most views that are tried for a proposal's origin view: at least a year of one epoch.
MAX_VIEWS = 1 << 20

Data = bytes | bytearray | memoryview | BinaryIO | os.PathLike[str]
"""A document: its bytes, a file that is open for binary reading, or a `Path`."""


def read_document(data: Data) -> tuple[bytes | None, str]:
    """A document's bytes if they fit a payload, and its digest. Files take constant memory."""
    if isinstance(data, os.PathLike):
        with open(data, "rb") as file:
            return read_document(file)
    chunks: Iterator[bytes]
    if isinstance(data, bytes | bytearray | memoryview):
        chunks = iter([bytes(data)])
    elif hasattr(data, "read"):
        chunks = iter(lambda: as_bytes(data.read(1 << 20), "data"), b"")
    else:
        raise TypeError(f"data must be bytes, a binary file or a Path, not {type(data).__name__}")
    sha256, head = hashlib.sha256(), b""
    for chunk in chunks:
        sha256.update(chunk)
        head += chunk[: MAX_PAYLOAD + 1 - len(head)]
    return head if len(head) <= MAX_PAYLOAD else None, f"sha256:{sha256.hexdigest()}"


def verify_proof(
    proof: bytes,
    genesis: bytes | str,
    data: Data,
    *,
    pin: str | None = None,
    epochs: bytes | None = None,
) -> Receipt:
    """Verifies a proof file as `verify` does, and that its payload is `data` or its digest.

    Raises `InvalidReceipt` with the first thing that is wrong.
    """
    verified = verify(proof, genesis, pin=pin, epochs=epochs)
    receipt, fields = decode(bytes(proof))
    if fields is None:
        refuse(
            "a plain receipt lacks the key and validity that tie data to a payload id; "
            "use the proof file from `fetch_proof`"
        )
    whole, digest = read_document(data)
    named = (receipt.chain_id, fields.key, fields.valid_until, receipt.leaf.topic)
    for how, candidate in (("bytes", whole), ("digest", digest.encode())):
        if candidate is not None and hash_payload(*named, candidate) == receipt.leaf.payload:
            return replace(verified, data_match=how, data_digest=digest)
    refuse(
        f"the data is not that of payload {verified.payload}; "
        "the data or the proof file was changed"
    )


def fetch_proof(client: Client, id: str, *, short: bool = False) -> bytes:
    """Builds the proof file of an executed payload. Check it with `verify_proof`.

    A `short` one has a constant size, and is verified with a trust file from `fetch_epochs`.
    If the server cannot prove the record's time, this warns and leaves the time out.
    """
    status = client.payload(id)
    data = client.short_receipt(id) if short else client.receipt(id)
    receipt, _ = decode(data)
    found = receipt.leaf.payload.hex()
    if found != id.strip().lower():
        refuse(f"the server sent the receipt of payload {found}, not of {id}")
    if receipt.leaf.outcome not in ("executed", "duplicate"):
        refuse("its receipt does not show that the payload executed")
    if not status.get("data") or payload_id(receipt.chain_id.hex(), status) != found:
        refuse(f"the server did not send payload {found}")
    try:
        proposal = b"\1" + fetch_proposal(client, receipt)
    except (Refused, LookupError) as error:
        warnings.warn(f"the proof of payload {found} has no time: {error}", stacklevel=2)
        proposal = b"\0"
    key, valid_until = bytes.fromhex(status["idempotencyKey"] or ""), status["validUntil"] or 0
    return PROOF_MAGIC + bytes([VERSION]) + key + u64(valid_until) + proposal + data


def fetch_proposal(client: Client, receipt: RawReceipt) -> bytes:
    """Reconstructs the proposal of a receipt's record.

    The API has all of its fields but the origin view, which is searched until the digest matches.
    """
    record, epoch = client.record(receipt.sequence), receipt.epoch
    if isinstance(receipt.proof, Commit):
        later = read_proposal(Reader(receipt.proof.proposal))
        later_tips, start = later.tips, later.view
    else:
        status = client.status()
        is_current = (status.get("chainId"), status["epoch"]) == (receipt.chain_id.hex(), epoch)
        later_tips, start = receipt.proof.tips, status["view"] if is_current else 0
    steps = fetch_page(client, epoch - 1)[0][:1] if receipt.is_short else receipt.steps
    authors = list(steps[-1][1].keys) if steps else range(len(later_tips))
    tips = []
    for author, height, tip in zip(authors, record.get("lanes", []), later_tips, strict=False):
        # The certificate has the tip of an idle lane, whose vertex retention may have deleted.
        if tip[0] == height:
            vertex = tip[1]
        else:
            vertex = bytes.fromhex(client.vertex(author, height)["id"]) if height else bytes(32)
        tips.append(u64(height) + vertex)
    before = u64(receipt.sequence) + receipt.previous + u64(record["timeMs"])
    after = u32(len(tips)) + b"".join(tips)
    # A lagging server may report an earlier view than the record's, so search in both directions.
    views = (view for n in count() for view in (start - n, start + n + 1) if 0 <= view < 1 << 64)
    for view in islice(views, MAX_VIEWS):
        proposal = before + u64(view) + after
        if proposal_digest(receipt.chain_id, epoch, proposal) == receipt.links[0][:32]:
            return proposal
    raise LookupError(f"the server's record {receipt.sequence} does not match the receipt")


def notarize(client: Client, data: Data, *, topic: str | None = None, short: bool = False) -> bytes:
    """Records the SHA-256 digest of a document of any size, and returns its proof file."""
    _, digest = read_document(data)
    return fetch_proof(client, client.submit(digest.encode(), topic=topic)["id"], short=short)
