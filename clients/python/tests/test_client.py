"""The client against a real chain: `scripts/check/clients` starts it and names its servers.

No server listens at the first address.
"""

import base64
import os
from pathlib import Path

import pytest

from cretoai import Client, Refused, Unreachable, fetch_epochs, fetch_proof, payload_id, verify

SERVERS = os.environ.get("CRETO_SERVERS", "").split()
pytestmark = pytest.mark.skipif(not SERVERS, reason="CRETO_SERVERS names no server")


def test_a_payload_is_submitted_read_followed_and_proven() -> None:
    with Client(*SERVERS) as ledger:
        status = ledger.submit(b"from Python", topic="clients")
        assert status["status"] == "final"
        read = ledger.payload(status["id"])
        assert base64.b64decode(read["data"] or "") == b"from Python"
        record = next(ledger.stream(start=status["sequence"], topic="clients"))
        assert record["payloads"][0]["id"] == status["id"]
        page = ledger.records(start=record["sequence"], limit=1)
        assert page["next"] == record["sequence"] + 1
        record = ledger.record(status["sequence"])
        assert record == page["records"][0]
        author = next(author for author, height in enumerate(record["lanes"]) if height > 0)
        vertex = ledger.vertex(author, record["lanes"][author])
        assert vertex["sequence"] <= record["sequence"]
        assert ledger.validators()["validators"][author]["id"] == author
        again = ledger.submit(
            b"from Python",
            topic="clients",
            idempotency_key=status["idempotencyKey"],
            valid_until=status["validUntil"],
        )
        assert (again["id"], again["outcome"]) == (status["id"], "duplicate")
        genesis = ledger.genesis()
        assert genesis == Path(os.environ["CRETO_GENESIS"]).read_bytes()
        receipt = verify(ledger.receipt(status["id"]), genesis)
        assert (receipt.payload, receipt.sequence) == (status["id"], status["sequence"])
        epochs, short = fetch_epochs(ledger, genesis), fetch_proof(ledger, status["id"], short=True)
        proof = verify(short, genesis, epochs=epochs)
        assert (proof.pin, proof.time_ms) == (receipt.pin, status["timeMs"]) and len(short) < 24_000
        assert payload_id(receipt.chain_id, read) == status["id"]
        read["data"] = base64.b64encode(b"forged").decode()
        assert payload_id(receipt.chain_id, read) != status["id"]
        assert ledger.status()["sequence"] >= receipt.sequence
        assert ledger.evidence()["total"] == 0
        with pytest.raises(Refused):
            ledger.evidence_file(0)
        ends = int.from_bytes(ledger.epochs()[:4], "little")
        assert ends == ledger.status()["epoch"], "one end for each earlier epoch"


def test_each_payload_of_a_batch_has_its_own_outcome() -> None:
    with Client(*SERVERS) as ledger:
        batch = [{"data": "YQ==", "topic": "clients"}, {"data": "?"}, {"data": "Yg=="}]
        first, wrong, last = ledger.submit_batch(batch)
        assert wrong["status"] == 400 and wrong["problem"]["detail"]
        for answer, data in [(first, "YQ=="), (last, "Yg==")]:
            assert answer["payload"]["status"] == "final"
            assert ledger.payload(answer["payload"]["id"])["data"] == data
        again, *_ = ledger.submit_batch(batch)
        assert again["payload"]["outcome"] == "duplicate"


def test_a_refusal_says_what_to_do() -> None:
    with Client(*SERVERS) as ledger:
        with pytest.raises(Refused, match="64 hexadecimal digits") as refused:
            ledger.payload("x")
    assert refused.value.problem["code"] == "bad_id"


def test_a_client_without_a_server_gives_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cretoai._calls.PATIENCE", 0.5)
    with Client(SERVERS[0]) as ledger, pytest.raises(Unreachable):
        ledger.status()
