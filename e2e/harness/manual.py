"""Reads the commands of a page, so that tests run what the manual says."""

import re
import shlex
from pathlib import Path
from string import Template

PAGE = Path(__file__).resolve().parents[2] / "docs/how-to/disaster-recovery.md"


def commands(heading: str, **variables: object) -> list[list[str]]:
    """As `commands_of`, for the recovery page."""
    return commands_of(PAGE, heading, **variables)


def commands_of(page: Path, heading: str, /, **variables: object) -> list[list[str]]:
    """Returns the words of each command between a heading and the next one."""
    _, section = re.split(rf"^#+ {re.escape(heading)}\n", page.read_text(), flags=re.MULTILINE)
    text = section.partition("\n#")[0].replace("\\\n", "")
    lines = re.findall(r"^ *\$ (.*)", text, re.MULTILINE)
    return [shlex.split(Template(line).safe_substitute(variables), comments=True) for line in lines]
