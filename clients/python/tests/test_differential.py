"""Seeded random receipts with valid signatures, on which all three verifiers must agree.

`scripts/check/clients` names the other two: `CRETO_CLI` is `cretoai`, and `CRETO_JS` the JavaScript
package with its dependencies installed. `CRETO_SEED` and `CRETO_CASES` change the run.
"""

import json
import os
import re
import subprocess
from pathlib import Path
from random import Random
from typing import Any

import pytest
from builder import PARAMETERS, TIME_MS, Chain, End
from cretoai import InvalidReceipt, verify

CLI, JS = os.environ.get("CRETO_CLI", ""), os.environ.get("CRETO_JS", "")
pytestmark = pytest.mark.skipif(not (CLI and JS), reason="CRETO_CLI or CRETO_JS is not set")

ODD_GENESES: list[dict[str, Any]] = [
    {"members": []},
    {"members": [0, 1]},
    {"members": [0, 0, 1]},
    {"members": [99]},
    {"members": [0, 1, 2], "crash": True},
    {"members": [0, 1, 2, 3], "crash": True},
    {"members": [0, 1, 2], "names": ["a", "b", "a"]},
    *({"names": [name]} for name in ("", "n" * 253, "ü" * 127, "\n")),
    *({"name": name} for name in ("", "c" * 253, "c" * 254, "a\x85", "\ufeffConfigMap")),
    *({"signed": signed} for signed in ([], [0, 0], [1], [1] * 9 + [0], [1] * 10 + [0])),
    *({"admins": [98, 99], "required": 2, "signed": s} for s in ([0, 0], [1, 0], [1])),
    *({"required": required} for required in (0, 2)),
    {"admins": [99, 99]},
    *({"admins": range(50, 50 + count)} for count in (10, 11)),
    *({"protocol": protocol} for protocol in (0, 2, 3, 4, 5)),
    *({"parameters": (64, window, *PARAMETERS[2:])} for window in (127, 128)),
    *({"parameters": (*PARAMETERS[:4], recent)} for recent in (30, 31)),
    {"parameters": (64, 256, 0, 1, 31)},
    {"possessed": "another chain"},
    *({"origin": Chain().origin(sequence)} for sequence in (3, 2**63 - 2, 2**63 - 1)),
]


def history(random: Random, members: list[int], epochs: int) -> tuple[list[End], list[int]]:
    """Ends of epochs, mostly valid ones, and the last epoch's validators."""
    ends = []
    for epoch in range(epochs):
        successors = sorted(random.sample(range(6), random.choice([1, 1, 2, 4])))
        if random.random() < 0.08:
            successors = random.choice([[], [2, 1], [1, 1], list(range(31)), list(range(32))])
        sequence = 10 * epoch + random.choice([10] * 12 + [0, 1, 9])
        ends.append(End(sequence, signers(random, members), successors))
        members = successors
    return ends, members


def signers(random: Random, members: list[int]) -> list[int]:
    quorum = len(members) - (len(members) - 1) // 3 if members else 0
    odd = [members[: quorum - 1], members[::-1], members[:1] * quorum, [*members, 40]]
    return random.choice(odd if random.random() < 0.08 else [members, members[:quorum]])


def topic(random: Random) -> str | None:
    limits = [0x100, 0x900, 0x3100, 0x10000, 0x20000, 0x110000]
    codes = (random.randrange(random.choice(limits)) for _ in range(random.randrange(1, 14)))
    text = "".join(chr(code) for code in codes if not 0xD800 <= code < 0xE000)
    return random.choice([None, "\\'\"", *[text] * 12, "a" * 64, "a" * 65, ""])


def damaged(random: Random, data: bytes) -> bytes:
    at = random.randrange(random.choice([min(len(data), 400), len(data)]))
    flipped = data[:at] + bytes([data[at] ^ 1 << random.randrange(8)]) + data[at + 1 :]
    return random.choice([flipped, flipped, data[:at], data + b"\n"])


def make_case(random: Random, options: dict[str, Any]) -> tuple[dict[str, bytes], str | None]:
    """The files of one case, and its pin."""
    chain, first = Chain(**options), list(range(len(options.get("members", [0]))))
    ends, members = history(random, first, random.choice([0, 0, 1, 2, 3]))
    epoch = random.randint(0, len(ends))
    own = first if epoch == 0 else list(ends[epoch - 1].successors)
    offset = random.choice([5] * 6 + [0, 1, 8, 9, 10, 11, 2**64 - 1 - 10 * epoch])
    signed = chain.prove(
        10 * epoch + offset,
        signers(random, own),
        ends[:epoch],
        topic=topic(random),
        outcome=random.choice([0] * 6 + [1, 2, 3, 4, 5]),
        following=random.choice([0] * 12 + [1, 1, 2, 2048, 2049]),
        by=random.choice(["commit", "commit", "checkpoint", "last"]),
        time_ms=random.choice([TIME_MS, 0, random.randrange(2**48), random.randrange(2**64)]),
        short=random.random() < 0.4,
    )
    file = random.choice([signed.receipt, signed.proof(), signed.proof(timed=False)])
    files = {"file": file, "genesis": chain.genesis}
    if random.random() < 0.7:
        other = ends if random.random() < 0.8 else history(random, first, 2)[0]
        newer = chain.prove(10 * len(ends) + 5, members, ends).receipt
        start = random.choice([1, max(epoch - 1, 0)])
        files["epochs"] = random.choice([chain.epochs(other), chain.epochs(other, start), newer])
    if random.random() < 0.15:
        name = random.choice(sorted(files))
        files[name] = damaged(random, files[name])
    pins = [chain.pin(len(ends), members), chain.pin(0, first), chain.pin(epoch, [5, 6])]
    pins += [chain.pin(epoch, own)] * 2
    return files, random.choice([None, None, None, *pins, pins[0], chain.pin(2**64 - 1, [0])])


def by_python(files: dict[str, bytes], pin: str | None) -> str | None:
    try:
        return verify(files["file"], files["genesis"], pin=pin, epochs=files.get("epochs")).report
    except InvalidReceipt:
        return None


def by_rust(directory: Path, case: dict[str, str]) -> str | None:
    flags = [f"--{name}={value}" for name, value in case.items() if name != "file"]
    # The cases contradict each other, so none may be remembered for the next.
    command = [CLI, "verify", case["file"], f"--home={case['file']}.home", *flags]
    done = subprocess.run(command, cwd=directory, capture_output=True, encoding="utf-8")
    assert done.returncode in (0, 1), done.stderr
    # The programs add these warnings to the report of the libraries.
    report = re.sub("\nwarning: (the dates are unchecked|a record is dated).*", "", done.stdout)
    return report.removesuffix("\n") if done.returncode == 0 else None


def test_verifiers_agree_on_seeded_cases(tmp_path: Path) -> None:
    seed, count = int(os.environ.get("CRETO_SEED", 1)), int(os.environ.get("CRETO_CASES", 200))
    random = Random(seed)
    usual: list[dict[str, Any]] = [{}, {}, {"members": [0, 1, 2, 3]}]
    made = [make_case(random, random.choice(usual)) for _ in range(count)]
    for options in ODD_GENESES:
        chain, members = Chain(**options), range(len(options.get("members", [0])))
        receipt = chain.prove(2**63, members).receipt
        made.append(({"file": receipt, "genesis": chain.genesis}, None))
    cases = []
    for number, (files, pin) in enumerate(made):
        for name, content in files.items():
            (tmp_path / f"{number}.{name}").write_bytes(content)
        cases.append({name: f"{number}.{name}" for name in files} | ({"pin": pin} if pin else {}))
    (tmp_path / "index.json").write_text(json.dumps(cases))
    script = ["node", f"{JS}/test/differential.js", str(tmp_path)]
    by_js = json.loads(subprocess.run(script, stdout=subprocess.PIPE, check=True).stdout)
    for case, inputs, js in zip(cases, made, by_js, strict=True):
        assert by_python(*inputs) == js == by_rust(tmp_path, case), f"seed {seed}: {case}"
    accepted = sum(report is not None for report in by_js)
    assert len(cases) / 5 < accepted < len(cases) * 4 / 5, "the cases must cover both verdicts"
