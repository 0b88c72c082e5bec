"""Builds signed geneses, receipts and proof files, valid or not, as the manual specifies them."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

from blake3 import blake3
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey

ADMIN = 99
TIME_MS = 1_790_000_001_234
PARAMETERS = (64, 256, 10_000, 60_000, 3 << 20)
KEY, VALID_UNTIL = bytes(range(16)), TIME_MS + 30_000


def number(value: int, size: int = 8) -> bytes:
    return (value % 256**size).to_bytes(size, "little")


def vector(items: Sequence[bytes]) -> bytes:
    return number(len(items), 4) + b"".join(items)


def blob(data: bytes) -> bytes:
    return number(len(data), 4) + data


def option(data: bytes | None) -> bytes:
    return b"\0" if data is None else b"\1" + data


def digest(tag: str, *parts: bytes) -> bytes:
    return blake3(b"".join(parts), derive_key_context=f"creto {tag}").digest()


@cache
def secret(owner: int) -> MLDSA87PrivateKey:
    return MLDSA87PrivateKey.from_seed_bytes(digest("test key", number(owner)))


def public(owner: int) -> bytes:
    return secret(owner).public_key().public_bytes_raw()


def tips(height: int) -> bytes:
    return vector([number(height) + digest("test tip", number(height))])


def proposal(sequence: int, previous: bytes, time_ms: int, view: int) -> bytes:
    return number(sequence) + previous + number(time_ms) + number(view) + tips(sequence)


@dataclass(frozen=True)
class End:
    """The end of an epoch. A validator's id is also the number of its key."""

    sequence: int
    signers: Sequence[int]
    successors: Sequence[int]
    chain_hash: bytes = bytes(32)


class Chain:
    """A genesis, and whatever its keys can sign."""

    def __init__(
        self,
        members: Sequence[int] = (0,),
        *,
        name: str = "cases",
        names: Sequence[str] = (),
        admins: Sequence[int] = (ADMIN,),
        required: int = 1,
        signed: Sequence[int] = (0,),
        crash: bool = False,
        parameters: Sequence[int] = PARAMETERS,
        protocol: int = 1,
        raised: int = 2,
        origin: bytes | None = None,
        possessed: str | None = None,
        created_ms: int = TIME_MS - 1000,
    ) -> None:
        def member(owner: int, pod: str) -> bytes:
            named = digest("possession v1", blob((possessed or name).encode()), blob(pod.encode()))
            proof = secret(owner).sign(b"creto possession v1" + named)
            return blob(pod.encode()) + public(owner) + proof

        self.raised = raised
        self.policy = bytes([required]) + vector([public(admin) for admin in admins])
        self.shared = bytes([crash]) + b"".join(map(number, parameters)) + number(protocol, 4)
        pods = names or [f"node-{n}" for n in range(len(members))]
        listed = vector([member(*pair) for pair in zip(members, pods, strict=True)])
        body = b"\1" + blob(name.encode()) + self.policy + listed + self.shared
        body += number(created_ms) + option(origin)
        self.unsigned = body
        self.id = digest("genesis v1", body)
        message = b"creto genesis signature v1" + self.id
        signatures = [bytes([n]) + secret(admins[n % len(admins)]).sign(message) for n in signed]
        self.genesis = body + vector(signatures)

    def validators(self, epoch: int, ids: Sequence[int]) -> bytes:
        """The chain is raised to the protocol version `raised` in epoch 1."""
        shared = self.shared[:-4] + number(self.raised, 4) if epoch else self.shared
        members = [number(n, 4) + blob(f"node-{n}".encode()) + public(n) + number(0) for n in ids]
        next_id = number(max(ids, default=0) + 1, 4)
        return number(epoch) + vector(members) + next_id + self.policy + shared + number(0, 4)

    def pin(self, epoch: int, ids: Sequence[int]) -> str:
        return f"{epoch}:{digest('validators v1', self.validators(epoch, ids)).hex()}"

    def sign(self, signer: int, tag: str, epoch: int, content: bytes) -> bytes:
        message = b"creto signature v1" + digest(tag, self.id, number(epoch), content)
        return number(signer, 4) + secret(signer).sign(message)

    def checkpoint(
        self,
        epoch: int,
        sequence: int,
        chain_hash: bytes,
        signers: Sequence[int],
        successor: bytes | None = None,
    ) -> bytes:
        state = number(epoch) + number(sequence) + chain_hash + tips(sequence + 1)
        state += bytes(32) + option(successor)
        return state + vector([self.sign(n, "checkpoint v1", epoch, state) for n in signers])

    def epochs(self, ends: Sequence[End], start: int = 0) -> bytes:
        steps = []
        for epoch, end in enumerate(ends[start:], start):
            validators = self.validators(epoch + 1, end.successors)
            successor = digest("validators v1", validators)
            closing = self.checkpoint(epoch, end.sequence, end.chain_hash, end.signers, successor)
            steps.append(closing + validators)
        return vector(steps)

    def origin(self, sequence: int) -> bytes:
        """The origin of a chain that is restored from this one."""
        return self.id + self.checkpoint(0, sequence, bytes(32), []) + number(0)

    def prove(
        self,
        sequence: int = 7,
        signers: Sequence[int] = (0,),
        ends: Sequence[End] = (),
        *,
        data: bytes = b"data",
        topic: str | None = None,
        outcome: int = 0,
        following: int = 0,
        by: str = "checkpoint",
        time_ms: int = TIME_MS,
        short: bool = False,
    ) -> Signed:
        """`by` is `commit`, `checkpoint`, or `last` for the checkpoint that ends the epoch."""
        epoch, previous = len(ends), digest("test previous")
        filed = option(None if topic is None else blob(topic.encode()))
        payload = digest("payload v2", self.id, KEY, number(VALID_UNTIL), filed, blob(data))
        leaf = number(0, 4) + filed + payload + bytes([outcome])
        leaf += number(3) if outcome == 1 else b""
        own = proposal(sequence, previous, time_ms, 5)
        link = digest("proposal v1", self.id, number(epoch), own) + bytes(32)
        link += digest("merkle root v1", number(1), digest("outcome v1", leaf))
        chain_hash, last = previous, sequence + following
        for at in range(sequence, last + 1):
            chain_hash = digest("record v2", chain_hash, number(at), link)
        if by == "commit":
            after = proposal(last + 1, chain_hash, time_ms, 8)
            ballot = number(epoch) + b"\2" + number(8) + number(last + 1)
            ballot += digest("proposal v1", self.id, number(epoch), after)
            votes = [self.sign(n, "vote v1", epoch, ballot + number(n, 4)) for n in signers]
            proof = b"\0" + after + ballot + vector(votes)
        else:
            successor = bytes(32) if by == "last" else None
            proof = b"\1" + self.checkpoint(epoch, last, chain_hash, signers, successor)
        path = number(0, 4) + number(1, 4) + vector([])
        steps = self.epochs([] if short else ends)
        receipt = b"\1" + self.id + steps + number(sequence) + leaf + path
        return Signed(receipt + previous + link + vector([link] * following) + proof, own)


@dataclass(frozen=True)
class Signed:
    receipt: bytes
    proposal: bytes

    def proof(self, *, timed: bool = True) -> bytes:
        head = b"creto proof\1" + KEY + number(VALID_UNTIL)
        return head + option(self.proposal if timed else None) + self.receipt
