"""A lease that keeps a directory's database to one host at a time.

SQLite's write-ahead log needs shared memory, which two hosts lack, and a network file system may
not share locks either. But it renames atomically. So the lease is the name of one empty file, and
each change of it is a rename, which fails if another came first. No clocks of two hosts are
compared: a lease has expired once a candidate has seen the same name for `DURATION`.
"""

import hashlib
import math
import os
import re
import shutil
import socket
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from ._notices import notify

# Seconds.
DURATION = 10.0
RENEW_INTERVAL = 1.0
POLL_INTERVAL = 0.1
# A rename fails when another process of the host renews at the same moment.
RENAME_ATTEMPTS = 200
# The host's id, a nonce, and the host's name for messages.
TOKEN = re.compile(r"[0-9a-f]{16}_[0-9a-f]{16}_[\w-]*")
LOCAL_FILE_SYSTEMS = {"btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "xfs", "zfs"}
MOUNTS = Path("/proc/self/mountinfo")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


class LeaseHeld(OSError):
    """Another host has the lease."""


def host_of(directory: Path) -> str:
    """A value that is equal for the processes that share locks and memory in a directory.

    Host names do not tell: containers of one kernel have different ones.
    """
    device = directory.stat().st_dev
    try:
        boot_id, mounts = BOOT_ID.read_text(), MOUNTS.read_text(errors="replace")
    except OSError:
        return f"{socket.gethostname()} {device}"
    for mount in map(str.split, mounts.splitlines()):
        is_ours = mount[2:3] == [f"{os.major(device)}:{os.minor(device)}"]
        # Only one kernel mounts such a file system, so whoever had it before is gone.
        if is_ours and mount[mount.index("-") + 1] in LOCAL_FILE_SYSTEMS:
            return "local"
    # Two mounts of a network file system have separate caches, unless they have one device.
    return f"{boot_id} {device}"


class Lease:
    """This host's claim to `path`. Any process or thread of the host may renew it."""

    def __init__(self, path: Path) -> None:
        self._path, self._directory = path, path.with_suffix(".lease")
        self._host = hashlib.sha256(host_of(path.parent).encode()).hexdigest()[:16]
        self._renewed = -math.inf
        # The tokens of another host, and since when they are unchanged.
        self._observed: tuple[list[str], float] = ([], math.inf)

    def acquire(self) -> None:
        """Waits for the lease of a dead host to expire. Raises `LeaseHeld` for a live one."""
        # A host that is shutting down may renew a few more times.
        end, is_first = time.monotonic() + DURATION, True
        while True:
            try:
                return self.renew(may_take_over=True)
            except LeaseHeld:
                if self._observed[1] > end:
                    raise
            if is_first:
                notify(f"waiting for another host's lease on {self._path} to expire")
            is_first = False
            time.sleep(POLL_INTERVAL)

    def renew(self, *, may_take_over: bool = False) -> None:
        """Returns only if the lease lasts for most of `DURATION`."""
        # Unlike the monotonic clock, this one runs while the host is suspended.
        if 0 <= time.time() - self._renewed < RENEW_INTERVAL / 2:
            return
        for _ in range(RENAME_ATTEMPTS):
            started, tokens = time.time(), self._tokens()
            others = [token for token in tokens if not token.startswith(self._host)]
            if others and not (self._has_expired(tokens) and may_take_over):
                raise LeaseHeld(
                    f"the spool {self._path} is in use on the host {others[0].split('_', 2)[2]}, "
                    "or through another mount; give each host or pod a directory of its own"
                )
            if self._replace(tokens) if tokens else self._create():
                self._renewed = started
                return
            time.sleep(0.005)
        raise OSError(f"cannot renew the lease {self._directory}; stop its users, and delete it")

    def _tokens(self) -> list[str]:
        try:
            return sorted(filter(TOKEN.fullmatch, os.listdir(self._directory)))
        except FileNotFoundError:
            return []

    def _has_expired(self, tokens: list[str]) -> bool:
        if tokens != self._observed[0]:
            self._observed = (tokens, time.monotonic())
        return time.monotonic() - self._observed[1] >= DURATION

    def _new_token(self) -> str:
        name = re.sub("[^A-Za-z0-9]", "-", socket.gethostname())[:64]
        return f"{self._host}_{os.urandom(8).hex()}_{name}"

    def _replace(self, tokens: list[str]) -> bool:
        try:
            (self._directory / tokens[0]).rename(self._directory / self._new_token())
        except FileNotFoundError:
            return False
        # A directory that was copied over another has several.
        for token in tokens[1:]:
            (self._directory / token).unlink(missing_ok=True)
        return True

    def _create(self) -> bool:
        """Moves a directory with a token into place, which fails if one with a token is there."""
        parent = self._path.parent
        staged = Path(tempfile.mkdtemp(prefix=f"{self._directory.name}-", dir=parent))
        try:
            (staged / self._new_token()).touch()
            # Whoever may use the spool's directory must be able to renew, also after root did.
            with suppress(OSError, AttributeError):
                shutil.copymode(parent, staged)
                os.chown(staged, parent.stat().st_uid, parent.stat().st_gid)
            staged.rename(self._directory)
        except OSError:
            shutil.rmtree(staged, ignore_errors=True)
            if not self._directory.is_dir():
                raise
            return False
        return True
