"""The entries of an extract: its payloads with envelopes decoded and parts reassembled.

Every payload appears once: as an entry, or within the event that it is a part of. The rules are
those of `cretoai verify --entries`; `docs/reference/intake.md` has the envelope.
"""

import base64
import hashlib
import json
import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any, Literal, NoReturn

from ._order import decode_order

PREFIX = b'{"specversion":"1.0","type":"ai.creto.entry.'
# Every release of `cretoai import` starts the entry that describes a file like this.
FILE_ENTRY_PREFIX = b'{"action":"creto.import"'
MAX_EVENT = 32 << 20
# Parts that wait for their entries. Beyond these limits the oldest become entries of their own.
BUFFERED, BUFFERED_PARTS = 8 * MAX_EVENT, 8192
CONSTANTS = ("specversion", "type", "source")
STRINGS = ("sender", "subject", "datacontenttype", "attributes", "sha256", "hmacsha256", "parts")
REQUIRED = {"sender", "datacontenttype"}
MEMBERS = {*CONSTANTS, *STRINGS, "id", "size", "data_base64", "data"}
TOKEN = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|[][{}:,]')
PLAIN_TEXT = r'[^"\\\x00-\x1f]*'
# The members before `data`, in the order and the spelling in which the intake writes them.
USUAL_HEAD = re.compile(
    r'\{"specversion":"1\.0","type":"(?P<type>ai\.creto\.entry\.v1)","source":"urn:creto:intake"'
    rf',"id":"(?P<id>{PLAIN_TEXT})","sender":"(?P<sender>{PLAIN_TEXT})"'
    rf'(?:,"subject":"(?P<subject>{PLAIN_TEXT})")?'
    rf',"datacontenttype":"(?P<datacontenttype>{PLAIN_TEXT})"'
    r'(?:,"attributes":(?P<attributes>"[^"\\]*(?:\\.[^"\\]*)*"))?'
    rf',"sha256":"(?P<sha256>{PLAIN_TEXT})","size":(?P<size>0|[1-9][0-9]{{0,8}}),"data":'
)


@dataclass(frozen=True, slots=True)
class Extracted:
    """A payload of an extract. It is proved only once the whole file has verified."""

    sequence: int
    index: int
    time_ms: int
    id: str
    data: bytes


Kind = Literal["event", "withheld", "raw", "incomplete", "part", "erased"]


@dataclass(frozen=True, slots=True)
class Entry:
    """An entry of an extract. It is proved only once the whole file has verified."""

    sequence: int
    index: int
    time_ms: int
    id: str
    """The id of its payload."""
    kind: Kind
    digest: str
    """`sha256:HEX`, or `hmac-sha256:HEX` if the event is withheld. Empty if it is erased."""
    data: bytes | None
    """The content, unless the event is withheld, incomplete or erased."""
    envelope: str | None = None
    """The id of its envelope."""
    sender: str | None = None
    subject: str | None = None
    content_type: str | None = None
    attributes: dict[str, str] = field(default_factory=dict)

    @property
    def is_file_entry(self) -> bool:
        """Whether it describes an imported file. Any sender can write such an entry."""
        return self.kind == "event" and (self.data or b"").startswith(FILE_ENTRY_PREFIX)


def malformed(_: object = None) -> NoReturn:
    raise ValueError("it is not an envelope")


def string(value: object) -> str:
    """The value, if it is a string without lone surrogates."""
    return value.encode().decode() if isinstance(value, str) else malformed()


# Numbers stay text, so that none is too long to read.
STRICT_JSON = json.JSONDecoder(parse_int=str, parse_constant=malformed)


def split_members(text: str) -> dict[str, str]:
    """The JSON text of an envelope's members."""
    STRICT_JSON.decode(text)
    members: dict[str, str] = {}
    depth, name, start = 0, "", 1
    for token in TOKEN.finditer(text):
        if depth == 1 and token[0] in (":", ",", "}"):
            piece, start = text[start : token.start()].strip(), token.end()
            if token[0] == ":":
                name = string(json.loads(piece))
            elif name in MEMBERS:
                members[name] = malformed() if name in members else piece
        depth += (token[0] in ("{", "[")) - (token[0] in ("}", "]"))
    return members


def from_base64(text: str) -> bytes:
    data = base64.b64decode(text)
    return data if base64.b64encode(data).decode() == text else malformed()


def read_usual_members(text: str) -> dict[str, Any] | None:
    """As `read_members`, but much faster. Returns `None` unless the intake's layout fits."""
    head = USUAL_HEAD.match(text)
    if not head or not text.endswith("}"):
        return None

    data = text[head.end() : -1]
    try:
        STRICT_JSON.decode(data)
    except ValueError:
        return None

    found: dict[str, Any] = head.groupdict()
    found["data"] = data
    found["size"] = int(found["size"])
    if found["subject"] is None:
        del found["subject"]
    if (attributes := found.pop("attributes")) is not None:
        found["attributes"] = string(json.loads(attributes))
    return found


def read_members(text: str) -> dict[str, Any]:
    """The values of an envelope's members in any order. `data` stays JSON text."""
    raw = split_members(text)
    if any("\\" in raw.get(name, "") for name in CONSTANTS):
        malformed()
    found: dict[str, Any] = {
        name: string(json.loads(raw.get(name, '""'))) for name in (*CONSTANTS, "id")
    }
    raw = {name: text for name, text in raw.items() if text != "null"}
    found |= {n: string(json.loads(raw[n])) for n in (*STRINGS, "data_base64") if n in raw}
    if "size" in raw:
        found["size"] = int(raw["size"])
        if raw["size"].startswith("-") or found["size"] >> 64:
            malformed()
    if "data" in raw:
        found["data"] = raw["data"]
    return found


def read_envelope(payload: bytes) -> dict[str, Any]:
    """The members of an envelope, with its bytes as `event`. Raises for any other payload."""
    text = payload.decode() if payload.startswith(PREFIX) else malformed()
    found = read_usual_members(text) or read_members(text)
    if found["type"] == "ai.creto.entry.part.v1":
        id = re.fullmatch(r"(.*)\.\+?([0-9]+)", found["id"], re.DOTALL) or malformed()
        if int(id[2]) >> 64:
            malformed()
        return {"part": f"{id[1]}.{int(id[2])}", "event": from_base64(found["data_base64"])}
    attributes = json.loads(found["attributes"]) if "attributes" in found else {}
    is_entry = found["type"] == "ai.creto.entry.v1" and found.keys() >= REQUIRED
    if not is_entry or not isinstance(attributes, dict):
        malformed()
    found["attributes"] = {string(name): string(value) for name, value in attributes.items()}
    if "hmacsha256" in found:
        return found
    size = found["size"] if found["size"] <= MAX_EVENT and "sha256" in found else malformed()
    if "parts" in found:
        ids = found["parts"].split(" ")
        is_valid = all(re.fullmatch(r"[0-9a-fA-F]{64}", id) for id in ids)
        return found | {"parts": [id.lower() for id in ids]} if is_valid else malformed()
    essence = found["datacontenttype"].partition(";")[0].strip().lower()
    if "data_base64" in found:
        event = from_base64(found["data_base64"])
    elif essence == "application/json" or essence.endswith("+json"):
        # A JSON event is embedded verbatim, just before the closing brace.
        event = payload[-1 - size : -1]
    else:
        event = string(json.loads(found["data"])).encode()
    return found | {"event": event} if is_event_of(found, event) else malformed()


def is_event_of(envelope: dict[str, Any], event: bytes) -> bool:
    return (len(event), hashlib.sha256(event).hexdigest()) == (envelope["size"], envelope["sha256"])


class Entries:
    """Turns payloads into entries, and passes them to `emit`."""

    def __init__(self, emit: Callable[[Entry], object]) -> None:
        self.emit = emit
        self.parts: dict[str, tuple[Extracted, str]] = {}
        """The parts that no entry has claimed, oldest first, with their envelope ids."""
        self.bytes = 0

    def add(self, payload: Extracted) -> None:
        try:
            envelope = read_envelope(payload.data)
        except ValueError, KeyError, RecursionError:
            envelope = {}
        if not envelope:
            entry, order = plain(payload, "raw"), decode_order(payload.data)
            self.emit(replace(entry, attributes=order.attributes()) if order else entry)
        elif "part" in envelope:
            self.parts[payload.id] = replace(payload, data=envelope["event"]), envelope["part"]
            self.bytes += len(envelope["event"])
            while self.bytes > BUFFERED or len(self.parts) > BUFFERED_PARTS:
                self.emit_oldest_part()
        else:
            self.add_event(payload, envelope)

    def finish(self) -> None:
        while self.parts:
            self.emit_oldest_part()

    def emit_oldest_part(self) -> None:
        part, envelope = self.parts.pop(next(iter(self.parts)))
        self.bytes -= len(part.data)
        self.emit(plain(part, "part", envelope))

    def assemble(self, envelope: dict[str, Any]) -> bytes | None:
        ids = envelope["parts"]
        if len(set(ids)) < len(ids) or not all(id in self.parts for id in ids):
            return None
        event = b"".join(self.parts[id][0].data for id in ids)
        if not is_event_of(envelope, event):
            return None
        self.bytes -= sum(len(self.parts.pop(id)[0].data) for id in ids)
        return event

    def add_event(self, payload: Extracted, envelope: dict[str, Any]) -> None:
        kind: Kind
        if "hmacsha256" in envelope:
            kind, digest, event = "withheld", f"hmac-sha256:{envelope['hmacsha256']}", None
        else:
            event = self.assemble(envelope) if "parts" in envelope else envelope["event"]
            kind = "incomplete" if event is None else "event"
            digest = f"sha256:{envelope['sha256']}"
        place = payload.sequence, payload.index, payload.time_ms, payload.id
        named = envelope["id"], envelope["sender"], envelope.get("subject")
        described = envelope["datacontenttype"], envelope["attributes"]
        self.emit(Entry(*place, kind, digest, event, *named, *described))


def plain(payload: Extracted, kind: Kind, envelope: str | None = None) -> Entry:
    place = payload.sequence, payload.index, payload.time_ms, payload.id
    digest = f"sha256:{hashlib.sha256(payload.data).hexdigest()}"
    return Entry(*place, kind, digest, payload.data, envelope)
