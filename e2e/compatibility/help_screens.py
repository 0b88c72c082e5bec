"""Walks the help screens of the programs."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

PROGRAMS = "cretoai cretoai-api cretoai-backup cretoai-node cretoai-operator kubectl-creto".split()


def help_screens(binaries: Path, words: list[str]) -> Iterator[tuple[str, str]]:
    """The name and the help of a command, and of all commands below it."""
    # With a terminal on any of the three streams, the help would wrap to its width.
    text = subprocess.check_output(
        [str(binaries / words[0]), *words[1:], "-h"],
        stdin=subprocess.DEVNULL,
        stderr=subprocess.STDOUT,
        env={"COLUMNS": "100"},
        text=True,
    )
    yield " ".join(words), text
    commands = "".join(re.findall(r"^(?:\w+ c|C)ommands:\n((?:.+\n)+)", text, re.MULTILINE))
    for command in re.findall(r"^  ([\w-]+)", commands, re.MULTILINE):
        if command != "help":
            yield from help_screens(binaries, [*words, command])
