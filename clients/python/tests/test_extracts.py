"""The extracts that the verifiers of all languages share."""

import json
from pathlib import Path

import pytest
from cretoai import Entry, Extract, Extracted, InvalidReceipt, verify_extract
from cretoai.rows import row

EXTRACTS = Path(__file__).parents[2] / "vectors" / "extracts"
INDEX = json.loads((EXTRACTS / "index.json").read_text())


@pytest.mark.parametrize("name", INDEX)
def test_shared_case_has_the_expected_result(name: str) -> None:
    case = INDEX[name]
    found: list[Extracted] = []

    def check() -> Extract:
        return verify_extract(
            EXTRACTS / case["file"],
            (EXTRACTS / case["genesis"]).read_bytes(),
            pin=case.get("pin"),
            epochs=(EXTRACTS / case["epochs"]).read_bytes() if "epochs" in case else None,
            on_payload=found.append,
        )

    if "refuses" in case:
        with pytest.raises(InvalidReceipt, match=case["refuses"]):
            check()
        return
    assert check().report.split("\n") == case["says"]
    assert [[it.sequence, it.index, it.time_ms, it.data.hex()] for it in found] == case["payloads"]


def test_extract_with_a_changed_byte_or_cut_anywhere_is_refused() -> None:
    valid, genesis = ((EXTRACTS / name).read_bytes() for name in ("valid.extract", "chain.genesis"))
    for at in range(len(valid)):
        for wrong in (valid[:at], valid[:at] + bytes([valid[at] ^ 1]) + valid[at + 1 :]):
            with pytest.raises(InvalidReceipt):
                verify_extract(wrong, genesis)


def test_entries_equal_the_shared_rows() -> None:
    found: list[Entry] = []
    genesis = (EXTRACTS / "chain.genesis").read_bytes()
    verify_extract(EXTRACTS / "envelopes.extract", genesis, on_entry=found.append)
    lines = (EXTRACTS / "entries.jsonl").read_text().splitlines()
    assert [row(entry) for entry in found] == [json.loads(line) for line in lines]
