"""Records what release 0.8 added to the trash: an entry's delay, a dispute and a hold annotation.

Each is a directory bucket in which only the trash has the expired records of the pruned chain.
"""

import json
import os
import shutil
import time
from pathlib import Path

import audit_trail
from harness import Programs, wait_for
from history import CLUSTER, History

AGE = "--max-age-days=1"
# For each bucket, the flags of a prune that deletes the expired records unless it obeys the bucket.
PRUNES = {"delayed": [AGE], "disputed": ["--empty-trash"], "annotated": ["--empty-trash", AGE]}


def place(history: History, name: str) -> list[str]:
    return [f"--bucket=file://{history.directory}/{name}", *history.place[-2:]]


def backdate(bucket: Path) -> None:
    """Makes all files three days old, which is within the default delay of the trash."""
    then = time.time() - 3 * 86_400
    for file in filter(Path.is_file, bucket.rglob("*")):
        os.utime(file, (then, then))


def record_marker(programs: Programs, history: History, name: str, *flags: str) -> None:
    bucket = shutil.copytree(history.directory / "delayed", history.directory / name)
    arguments = [*place(history, name), f"--cluster={CLUSTER}", *flags]
    with audit_trail.archiver(programs, arguments, history.chain):
        wait_for(f"a marker in {name}/", lambda: any(bucket.glob(f"*/{name}/*")))


def record(programs: Programs, history: History) -> None:
    # The bucket's last archiver had no age, so it has left a dispute.
    without_dispute = shutil.ignore_patterns("disputed")
    bucket = history.directory / "bucket"
    backdate(shutil.copytree(bucket, history.directory / "delayed", ignore=without_dispute))
    programs.run("cretoai-backup", "prune", "--keep=1", AGE, *place(history, "delayed"))
    [backup] = json.loads(programs.run("cretoai-backup", "list", *place(history, "delayed")))
    record_marker(programs, history, "disputed")
    record_marker(programs, history, "annotated", AGE, f"--held={backup['id']}")
