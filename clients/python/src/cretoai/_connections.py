"""The settings of a client's connections: CAs, proxies and the token."""

import os
import ssl
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import Any
from urllib.request import getproxies

import httpx

from ._arguments import authorization
from ._calls import ANSWER, CONNECT, HANDSHAKE
from ._responses import redacted

Verify = ssl.SSLContext | str | os.PathLike[str] | None


def accept_plain_cas(context: ssl.SSLContext) -> ssl.SSLContext:
    """Accepts a CA without a key usage, as the other clients do. `openssl req -x509` makes one.

    Signatures, names and validity periods are still verified.
    """
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def authorities() -> ssl.SSLContext:
    """TLS with the system's CAs, such as a company's, and those that httpx brings."""
    context = httpx.create_ssl_context()
    context.load_default_certs()
    return accept_plain_cas(context)


def is_loopback(host: str) -> bool:
    """Whether a request for this host stays on the machine."""
    try:
        address = ip_address(host)
    except ValueError:
        return host.rstrip(".").rpartition(".")[2] == "localhost"
    return address.is_loopback or address.is_unspecified


def refuse_cleartext(servers: Iterable[str], token: object) -> None:
    """Raises `ValueError` if a token or a password would go to another host without TLS."""
    has_token = callable(token) or bool(authorization(token))
    for server in servers:
        url = httpx.URL(server)
        if (has_token or url.userinfo) and url.scheme == "http" and not is_loopback(url.host):
            raise ValueError(
                f"{redacted(server)} has no TLS, so the network could read the token or password; "
                "use https://, or pass allow_http=True if the network encrypts by itself"
            )


def is_direct(host: str) -> bool:
    """Whether a host bypasses proxies although httpx would use one.

    These are loopback hosts, and addresses in a network of `NO_PROXY`.
    """
    for entry in getproxies().get("no", "").split(","):
        with suppress(ValueError):
            if ip_address(host) in ip_network(entry.strip(), strict=False):
                return True
    return is_loopback(host)


def extend_handshake(event: str, arguments: dict[str, Any]) -> None:
    """A trace callback that gives TLS its own timeout. httpx has one for both TCP and TLS."""
    if event.endswith(".start_tls.started"):
        arguments["timeout"] = HANDSHAKE


def on_request(request: httpx.Request) -> None:
    """The request hook of `httpx.Client`."""
    request.extensions["trace"] = extend_handshake


async def on_async_request(request: httpx.Request) -> None:
    """The request hook of `httpx.AsyncClient`."""

    async def trace(event: str, arguments: dict[str, Any]) -> None:
        extend_handshake(event, arguments)

    request.extensions["trace"] = trace


def settings(servers: Iterable[str], token: object, verify: Verify) -> dict[str, Any]:
    """The arguments of `httpx.Client` and `httpx.AsyncClient`."""
    if isinstance(verify, str | os.PathLike):
        trusted: dict[str, Any] = {"capath" if os.path.isdir(verify) else "cafile": verify}
        verify = accept_plain_cas(ssl.create_default_context(**trusted))
    urls = map(httpx.URL, servers)
    return {
        "headers": {} if callable(token) else authorization(token),
        "timeout": httpx.Timeout(ANSWER, connect=CONNECT),
        "verify": verify or authorities(),
        "mounts": {f"all://{url.netloc.decode()}": None for url in urls if is_direct(url.host)},
    }
