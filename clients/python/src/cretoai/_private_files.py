"""Creates the files that hold events, so that only their owner can read them."""

import os
import stat
from typing import BinaryIO

OWNER_ONLY = 0o600


def _opener(path: str, flags: int) -> int:
    return os.open(path, flags & ~os.O_TRUNC, OWNER_ONLY)


def create_private(path: str | os.PathLike[str]) -> BinaryIO:
    """As `open(path, "wb")`. An existing file loses the rights of all others before its content."""
    is_new = not os.path.exists(path)
    file = open(path, "wb", opener=_opener)  # noqa: SIM115
    try:
        mode = os.fstat(file.fileno()).st_mode
        if stat.S_ISREG(mode) and not is_new:
            if mode & 0o077:
                os.chmod(path, OWNER_ONLY)
            file.truncate(0)
    except OSError:
        file.close()
        raise
    return file
