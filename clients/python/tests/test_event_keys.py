"""Whether an entry's id and its neighbours confirm a guess of its content, on a real chain."""

import json
import os
import subprocess
import time
from contextlib import closing
from hashlib import sha256
from pathlib import Path
from secrets import token_hex

import httpx
import pytest
from builder import blob, digest
from cretoai import Client, Extracted, LedgerHandler, verify_extract
from cretoai._spool import BATCH_KEY_PREFIX, Spool
from cretoai.receipt_format import hash_payload

SERVERS = os.environ.get("CRETO_SERVERS", "").split()[1:2]
pytestmark = pytest.mark.skipif(not SERVERS, reason="CRETO_SERVERS is not set")
EVENTS = [b'{"pin":"%03d"}' % pin for pin in (111, 472, 111)]


def post(path: str, key: str, until: int, events: list[bytes] = EVENTS) -> list[str]:
    headers = {
        "Content-Type": "application/json",
        "Idempotency-Key": key,
        "Valid-Until": f"{until}",
    }
    url, body = f"{SERVERS[0]}/v1/intake/{path}?ids=true", b"[%b]" % b",".join(events)
    while (
        response := httpx.post(url, headers=headers, content=body, timeout=60)
    ).status_code == 503:
        assert time.time() * 1000 < until
        time.sleep(0.2)
    return response.raise_for_status().json()["ids"]


def soon() -> int:
    return time.time_ns() // 10**6 + 40_000


def stored(topic: str, since: int, file: Path) -> tuple[bytes, list[tuple[bytes, int, Extracted]]]:
    """The chain's id, and the key and validity of each payload, as an auditor reads them."""
    payloads: list[Extracted] = []
    with Client(SERVERS[0]) as client:
        chain_id = client.extract(topic, file, since=since).receipt.chain_id
        verify_extract(file, client.genesis(), on_payload=payloads.append)
    data, rows = file.read_bytes(), []
    for payload in payloads:
        head = data[: data.index(blob(payload.data))][-24:]
        rows.append((head[:16], int.from_bytes(head[16:], "little"), payload))
    return bytes.fromhex(chain_id), rows


@pytest.mark.parametrize("sender", ["plain route", "batch route", "import", "spool"])
def test_neighbours_confirm_a_guess_only_on_the_plain_route(sender: str, tmp_path: Path) -> None:
    topic, since = f"pins-{token_hex(4)}", time.time_ns() // 10**6 - 2_000
    if sender == "import":
        (tmp_path / "pins.jsonl").write_bytes(b"\n".join(EVENTS) + b"\n")
        program = [os.environ["CRETO_CLI"], f"--server={SERVERS[0]}", "--home=home"]
        command = [*program, "import", "pins.jsonl", f"--topic={topic}", "--yes"]
        subprocess.run(command, cwd=tmp_path, check=True, timeout=120)
    elif sender == "spool":
        with closing(Spool(tmp_path, topic, 1000)) as spool:
            for event in EVENTS:
                spool.append(event)
        LedgerHandler(Client(SERVERS[0]), topic, spool=tmp_path, flush_timeout=60).close()
    else:
        post(f"{topic}/batch" if sender == "batch route" else topic, token_hex(16), soon())
    chain_id, rows = stored(topic, since, tmp_path / "extract")
    [hidden] = [row for row in rows if EVENTS[1] in row[2].data]
    _, until, first = next(
        row for row in rows if EVENTS[0] in row[2].data and b'-0"' in row[2].data
    )

    def confirmed(keys: set[bytes]) -> list[int]:
        found = []
        for pin in range(1000):
            event = b'{"pin":"%03d"}' % pin
            digests = (sha256(one).hexdigest().encode() for one in (EVENTS[0], event))
            guess = first.data.replace(EVENTS[0], event).replace(*digests).replace(b'-0"', b'-1"')
            tried = keys | {digest("event key v1", key, blob(guess))[:16] for key in keys}
            ids = {hash_payload(chain_id, key, until, topic, guess).hex() for key in tried}
            found += [pin] * (hidden[2].id in ids)
        return found

    # The key is all that the guess lacks.
    assert confirmed({hidden[0]}) == [472]
    visible = {row[0] for row in rows if row is not hidden}
    assert confirmed(visible) == ([472] if sender == "plain route" else [])


def test_marked_batch_has_the_same_derived_keys_on_both_routes(tmp_path: Path) -> None:
    topic, key, until = f"keys-{token_hex(4)}", BATCH_KEY_PREFIX + token_hex(12), soon()
    events = [*EVENTS, json.dumps("x" * 150_000).encode()]
    ids = post(f"{topic}/batch", key, until, events)
    assert ids == post(f"{topic}/batch", key, until, events) == post(topic, key, until, events)
    _, rows = stored(topic, until - 42_000, tmp_path / "extract")
    assert len({own for own, _, _ in rows}) == len(rows) == len(events) + 2
    for own, _, payload in rows:
        assert own == digest("event key v1", bytes.fromhex(key), blob(payload.data))[:16]
