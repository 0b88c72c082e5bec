"""Checks of a caller's arguments. They run before anything is sent."""

import operator
import re
import secrets
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, cast
from uuid import UUID

from blake3 import blake3

from ._responses import redacted
from .api import BatchedPayload

# Base64 characters in a request. A slow link takes them while their payloads are valid.
PART = 512_000
# Payloads that a server takes in a request.
MOST = 256
FIELDS = ("data", "topic", "idempotencyKey", "validUntil")
HEX_KEY = re.compile("[0-9a-f]{32}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


def wrong_type(name: str, value: object, wanted: str) -> TypeError:
    """The error for an argument of another type."""
    return TypeError(f"{name} must be {wanted}, not {type(value).__name__}")


def base(server: str) -> str:
    """The address of a server, without a slash at its end."""
    if not isinstance(server, str):
        raise wrong_type("each server", server, "a str, passed as an argument of its own")
    address = server.strip().rstrip("/")
    if not re.fullmatch("https?://[^/?#]+(/[^?#@]*)?", address):
        raise ValueError(
            f"{redacted(server)!r} is not the address of a server; use a URL such as "
            "http://prod-api:8080"
        )
    return address


def authorization(token: object) -> dict[str, str]:
    """The header for a bearer token, if there is one."""
    token = (text("token", token) or "").strip().removeprefix("\ufeff")
    # Otherwise each request would fail with an error that quotes the token.
    if not (token.isascii() and token.isprintable()):
        raise ValueError("a header cannot carry this token; a token is one line of ASCII")
    return {"Authorization": f"Bearer {token}"} if token else {}


def payload_bytes(data: object) -> bytes:
    """A copy of the data, which the caller cannot change between two attempts."""
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    raise wrong_type("data", data, "bytes or a str")


def text(name: str, value: object) -> str | None:
    """An optional string."""
    if value is None or isinstance(value, str):
        return value
    raise wrong_type(name, value, "a str")


def milliseconds(name: str, value: Any) -> int | None:
    """An optional time."""
    if value is None:
        return None
    if isinstance(value, bool) or not hasattr(value, "__index__"):
        raise wrong_type(name, value, "an int of Unix milliseconds")
    return operator.index(value)


def hex_key(name: str, value: object) -> str | None:
    """An idempotency key as the 32 hexadecimal digits that a server derives from it."""
    key = value.hex if isinstance(value, UUID) else text(name, value)
    if key is None:
        return None
    key = key.strip(" \t")
    if len(key) > 1 and key[0] == key[-1] == '"':
        key = key[1:-1]
    if HEX_KEY.fullmatch(key):
        return key.replace("-", "").lower()
    if not 1 <= len(key.encode()) <= 255 or re.search("[\0-\x1f\x7f-\x9f\ufffd]", key):
        raise ValueError(f"{name} must have 1 to 255 bytes, and no control characters")
    return blake3(key.encode()).hexdigest(16)


def check_item(name: str, payload: object, valid_until: int | None) -> None:
    """Checks one payload of a batch."""
    if not isinstance(payload, dict):
        raise wrong_type(name, payload, 'a dict such as {"data": BASE64}')
    for field in payload:
        if field not in FIELDS:
            raise TypeError(f"{name} has the unknown field {field!r}; use {', '.join(FIELDS)}")
    if not isinstance(payload.get("data"), str):
        raise wrong_type(f"data of {name}", payload.get("data"), "a str of Base64")
    text(f"topic of {name}", payload.get("topic"))
    until = milliseconds(f"validUntil of {name}", payload.get("validUntil"))
    key = hex_key(f"idempotencyKey of {name}", payload.get("idempotencyKey"))
    if key is not None and until is None and valid_until is None:
        raise ValueError("give validUntil with idempotencyKey, the same in every retry")


def batch(
    payloads: Iterable[BatchedPayload], topic: str | None, key: str | None, until: int | None
) -> list[BatchedPayload]:
    """The payloads of a batch, each as an object of its own.

    Without `key` they are the caller's objects, which keep their random keys for a retry. With it
    they are copies, and have the keys that a server derives from a batch's `Idempotency-Key`.
    """
    if isinstance(payloads, str | bytes | dict) or not isinstance(payloads, Iterable):
        raise wrong_type("payloads", payloads, "a list of dicts")
    items = payloads if isinstance(payloads, list) else list(payloads)
    for index, payload in enumerate(items):
        check_item(f"payloads[{index}]", payload, until)
    if key is not None:
        items = [payload.copy() for payload in items]
    seen: set[int] = set()
    for index, payload in enumerate(items):
        if id(payload) in seen:
            items[index] = payload.copy()
        seen.add(id(payload))
    equal: Counter[object] = Counter()
    for payload in items:
        if until is not None and payload.get("validUntil") is None:
            payload["validUntil"] = until
        if key is not None and payload.get("idempotencyKey") is None:
            content = tuple(map(on_wire(payload, topic).get, FIELDS))
            copy = blake3(bytes.fromhex(key) + equal[content].to_bytes(4, "little")).hexdigest(16)
            payload["idempotencyKey"] = copy if equal[content] else key
            equal[content] += 1
    return items


def random_key() -> str:
    """A key for a payload that has none."""
    return secrets.token_hex(16)


def on_wire(payload: BatchedPayload, topic: str | None) -> BatchedPayload:
    """A payload of a batch as it is sent; `topic` is the batch's."""
    own = payload.get("topic")
    fields = {
        "data": payload["data"],
        "topic": topic if own is None else own,
        "idempotencyKey": hex_key("idempotencyKey", payload.get("idempotencyKey")),
        "validUntil": milliseconds("validUntil", payload.get("validUntil")),
    }
    return cast(BatchedPayload, {name: one for name, one in fields.items() if one is not None})


def parts(payloads: list[BatchedPayload]) -> Iterator[list[BatchedPayload]]:
    """The payloads of a batch, as they go into requests."""
    part: list[BatchedPayload] = []
    size = 0
    for payload in payloads:
        size += len(payload["data"])
        if part and (size > PART or len(part) == MOST):
            yield part
            part, size = [], len(payload["data"])
        part.append(payload)
    yield part
