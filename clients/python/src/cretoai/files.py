"""Decodes the files that people save, with errors that say what a wrong file is."""

import base64
import binascii
import re
from collections.abc import Callable

from .encoding import VERSION, InvalidReceipt, Reader, quoted, refuse
from .epochs import read_steps
from .genesis import Genesis, read_signed_genesis
from .receipt_format import PROOF_MAGIC, read_proof, read_receipt

SAVE_BYTES = "save the bytes unchanged, for example with `curl -o FILE`"
UTF16_MARKS = (b"\xff\xfe", b"\xfe\xff")
# A shorter value of a key `genesis` is a label or a name.
SHORTEST_VALUE = 64


def as_bytes(value: object, name: str) -> bytes:
    if not isinstance(value, bytes | bytearray | memoryview):
        raise TypeError(f"{name} must be the bytes of a file, not {type(value).__name__}")
    return bytes(value)


def decodes(data: bytes, read: Callable[[Reader], object]) -> bool:
    reader = Reader(data)
    try:
        read(reader)
    except InvalidReceipt:
        return False
    return reader.at == len(data)


def decode_file[T](data: bytes, read: Callable[[Reader], T], failure: str) -> T:
    """Reads a whole file. The error starts with `failure` and says what the file is instead."""
    reader = Reader(data)
    try:
        value = read(reader)
    except InvalidReceipt as error:
        if reader.at == len(data):
            damage = "it is cut short; copy or download it again"
        elif read is read_steps or data.removeprefix(PROOF_MAGIC)[0] == VERSION:
            damage = f"it is damaged: {error}"
        else:
            damage = str(error)
    else:
        rest = data[reader.at :]
        if not rest:
            return value
        damage = f"{len(rest)} extra bytes follow its end"
        if not rest.strip(b"\r\n"):
            damage = f"a line break follows its end; {SAVE_BYTES}"
    refuse(f"{failure}: {identify(data, read) or damage}")


def identify(data: bytes, expected: Callable[[Reader], object]) -> str | None:
    """What the bytes are, if they are recognisably something else than was expected."""
    head, feeds, expects_proof = data[:512], data.count(b"\n"), expected is read_proof
    if not data:
        return "it is empty"
    if not any(head):
        return "it holds only zero bytes"
    if data.startswith(UTF16_MARKS) or (len(data) >= 16 and not any(head[1::2])):
        return f"it is UTF-16 text, as PowerShell's `>` writes it; {SAVE_BYTES}"
    if data.startswith(b"\xef\xbb\xbf"):
        marked = f"it starts with a byte order mark, so it was saved as text; {SAVE_BYTES}"
        return identify_text(data[3:]) or marked
    if data.startswith((b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"PK\3\4")):
        return "it is a compressed file or an archive; unpack it first"
    if data.startswith(b"%PDF"):
        return "it is a PDF document"
    text = identify_text(data)
    # Keys and signatures have an LF in every 256 bytes on average.
    if feeds > 2 and data.count(b"\r\n") == feeds and not text:
        return f"its line endings were converted to CRLF, as if it were text; {SAVE_BYTES}"
    if data.count(b"\xef\xbf\xbd") > 8:
        return f"it was decoded as UTF-8 text, which replaced some bytes; {SAVE_BYTES}"
    if data.startswith(PROOF_MAGIC):
        return None if expects_proof else "it is a proof file"
    if decodes(data, read_receipt):
        return "it is a receipt"
    if decodes(data, read_signed_genesis):
        return "it is a genesis"
    # A number of steps and an epoch, both below 2^24.
    if data[3:4] + data[7:12] == bytes(6):
        return None if expected is read_steps else "it is a trust file"
    if not text and not expects_proof and 1 <= data[0] <= 31:
        return None
    return text or "it is binary data of another format"


def identify_text(data: bytes) -> str | None:
    """The kind of text, if the bytes start as text."""
    if re.search(rb"[\0-\x08\x0b\x0c\x0e-\x1f]", data[:512]):
        return None
    text = data[:4096].decode(errors="replace").strip(" \t\r\n")
    if not text:
        return "it is empty"
    if text.startswith(("{", "[")):
        found = re.search(r'"detail"\s*:\s*"((?:[^"\\]|\\.)*)', text)
        if not found:
            return "it is JSON"
        detail = re.sub(r"\\(.)", r"\1", found[1])[:300]
        return f"it is a server's error response: {quoted(detail)}"
    if text.startswith("<"):
        return "it is HTML or XML, such as a proxy's sign-in or error page"
    if text.startswith("HTTP/"):
        return "it is an HTTP response with its headers; save only the body"
    if text.startswith("---") or "apiVersion:" in text:
        return "it is YAML"
    if re.fullmatch(r"[0-9a-fA-F \r\n]{16,}", text):
        return "it is hexadecimal text; decode it with `xxd -r -p`"
    if re.fullmatch(r"[0-9a-zA-Z+/_=\r\n-]{16,}", text):
        return "it is Base64 text; decode it with `base64 -d`"
    return "it is text"


def decode_genesis(data: bytes) -> Genesis:
    """Reads a genesis from its bytes, or from the YAML or JSON of its ConfigMap."""
    failure = "it is not a genesis"
    text = data.decode("utf-16" if data.startswith(UTF16_MARKS) else "utf-8", errors="replace")
    is_manifest = "binaryData" in text or "ConfigMap" in text
    if not is_manifest or decodes(data, read_signed_genesis):
        return decode_file(data, read_signed_genesis, failure)
    found = map(base64_value, text.split("genesis")[1:])
    values = {value for value in found if len(value) >= SHORTEST_VALUE}
    if not values:
        refuse(f"{failure}: it is a Kubernetes manifest without binaryData.genesis")
    if len(values) > 1:
        refuse(f"{failure}: it holds the geneses of several chains; save one ConfigMap to a file")
    try:
        data = base64.b64decode(values.pop(), validate=True)
    except binascii.Error:
        refuse(f"{failure}: binaryData.genesis is cut short")
    return decode_file(data, read_signed_genesis, f"{failure}: binaryData.genesis is invalid")


def base64_value(after_key: str) -> str:
    """The Base64 after a key: quoted, plain, or a block scalar, on one line or several."""
    found = re.match(
        r"""["']*\s*:[\s|>-]*(?:["']([^"']*)|((?:[A-Za-z0-9+/=]+(?:\s+|\Z))*))""",
        after_key,
        re.ASCII,
    )
    return re.sub(r"[^A-Za-z0-9+/=]", "", found[1] or found[2] or "") if found else ""
