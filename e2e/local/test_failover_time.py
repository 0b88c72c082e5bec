"""The time from a short restore to the first write must not follow the size of the ledger."""

import json
import os
import resource
import shutil
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import pytest
from conftest import Lab
from harness import preloadable, request
from test_failover import Region

pytestmark = pytest.mark.long

SMALL_MIB = int(os.environ.get("MIB") or 16)
NEWEST_MIB = 4
ROUNDS = 3


@pytest.fixture
def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Lab]:
    """The buckets are directories, so it needs no S3 server."""
    monkeypatch.chdir(tmp_path)
    with ExitStack() as stack:
        yield Lab(stack, [])


def cpu_seconds() -> float:
    """The CPU time of all programs that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def write(region: Region, mib: int) -> None:
    """Writes events of 8 KiB of random bytes, which do not compress."""
    url = f"http://{region.host}:8080/v1/intake/audit"
    for _ in range(mib * 2):
        events = b"\n".join(b64encode(os.urandom(8192)) for _ in range(64))
        response = request("POST", url, {"Content-Type": "text/plain"}, events, 120)
        assert response.status == 200, response.body


def archived_ledger(lab: Lab, mib: int) -> Region:
    """A backup, and then increments. A restore takes whole objects, and a backup's have 16 MiB."""
    region = Region(lab, f"ledger-{mib}", "127.0.80.45", 3600)
    region.init()
    write(region, mib - NEWEST_MIB - 1)
    region.start_archiver()
    deadline = time.monotonic() + 900
    while not region.status(8002, "/status").get("sequence"):
        assert time.monotonic() < deadline, "the archiver has made no backup"
        time.sleep(1)
    for _ in range(NEWEST_MIB + 1):
        write(region, 1)
        region.await_archive()
    region.stop()
    return region


def fail_over(lab: Lab, source: Region, round: int) -> dict[str, float]:
    """The source's clock was an hour behind, so the wait after its last record is over."""
    region = Region(lab, f"{source.name}-copy-{round}", "127.0.80.46", 0)
    source.replicate_to(region)
    cpu_before = cpu_seconds()
    region.init("--restore")
    started = time.monotonic()
    result = region.restore(source.chain_id, f"--newest={NEWEST_MIB}")
    assert result.returncode == 0, result.stderr
    restored = time.monotonic()
    region.start_services()
    while region.send(b"the first write").status != 200:
        assert time.monotonic() < restored + 300, "no write was acknowledged"
        time.sleep(0.1)
    written = time.monotonic()
    region.stop()
    records = json.loads(result.stdout)
    shutil.rmtree(region.bucket)
    return {
        "records": records["sequence"] - (records["first"] or 1) + 1,
        "restore seconds": restored - started,
        "seconds": written - started,
        "CPU seconds": cpu_seconds() - cpu_before,
    }


def test_ten_times_the_ledger_takes_at_most_one_and_a_half_times_as_long(
    lab: Lab, tmp_path: Path
) -> None:
    preloadable("clock.c", tmp_path)
    Path("history.key").write_bytes(os.urandom(32))
    ledgers = [archived_ledger(lab, mib) for mib in (SMALL_MIB, SMALL_MIB * 10)]
    # The sizes alternate, so that a change in the machine's load affects both.
    rounds = [[fail_over(lab, ledger, round) for ledger in ledgers] for round in range(ROUNDS)]
    medians = []
    for ledger, runs in zip(ledgers, zip(*rounds, strict=True), strict=True):
        medians.append({key: median(run[key] for run in runs) for key in runs[0]})
        figures = ", ".join(f"{value:.1f} {key}" for key, value in medians[-1].items())
        each = ", ".join(f"{run['seconds']:.1f}" for run in runs)
        print(f"\n{ledger.name} MiB with --newest {NEWEST_MIB}: {figures} (each run: {each} s)")
    small, large = medians
    for key in ("seconds", "CPU seconds"):
        assert large[key] <= 1.5 * small[key], key
