"""Lists the public interfaces of a build, one a line. A line of a release must never disappear.

Usage: interfaces.py SOURCE BINARIES RUSTDOC
"""

import inspect
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

PROGRAMS = "cretoai cretoai-api cretoai-backup cretoai-node cretoai-operator kubectl-creto".split()
CLIENT_CRATES = ["cretoai_client", "cretoai_types", "cretoai_verify"]
# The exhaustive types of these crates may gain variants and fields. Only their items of 0.8 are
# promised, so the record of a later release leaves these crates out.
SERVER_CRATES = ["cretoai_backup", "cretoai_http_api", "cretoai_store"]
# Whether rustdoc lists these depends on its version.
COMPILER_TRAITS = "Freeze RefUnwindSafe StructuralPartialEq Unpin UnsafeUnpin UnwindSafe".split()
JAVASCRIPT = """
for (const [name, value] of Object.entries(await import("./src/index.js"))) {
  console.log(name);
  const members = Object.getOwnPropertyNames(value.prototype ?? {});
  for (const member of members) console.log(`${name}.${member}`);
}
"""


def help_screens(binaries: Path, words: list[str], flag: str = "-h") -> Iterator[tuple[str, str]]:
    """The name and the help of a command, and of all commands below it."""
    # With a terminal on any of the three streams, the help would wrap to its width.
    text = subprocess.check_output(
        [str(binaries / words[0]), *words[1:], flag],
        stdin=subprocess.DEVNULL,
        stderr=subprocess.STDOUT,
        env={"COLUMNS": "100"},
        text=True,
    )
    yield " ".join(words), text
    commands = "".join(re.findall(r"^(?:\w+ c|C)ommands:\n((?:.+\n)+)", text, re.MULTILINE))
    for command in re.findall(r"^  ([\w-]+)", commands, re.MULTILINE):
        if command != "help":
            yield from help_screens(binaries, [*words, command], flag)


def command_line(name: str, text: str) -> Iterator[str]:
    yield f"command {name}"
    for short, flag in re.findall(r"^ {2,6}(?:(-\w), )?(--[\w-]+)", text, re.MULTILINE):
        yield from (f"flag {name} {each}" for each in (short, flag) if each)
    yield from (f"variable {name} {each}" for each in re.findall(r"\[env:\s+(\w+)", text))
    for each in text.partition("Accepted without effect:")[2].partition("\n\n")[0].split():
        yield f"variable {name} {each[1:]}" if each[0] == "$" else f"flag {name} {each}"


def fields(schema: dict[str, Any], path: str) -> Iterator[str]:
    """The properties of a JSON schema, each with its types and its allowed values."""
    types = schema.get("type", [])
    yield path
    yield from (f"{path} type {kind}" for kind in ([types] if isinstance(types, str) else types))
    yield from (f"{path} value {value}" for value in schema.get("enum", []))
    for name, child in schema.get("properties", {}).items():
        yield from fields(child, f"{path}.{name}")
    if isinstance(schema.get("items"), dict):
        yield from fields(schema["items"], f"{path}[]")
    for alternative in (*schema.get("allOf", []), *schema.get("oneOf", [])):
        yield from fields(alternative, path)


def http_api(source: Path) -> Iterator[str]:
    document = json.loads((source / "docs/openapi.json").read_text())
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            route = f"route {method} {path}"
            yield route
            yield from (f"{route} {p['in']} {p['name']}" for p in operation.get("parameters", []))
    for name, schema in document["components"]["schemas"].items():
        if schema.get("type") != "array":
            yield from fields(schema, f"json {name}")


def kubernetes(source: Path) -> Iterator[str]:
    for file in source.glob("crds/yaml/*.yaml"):
        spec = yaml.safe_load(file.read_text())["spec"]
        for version in spec["versions"]:
            name = f"crd {spec['names']['kind']}/{version['name']} "
            yield from fields(version["schema"]["openAPIV3Schema"], name)
    for file in source.glob("charts/*/values.schema.json"):
        yield from fields(json.loads(file.read_text()), f"chart {file.parent.name} ")


def metrics(source: Path) -> Iterator[str]:
    """From the manual, which scripts/check/tables holds against the code of every program.

    A scrape would lack the metrics that have no sample yet.
    """
    page = (source / "docs/reference/metrics.md").read_text()
    yield from (f"metric {name}" for name in re.findall(r"^\| `(creto\w+)` \|", page, re.M))


def is_exhaustive(page: str) -> bool:
    """Whether other crates can match on all variants of a type, or construct it from its fields."""
    declaration = page.partition('class="rust item-decl"')[2].partition("</pre>")[0]
    is_type = re.search(r"pub (struct|enum) ", declaration)
    return bool(is_type) and not re.search("non_exhaustive|private fields", declaration)


def rust_items(module: Path, prefix: str = "") -> Iterator[tuple[str, Path]]:
    """Every path below a module with its page. Rustdoc either inlines a re-export or links it."""
    index = (module / "index.html").read_text()
    index = index.replace('<dt class="deprecated">', "<dt>")
    items = re.findall(r'<dt><a class="\w+" href="([^"]+)" title="[^"]*::(\w+)"', index)
    for name, code in re.findall(r'<dt(?: id="reexport\.(\w+)[^"]*")?><code>(.*?)</code>', index):
        items += [(link, name) for link in re.findall(r'href="([\w./]+\.html)"', code)[-1:]]
    for link, name in items:
        page = module / link
        if page.name == "index.html":
            # A glob re-export has no name.
            yield from rust_items(page.parent, f"{prefix}{name}::" if name else prefix)
        else:
            yield prefix + name, page


def is_defined_in(crate: str, html: str) -> bool:
    """Whether the heading of an item's page links to the source of this crate.

    The page of a re-export links to the defining crate if rustdoc documented that crate first, and
    otherwise has no such link. Cargo documents the crates in any order.
    """
    heading = html.partition('class="rust item-decl"')[0]
    return f"../src/{crate}/" in heading


def defining_page(rustdoc: Path, crate: str, page: Path) -> str:
    """The page of an item in the crate that defines it, if its whole module is re-exported.

    The page of a re-export omits implementations for other types, such as `From<KeyId> for String`.
    """
    html = page.read_text()
    if is_defined_in(crate, html):
        return html
    namesakes = {
        it.relative_to(rustdoc).parts[0]: it.read_text()
        for it in rustdoc.glob(f"*/{page.relative_to(rustdoc / crate)}")
    }
    definitions = [text for owner, text in namesakes.items() if is_defined_in(owner, text)]
    return definitions[0] if len(definitions) == 1 else html


def rust(rustdoc: Path, crate: str) -> Iterator[str]:
    members = "method|tymethod|structfield|variant|associatedconstant|associatedtype"
    for name, page in rust_items(rustdoc / crate):
        # Only builds for the simulator have these.
        if name.startswith("mutants::"):
            continue
        yield f"rust {crate}::{name}"
        html = defining_page(rustdoc, crate, page)
        own, _, traits = html.partition('id="trait-implementations"')
        own = own.partition('id="synthetic-implementations"')[0].partition('id="deref-methods')[0]
        if crate in CLIENT_CRATES and is_exhaustive(own):
            parts = sorted(re.findall(r'id="(?:structfield|variant)\.([\w.]+)"', own))
            yield f"rust {crate}::{name} consists of exactly [{' '.join(parts)}]"
        for member in re.findall(rf'id="(?:{members})\.([\w.]+)"', own):
            yield f"rust {crate}::{name}::{member}"
        traits = traits.partition('id="blanket-implementations"')[0]
        for trait in re.findall(r'id="impl-(\w+)(?:%3C[^"]*)?-for-', traits):
            if trait not in COMPILER_TRAITS:
                yield f"rust {crate}::{name} implements {trait}"


def python_member(name: str, value: object) -> Iterator[str]:
    yield name
    if inspect.isfunction(value):
        for position, parameter in enumerate(inspect.signature(value).parameters.values()):
            yield f"{name}({parameter.name})"
            if parameter.kind == parameter.VAR_KEYWORD:
                # Released lists name its position, which grows with each new keyword.
                yield from (f"{name}({parameter.name}) at {nth}" for nth in range(position + 1))
            elif parameter.kind != parameter.KEYWORD_ONLY:
                yield f"{name}({parameter.name}) at {position}"
            if parameter.default is not parameter.empty:
                yield f"{name}({parameter.name}) is optional"
    elif inspect.isclass(value):
        yield from (f"{name} is {base.__name__}" for base in value.__mro__[1:-1])
        for member in {*dir(value), *inspect.get_annotations(value)}:
            if not member.startswith("_") or member in ("__init__", "__enter__"):
                child = getattr(value, member, None)
                yield from python_member(f"{name}.{member}", child)


def python(source: Path) -> Iterator[str]:
    sys.path.insert(0, str(source / "clients/python/src"))
    package = import_module("cretoai")
    for name in package.__all__:
        yield from python_member(f"python cretoai.{name}", getattr(package, name))
        for module in ("client", "receipt"):
            if hasattr(import_module(f"cretoai.{module}"), name):
                yield f"python cretoai.{module}.{name}"


def javascript(package: Path) -> Iterator[str]:
    command = ["node", "--input-type=module", "--eval", JAVASCRIPT]
    names = subprocess.check_output(command, cwd=package, text=True).split()
    yield from (f"javascript {name}" for name in names)


def rust_crates(rustdoc: Path, crates: list[str]) -> set[str]:
    return {line for crate in crates for line in rust(rustdoc, crate)}


def others(source: Path, binaries: Path) -> set[str]:
    """All but those of Rust and JavaScript."""
    screens = (screen for name in PROGRAMS for screen in help_screens(binaries, [name], "--help"))
    return {
        *(line for screen in screens for line in command_line(*screen)),
        *http_api(source),
        *kubernetes(source),
        *metrics(source),
        *python(source),
    }


def interfaces(source: Path, binaries: Path, rustdoc: Path) -> set[str]:
    """`source` needs the dependencies of its JavaScript client installed."""
    package = source / "clients/typescript"
    return {*others(source, binaries), *rust_crates(rustdoc, CLIENT_CRATES), *javascript(package)}


if __name__ == "__main__":
    print(*sorted(interfaces(*(Path(argument) for argument in sys.argv[1:]))), sep="\n")
