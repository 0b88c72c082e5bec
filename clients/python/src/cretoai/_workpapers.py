"""The directory of `audit check --report`. It is complete once it has `SHA256SUMS`."""

import hashlib
import html
import json
import re
import time
import tomllib
from contextlib import ExitStack, suppress
from importlib import metadata, resources
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, BinaryIO

from ._population import Population, Sample
from ._private_files import create_private
from ._report import describe_lost_tails, observed
from .audit import Audit, span
from .bundle import BundleAudit, Directory
from .encoding import InvalidReceipt, quoted
from .history import Conflict
from .receipt import date

TAG = re.compile(r"\{\{([#^])(\w+) ?(\d*)\}\}(.*?)\{\{/\2\}\}|\{\{([\w.]+)\}\}", re.DOTALL)
STAGING = ".cretoai-"


class Unwritten(OSError):
    """A report cannot be written. That is no verdict on the bundle."""


def render(template: str, scope: dict[str, Any]) -> str:
    """Mustache's variables and sections. `{{#name N}}` shows only N items of a list."""

    def fill(tag: re.Match[str]) -> str:
        kind, name, limit, body, variable = tag.groups()
        value = scope[name or variable]
        if variable:
            return "" if value is None else html.escape(str(value), quote=False)
        if kind == "^":
            return "" if value else render(body, scope)
        items = value if isinstance(value, list) else [value] * bool(value)
        shown = items[: int(limit)] if limit else items
        scopes = (scope | (item if isinstance(item, dict) else {".": item}) for item in shown)
        text, more = "".join(render(body, inner) for inner in scopes), len(items) - len(shown)
        return text + (f"<li>{more} more in report.json</li>" if more else "")

    return TAG.sub(fill, template)


def asset(name: str) -> str:
    return (resources.files("cretoai") / "report" / name).read_text(encoding="utf-8")


def version() -> str:
    try:
        return metadata.version("cretoai")
    except metadata.PackageNotFoundError:
        project = Path(__file__).parents[2] / "pyproject.toml"
        return str(tomllib.loads(project.read_text())["project"]["version"])


def hashed(path: Path) -> dict[str, str]:
    with path.open("rb") as file:
        return {"name": path.name, "sha256": hashlib.file_digest(file, "sha256").hexdigest()}


def stems(topics: list[str]) -> dict[str, str]:
    """The name of each topic's files. The number keeps similar topics apart."""
    numbered = enumerate(topics, 1)
    return {topic: f"{nth}-{re.sub('[^A-Za-z0-9.-]', '_', topic)}" for nth, topic in numbered}


def describe_interval(start: int, end: int) -> dict[str, str]:
    return {"from": date(start), "to": date(end), "length": span(max(end - start, 0))}


def stage_in(stack: ExitStack, target: Path) -> Path:
    """Stages inside the target, which may be a mounted volume or lie in a read-only directory."""
    if not target.exists():
        target.mkdir(0o700, parents=True)
        stack.callback(remove_if_empty, target)
    # A new file system has the first, and a run that was killed leaves the second.
    if any(it.name != "lost+found" and not it.name.startswith(STAGING) for it in target.iterdir()):
        raise Unwritten(f"{target} is not empty; name a new directory for --report")
    return Path(stack.enter_context(TemporaryDirectory(prefix=STAGING, dir=target)))


def open_staged(stack: ExitStack, path: Path) -> BinaryIO:
    def close() -> None:
        # A file that is still open is discarded, and its error must not replace the first one.
        with suppress(OSError):
            file.close()

    file = create_private(path)
    stack.callback(close)
    return file


def remove_if_empty(directory: Path) -> None:
    with suppress(OSError):
        directory.rmdir()


def describe_topic(audit: Audit) -> dict[str, object]:
    senders = sorted(audit.senders, key=lambda it: it.silence[0] - it.silence[1])
    share = audit.witnessed_ms * 10_000 // max(audit.period_ms, 1)
    found = sum(test.status in ("found", "late") for test in audit.test_events)
    return {
        "topic": audit.extract.topic,
        "verdict": audit.verdict,
        "payloads": audit.extract.payloads,
        "parts": audit.extract.payloads - audit.entries,
        "entries": audit.entries,
        "events": audit.events,
        "fileEntries": audit.file_entries,
        "witnessedEntries": audit.witnessed_entries,
        "coverage": f"{share // 100}.{share % 100:02}%",
        "observed": observed(audit),
        "lostTails": describe_lost_tails(audit),
        "gaps": [
            {"kind": kind, "from": date(start), "to": date(end)} for kind, start, end in audit.gaps
        ],
        "erasedPayloads": audit.extract.erased_payloads,
        "erased": [row.to_json() for row in audit.extract.erased],
        "areOrdersChecked": audit.orders is not None,
        "orders": audit.orders or [],
        "unprovedPayloads": audit.unproved_payloads,
        "unproved": [row.to_json() for row in audit.unproved],
        "standstill": describe_interval(*audit.idle),
        "silences": [{"name": quoted(it.name), **describe_interval(*it.silence)} for it in senders],
        "testEvents": audit.to_json().get("testEvents", []),
        "testsFound": found,
        "testsDue": found + len(audit.missing_test_events),
        "warnings": audit.warnings,
    }


class Workpapers:
    def __init__(
        self,
        stack: ExitStack,
        target: Path,
        own: Directory,
        bundle: dict[str, str],
        form: str,
        sample: Sample | None,
    ) -> None:
        """`bundle` has the name and the hash of the owner's file."""
        kept = [{"name": name, "sha256": digest} for name, digest in own.hashes.items()]
        self._report: dict[str, Any] = {
            "version": 1,
            "program": f"cretoai for Python {version()}",
            "checkedAt": date(time.time_ns() // 10**6),
            "ledger": quoted(own.genesis.name),
            "chainId": own.genesis.chain_id.hex(),
            "topicNames": own.topics,
            "isPeriodAgreed": None not in own.period,
            "maxDelaySeconds": own.max_delay_ms // 1000,
            "monitors": sum(not file.policy for file in own.anchors.values()),
            "witnesses": len(own.policies[0].witnesses) if own.policies else 0,
            "bundle": bundle["name"],
            "inputs": [bundle, *kept],
            "format": form,
            "sample": sample and sample.to_json(),
            "hasDerivedFields": False,
        }
        self._target, self._stems, self._period = target.resolve(), stems(own.topics), own.period
        work = stage_in(stack, self._target)
        self._staging = Path(work, "report")
        self._staging.mkdir()
        self.populations = {
            topic: Population(open_staged(stack, work / stem), form, sample)
            for topic, stem in self._stems.items()
        }
        self._outputs: list[dict[str, str]] = []

    def _write(self, name: str, content: bytes) -> None:
        with create_private(self._staging / name) as file:
            file.write(content)
        self._outputs.append(hashed(self._staging / name))

    def _add(self, audit: Audit) -> dict[str, object]:
        stem, population = self._stems[audit.extract.topic], self.populations[audit.extract.topic]
        population.out.close()
        file = self._staging.with_name(stem).rename(self._staging / f"{stem}.csv")
        self._outputs.append(hashed(file))
        if self._report["sample"]:
            self._write(f"{stem}.sample.csv", population.sample_file())
        self._period = audit.extract.since_ms, audit.extract.until_ms
        return describe_topic(audit) | {"population": file.name} | population.to_json()

    def finish(self, result: BundleAudit | InvalidReceipt, notes: list[str]) -> None:
        """After an error no population is issued, not even of the topics before it."""
        if isinstance(result, BundleAudit):
            verdict, error, audits = result.verdict, None, result.audits
        else:
            verdict = "conflict" if isinstance(result, Conflict) else "invalid"
            error, audits = str(result), []
        topics, wording = list(map(self._add, audits)), json.loads(asset("wording.json"))
        since, until = (None if time_ms is None else date(time_ms) for time_ms in self._period)
        lacks_content = any(topic["withheldRows"] or topic["incompleteRows"] for topic in topics)
        conclusion = wording["verdicts"][verdict]
        if verdict == "witnessed" and not all(audit.is_complete for audit in audits):
            conclusion = wording["doubtful"]
        elif verdict == "witnessed" and lacks_content:
            conclusion = wording["partial"]
        report = {
            "verdict": verdict,
            **conclusion,
            "error": error,
            "limits": wording["limits"],
            "since": since,
            "until": until,
            **self._report,
            "topics": topics,
            "warnings": sum(len(audit.warnings) for audit in audits),
            "notes": notes,
            "outputs": list(self._outputs),
        }
        self._write("report.json", f"{json.dumps(report, indent=2)}\n".encode())
        self._write("report.html", render(asset("template.html"), report).encode(errors="replace"))
        sums = "".join(f"{file['sha256']}  {file['name']}\n" for file in self._outputs)
        self._write("SHA256SUMS", sums.encode())
        for file in self._outputs:
            (self._staging / file["name"]).rename(self._target / file["name"])
