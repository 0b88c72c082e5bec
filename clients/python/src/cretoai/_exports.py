"""The files that `audit check` writes: each topic's entries, and the workpapers."""

import shutil
import sys
from argparse import Namespace
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryFile

from ._population import Sample
from ._private_files import create_private
from ._workpapers import Unwritten, Workpapers, hashed, stems
from .bundle import BundleAudit, open_and_check, read_directory
from .encoding import InvalidReceipt
from .entries import Entry
from .rows import Rows

MAX_SAMPLE = 10_000


def check_flags(flags: Namespace) -> None:
    if (flags.sample, flags.seed) != (None, None) or flags.sample_events_only:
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


@contextmanager
def writing() -> Iterator[None]:
    """Marks a failure as the output's, so that it is not taken for a verdict."""
    try:
        yield
    except OSError as error:
        raise Unwritten(f"the output cannot be written: {error}") from error


def write_entries(directory: Path, topics: list[str], entries: dict[str, Rows]) -> None:
    for topic, rows in entries.items():
        directory.mkdir(0o700, parents=True, exist_ok=True)
        name = f"{stems(topics)[topic]}.{'jsonl' if rows.form == 'jsonl' else 'csv'}"
        rows.out.seek(0)
        with create_private(directory / name) as out:
            shutil.copyfileobj(rows.out, out)
        if rows.warning:
            print(f"cretoai: warning: {name}: {rows.warning}", file=sys.stderr)


def check_and_export(flags: Namespace) -> BundleAudit:
    check_flags(flags)
    own = read_directory(flags.directory, flags.since, flags.until)
    notes, kinds = list[str](), Counter[str]()
    bundle = hashed(flags.file) if flags.report else None
    with ExitStack() as stack:
        papers, entries = None, {}
        with writing():
            if bundle:
                sample = flags.sample and Sample(flags.sample, flags.seed, flags.sample_events_only)
                papers = Workpapers(stack, flags.report, own, bundle, flags.format, sample)
            for topic in own.topics if flags.entries else []:
                entries[topic] = Rows(stack.enter_context(TemporaryFile()), flags.format)

        def add(topic: str, entry: Entry) -> None:
            with writing():
                if papers:
                    papers.populations[topic].add(entry)
                if entries:
                    entries[topic].add(entry)
                    kinds[entry.kind] += 1

        try:
            result = open_and_check(own, flags.file, None, add, notes)
        except InvalidReceipt as error:
            if papers:
                with writing():
                    papers.finish(error, notes)
            raise
        with writing():
            if papers:
                papers.finish(result, notes)
            write_entries(flags.entries, own.topics, entries)
    if fragments := kinds["incomplete"] + kinds["part"]:
        print(
            f"cretoai: warning: {fragments} rows are of kind `incomplete` or `part`",
            file=sys.stderr,
        )
    return result
