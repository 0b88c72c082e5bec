"""The help screens of all programs."""

import re
import shlex

import pytest
from help_screens import PROGRAMS, help_screens


@pytest.mark.parametrize("program", PROGRAMS)
def test_help_wraps_and_its_examples_parse(programs, program):
    for name, text in help_screens(programs.directory, [program]):
        # clap never wraps the usage.
        lines = [line for line in text.splitlines() if not line.startswith("Usage:")]
        assert max(map(len, lines)) <= 100, name
        examples = text.partition("Examples:\n")[2].replace("\\\n", "")
        for example in examples.splitlines():
            line = example.replace("kubectl creto", program).replace("$ID", "0" * 64)
            words = shlex.split(line.partition(" -- ")[0])
            assert " ".join(words).startswith(name), example
            # An unknown flag fails before --help is reached.
            programs.run(*words, "--help")


FOR_PEOPLE = ["cretoai", "cretoai-backup", "cretoai-node", "kubectl-creto"]


def as_typed(program):
    return program.replace("kubectl-", "kubectl ")


@pytest.mark.parametrize("program", FOR_PEOPLE)
def test_first_screen_groups_all_commands_and_names_the_other_programs(programs, program):
    screen = programs.run(program, "--help")
    assert screen.count(" commands:\n") >= 3
    assert "Other commands" not in screen, "add them to crates/args/src/programs.rs"
    for other in set(FOR_PEOPLE) - {program}:
        assert f"  {as_typed(other)}  " in screen.partition("Other programs:")[2]


def test_command_of_another_program_gets_the_name_of_that_program(programs):
    commands = {}
    for program in FOR_PEOPLE:
        names = [name.split() for name, _ in help_screens(programs.directory, [program])]
        commands[program] = {words[1] for words in names[1:]}
    for program, own in commands.items():
        for command in set().union(*commands.values()) - own:
            result = programs.attempt(program, command, "--help")
            assert result.returncode == 2
            assert "similar" not in result.stderr
            for other, theirs in commands.items():
                assert (f"'{as_typed(other)} {command}'" in result.stderr) == (command in theirs)
    assert "'cretoai --version'" in programs.attempt("cretoai", "version").stderr
    assert "'submit'" in programs.attempt("cretoai", "sumbit").stderr
    assert "kubectl" not in programs.attempt("cretoai-node", "keys", "logs").stderr


def test_flag_is_shown_only_where_it_acts_and_is_still_accepted(programs):
    for flag, program, acts, ignores in [
        ("--related-chain", "cretoai-backup", "restore", "hold"),
        ("--token", "cretoai", "audit bundle", "audit check"),
    ]:
        assert flag in programs.run(program, *acts.split(), "-h")
        assert flag not in programs.run(program, *ignores.split(), "-h")
        programs.run(program, *ignores.split(), flag, "0" * 64, "-h")


def test_every_duration_flag_takes_days(programs):
    flags = [
        [*name.split(), flag]
        for program in FOR_PEOPLE
        for name, text in help_screens(programs.directory, [program])
        for flag in re.findall(r"(--[\w-]+) <(?:DURATION|AGE|SECONDS)>", text)
        # Anchors are at most three minutes apart, and --seconds names its unit.
        if flag not in ("--anchor-interval", "--seconds")
    ]
    assert len(flags) > 20
    for *command, flag in flags:
        assert programs.attempt(*command, f"{flag}=soon", "-h").returncode == 2
        programs.run(*command, f"{flag}=1d", "-h")
