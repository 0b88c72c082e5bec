"""`cretoai search --follow` as a feed: it appends to a file, and is killed and started again."""

import json
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any

from conftest import BINARIES, Lab


class Feed:
    """A follower whose output is NAME.jsonl, and whose position is in NAME.cursor."""

    def __init__(self, lab: Lab, name: str, *arguments: str) -> None:
        self.lab = lab
        self.name = name
        self.arguments = arguments
        self.output = Path(f"{name}.jsonl")
        self.cursor_file = Path(f"{name}.cursor")
        self.start()

    def start(self) -> None:
        command = [str(BINARIES / "cretoai"), "search", "--follow", f"--home={self.name}", "-ojson"]
        command += [f"--cursor-file={self.cursor_file}", *self.arguments]
        with self.output.open("ab") as output, Path(f"{self.name}.log").open("ab") as log:
            self.lab.processes[self.name] = subprocess.Popen(command, stdout=output, stderr=log)

    def kill(self) -> None:
        self.lab.kill(self.name)

    def entries(self) -> list[Any]:
        """The whole lines so far."""
        found = []
        for line in self.output.read_text().splitlines():
            with suppress(ValueError):
                found.append(json.loads(line))
        return found

    def ids(self) -> list[str]:
        return [entry["id"] for entry in self.entries()]
