"""The records of files that earlier runs verified, in the file that `cretoai verify` also uses."""

import json
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from .evidence import Trust, history_of
from .history import History, Point, conflict_with


def parse(text: str) -> tuple[str, Point]:
    match json.loads(text):
        case {
            "file": str(file),
            "chainId": str(chain_id),
            "sequence": int(sequence),
            "chainHash": str(chain_hash),
            "timeMs": int() | None as time_ms,
        }:
            return file, (bytes.fromhex(chain_id), sequence, bytes.fromhex(chain_hash), time_ms)
    raise ValueError(text)


def warn(message: str) -> None:
    print(f"cretoai: warning: {message}", file=sys.stderr)


class Remembered:
    """What `home` remembers while `file` is verified. An I/O error only causes a warning."""

    def __init__(self, home: Path, file: Path) -> None:
        self._path, self._file, self._text = home / "verified.jsonl", file.absolute(), ""
        self._points: list[tuple[str, Point]] = []
        try:
            self._text = self._path.read_text("utf-8-sig", errors="replace")
        except FileNotFoundError:
            pass
        except OSError as error:
            warn(f"ignoring earlier files: {error}")
        for line in filter(str.strip, self._text.split("\n")):
            try:
                self._points.append(parse(line))
            except ValueError:
                warn(f"ignoring a damaged line of {self._path}")

    @property
    def sequences(self) -> set[int]:
        return {point[1] for _, point in self._points}

    def _reread(self, history: History, trust: Trust) -> list[tuple[str, Point]]:
        """The shared records of each extract that `history` ends within, if its file remains."""
        chain_id, last, *_ = history.points[max(history.points)]
        records = [(file, point[1]) for file, point in self._points if point[0] == chain_id]
        files = {file for file, at in records if at <= last} - {str(self._file)}
        points: list[tuple[str, Point]] = []
        for file in files & {file for file, at in records if at > last}:
            with suppress(OSError, ValueError):
                if Path(file).is_file() and (other := history_of(Path(file), history, trust, ())):
                    # Another file may have taken its place.
                    if (file, other.points[max(other.points)]) in self._points:
                        points += [(file, point) for point in other.points.values()]
        return points

    def compare(self, history: History, trust: Trust) -> list[str]:
        """Returns a warning for each lost file, or raises `Conflict`."""
        start = next((it[3] for it in history.points.values() if it[3] is not None), 1 << 64)
        continued = {it.origin_id for it in history.chains}
        restored = {bytes.fromhex(it.chain_id) for it in history.restores}
        warnings = []
        for file, point in self._points + self._reread(history, trust):
            name, relation = f"{file} (remembered in {self._path})", history.relate(point)
            if relation == "conflict":
                raise conflict_with(name, point)
            # A loss before this file's first record is no gap in it.
            is_later = point[0] in continued and (point[3] or 0) > start
            if relation == "lost" and (is_later or point[0] in restored):
                warnings.append(f"lost: a restore discarded a record that {name} proves")
        return list(dict.fromkeys(warnings))

    def add(self, pin: str, points: Iterable[Point]) -> None:
        file, text = str(self._file), "" if self._text[-1:] in ("", "\n") else "\n"
        for point in dict.fromkeys(points):
            if (file, point) not in self._points:
                line = {"file": file, "chainId": point[0].hex(), "sequence": point[1]}
                line |= {"chainHash": point[2].hex(), "timeMs": point[3], "pin": pin}
                text += json.dumps(line, separators=(",", ":")) + "\n"
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            with self._path.open("ab") as out:
                out.write(text.encode())
        except OSError as error:
            warn(f"cannot remember {file}: {error}")
