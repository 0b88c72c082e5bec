"""Trust files: the epoch chain that short receipts leave out."""

from .client import Client
from .encoding import refuse, u32
from .epochs import NOT_EPOCHS, Step, conflict, is_same_end, parse_pin, read_steps
from .files import as_bytes, decode_file
from .receipt import verify_epochs

MAX_TRUST_FILE = 1 << 30


def fetch_page(client: Client, start: int) -> tuple[list[Step], bytes]:
    """One response of `GET /v1/epochs`: its unverified steps, and their bytes."""
    data = client.epochs(start)
    return decode_file(data, read_steps, "the server did not send epochs"), data[4:]


def fetch_epochs(
    client: Client,
    genesis: bytes | str,
    known: bytes | None = None,
    *,
    pin: str | None = None,
    from_pin: bool = False,
) -> bytes:
    """Fetches and verifies a trust file, which `verify` takes as `epochs`.

    `known` is an earlier result, which is extended. The server must prove `pin`. With `from_pin` a
    new file starts at the pinned epoch instead of the genesis, and every use needs the pin.

    Raises `InvalidReceipt` if the epochs do not verify, or conflict with `known`.
    """
    trusted = None if pin is None else parse_pin(pin)
    genesis = genesis.encode() if isinstance(genesis, str) else as_bytes(genesis, "genesis")
    if from_pin and trusted is None:
        raise ValueError("from_pin needs a pin")
    data = u32(0) if known is None else as_bytes(known, "known")
    steps = decode_file(data, read_steps, NOT_EPOCHS)
    start = trusted[0] - 1 if trusted and from_pin and trusted[0] else 0
    newest = steps[-1][1].epoch if steps else start
    if steps:
        # A server with another history is an error even if it has nothing newer.
        last, _ = fetch_page(client, newest - 1)
        if last and not is_same_end(last[0][0], steps[-1][0]):
            refuse(conflict(newest - 1))
    count, body = len(steps), bytearray(data[4:])
    while (page := fetch_page(client, newest))[0]:
        count, newest = count + len(page[0]), newest + len(page[0])
        body += page[1]
        if len(body) > MAX_TRUST_FILE:
            refuse("the server has too many epochs; use from_pin")
    data = u32(count) + body
    chain = verify_epochs(data, genesis, trusted)
    if trusted:
        chain.check_pin(*trusted)
        if trusted[0] > chain.newest:
            refuse(f"the server has not reached the pinned epoch {trusted[0]}")
    return data
