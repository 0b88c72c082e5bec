"""C2SP keys, cosignatures and the `tlog-policy` file."""

import base64
import re
from collections.abc import Callable, Iterable
from copy import copy
from dataclasses import dataclass
from hashlib import sha256

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PublicKey

from .encoding import InvalidReceipt, refuse
from .entries import from_base64
from .files import UTF16_MARKS

FOREVER = 1 << 64
LOG, ED25519, ML_DSA_44 = 1, 4, 6
KEY_BYTES = {LOG: 32, ED25519: 32, ML_DSA_44: 1312}


def text_of(data: bytes | str) -> str:
    """A text file as editors and shells save it."""
    if isinstance(data, str):
        return data.removeprefix("\ufeff")
    return data.decode("utf-16" if data.startswith(UTF16_MARKS) else "utf-8-sig", errors="replace")


def decoded(text: str) -> bytes:
    try:
        return from_base64(text)
    except ValueError:
        return b""


@dataclass(frozen=True)
class Key:
    name: str
    kind: int
    public: bytes

    @staticmethod
    def parse(text: str) -> Key:
        found = re.fullmatch(r"([^\0- +]+)\+([0-9a-f]{8})\+(.+)", text)
        if found and (data := decoded(found[3])) and KEY_BYTES.get(data[0]) == len(data) - 1:
            key = Key(found[1], data[0], data[1:])
            if key.id.hex() == found[2] and len(key.name.encode()) < 256:
                return key
        refuse("a key is NAME+ID+BASE64, for Ed25519 or ML-DSA-44")

    @property
    def id(self) -> bytes:
        return sha256(f"{self.name}\n".encode() + bytes([self.kind]) + self.public).digest()[:4]

    @property
    def label(self) -> str:
        return f"{self.name}+{self.id.hex()}"

    def signature(self, line: str) -> bytes | None:
        """The signature in a line of a note, if the line names this key."""
        prefix = f"— {self.name} "
        data = decoded(line[len(prefix) :]) if line.startswith(prefix) else b""
        return data[4:] if data and data[:4] == self.id else None

    def verify(self, origin: str, size: int, root: bytes, signature: bytes) -> int | None:
        """The time of a valid cosignature in milliseconds, or 0 for a log's valid signature."""
        note = f"{origin}\n{size}\n{base64.b64encode(root).decode()}\n"
        time, seconds = signature[:8], int.from_bytes(signature[:8])
        try:
            if self.kind == LOG:
                Ed25519PublicKey.from_public_bytes(self.public).verify(signature, note.encode())
                return 0
            if self.kind == ED25519:
                message = f"cosignature/v1\ntime {seconds}\n{note}".encode()
                Ed25519PublicKey.from_public_bytes(self.public).verify(signature[8:], message)
            else:
                name, log = (bytes([len(it.encode())]) + it.encode() for it in (self.name, origin))
                message = b"subtree/v1\n\0" + name + time + log + bytes(8) + size.to_bytes(8) + root
                MLDSA44PublicKey.from_public_bytes(self.public).verify(signature[8:], message)
        except (InvalidSignature, ValueError):
            return None
        return seconds * 1000 if 0 < seconds < 1 << 40 else None


class Policy:
    """A policy with exactly one log, because two logs can hold two histories."""

    def __init__(self, data: bytes | str) -> None:
        self.witnesses: list[Key] = []
        self._logs: list[Key] = []
        self._rules: dict[str, int | tuple[int, list[str]]] = {}
        self._members: set[str] = set()
        self._quorum = ""
        self.sha256 = sha256(data.encode() if isinstance(data, str) else data).hexdigest()
        for nth, line in enumerate(text_of(data).split("\n"), 1):
            words = re.findall(r"[^ \t\r\f]+", line)
            try:
                if words and not words[0].startswith("#"):
                    self._parse(words)
            except InvalidReceipt as error:
                refuse(f"line {nth} of the policy: {error}")
        if not self._logs or not self._quorum:
            refuse("a policy needs a log and a quorum")
        self.log = self._logs[0]
        self.first_log = self.log.label
        """The file's own log, which a later origin may have replaced."""
        self.window = 0, FOREVER
        """The time for which `log` vouches, in Unix milliseconds."""

    def with_origins(self, later: Iterable[tuple[Key, int]]) -> list[Policy]:
        """One policy for each origin: this one, and each later log from its time on."""
        policies = [copy(self)]
        for log, since_ms in later:
            if log.kind != LOG:
                refuse("a later origin has a witness's key")
            if any(old.log.name == log.name for old in policies):
                refuse("an origin is there twice")
            if since_ms <= policies[-1].window[0]:
                refuse("each origin must start later")
            policies[-1].window = policies[-1].window[0], since_ms
            policies.append(copy(self))
            policies[-1].log, policies[-1].window = log, (since_ms, FOREVER)
        return policies

    def _find(self, name: str) -> str:
        return name if name in self._rules else refuse("it names no earlier witness or group")

    def _define(self, name: str, rule: int | tuple[int, list[str]]) -> None:
        if name == "none" or name in self._rules:
            refuse("the name is taken")
        self._rules[name] = rule

    def _parse(self, words: list[str]) -> None:
        match words:
            case ["log", text] | ["log", text, _]:
                self._logs.append(Key.parse(text))
                if self._logs[-1].kind != LOG:
                    refuse("this is a witness's key")
                if len(self._logs) > 1:
                    refuse("a second log could hold a second history")
            case ["witness", name, text] | ["witness", name, text, _]:
                key = Key.parse(text)
                if any(it.public == key.public for it in self.witnesses):
                    refuse("the key is there twice")
                self._define(name, len(self.witnesses))
                kind = ED25519 if key.kind == LOG else key.kind
                self.witnesses.append(Key(key.name, kind, key.public))
            case ["group", name, text, *members]:
                for member in members:
                    if self._find(member) in self._members:
                        refuse("a member is listed twice")
                    self._members.add(member)
                named = {"any": 1, "all": len(members)}.get(text, 0)
                threshold = int(text) if re.fullmatch("[0-9]{1,15}", text) else named
                if not 1 <= threshold <= len(members):
                    refuse("the threshold is out of range")
                self._define(name, (threshold, members))
            case ["quorum", name] if not self._quorum:
                self._quorum = self._find(name)
            case _:
                refuse("expected log, witness, group or one quorum")

    def _fold(self, witness: Callable[[int], bool], group: Callable[[int, int, int], bool]) -> bool:
        holds: dict[str, bool] = {}
        for name, rule in self._rules.items():
            if isinstance(rule, int):
                holds[name] = witness(rule)
            else:
                holds[name] = group(rule[0], sum(holds[it] for it in rule[1]), len(rule[1]))
        return holds[self._quorum]

    def peers(self, nth: int) -> list[int]:
        """A witness, and those that share a group of threshold 1 with it: each can replace it."""
        for rule in self._rules.values():
            if isinstance(rule, tuple) and rule[0] == 1:
                members = [self._rules[name] for name in rule[1]]
                if nth in members:
                    return [member for member in members if isinstance(member, int)]
        return [nth]

    def is_quorum(self, vouches: Callable[[int], bool]) -> bool:
        return self._fold(vouches, lambda threshold, count, _: count >= threshold)

    @property
    def has_disjoint_quorums(self) -> bool:
        return self._fold(lambda _: False, lambda threshold, shared, n: 2 * threshold <= n + shared)
