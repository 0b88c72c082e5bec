"""A private CA that has no key usage, as `openssl req -x509` makes it."""

import ssl
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address

import httpx
import pytest
from cretoai import Client
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204)
        self.end_headers()


def certificate(name, key, issuer_key, extension):
    now = datetime.now(UTC)
    builder = x509.CertificateBuilder(
        issuer_name=x509.Name.from_rfc4514_string("CN=ca"),
        subject_name=x509.Name.from_rfc4514_string(f"CN={name}"),
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now - timedelta(hours=1),
        not_valid_after=now + timedelta(hours=1),
    )
    signed = builder.add_extension(extension, critical=False).sign(issuer_key, hashes.SHA256())
    return signed.public_bytes(Encoding.PEM)


@pytest.fixture
def url(tmp_path):
    ca, other, leaf = (ec.generate_private_key(ec.SECP256R1()) for _ in range(3))
    for name, key in [("ca.pem", ca), ("other.pem", other)]:
        constraints = x509.BasicConstraints(ca=True, path_length=None)
        (tmp_path / name).write_bytes(certificate("ca", key, key, constraints))
    names = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
    secret = leaf.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (tmp_path / "server.pem").write_bytes(certificate("server", leaf, ca, names) + secret)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield f"https://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_named_ca_is_trusted(url, tmp_path):
    with Client(url, verify=tmp_path / "ca.pem") as ledger:
        assert ledger.http.get(url).status_code == 204


def test_ca_of_the_system_is_trusted(url, tmp_path, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    with Client(url) as ledger:
        assert ledger.http.get(url).status_code == 204


def test_another_ca_is_refused(url, tmp_path):
    with Client(url, verify=tmp_path / "other.pem") as ledger, pytest.raises(httpx.ConnectError):
        ledger.http.get(url)
