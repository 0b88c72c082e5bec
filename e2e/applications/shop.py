"""A WSGI application that logs each request through a spool, for `scripts/long/applications`."""

import logging
import os
import sys
import threading
import time
from wsgiref.types import StartResponse, WSGIEnvironment

from cretoai import Client, LedgerHandler

client = Client(
    os.environ["CRETO_SERVER"], token=os.environ["CRETO_TOKEN"], verify=os.environ["CRETO_CA"]
)
audit = logging.getLogger("audit")
audit.setLevel(logging.INFO)
audit.addHandler(LedgerHandler(client, "shop", spool=os.environ["SPOOL"]))


def report_connection(event: str, _arguments: object) -> None:
    """Names each thread that opens a connection."""
    if event == "socket.connect":
        sys.stderr.write(f"connect from {threading.current_thread().name}\n")


sys.addaudithook(report_connection)


def application(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    """Responds with the subject, the worker's process id and the milliseconds of the call."""
    subject, started = environ["PATH_INFO"].lstrip("/"), time.monotonic()
    audit.info("refund issued", extra={"actor": "clerk-4", "action": "refund", "subject": subject})
    elapsed = time.monotonic() - started
    start_response("200 OK", [])
    return [f"{subject} {os.getpid()} {elapsed * 1000:.2f}\n".encode()]
