"""Client of a CretoAI ledger.

`Client` speaks the HTTP API of a node or a gateway. `verify` checks a receipt without any server.
"""

from .client import Client, OtherHistory, Refused, Unreachable
from .proof import fetch_proof, notarize, verify_proof
from .receipt import InvalidReceipt, Receipt, payload_id, verify

__all__ = [
    "Client",
    "InvalidReceipt",
    "OtherHistory",
    "Receipt",
    "Refused",
    "Unreachable",
    "fetch_proof",
    "notarize",
    "payload_id",
    "verify",
    "verify_proof",
]
