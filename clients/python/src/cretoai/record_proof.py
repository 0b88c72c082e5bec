"""Record proofs: the `.record` files that a monitor keeps of a conflict."""

from .certificates import Commit, proposal_digest, read_checkpoint, read_commit, read_proposal
from .encoding import Reader, refuse, tagged, u64
from .epochs import EpochChain, parse_pin, read_steps
from .receipt import COMMIT, genesis_of
from .records import Anchor, anchor_of

RECORD_MAGIC = b"creto record\1"


def verify_record(data: bytes, genesis: bytes | str, *, pin: str | None = None) -> Anchor:
    """Returns the record that a quorum signed within its epoch, or raises `InvalidReceipt`."""
    reader, chain = Reader(data), genesis_of(genesis)
    if reader.take(len(RECORD_MAGIC)) != RECORD_MAGIC:
        refuse("it is not a record proof")
    epoch = reader.number(8)
    anchor = anchor_of(chain.chain_id, epoch, read_proposal(reader), reader.take(64))
    if not reader.tag(2):
        refuse("the record has no certificate")
    links = reader.list(lambda: reader.take(3 * 32))
    certificate = read_checkpoint(reader) if reader.tag(2) else read_commit(reader)
    trusted = None if pin is None else parse_pin(pin)
    epochs = EpochChain(chain, read_steps(reader), trusted)
    reader.end()
    if trusted:
        epochs.check_pin(*trusted)
        if trusted[0] > epochs.newest:
            refuse(f"its epochs end before the pinned epoch {trusted[0]}")
    if epoch not in epochs.validators:
        refuse(f"it lacks the validators of epoch {epoch}")
    epochs.check_records(epoch, [(anchor.sequence, anchor.chain_hash)], anchor.sequence)
    if anchor.sequence + len(links) >= 1 << 64:
        refuse("the sequence is too high")
    chain_hash = anchor.chain_hash
    for sequence, link in enumerate(links, anchor.sequence + 1):
        chain_hash = tagged("creto record v2", chain_hash, u64(sequence), link)
    if isinstance(certificate, Commit):
        digest = proposal_digest(chain.chain_id, epoch, certificate.proposal)
        signed = certificate.phase, certificate.previous, certificate.digest
        covers = signed == (COMMIT, chain_hash, digest)
    else:
        covers = certificate.chain_hash == chain_hash
    if not covers:
        refuse("the certificate covers other records")
    certificate.verify(epochs.validators[epoch], chain.chain_id)
    return anchor
