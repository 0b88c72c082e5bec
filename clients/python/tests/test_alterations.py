"""Whatever somebody without a key does to a valid extract shows in the first lines of its report.

`CRETO_CLI` and `CRETO_JS` add the verifiers in Rust and JavaScript. `CRETO_SEED` changes the run.
"""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

import pytest
from cretoai import Entry, verify_extract
from cretoai._failures import HEADLINES
from forger import monitored
from write_audits import report_lines, run
from write_erased import CHAIN, LARGE, PARTS, SECRETS, STEADY, TRUE, content, rewritten, stub
from write_extracts import join

CLI, JS = os.environ.get("CRETO_CLI"), os.environ.get("CRETO_JS")
CLEAN = TRUE.file()
PAYLOADS = [*SECRETS, *PARTS, LARGE]
# The frames of the scope, the receipt and the older chains.
HEADER_FRAMES = 3


def frames_of(file: bytes) -> list[bytes]:
    frames, rest = [], file[14:]
    while rest:
        size = 4 + int.from_bytes(rest[:4], "little")
        frames.append(rest[4:size])
        rest = rest[size:]
    return frames


def blank(draw: Random) -> bytes:
    chosen = draw.sample(PAYLOADS, draw.randint(1, len(PAYLOADS)))
    ends = {content(data): stub(draw.randrange(256), draw.randrange(10**6)) for data in chosen}
    return rewritten(CLEAN, ends, version=draw.choice([1, 2]))


def omit_content(draw: Random) -> bytes:
    return rewritten(CLEAN, {content(draw.choice(PAYLOADS)): b"\0"}, version=1)


def replace_content(draw: Random) -> bytes:
    old, new = draw.sample(PAYLOADS, 2)
    return rewritten(CLEAN, {content(old): content(new)}, version=1)


def change_scope(draw: Random) -> bytes:
    """The scope's checksum needs no key, and the file has all that a smaller scope needs."""
    since, until = draw.choice([10, 16, 31]), draw.choice([None, 32, 46, 60])
    return TRUE.file(since, until, topic=draw.choice(["audit", "audit", "other", "Audit"]))


def drop_first_records(draw: Random) -> bytes:
    return TRUE.file(first=draw.randint(2, len(TRUE.records)))


def drop_last_records(draw: Random) -> bytes:
    """A shorter ledger has a receipt of its own, which an earlier extract may have revealed."""
    shorter = TRUE
    for _ in range(draw.randint(1, 3)):
        shorter = shorter.without_last()
    return shorter.file(until=None)


def move_frames(draw: Random) -> bytes:
    frames = frames_of(CLEAN)
    source, target = draw.sample(range(HEADER_FRAMES, len(frames)), 2)
    moved = frames[source] if draw.random() < 0.3 else frames.pop(source)
    if draw.random() < 0.7:
        frames.insert(target, moved)
    return join(frames)


def change_byte(draw: Random) -> bytes:
    frames = frames_of(CLEAN)
    nth = draw.randrange(len(frames))
    changed = bytearray(frames[nth])
    changed[draw.randrange(len(changed))] ^= 1 << draw.randrange(8)
    return join([*frames[:nth], bytes(changed), *frames[nth + 1 :]])


def change_length(draw: Random) -> bytes:
    return draw.choice([CLEAN[: draw.randrange(14, len(CLEAN))], CLEAN + draw.randbytes(5)])


def change_version(draw: Random) -> bytes:
    return CLEAN[:13] + bytes([draw.choice([0, 2, 3])]) + CLEAN[14:]


ALTERATIONS: list[Callable[[Random], bytes]] = [
    blank,
    omit_content,
    replace_content,
    change_scope,
    drop_first_records,
    drop_last_records,
    move_frames,
    change_byte,
    change_length,
    change_version,
]


def reports(files: list[Path], anchors: list[str]) -> Iterator[list[str]]:
    """For each verifier, what it prints for each file."""
    flags = ["--genesis=genesis", *(f"--anchors={name}" for name in anchors)]
    yield [run({"file": str(file)}, *flags)[1] for file in files]
    if CLI:
        commands = ([CLI, "verify", file, f"--home={file}.home", *flags] for file in files)
        options = {"capture_output": True, "text": True, "timeout": 60, "check": False}
        results = (subprocess.run(command, **options) for command in commands)  # noqa: PLW1510
        yield [result.stdout or result.stderr for result in results]
    if JS:
        command = ["node", f"{JS}/test/alterations.js", json.dumps(anchors), *files]
        yield json.loads(subprocess.check_output(command, timeout=600))


def first_lines(report: str) -> list[str]:
    """The headline, the verdict, the period, and what the file is proved to hold."""
    lines = report_lines(report)
    return [line for line in lines if not line.startswith("observed: ")][:4]


def claims(file: bytes) -> tuple[object, ...]:
    entries: list[Entry] = []
    extract = verify_extract(file, CHAIN.genesis, on_entry=entries.append, allow_erased=True)
    return extract.topic, extract.since_ms, extract.until_ms, entries


@pytest.mark.parametrize("anchors", [[], ["own.anchors"]], ids=["alone", "anchored"])
def test_first_lines_change_with_whatever_they_claim(anchors, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("genesis").write_bytes(CHAIN.genesis)
    Path("own.anchors").write_text(monitored(STEADY))
    draw = Random(f"{os.environ.get('CRETO_SEED', '0')} {anchors}")
    cases = [(alter, alter(draw)) for alter in ALTERATIONS for _ in range(3)]
    files = [Path(f"{nth}.extract") for nth in range(len(cases) + 1)]
    for file, data in zip(files, [CLEAN, *(data for _, data in cases)], strict=True):
        file.write_bytes(data)
    for clean, *altered in reports(files, anchors):
        assert first_lines(clean)[1] == f"verdict: {'witnessed' if anchors else 'unanchored'}"
        for (alter, data), report in zip(cases, altered, strict=True):
            if first_lines(report) == first_lines(clean):
                assert claims(data) == claims(CLEAN), alter.__name__
            if alter is blank:
                assert "content is missing, and anybody who" in first_lines(report)[0], report
                assert "intact" not in report and "owner hides" not in report
            elif "\nverdict: " not in report:
                assert first_lines(report)[0] in HEADLINES.values(), report
