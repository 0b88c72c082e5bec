"""The directory of `audit check --report`. It appears complete or not at all."""

import hashlib
import html
import json
import re
import time
import tomllib
from contextlib import ExitStack
from importlib import metadata, resources
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from ._population import Population, Sample
from .audit import Audit
from .bundle import BundleAudit, Directory
from .encoding import InvalidReceipt, quoted
from .history import Conflict
from .receipt import date

TAG = re.compile(r"\{\{([#^])(\w+) ?(\d*)\}\}(.*?)\{\{/\2\}\}|\{\{([\w.]+)\}\}", re.DOTALL)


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


def describe_topic(audit: Audit) -> dict[str, object]:
    share = audit.witnessed_ms * 10_000 // max(audit.period_ms, 1)
    found = sum(test.status in ("found", "late") for test in audit.test_events)
    return {
        "topic": audit.extract.topic,
        "verdict": audit.verdict,
        "payloads": audit.extract.payloads,
        "parts": audit.extract.payloads - audit.entries,
        "entries": audit.entries,
        "witnessedEntries": audit.witnessed_entries,
        "coverage": f"{share // 100}.{share % 100:02}%",
        "gaps": [
            {"kind": kind, "from": date(start), "to": date(end)} for kind, start, end in audit.gaps
        ],
        "erasedPayloads": audit.extract.erased_payloads,
        "erased": [row.to_json() for row in audit.extract.erased],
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
        bundle: Path,
        form: str,
        sample: Sample | None,
    ) -> None:
        if target.exists() and (not target.is_dir() or any(target.iterdir())):
            raise ValueError(f"{target} is not empty; name a new directory for --report")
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
            "bundle": bundle.name,
            "inputs": [hashed(bundle), *kept],
            "format": form,
            "sample": sample and sample._asdict(),
            "hasDerivedFields": False,
        }
        self._target, self._stems, self._period = target.resolve(), stems(own.topics), own.period
        self._target.parent.mkdir(parents=True, exist_ok=True)
        work = stack.enter_context(TemporaryDirectory(prefix=".cretoai-", dir=self._target.parent))
        self._staging = Path(work, "report")
        self._staging.mkdir()
        self.populations = {
            topic: Population(stack.enter_context(Path(work, stem).open("wb")), form, sample)  # noqa: SIM115
            for topic, stem in self._stems.items()
        }
        self._outputs: list[dict[str, str]] = []

    def _write(self, name: str, content: bytes) -> None:
        (self._staging / name).write_bytes(content)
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
        report = {
            "verdict": verdict,
            **wording["verdicts"][verdict],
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
        if self._target.exists():
            self._target.rmdir()
        self._staging.rename(self._target)
