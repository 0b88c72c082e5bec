"""Writes the directory `year` and the bundle `year.zip`: a year with three ML-DSA witnesses.

The log has an anchor a minute, and the cosignatures that a bundle keeps. An argument sets another
number of days.
"""

import json
import sys
from hashlib import sha256
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile

from builder import Chain, number
from cretoai.anchors import fold
from forger import LOG, Fork, Signer, at, line
from write_bundles import SETTINGS

DAY = 1440
WITNESSES = [Signer(f"{name}.example", 6) for name in "abc"]


def main(days: int) -> None:
    start = -days * DAY
    fork = Fork(Chain(name="payments", created_ms=at(start - DAY))).add(start - 600)
    peaks: list[bytes] = []
    head, minutes = fork.newest(), range(start - 60, 61)
    with ZipFile("year.zip", "w", ZIP_DEFLATED, compresslevel=1) as archive:
        with archive.open("witnessed.anchors", "w", force_zip64=True) as log:
            log.write(f"creto witnessed anchors v1\n{LOG.name} 0\n".encode())
            for size, minute in enumerate(minutes, 1):
                if minute == 1 or (start <= minute < 0 and minute % DAY in (540, 720, 900)):
                    fork = fork.add(minute, b"event")
                    head = fork.newest()
                leaf = b"\0creto anchor v1" + head[0] + number(head[1]) + head[2] + number(head[3])
                kept = size.bit_count() - 1
                peaks[kept:] = [fold([*peaks[kept:], sha256(leaf).digest()])]
                text = line(head)
                if minute % 9 == 0:
                    checkpoint = LOG.name, size, fold(peaks), at(minute) // 1000 + 1
                    text += "".join(witness.sign(*checkpoint) for witness in WITNESSES)
                log.write(text.encode())
            log.write(LOG.sign(LOG.name, len(minutes), fold(peaks), 0).encode())
        archive.writestr("1.extract", fork.file(start, 0))
    directory = Path("year")
    directory.mkdir(exist_ok=True)
    period = {"sinceMs": at(start), "untilMs": at(0), "maxDelayMs": 900_000}
    (directory / "audit.json").write_text(json.dumps(SETTINGS | period))
    (directory / "genesis").write_bytes(fork.chain.genesis)
    listed = "".join(f"witness {signer.name[0]} {signer.text}\n" for signer in WITNESSES)
    (directory / "policy").write_text(f"log {LOG.text}\n{listed}group most 2 a b c\nquorum most\n")


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 365)
