"""Decodes the files that people save, with errors that name the likely causes."""

import base64
import binascii
import re
from collections.abc import Callable

from .encoding import VERSION, InvalidReceipt, Reader, refuse
from .epochs import read_steps
from .genesis import Genesis, read_signed_genesis
from .receipt_format import PROOF_MAGIC, read_proof, read_receipt

# A higher first byte is not reported as a version, because text can start with a tab, which is 9.
MAX_VERSION = 8
BLANK = "it is empty, or holds only zero bytes; copy or download it again"
OTHER_FORMAT = (
    "it has another format; it may be a server's error or sign-in page, or was compressed, "
    "encoded or saved as text; unpack or decode it, or download it unchanged, for example with "
    "`curl -o FILE`"
)
# What follows the description of any damage.
DAMAGE_ADVICE = (
    "it may have been changed in transfer, or saved as text; copy or download it again "
    "unchanged, for example with `curl -o FILE`"
)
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
    """Reads a whole file. The error starts with `failure` and says what is wrong with it."""
    reader = Reader(data)
    try:
        value = read(reader)
    except InvalidReceipt as error:
        if reader.at == len(data):
            damage = f"it is cut short; {DAMAGE_ADVICE}"
        elif read is read_steps or data.removeprefix(PROOF_MAGIC)[0] == VERSION:
            damage = f"it is damaged: {error}; {DAMAGE_ADVICE}"
        else:
            damage = str(error)
    else:
        rest = data[reader.at :]
        if not rest:
            return value
        damage = f"{len(rest)} extra bytes follow its end; {DAMAGE_ADVICE}"
        if not rest.strip(b"\r\n"):
            damage = f"a line break follows its end; {DAMAGE_ADVICE}"
    refuse(f"{failure}: {identify(data, read) or damage}")


def identify(data: bytes, expected: Callable[[Reader], object]) -> str | None:
    """What the bytes are, unless they start like the expected kind of file."""
    expects_proof = expected is read_proof
    if not any(data[:512]):
        return BLANK
    if data.startswith(PROOF_MAGIC):
        return None if expects_proof else "it is a proof file"
    if decodes(data, read_receipt):
        return "it is a receipt"
    if decodes(data, read_signed_genesis):
        return "it is a genesis"
    # A number of steps and an epoch, both below 2^24.
    if data[3:4] + data[7:12] == bytes(6):
        return None if expected is read_steps else "it is a trust file"
    if not expects_proof and 1 <= data[0] <= MAX_VERSION:
        return None
    return OTHER_FORMAT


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
