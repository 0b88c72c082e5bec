"""Writes entries as JSON Lines or CSV. `docs/reference/extracts.md` has the rules."""

import base64
import json
import re
from typing import IO

from .entries import Entry
from .receipt import date

FORMATS = ("jsonl", "csv", "csv-excel", "csv-exact")
COLUMNS = (
    "sequence,index,time,id,kind,envelope,sender,subject,contentType,attributes,digest,data,"
    "dataBase64,otlpJson"
)
# Excel spills what exceeds 32,767 UTF-16 code units into new rows.
MAX_CELL = 32_000
FORMULA = "[=+\\-@\uff1d\uff0b\uff0d\uff20]"
INTERPRETED = re.compile(
    rf"[\t\r\n']|\s*+(?:{FORMULA}|(?=.*[0-9])[0-9 .,:/+\-e%$()]*\Z|(?:true|false)\Z)", re.IGNORECASE
)
# No spreadsheet converts these addresses. Where full stops group thousands, 192.168.100.200 is a
# number, but 192.0.2.7 is not.
INERT_ADDRESS = re.compile(
    r"(?![0-9]+(?:\.[0-9]{3}){3}\Z)[0-9]{1,3}(?:\.[0-9]{1,3}){3}"
    r"|(?=.*::|(?:[^:]*:){7}[^:]*\Z)[0-9a-fA-F:.]+"
)
# Where the locale's separator is not a comma, a spreadsheet starts a cell after each of these.
INNER_CELL = re.compile(rf"""(?<=[;\t\r\n])(?='|(?:"|[^\S\t\r\n])*{FORMULA})""")


def row(entry: Entry) -> dict[str, object]:
    """An entry as `cretoai verify --entries` writes it."""
    content = {}
    if entry.data is not None:
        try:
            content = {"data": entry.data.decode()}
        except UnicodeDecodeError:
            content = {"dataBase64": base64.b64encode(entry.data).decode()}
    names = ("sequence", "index", "id", "kind", "digest", "envelope", "sender", "subject")
    fields = {name: getattr(entry, name) for name in names} | {"time": date(entry.time_ms)}
    fields |= {"contentType": entry.content_type, "attributes": entry.attributes or None}
    fields["fileEntry"] = entry.is_file_entry or None
    return {name: value for name, value in fields.items() if value is not None} | content


def compact(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)


class Rows:
    """Writes one of `FORMATS`, and counts the cells that it changes."""

    columns = COLUMNS

    def __init__(self, out: IO[bytes], form: str) -> None:
        self.out, self.form = out, form
        self.escaped = self.long = 0
        self.header = f"{self.columns}\r\n".encode("utf-8" if form == "csv-exact" else "utf-8-sig")
        if form != "jsonl":
            out.write(self.header)

    def add(self, entry: Entry) -> None:
        self.out.write(self.line(entry))

    def line(self, entry: Entry) -> bytes:
        fields = row(entry)
        if self.form == "jsonl":
            line = compact(fields) + "\n"
        else:
            cells = (self._cell(fields.get(name)) for name in self.columns.split(","))
            line = ",".join(cells) + "\r\n"
        return line.encode()

    @property
    def warning(self) -> str | None:
        """Describes the cells that a spreadsheet will not show as they are."""
        if not (self.escaped or self.long):
            return None
        fate = "were cut"
        if self.form == "csv" and self.long:
            fate = "are too long for Excel, which needs --format csv-excel"
        return (
            f"for spreadsheets, {self.escaped} cells were escaped and {self.long} {fate}; "
            "--format csv-exact and jsonl change nothing"
        )

    def _cell(self, value: object) -> str:
        if value is None or isinstance(value, int):
            return "" if value is None else str(value).lower()
        text = exact = value if isinstance(value, str) else compact(value)
        if self.form != "csv-exact":
            is_interpreted = INTERPRETED.match(exact) and not INERT_ADDRESS.fullmatch(exact)
            text = ("'" if is_interpreted else "") + INNER_CELL.sub("'", exact)
            self.escaped += text != exact
            if len(units := text.encode("utf-16-le")) > 2 * MAX_CELL:
                self.long += 1
                if self.form == "csv-excel":
                    text = units[: 2 * MAX_CELL].decode("utf-16-le", errors="ignore") + " [cut]"
        return '"' + text.replace('"', '""') + '"'
