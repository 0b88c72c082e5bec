"""The help screens of all programs."""

import shlex

import pytest
from interfaces import PROGRAMS, help_screens


@pytest.mark.parametrize("program", PROGRAMS)
def test_help_wraps_and_its_examples_parse(programs, program):
    for name, text in help_screens(programs.directory, [program]):
        # clap never wraps the usage.
        lines = [line for line in text.splitlines() if not line.startswith("Usage:")]
        assert max(map(len, lines)) <= 100, name
        for example in text.partition("Examples:\n")[2].splitlines():
            line = example.replace("kubectl creto", program).replace("$ID", "0" * 64)
            words = shlex.split(line.partition(" -- ")[0])
            assert " ".join(words).startswith(name), example
            # An unknown flag fails before --help is reached.
            programs.run(*words, "--help")
