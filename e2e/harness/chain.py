"""The files and flags of a chain that `cretoai-node init` has made, and of its gateway."""

import json
import re
from collections.abc import Iterable
from hashlib import sha256
from pathlib import Path


def configure_node(directory: Path, section: str, **settings: object) -> None:
    """Sets keys in a node's configuration. Each value is TOML, so a string brings its quotes."""
    file = directory / "node.toml"
    for name, value in settings.items():
        text = re.sub(f"(?m)^{name} = .*\n", "", file.read_text())
        file.write_text(text.replace(f"[{section}]\n", f"[{section}]\n{name} = {value}\n"))


def node_arguments(directory: Path | str, api: str) -> list[str]:
    return ["run", f"--config={directory}/node.toml", f"--api-listen={api}"]


def gateway_arguments(chain: Path | str, nodes: Iterable[str], api: str, status: str) -> list[str]:
    """`nodes` has the URLs of node-0, node-1 and so on."""
    flags = [f"--node=node-{number}={url}" for number, url in enumerate(nodes)]
    return [f"--genesis={chain}/genesis", f"--listen={api}", f"--metrics-listen={status}", *flags]


def token_entry(name: str, token: str, roles: list[str]) -> str:
    """Returns one entry of a gateway's tokens file."""
    digest = sha256(token.encode()).hexdigest()
    return f'[[token]]\nname = "{name}"\nsha256 = "{digest}"\nroles = {json.dumps(roles)}\n'
