"""The validators' clock, by which a server judges `Valid-Until`.

A server names that time when it refuses the header. `Date` is no substitute: it is the time of a
gateway or proxy, whose clock may be wrong too.
"""

import re
import time

from .api import Problem

# A server refuses a `Valid-Until` that is further ahead.
MAX_AHEAD_MS = 45_000
# How far the servers of a chain may disagree about its time.
TOLERANCE_MS = 2_000


def refuses_validity(problem: Problem | None) -> bool:
    """Whether a server refused a request because of its `Valid-Until`."""
    if problem is None or problem.get("field") != "Valid-Until":
        return False
    return problem["status"] in (400, 410)


class ServerClock:
    """This host's clock, corrected by the last time that a server named."""

    def __init__(self) -> None:
        self.offset = 0.0

    def now_ms(self) -> int:
        """The current time in Unix milliseconds."""
        return int((time.time() + self.offset) * 1000)

    def deadline(self, time_ms: int) -> float:
        """A time in Unix milliseconds, on the monotonic clock."""
        return time.monotonic() + (time_ms - self.now_ms()) / 1000

    def set_from(self, problem: Problem) -> bool:
        """Adopts the time in a refusal, and returns whether it has one."""
        named = re.search(r"clocks it is (\d{1,15})\b", f"{problem['detail']} {problem.get('fix')}")
        if named:
            self.offset = int(named[1]) / 1000 - time.time()
        return named is not None

    def is_too_early(self, valid_until: int) -> bool:
        """Whether no server can have accepted this `Valid-Until` yet."""
        return valid_until > self.now_ms() + MAX_AHEAD_MS + TOLERANCE_MS

    def was_expired(self, valid_until: int, moment: float) -> bool:
        """Whether it had passed for all servers at a moment of the monotonic clock."""
        return self.deadline(valid_until + TOLERANCE_MS) < moment
