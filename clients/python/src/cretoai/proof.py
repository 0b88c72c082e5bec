"""Proof files, which tie a receipt to a document and to a time."""

import hashlib
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import BinaryIO

from .certificates import proposal_digest
from .client import Client
from .encoding import VERSION, refuse, u64
from .entries import read_envelope
from .files import as_bytes
from .receipt import Receipt, decode, payload_id, verify
from .receipt_format import PROOF_MAGIC, RawReceipt, hash_payload

MAX_PAYLOAD = 128 * 1024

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
    envelope: bytes | None = None,
) -> Receipt:
    """Verifies a proof file as `verify` does, and that its payload is `data` or its digest.

    With `envelope`, the payload of an entry, `data` may be the event as it was sent.
    Raises `InvalidReceipt` with the first thing that is wrong.
    """
    verified = verify(proof, genesis, pin=pin, epochs=epochs)
    receipt, fields = decode(bytes(proof))
    if fields is None:
        refuse(
            "a plain receipt lacks the key and validity that tie data to a payload id; "
            "use the proof file from `fetch_proof`",
            "input",
        )
    whole, digest = read_document(data)
    named = (receipt.chain_id, fields.key, fields.valid_until, receipt.leaf.topic)
    for how, candidate in (("bytes", whole), ("digest", digest.encode())):
        if candidate is not None and hash_payload(*named, candidate) == receipt.leaf.payload:
            return replace(verified, data_match=how, data_digest=digest)
    if envelope is not None and hash_payload(*named, envelope) == receipt.leaf.payload:
        with suppress(ValueError, KeyError, RecursionError):
            members = read_envelope(envelope)
            if "hmacsha256" not in members and digest == f"sha256:{members['sha256']}":
                return replace(verified, data_match="bytes", data_digest=digest, is_event=True)
    refuse(
        f"the data is not that of payload {verified.payload}; "
        "the data or the proof file was changed"
    )


def fetch_proof(client: Client, id: str, *, short: bool = False) -> bytes:
    """Builds the proof file of an executed payload. Check it with `verify_proof`.

    A `short` one has a constant size, and is verified with a trust file from `fetch_epochs`.
    If the server is too old to prove the record's time, this warns and leaves the time out.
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
    proposal = fetch_proposal(client, receipt)
    key, valid_until = bytes.fromhex(status["idempotencyKey"] or ""), status["validUntil"] or 0
    return PROOF_MAGIC + bytes([VERSION]) + key + u64(valid_until) + proposal + data


def fetch_proposal(client: Client, receipt: RawReceipt) -> bytes:
    """The proposal of a receipt's record, encoded as an option."""
    proposal = client.proposal(receipt.sequence)
    if proposal_digest(receipt.chain_id, receipt.epoch, proposal) != receipt.links[0][:32]:
        refuse(f"the server's record {receipt.sequence} does not match the receipt")
    return b"\1" + proposal


def notarize(client: Client, data: Data, *, topic: str | None = None, short: bool = False) -> bytes:
    """Records the SHA-256 digest of a document of any size, and returns its proof file."""
    _, digest = read_document(data)
    return fetch_proof(client, client.submit(digest.encode(), topic=topic)["id"], short=short)
