"""Starts, waits for and ends server processes."""

import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 90
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.2)


def preloadable(source: str, scratch: Path) -> Path:
    """Compiles a C file of this directory for LD_PRELOAD."""
    library = scratch / f"{source}.so"
    command = ["cc", "-shared", "-fPIC", str(Path(__file__).with_name(source)), "-o", str(library)]
    subprocess.run(command, check=True)
    return library


@contextmanager
def background(
    command: list[str | Path], env: dict[str, str] | None = None, grace_seconds: float = 5
) -> Iterator[None]:
    process = subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL)
    try:
        yield
    finally:
        process.terminate()
        try:
            process.wait(grace_seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


class ProcessGroup:
    """Named servers that run in `directory`, each with its output in NAME.log."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def launch(
        self,
        name: str,
        command: Sequence[str | Path],
        env: dict[str, str] | None = None,
        user: str | None = None,
    ) -> Path:
        """Starts a server, and returns its log."""
        path = self.directory / f"{name}.log"
        with path.open("ab") as log:
            self.processes[name] = subprocess.Popen(
                command, cwd=self.directory, env=env, user=user, stdout=log, stderr=log
            )
        return path

    def kill(self, *names: str, gracefully: bool = False) -> None:
        """Ends those of the servers that run, all at once."""
        ending = [self.processes.pop(name) for name in names if name in self.processes]
        for process in ending:
            (process.terminate if gracefully else process.kill)()
        for process in ending:
            process.wait()
