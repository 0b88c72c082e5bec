"""Records and resumes what senders keep on disk: an import's journal and a Python spool.

Each has a batch that the chain has stored without the sender knowing, which must not be repeated.
"""

import json
import os
import subprocess
import sys
from contextlib import chdir
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from harness import API, HOST, Programs, body_of, request, serving, wait_for

IMPORTED = [f"imported-{number}" for number in range(5)]
SPOOLED = [f"spooled-{number}" for number in range(5)]
APPLICATION = """
import logging, sys
from cretoai import Client, LedgerHandler

server, spool, timeout, *subjects = sys.argv[1:]
handler = LedgerHandler(Client(server), "spooled", spool=spool, flush_timeout=float(timeout))
logging.getLogger("audit").addHandler(handler)
for subject in subjects:
    logging.getLogger("audit").warning("refund", extra={"subject": subject})
"""


class LostResponses(BaseHTTPRequestHandler):
    """A proxy that delivers each batch, and closes the connection instead of responding."""

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        names = "Content-Type", "Idempotency-Key", "Valid-Until"
        request("POST", API + self.path, {name: self.headers[name] for name in names}, body)


def subjects(topic: str) -> list[str]:
    """Those of the stored events, with their copies."""
    url = f"{API}/v1/entries?topic={topic}"
    wait_for("the search index", lambda: body_of(url) is not None)
    entries = request("GET", url, {}).json()["entries"]
    return sorted(entry["subject"] for entry in entries if entry.get("action") != "creto.import")


def append_and_import(programs: Programs, directory: Path, new: list[str]) -> None:
    with chdir(directory):
        with open("import.log", "a") as log:
            log.writelines(json.dumps({"subject": subject}) + "\n" for subject in new)
        programs.run("cretoai", "import", "--topic=imported", "--journal=journal", "import.log")


def log_and_flush(source: Path, server: str, directory: Path, timeout: int, new: list[str]) -> None:
    """Runs an application with the Python client in `source`."""
    command = [sys.executable, "-c", APPLICATION, server, str(directory / "spool"), str(timeout)]
    env = {**os.environ, "PYTHONPATH": str(source / "clients/python/src"), "NO_PROXY": HOST}
    subprocess.run([*command, *new], env=env, check=True, timeout=120)


def record(programs: Programs, source: Path, directory: Path) -> None:
    directory.mkdir()
    append_and_import(programs, directory, IMPORTED[:2])
    append_and_import(programs, directory, IMPORTED[2:])
    # A kill just after the batch of the second run was sent leaves these lines.
    lines = (directory / "journal").read_text().splitlines(keepends=True)
    sent = next(number for number, line in enumerate(lines) if "sending" in json.loads(line))
    journal = "".join(lines[: sent + 1]).replace(str(directory.resolve()), "/var/log")
    (directory / "journal").write_text(journal)

    proxy = HTTPServer((HOST, 0), LostResponses)
    server = f"http://{HOST}:{proxy.server_port}"
    with serving(proxy):
        log_and_flush(source, server, directory, 3, SPOOLED[:3])
    log_and_flush(source, server, directory, 0, SPOOLED[3:])
    if not 0 < len(subjects("spooled")) < len(SPOOLED):
        raise RuntimeError("the spool has no batch in flight")
