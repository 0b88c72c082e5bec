"""`cretoai monitor` against a mock that serves the builder's chains, before their first record."""

import json
import os
import subprocess
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest
from builder import Chain
from forger import Fork, at

CLI = os.environ.get("CRETO_CLI")
pytestmark = pytest.mark.skipif(not CLI, reason="CRETO_CLI names the program cretoai")
FIRST = Fork(Chain(name="payments", created_ms=at(0))).add(1)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.server.refusal:
            self.refuse(self.server.refusal, "refused")
        elif self.path.startswith("/v1/genesis"):
            ledger = FIRST if "chain=" in self.path else self.server.ledger
            self.respond(HTTPStatus.OK, "application/octet-stream", ledger.chain.genesis)
        elif self.path.startswith("/v1/epochs"):
            self.respond(HTTPStatus.OK, "application/octet-stream", bytes(4))
        else:
            self.refuse(HTTPStatus.NOT_FOUND, "period_not_reached")

    def refuse(self, status, code):
        problem = {"type": "about:blank", "title": code, "status": status, "code": code}
        problem |= {"detail": "the mock says no", "retryable": False}
        self.respond(status, "application/problem+json", json.dumps(problem).encode())

    def respond(self, status, content_type, body):
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "genesis").write_bytes(FIRST.chain.genesis)
    with HTTPServer(("127.0.0.1", 0), Handler) as mock:
        mock.ledger, mock.refusal = FIRST, None
        Thread(target=mock.serve_forever).start()
        yield mock
        mock.shutdown()


def monitor(server, *flags):
    url = f"http://127.0.0.1:{server.server_port}"
    command = [CLI, "monitor", f"--server={url}", "--genesis=genesis", "--file=anchors", *flags]
    return subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)


def test_move_from_the_start_of_a_chain_to_its_sibling_gives_a_warning(server):
    server.ledger = FIRST.restore(5)
    before = monitor(server, "--once")
    assert (before.returncode, "sibling" in before.stderr) == (0, False), before.stderr

    server.ledger = FIRST.restore(10)
    assert "warning: lost: the server has moved" in monitor(server, "--once").stderr


@pytest.mark.parametrize("status", [HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN])
def test_refused_token_ends_the_monitor(server, status):
    server.refusal = status
    result = monitor(server)
    assert result.returncode == 3
    assert "the mock says no" in result.stderr
