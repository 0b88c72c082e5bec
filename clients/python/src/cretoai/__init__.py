"""Client of a CretoAI ledger.

`Client` speaks the HTTP API of a node or a gateway. `verify` checks a receipt without any server.
"""

from ._omissions import Incomplete
from ._responses import OtherHistory, Refused, UnexpectedResponse, Unreachable
from ._restores import ChainRestored
from .async_client import AsyncClient
from .audit import Audit, audit_extract, audit_receipt
from .bundle import BundleAudit, audit_bundle
from .client import Client
from .counts import Counts, FieldCounts, Group, Groups
from .encoding import InvalidReceipt
from .entries import Entry, Extracted
from .erased import ErasedContent, ErasedRow
from .extract import Extract, verify_extract
from .handler import LedgerHandler, SpoolStatus
from .history import Conflict
from .proof import fetch_proof, notarize, verify_proof
from .receipt import Receipt, payload_id, verify
from .search import IncompleteResult, LackingField, LogEntry, QueryAdvice
from .trust import fetch_epochs

__all__ = [
    "AsyncClient",
    "Audit",
    "BundleAudit",
    "ChainRestored",
    "Client",
    "Conflict",
    "Counts",
    "Entry",
    "ErasedContent",
    "ErasedRow",
    "Extract",
    "Extracted",
    "FieldCounts",
    "Group",
    "Groups",
    "Incomplete",
    "IncompleteResult",
    "InvalidReceipt",
    "LackingField",
    "LedgerHandler",
    "LogEntry",
    "OtherHistory",
    "QueryAdvice",
    "Receipt",
    "Refused",
    "SpoolStatus",
    "UnexpectedResponse",
    "Unreachable",
    "audit_bundle",
    "audit_extract",
    "audit_receipt",
    "fetch_epochs",
    "fetch_proof",
    "notarize",
    "payload_id",
    "verify",
    "verify_extract",
    "verify_proof",
]
