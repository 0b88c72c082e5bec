"""A handler's messages about itself. They bypass `logging`, whose only handler may be failing."""

import math
import sys
import time
from contextlib import suppress

INTERVAL = 60.0


def notify(message: str) -> None:
    """Writes a line to standard error, if the process has one."""
    if sys.stderr is not None:
        with suppress(OSError, ValueError):
            sys.stderr.write(f"cretoai: {message}\n")


class Throttle:
    """Passes on at most one message in each interval."""

    def __init__(self) -> None:
        self._next = -math.inf

    def notify(self, message: str) -> None:
        """Writes the message if it is due."""
        if time.monotonic() >= self._next:
            self._next = time.monotonic() + INTERVAL
            notify(message)
