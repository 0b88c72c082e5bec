"""Errors, and the checks that a response passes before it counts as a result."""

import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from email.utils import parsedate_to_datetime
from typing import Any, TypeVar, cast

import httpx

from .api import Problem

T = TypeVar("T")
EXPORT_TYPES = ("text/csv", "application/x-ndjson", "application/jsonl")
# Turns a successful response into a result, or raises ValueError.
Parser = Callable[[httpx.Response], T]


class Unreachable(Exception):
    """No server responded in time."""


class UnexpectedResponse(Unreachable):
    """Something other than the ledger responded, such as a proxy with its sign-in page."""


class Refused(Exception):
    """A server refused the request. The message says what is wrong and what to do."""

    def __init__(self, problem: Problem) -> None:
        fix = problem.get("fix")
        super().__init__(problem["detail"] + (f"; {fix}" if fix else ""))
        self.problem = problem

    @property
    def position(self) -> int | None:
        """The index of the character at which a `query` is not understood."""
        return cast(dict[str, Any], self.problem).get("position")

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.problem,), self.__dict__


class OtherHistory(Exception):
    """A server has rolled back: it has another record than the one that it served before."""


def redacted(url: str) -> str:
    """A URL for messages: whatever may be a user and a password is masked."""
    return re.sub(r"^(\w+://)?.*@", r"\1***@", url, flags=re.DOTALL)


def is_passing(status: int) -> bool:
    """Whether another server, or the same one a moment later, may respond differently."""
    return status in (408, 429) or status >= 500


def problem_of(answer: httpx.Response) -> Problem:
    """The problem document of an error response. A proxy may have sent something else."""
    detail = f"the response has status {answer.status_code}"
    if answer.is_redirect and "location" in answer.headers:
        # The query of a sign-in page may hold a secret.
        target = redacted(re.split("[?#]", answer.headers["location"])[0])[:200]
        detail += f" and redirects to {target}; if the ledger has moved there, use that address"
    problem: dict[str, object] = {"code": "", "detail": detail}
    with suppress(ValueError, AttributeError):
        members = answer.json()
        problem |= {name: text for name, text in members.items() if isinstance(text, str)}
        if isinstance(members.get("position"), int):
            problem["position"] = members["position"]
        match members.get("resume"):
            case {"chain": str(), "from": int()} as resume:
                problem["resume"] = resume
    return cast(Problem, problem | {"status": answer.status_code})


def retry_after(response: httpx.Response) -> float:
    """The seconds that `Retry-After` asks for, or 0."""
    text = response.headers.get("retry-after", "")
    with suppress(ValueError, OverflowError):
        if text.isdigit():
            return float(text)
        return max(0.0, parsedate_to_datetime(text).timestamp() - time.time())
    return 0.0


def media_type(response: httpx.Response) -> str:
    """The content type without its parameters."""
    return str(response.headers.get("content-type", "")).partition(";")[0].strip().lower()


def unexpected(server: str, response: httpx.Response) -> UnexpectedResponse:
    """The error for a successful response that the ledger would not send."""
    return UnexpectedResponse(
        f"the response of {redacted(server)} is not from the ledger (content type "
        f"{media_type(response)[:80]!r}); check the URL, and whether a proxy asks you to sign in"
    )


def octets(response: httpx.Response) -> bytes:
    """A binary body."""
    if media_type(response) != "application/octet-stream":
        raise ValueError("not binary")
    return response.content


def is_export(response: httpx.Response) -> bool:
    """Whether a response is an export, whose body is not read at once."""
    return response.is_success and media_type(response) in EXPORT_TYPES


def document(field: str, is_valid: Callable[[Any], bool] = lambda _: True) -> Parser[Any]:
    """A parser for JSON objects that have this field."""

    def parse(response: httpx.Response) -> Any:
        value = json.loads(response.content)
        if not (isinstance(value, dict) and field in value and is_valid(value[field])):
            raise ValueError(f"no valid {field}")
        return value

    return parse


def evidence_bytes(response: httpx.Response) -> bytes:
    """The JSON of one piece of evidence, as it came."""
    document("accused")(response)
    return response.content


def lines(texts: Iterator[str]) -> Iterator[str]:
    """Lines that end with a line feed. Others would also end at U+2028, which a topic may have."""
    rest = ""
    for text in texts:
        *whole, rest = (rest + text).split("\n")
        yield from whole


def events(lines: Iterator[str]) -> Iterator[tuple[str, str, str]]:
    """Server-sent events: the name, the id and the data of each."""
    name, id, data = "", "", ""
    for line in lines:
        field, _, value = line.partition(":")
        value = value.removeprefix(" ")
        if field == "event":
            name = value
        elif field == "id":
            id = value
        elif field == "data":
            data += value
        elif not line and (name or id):
            yield name, id, data
            name, id, data = "", "", ""
