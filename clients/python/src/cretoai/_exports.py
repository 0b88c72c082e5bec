"""The files that `audit check` writes: each topic's entries, and the workpapers."""

import shutil
import sys
from argparse import Namespace
from collections import Counter
from contextlib import ExitStack
from tempfile import TemporaryFile

from ._population import Sample
from ._workpapers import Workpapers, stems
from .bundle import BundleAudit, open_and_check, read_directory
from .encoding import InvalidReceipt
from .entries import Entry
from .rows import Rows

MAX_SAMPLE = 10_000


def check_flags(flags: Namespace) -> None:
    if (flags.sample, flags.seed) != (None, None):
        if not (flags.report and flags.seed) or flags.sample is None:
            raise ValueError("a sample needs --report, --sample and --seed")
        if not 1 <= flags.sample <= MAX_SAMPLE:
            raise ValueError(f"--sample must be from 1 to {MAX_SAMPLE}")
    if flags.report and flags.format == "jsonl":
        raise ValueError("--report needs a --format of CSV")
    if (
        flags.report
        and flags.entries
        and flags.entries.resolve().is_relative_to(flags.report.resolve())
    ):
        raise ValueError("--entries must be outside the directory of --report")


def check_and_export(flags: Namespace) -> BundleAudit:
    check_flags(flags)
    own, notes, kinds = read_directory(flags.directory), list[str](), Counter[str]()
    with ExitStack() as stack:
        papers, entries = None, {}
        if flags.report:
            sample = Sample(flags.sample, flags.seed) if flags.sample else None
            papers = Workpapers(stack, flags.report, own, flags.file, flags.format, sample)
        for topic in own.topics if flags.entries else []:
            entries[topic] = Rows(stack.enter_context(TemporaryFile()), flags.format)

        def add(topic: str, entry: Entry) -> None:
            if papers:
                papers.populations[topic].add(entry)
            if entries:
                entries[topic].add(entry)
                kinds[entry.kind] += 1

        try:
            result = open_and_check(own, flags.file, None, add, notes)
        except InvalidReceipt as error:
            if papers:
                papers.finish(error, notes)
            raise
        if papers:
            papers.finish(result, notes)
        for topic, rows in entries.items():
            flags.entries.mkdir(parents=True, exist_ok=True)
            name = f"{stems(own.topics)[topic]}.{'jsonl' if rows.form == 'jsonl' else 'csv'}"
            rows.out.seek(0)
            with (flags.entries / name).open("wb") as out:
                shutil.copyfileobj(rows.out, out)
            if rows.warning:
                print(f"cretoai: warning: {name}: {rows.warning}", file=sys.stderr)
    if fragments := kinds["incomplete"] + kinds["part"]:
        print(
            f"cretoai: warning: {fragments} rows are of kind `incomplete` or `part`",
            file=sys.stderr,
        )
    return result
