"""The bounds of the periods that tests ask for."""

import time
from datetime import UTC, datetime


def now() -> str:
    """Returns a time that divides earlier records from later ones.

    A record's time is in whole milliseconds. With a bound of 16.4832 s, an event that is written
    at 16.4837 s would get the time 16.483 s, and so be before that bound.
    """
    time.sleep(0.001)
    return datetime.now(UTC).isoformat(timespec="milliseconds")
