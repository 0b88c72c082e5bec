"""Searches the files of nodes and of a directory bucket for a text, without the product's code.

A canary must be random. LZ4 then stores it as it is, because it has no entropy coding and finds no
earlier match. Zstandard and the bucket's encryption are undone here.
"""

import base64
import ctypes
import re
import secrets
from collections.abc import Iterator
from pathlib import Path

from blake3 import blake3
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"
MAX_FRAME_BYTES = 16 << 20
TAG_BYTES, NONCE_BYTES = 16, 12
# Search summaries are encrypted in pages of 4 KiB.
PAGE_BYTES = 4096 + TAG_BYTES + NONCE_BYTES


def new_canary() -> str:
    """Returns a word in lower case, so that an index does not store it in another form."""
    return "".join(secrets.choice("abcdefghijklmnopqrstuvwxyz0123456789") for _ in range(24))


def decrypted(sealed: bytes, backup_key: str) -> bytes:
    """Undoes AES-GCM without checking the tag, so any bytes can be passed."""
    context = "cretoai.io 2026 the objects of a backup"
    key = blake3(bytes.fromhex(backup_key), derive_key_context=context).digest()
    # GCM is counter mode, and the content starts at the second block after the nonce.
    counter = sealed[-NONCE_BYTES:].rjust(NONCE_BYTES) + (2).to_bytes(4, "big")
    cipher = Cipher(algorithms.AES(key), modes.CTR(counter)).decryptor()
    return cipher.update(sealed[: -TAG_BYTES - NONCE_BYTES])


def decompressed(data: bytes) -> Iterator[bytes]:
    """Yields the data, the content of each Zstandard frame in it, and the frames in those."""
    yield data
    for frame in re.finditer(re.escape(ZSTD_MAGIC), data):
        rest, out = data[frame.start() :], ctypes.create_string_buffer(MAX_FRAME_BYTES)
        zstd = ctypes.CDLL("libzstd.so.1")
        zstd.ZSTD_findFrameCompressedSize.restype = zstd.ZSTD_decompress.restype = ctypes.c_ssize_t
        size = zstd.ZSTD_findFrameCompressedSize(rest, ctypes.c_size_t(len(rest)))
        if size > 0:
            sizes = ctypes.c_size_t(MAX_FRAME_BYTES), ctypes.c_size_t(size)
            length = zstd.ZSTD_decompress(out, sizes[0], rest, sizes[1])
            yield from decompressed(ctypes.string_at(out, max(length, 0)))


def spellings(canary: str) -> list[bytes]:
    """Returns the canary, and its middle in Base64 at each of the three alignments."""
    encoded = (base64.b64encode(b" " * shift + canary.encode())[4:-4] for shift in range(3))
    return [canary.encode(), *encoded]


def files_with(canary: str, directory: Path, backup_key: str | None = None) -> list[Path]:
    """Returns the files below a directory that hold a canary."""
    found = []
    for file in filter(Path.is_file, directory.rglob("*")):
        forms = [stored := file.read_bytes()]
        if backup_key:
            pages = (stored[at : at + PAGE_BYTES] for at in range(0, len(stored), PAGE_BYTES))
            forms.append(b"".join(decrypted(page, backup_key) for page in pages))
            forms.append(decrypted(stored, backup_key))
        contents = (content for form in forms for content in decompressed(form))
        if any(text in content for content in contents for text in spellings(canary)):
            found.append(file)
    return found
