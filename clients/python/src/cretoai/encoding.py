"""The canonical encoding and the hashes of a chain's objects."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Literal, NoReturn, TypeVar

from blake3 import blake3

T = TypeVar("T")

VERSION = 1

# Controls, invisible and bidirectional formatting, all spaces but U+0020, and private use. The
# ranges are fixed, so that the output does not depend on the runtime's Unicode version.
ESCAPED = re.compile(
    r"[\u0000-\u001f\u007f-\u00a0\u00ad\u0600-\u0605\u061c\u06dd\u070f\u0890-\u0891\u08e2\u1680"
    r"\u180e\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ud800-\uf8ff\ufdd0-\ufdef\ufeff"
    r"\ufff0-\ufffb\ufffe-\uffff\U000110bd-\U000110cd\U00013430-\U0001343f"
    r"\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U00040000-\U000e00ff\U000e01f0-\U0010ffff]"
)
SHORT_ESCAPES = {"\0": r"\0", "\t": r"\t", "\n": r"\n", "\r": r"\r"}
Fault = Literal["altered", "other-ledger", "other-scope", "conflict", "own-file", "input"]


class InvalidReceipt(ValueError):
    """The receipt proves nothing. The message says why."""

    fault: Fault = "altered"
    """The kind of cause. Each one has another remedy."""


def quoted(topic: str) -> str:
    """A topic in quotes. Whoever chose it cannot make it look like more of the sentence."""
    plain = topic.replace("\\", "\\\\").replace('"', '\\"')
    shown = ESCAPED.sub(lambda c: SHORT_ESCAPES.get(c[0], f"\\u{{{ord(c[0]):x}}}"), plain)
    return f'"{shown}"'


def has_controls(text: str) -> bool:
    """Whether the text has a character of Unicode's category Cc."""
    return any(ord(c) < 0x20 or 0x7F <= ord(c) < 0xA0 for c in text)


def refuse(why: str, fault: Fault = "altered") -> NoReturn:
    error = InvalidReceipt(why)
    error.fault = fault
    raise error


@contextmanager
def own_file(name: str | None = None) -> Iterator[None]:
    """Blames a refusal on one of the reader's own files, and not on the file that is checked."""
    try:
        yield
    except InvalidReceipt as error:
        fault: Fault = "input" if error.fault == "input" else "own-file"
        refuse(f"{name}: {error}" if name else str(error), fault)


class Reader:
    """Reads canonical borsh. Every read is checked against the end of the bytes."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0

    def take(self, count: int) -> bytes:
        end = self.at + count
        if end > len(self.data):
            self.at = len(self.data)
            refuse("the bytes are cut short")
        taken = self.data[self.at : end]
        self.at = end
        return taken

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "little")

    def tag(self, count: int) -> int:
        tag = self.number(1)
        return tag if tag < count else refuse(f"the tag {tag} has no meaning")

    def hash(self) -> bytes:
        return self.take(32)

    def text(self) -> str:
        try:
            return self.take(self.number(4)).decode()
        except UnicodeDecodeError:
            refuse("a text is not UTF-8")

    def option(self, read: Callable[[], T]) -> T | None:
        return read() if self.tag(2) else None

    def list(self, read: Callable[[], T]) -> list[T]:
        return [read() for _ in range(self.number(4))]

    def with_bytes(self, read: Callable[[], T]) -> tuple[T, bytes]:
        """Reads a value, and returns its bytes with it, because hashes cover those."""
        start = self.at
        value = read()
        return value, self.data[start : self.at]

    def end(self) -> None:
        if self.at != len(self.data):
            refuse("there are bytes after the end")


def read_version(reader: Reader) -> None:
    version = reader.number(1)
    if version != VERSION:
        refuse(
            f"it is of version {version}, and this program reads version {VERSION}; "
            "use the program of the release that made it"
        )


def tagged(tag: str, *parts: bytes) -> bytes:
    """The BLAKE3 hash of the parts, within the domain of a tag."""
    return blake3(b"".join(parts), derive_key_context=tag).digest()


def u64(number: int) -> bytes:
    return number.to_bytes(8, "little")


def u32(number: int) -> bytes:
    return number.to_bytes(4, "little")
