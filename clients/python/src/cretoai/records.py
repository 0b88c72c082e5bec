"""Records without their payloads."""

from typing import NamedTuple

from .certificates import Proposal, proposal_digest
from .encoding import tagged, u64


class Anchor(NamedTuple):
    """A commitment to a chain's history up to one record."""

    chain_id: bytes
    sequence: int
    chain_hash: bytes
    time_ms: int


class Restore(NamedTuple):
    """A restore of a chain, and the interval whose entries it may have discarded."""

    chain_id: str
    last_kept: int
    from_ms: int
    to_ms: int


def anchor_of(chain_id: bytes, epoch: int, proposal: Proposal, roots: bytes) -> Anchor:
    """`roots` are the Merkle roots of the record's vertices and outcomes."""
    link = proposal_digest(chain_id, epoch, proposal.data) + roots
    chain_hash = tagged("creto record v2", proposal.previous, u64(proposal.sequence), link)
    return Anchor(chain_id, proposal.sequence, chain_hash, proposal.time_ms)
