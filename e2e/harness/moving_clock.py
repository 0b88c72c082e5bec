"""One clock for many programs, which a test moves ahead."""

import mmap
import time
from pathlib import Path

from .processes import preloadable


class MovingClock:
    """Moves the wall time and the timers of each program that has `environment`."""

    def __init__(self, directory: Path) -> None:
        file = directory / "clock"
        file.write_bytes(bytes(8))
        with file.open("r+b") as opened:
            self.offset = memoryview(mmap.mmap(opened.fileno(), 8)).cast("q")
        library = preloadable("moving_clock.c", directory)
        self.environment = {"LD_PRELOAD": str(library), "CRETO_CLOCK_FILE": str(file)}

    def now(self) -> float:
        return time.time() + self.offset[0]

    def advance(self, seconds: int) -> None:
        self.offset[0] += seconds
