"""Client of a CretoAI ledger.

`Client` speaks the HTTP API of a node or a gateway. `verify` checks a receipt without any server.
"""

from .async_client import AsyncClient
from .client import Client, OtherHistory, Refused, UnexpectedResponse, Unreachable
from .extract import Extract, Extracted, verify_extract
from .proof import fetch_proof, notarize, verify_proof
from .receipt import InvalidReceipt, Receipt, payload_id, verify

__all__ = [
    "AsyncClient",
    "Client",
    "Extract",
    "Extracted",
    "InvalidReceipt",
    "OtherHistory",
    "Receipt",
    "Refused",
    "UnexpectedResponse",
    "Unreachable",
    "fetch_proof",
    "notarize",
    "payload_id",
    "verify",
    "verify_extract",
    "verify_proof",
]
