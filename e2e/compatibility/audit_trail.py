"""Records and reads what release 0.2 added: entries, proofs, extracts and a continuous archive."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import API, HOST, Programs, background, request, wait_for

NDJSON = {"Content-Type": "application/x-ndjson"}
# The last event is stored in parts.
SIZES = [0, 10, 50_000]
# The indexes of 0.4 lack its action.
ECS_LOGIN = '{"ecs":{"version":"8.11"},"type":"login"}'


def log(events: list[str], server: str = API, topic: str = "audit") -> None:
    response = request("POST", f"{server}/v1/intake/{topic}", NDJSON, "\n".join(events))
    if response.status != 200:
        raise RuntimeError(f"the intake responded {response.status}: {response.body!r}")


def s3(bucket: list[str], path: str, *arguments: str | Path) -> str:
    command = ["curl", "-fsS", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]
    command += ["--user", "key:secret", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    url = f"{bucket[3]}/{bucket[1]}/{path}"
    return subprocess.check_output([*command, *arguments, url], text=True)


def download(bucket: list[str], directory: Path) -> None:
    for key in re.findall(r"<Key>(.*?)</Key>", s3(bucket, "")):
        s3(bucket, key, "--create-dirs", "-o", directory / key)


def upload(bucket: list[str], directory: Path) -> None:
    for file in filter(Path.is_file, directory.rglob("*")):
        s3(bucket, str(file.relative_to(directory)), "-T", file)


def entries(programs: Programs, extract: Path, genesis: Path) -> list[Any]:
    """The rows of an extract, which must verify."""
    done = programs.attempt("cretoai", "verify", extract, "--genesis", genesis, "--entries", "-")
    # From 0.10 on, the lack of anchors alone causes the exit code 3.
    is_unanchored = done.returncode == 3 and "accept that with --unanchored" in done.stderr
    if done.returncode and not is_unanchored:
        raise RuntimeError(f"{extract} does not verify: {done.stderr}")
    return [json.loads(row) for row in done.stdout.splitlines()]


def statement(programs: Programs, file: Path, *trust: object) -> Any:
    """What `verify -o json` says about a file that it has no anchors for."""
    has_flag = "--unanchored" in programs.run("cretoai", "verify", "--help")
    flags = [*trust, *["--unanchored"] * has_flag]
    done = programs.attempt("cretoai", "-o", "json", "verify", file, *flags)
    result = json.loads(done.stdout) if done.returncode in (0, 3) else None
    if result is None or (done.returncode and result["isComplete"]):
        raise RuntimeError(f"{file} does not verify: {done.stderr}")
    return result


def archived(programs: Programs, place: list[str], genesis: Path) -> list[Any]:
    """The entries in a bucket; none while it has no backup."""
    extract = programs.home.with_suffix(".extract")
    extract.unlink(missing_ok=True)
    arguments = ["extract", *place, "--topic", "audit", "--file", extract]
    failed = programs.attempt("cretoai-backup", *arguments).returncode
    return [] if failed else entries(programs, extract, genesis)


@contextmanager
def archiver(programs: Programs, place: list[str], chain: Path, size: int = 4) -> Iterator[None]:
    nodes = [f"--node={HOST}:{9000 + 100 * node}" for node in range(size)]
    reader = f"--reader={chain}/control/control.key"
    program = programs.directory / "cretoai-backup"
    with background([program, "archive", *place, *nodes, reader, "--max-lag=2s"]):
        yield


def record(programs: Programs, saved: Path, place: list[str]) -> None:
    """Logs events after the backup in `place`, so that only the continuous archive has them."""
    chain, genesis = saved / "chain", saved / "chain/genesis"
    events = [json.dumps({"user": f"u{n}", "note": "é" * size}) for n, size in enumerate(SIZES)]
    with archiver(programs, place, chain):
        # The archiver starts with a backup, which takes the first event.
        log(events[:1])
        wait_for("the backup", lambda: len(archived(programs, place, genesis)) == 1)
        log(events[1:])
        wait_for("the archive", lambda: len(archived(programs, place, genesis)) == len(events))
    download(place, saved / "bucket")
    short = ["--short", "--epochs", saved / "chain.epochs"]
    extract = ["extract", "--topic", "audit", "--file"]
    programs.run("cretoai", *extract, saved / "long.extract")
    programs.run("cretoai", *extract, saved / "short.extract", *short)
    rows = entries(programs, saved / "long.extract", genesis)
    (saved / "entries.json").write_text(json.dumps(rows))
    programs.run("cretoai", "receipt", rows[0]["id"], "--file", saved / "entry.short", *short)
    files = [*saved.glob("*.extract"), *saved.glob("*.proof"), saved / "entry.short"]
    reports = {file.name: report(programs, file) for file in files}
    (saved / "reports.json").write_text(json.dumps(reports, indent=1))


def report(programs: Programs, file: Path) -> Any:
    """What `verify` says about a recorded file."""
    trust = ["--genesis", file.parent / "chain/genesis", "--epochs", file.parent / "chain.epochs"]
    return statement(programs, file, *trust)
