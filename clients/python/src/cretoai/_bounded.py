"""Reads the small inputs of a check, so that a wrong, large file does not fill the memory."""

from pathlib import Path

# The limits of `cretoai`.
MAX_TEXT_FILE = 1 << 20
MAX_PROOF_FILE = (64 << 20) + 4096
MAX_TRUST_FILE = 1 << 30
CHUNK = 1 << 20


def read_bounded(path: Path, limit: int = MAX_PROOF_FILE) -> bytes:
    """The bytes of a file, a pipe or a device, if it has at most `limit`."""
    too_large = ValueError(f"{path} has more than {limit} bytes, which is the limit")
    if path.stat().st_size > limit:
        raise too_large

    data = bytearray()
    with path.open("rb") as file:
        while chunk := file.read(CHUNK):
            data += chunk
            if len(data) > limit:
                raise too_large
    return bytes(data)
