"""The cases that the verifiers of all languages share, and proof files."""

import base64
import io
import json
from dataclasses import asdict
from pathlib import Path
from typing import Any, cast
from unittest.mock import patch

import pytest
from builder import KEY, TIME_MS, VALID_UNTIL, Chain, End
from cretoai import (
    Client,
    InvalidReceipt,
    Receipt,
    Refused,
    fetch_epochs,
    fetch_proof,
    notarize,
    verify,
    verify_proof,
)
from cretoai.receipt import decode

CASES = Path(__file__).parents[2] / "vectors" / "cases"
INDEX = json.loads((CASES / "index.json").read_text())


def read(name: str) -> bytes:
    return (CASES / name).read_bytes()


def check(case: dict[str, Any]) -> Receipt:
    file, genesis = read(case["file"]), read(case["genesis"])
    pin, epochs = case.get("pin"), read(case["epochs"]) if "epochs" in case else None
    if "data" in case:
        return verify_proof(file, genesis, CASES / case["data"], pin=pin, epochs=epochs)
    return verify(file, genesis, pin=pin, epochs=epochs)


@pytest.mark.parametrize("name", INDEX)
def test_case_has_the_expected_result(name: str) -> None:
    case = INDEX[name]
    if "says" in case:
        result = check(case)
        assert (result.report.split("\n"), result.is_final) == (case["says"], case["final"])
        assert Receipt(**json.loads(json.dumps(asdict(result)))) == result
    else:
        with pytest.raises(InvalidReceipt) as refused:
            check(case)
        assert case["refuses"] in str(refused.value)


def test_changed_byte_of_proof_or_data_is_refused() -> None:
    def changed(data: bytes, at: int) -> bytes:
        return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]

    proof, genesis, data = read("bytes.proof"), read("chain.genesis"), read("data.txt")
    pairs = [(changed(proof, at), data) for at in range(len(proof))]
    for file, document in pairs + [(proof, changed(data, at)) for at in range(len(data))]:
        with pytest.raises(InvalidReceipt):
            verify_proof(file, genesis, document)


def test_wrong_argument_types_are_not_reported_as_invalid_receipts() -> None:
    proof, genesis = read("bytes.proof"), read("genesis.yaml").decode()
    assert verify(cast(bytes, bytearray(proof)), genesis).time_ms == TIME_MS
    with pytest.raises(TypeError):
        verify(cast(bytes, "a.receipt"), genesis)
    for data in ("data.txt", io.StringIO("text"), 4711):
        with pytest.raises(TypeError):
            verify_proof(proof, genesis, cast(bytes, data))
    with pytest.raises(ValueError, match="EPOCH:HASH"):
        verify(proof, genesis, pin="3")


class Ledger:
    """A chain that executes one payload at sequence 7."""

    def __init__(self, by: str) -> None:
        self.chain, self.by = Chain(), by

    def submit(self, data: bytes, *, topic: str | None) -> dict[str, Any]:
        self.signed = self.chain.prove(data=data, topic=topic, by=self.by)
        self.stored = {"data": base64.b64encode(data).decode(), "topic": topic}
        return {"id": decode(self.signed.receipt)[0].leaf.payload.hex()}

    def payload(self, _id: str) -> dict[str, Any]:
        return {**self.stored, "idempotencyKey": KEY.hex(), "validUntil": VALID_UNTIL}

    def receipt(self, _id: str) -> bytes:
        return self.signed.receipt

    def proposal(self, _sequence: int) -> bytes:
        return self.signed.proposal


@pytest.mark.parametrize("by", ["commit", "checkpoint"])
def test_notarized_large_file_verifies_with_its_time(by: str) -> None:
    ledger, data = Ledger(by), bytes(3 << 20)
    proof = notarize(cast(Client, ledger), io.BytesIO(data), topic="large")
    assert proof == ledger.signed.proof()
    result = verify_proof(proof, ledger.chain.genesis, data)
    assert (result.data_match, result.time_ms) == ("digest", TIME_MS)
    with pytest.raises(InvalidReceipt):
        verify_proof(proof, ledger.chain.genesis, data[:-1] + b"\1")
    with pytest.raises(InvalidReceipt, match="sent the receipt of payload"):
        fetch_proof(cast(Client, ledger), "00" * 32)


def test_no_proof_is_made_without_its_time() -> None:
    ledger = Ledger("commit")
    id = ledger.submit(b"deed", topic=None)["id"]

    def fetch(response: Any) -> bytes:
        with patch.object(ledger, "proposal", side_effect=[response]):
            return fetch_proof(cast(Client, ledger), id)

    with pytest.raises(Refused):
        fetch(Refused(cast(Any, {"code": "no_such_path", "detail": ""})))
    with pytest.raises(InvalidReceipt, match="does not match the receipt"):
        fetch(ledger.signed.proposal + b"\0")


class EpochServer:
    """Returns one step at a time."""

    def __init__(self, chain: Chain, ends: list[End]) -> None:
        self.chain, self.ends = chain, ends

    def epochs(self, start: int) -> bytes:
        return self.chain.epochs(self.ends[: start + 1], start)


def test_trust_file_is_extended_but_never_replaced_by_a_fork() -> None:
    chain, ends = Chain(), [End(10, [0], [1]), End(20, [1], [2]), End(30, [2], [3])]
    short, pin = chain.prove(35, [3], ends, short=True).receipt, chain.pin(2, [2])

    def fetch(ends: list[End], known: bytes | None = None, **options: Any) -> bytes:
        return fetch_epochs(cast(Client, EpochServer(chain, ends)), chain.genesis, known, **options)

    whole = fetch(ends, fetch(ends[:1]))
    assert verify(short, chain.genesis, epochs=whole).epoch == 3
    assert fetch(ends[:1], whole) == whole
    tail = fetch(ends, pin=pin, from_pin=True)
    assert len(tail) < len(whole) and verify(short, chain.genesis, epochs=tail, pin=pin).epoch == 3
    fork = [End(9, [0], [1]), *ends[1:]]
    with pytest.raises(InvalidReceipt, match="conflicting epoch chains"):
        fetch(fork, fetch(ends[:1]))
    with pytest.raises(InvalidReceipt, match="has not reached"):
        fetch(ends[:1], pin=pin)
