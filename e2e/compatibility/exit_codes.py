"""The exit codes of commands that scripts run, when they succeed and when they do not."""

import shutil
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import audit_trail
import recovery_file
from harness import HOST, Programs
from history import History

UNKNOWN = "0" * 64
# Nothing listens there.
DOWN = f"--server=http://{HOST}:8599"
TRUST = "--genesis=chain/genesis"
# The records are backdated, and a fixture is opened years later.
VERIFY = f"cretoai verify audit.extract {TRUST} --max-delay=876000h"
OFFLINE = {
    "cretoai with an unknown flag": "cretoai status --unknown",
    "verify": VERIFY,
    "verify with anchors": f"{VERIFY} --anchors=monitor.anchors",
    "verify with witnesses": f"{VERIFY} --policy=policy",
    "verify with late anchors": f"cretoai verify audit.extract {TRUST} --anchors=monitor.anchors",
    "verify of a truncated extract": f"cretoai verify truncated.extract {TRUST}",
    "verify against another genesis": "cretoai verify audit.extract --genesis=../chain/genesis",
    "audit check": "cretoai audit check auditor audit.zip",
    "audit check without anchors": "cretoai audit check unanchored audit.zip",
    "audit check of a truncated bundle": "cretoai audit check auditor truncated.zip",
    "import of a damaged file": "cretoai import --topic=audit --dry-run truncated.json",
    "monitor without a server": f"cretoai monitor --once {DOWN}",
    "node that is not ready": f"cretoai-node ready --address={HOST}:8599",
}
ONLINE = {
    "node that is ready": f"cretoai-node ready --address={HOST}:9090",
    "status": "cretoai status",
    "receipt of an unknown payload": f"cretoai receipt {UNKNOWN} --file=none.receipt",
    "monitor": "cretoai monitor --once --file=monitor.anchors",
    "monitor of another chain": "cretoai monitor --once --genesis=../chain/genesis",
    "monitor whose clock went back": "cretoai monitor --once --file=monitor-ahead.anchors",
    "audit watch": "cretoai audit watch auditor --once",
    "audit watch whose clock went back": "cretoai audit watch auditor --once --name=ahead",
}
BACKUP = {
    "backup list": "list",
    "backup verify": "verify latest",
    "backup verify at another chain hash": f"verify latest --chain-hash={UNKNOWN}",
    "backup check": "check",
    "backup hold of an unknown backup": "hold unknown",
}


def prepare() -> None:
    """Derives the faulty files from those of a pruned chain, in the working directory."""
    for name in ("audit.extract", "audit.zip", "results.json"):
        content = Path(name).read_bytes()
        Path("truncated" + Path(name).suffix).write_bytes(content[: len(content) // 2])
    shutil.copytree("auditor", "unanchored", ignore=shutil.ignore_patterns("*.anchors*", "policy"))
    *earlier, last = Path("monitor.anchors").read_text().splitlines()
    index, _, anchor = last.split(" ", 2)
    in_2100 = "".join(f"{line}\n" for line in [*earlier, f"{index} 4102444800000 {anchor}"])
    for name in ("monitor-ahead.anchors", "auditor/ahead.anchors"):
        Path(name).write_text(in_2100)


def restores(programs: Programs, history: History) -> Iterator[tuple[str, int]]:
    """Without a terminal, beside a newer chain of the same name whose genesis is lost."""
    newer = programs.home.with_suffix(".newer")
    source = history.directory.parent / "directory/bucket/plain"
    shutil.copytree(source, newer, ignore=shutil.ignore_patterns("objects", "summaries"))
    audit_trail.upload(history.place, newer)
    for flags in ([], ["--roll-back"]):
        arguments = ["restore", f"--recovery-file={history.directory}/prod.age", *flags]
        done = recovery_file.attempt_plugin(programs, {}, *arguments)
        yield " ".join(["restore", *flags, "beside an unreadable chain"]), done.returncode


def observe(programs: Programs, history: History) -> dict[str, int]:
    """Runs the commands on the fixture of a release from 0.4 on, and changes its files."""

    def run(commands: dict[str, str]) -> dict[str, int]:
        return {name: programs.attempt(*line.split()).returncode for name, line in commands.items()}

    place = " ".join(history.place)
    with chdir(history.directory):
        prepare()
        codes = run(OFFLINE)
        codes |= run({name: f"cretoai-backup {line} {place}" for name, line in BACKUP.items()})
        with programs.chain(history.chain):
            codes |= run(ONLINE)
    return codes | dict(restores(programs, history))
