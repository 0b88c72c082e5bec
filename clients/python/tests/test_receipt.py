"""The vectors that all languages share, and every changed byte of a receipt."""

import json
from pathlib import Path

import pytest
from cretoai import InvalidReceipt, Receipt, verify
from cretoai.encoding import quoted

VECTORS = Path(__file__).parents[2] / "vectors"
INDEX = json.loads((VECTORS / "vectors.json").read_text())


def read(name: str) -> tuple[bytes, bytes]:
    receipt = (VECTORS / f"{name}.receipt").read_bytes()
    return receipt, (VECTORS / INDEX[name]["genesis"]).read_bytes()


@pytest.mark.parametrize("name", INDEX)
def test_every_vector_is_accepted_or_refused_as_it_says(name: str) -> None:
    if "says" in INDEX[name]:
        assert str(verify(*read(name))) == INDEX[name]["says"]
    else:
        with pytest.raises(InvalidReceipt):
            verify(*read(name))


# The receipt of one validator is small enough to change each of its bytes, one at a time.
@pytest.mark.parametrize(("name", "step"), [("executed", 1), ("duplicate", 7), ("next-epoch", 7)])
def test_a_changed_byte_anywhere_proves_nothing(name: str, step: int) -> None:
    receipt, genesis = read(name)
    for at in range(0, len(receipt), step):
        altered = bytearray(receipt)
        altered[at] ^= 1
        with pytest.raises(InvalidReceipt):
            verify(bytes(altered), genesis)


def test_bytes_that_are_missing_or_left_over_prove_nothing() -> None:
    receipt, genesis = read("executed")
    for wrong in (b"", receipt[:-1], receipt + b"\0"):
        with pytest.raises(InvalidReceipt):
            verify(wrong, genesis)


def test_another_chain_is_named() -> None:
    receipt, _ = read("executed")
    _, genesis = read("duplicate")
    with pytest.raises(InvalidReceipt, match="of chain"):
        verify(receipt, genesis)


def test_a_topic_cannot_end_its_quotes_or_hide_what_follows() -> None:
    topic = 'übung" executed\\\u202e'
    receipt = Receipt("c", 7, 0, "p", topic, "expired", None)
    assert str(receipt).startswith('payload p of topic "übung\\" executed\\\\\\u{202e}" was')


def test_a_topic_keeps_its_marks() -> None:
    for topic in ("it's हिन्दी", "\u0301e\u0301"):
        assert quoted(topic) == f'"{topic}"'
