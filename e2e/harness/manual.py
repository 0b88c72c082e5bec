"""Reads the commands of a page, so that tests run what the manual says."""

import re
import shlex
from pathlib import Path
from string import Template

HOW_TO = Path(__file__).resolve().parents[2] / "docs/how-to"
# The page of each recovery, and the headings of the steps that its drill runs.
RECOVERIES = {
    "Save the file": ("../start/production.md", ["Save the recovery file"]),
    "A pod": ("recover/volume.md", ["Check that the ledger has a quorum", "Wait for the pod"]),
    "A volume": ("recover/volume.md", ["Discard a broken volume", "Wait for the older records"]),
    "The quorum": ("recover/quorum.md", ["Replace the chain"]),
    "The namespace": ("recover/namespace.md", ["Restore the ledger"]),
    "The bucket": (
        "recover/bucket.md",
        ["Name a new bucket", "Take a backup", "Save a new recovery file", "Check what is missing"],
    ),
    "The backup key": (
        "recover/backup-key.md",
        ["Check the keys", "Save a new recovery file", "Take a backup", "Check the bucket"],
    ),
    "The region": ("recover/region.md", ["Restore the ledger"]),
    "Restore without Kubernetes": ("without-kubernetes/restore.md", ["Restore without Kubernetes"]),
    "The quorum, without Kubernetes": (
        "without-kubernetes/lost-quorum.md",
        ["Recover from a lost quorum without Kubernetes"],
    ),
}


def commands(recovery: str, **variables: object) -> list[list[str]]:
    """As `commands_of`, for the steps of one of `RECOVERIES`."""
    page, headings = RECOVERIES[recovery]
    return [words for step in headings for words in commands_of(HOW_TO / page, step, **variables)]


def commands_of(page: Path, heading: str, /, **variables: object) -> list[list[str]]:
    """Returns the words of each command between a heading and the next one.

    The namespace of the manual's example is left out, because each test adds its own.
    """
    pattern = rf"^#+ (?:\d+\. )?{re.escape(heading)}\n"
    _, section = re.split(pattern, page.read_text(), flags=re.MULTILINE)
    text = section.partition("\n#")[0].replace("\\\n", "").replace(" -n ledger", "")
    found = re.findall(r"^ *\$ (.*)|^```sh\n([^`]*)", text, re.MULTILINE)
    lines = [line for prompted, block in found for line in (prompted or block).splitlines()]
    return [shlex.split(Template(line).safe_substitute(variables), comments=True) for line in lines]
