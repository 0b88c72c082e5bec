"""The volumes of a production ledger fill while its archiver is down.

The tests are the steps of one incident, on file systems in memory. They need root. With
CRETO_OLD_BINARIES, the node whose volume grows first runs that release.
"""

import base64
import ctypes
import errno
import json
import os
import re
import shutil
import subprocess
import time
from contextlib import closing
from http.client import HTTPSConnection

import pytest
from conftest import BINARIES
from harness import wait_for
from harness.production import manifest
from shippers import FleetChain

CLONE_NEWNS = 0x20000
EVENTS = 10
STORAGE = "[storage]\nreserve_mb = 64\nwrite_buffer_mb = 8\n"


class SmallChain(FleetChain):
    acknowledged = 0

    def mount_volume(self, node, mib):
        home = self.chain / node
        config = home / "node.toml"
        text = re.sub(r"(?m)^(reserve|write_buffer)_mb = .*\n", "", config.read_text())
        config.write_text(text.replace("[storage]\n", STORAGE))
        saved = home.rename(home.with_suffix(".saved"))
        home.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mib}m", "tmpfs", home], check=True)
        shutil.copytree(saved, home, dirs_exist_ok=True)

    def run_as_released(self, node, binaries):
        script, self.protocol = self.directory / node / "run", "3"
        script.write_text(script.read_text().replace(str(self.binaries), binaries))

    def resize(self, node, mib):
        subprocess.run(["mount", "-o", f"remount,size={mib}m", self.chain / node], check=True)

    def request(self, client, path, body=None):
        headers = {"Authorization": f"Bearer {self.token(client)}"}
        host = self.address(self.gateways[0])
        with closing(HTTPSConnection(host, 8080, timeout=60, context=self.tls)) as connection:
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            return response.status, json.loads(response.read())

    def write(self):
        """Sends 1 MB that does not compress. Returns the problem, if it is refused."""
        lines = (base64.b64encode(os.urandom(75_000)) + b"\n" for _ in range(EVENTS))
        status, document = self.request("shipper", "/v1/intake/audit?subject=big", b"".join(lines))
        self.acknowledged += EVENTS * (status == 200)
        return None if status == 200 else document

    def fill(self):
        """Writes until three requests in a row are refused. Returns the last problem."""
        refused = 0
        for _ in range(300):
            problem = self.write()
            refused = refused + 1 if problem else 0
            if refused == 3:
                return problem
            time.sleep(refused / 2)
        raise AssertionError("the ledger accepts more than its volumes hold")

    def stopped(self):
        return [node for node in self.nodes if self.processes[node].poll() is not None]


@pytest.fixture(scope="module")
def chain(tmp_path_factory):
    if ctypes.CDLL(None).unshare(CLONE_NEWNS):
        pytest.skip("mounting a volume needs root")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    shipper, auditor = manifest({}, {})["spec"]["api"]["clients"][:2]
    clients = [shipper, auditor | {"topics": ["audit", "creto.admin"]}]
    scale = {"storage.records.maxSizeMb": 16, "api.clients": clients}
    chain = SmallChain(tmp_path_factory.mktemp("full"), "127.0.85", BINARIES, scale)
    try:
        for node in chain.nodes:
            chain.mount_volume(node, 140)
        if released := os.environ.get("CRETO_OLD_BINARIES"):
            chain.run_as_released("node-0", released)
        chain.start()
        chain.kill("archiver")
        yield chain
    finally:
        chain.stop()
        subprocess.run(["umount", "--lazy", *(chain.chain / node for node in chain.nodes)])


def test_one_volume_that_grows_first_stops_no_other_node(chain):
    def assert_refusal():
        assert "storage.reserve_mb" in chain.fill()["detail"]

    assert_refusal()
    chain.resize("node-0", 600)
    wait_for("node-0", lambda: "storage.reserve_mb" not in chain.status("node-0")["waitingFor"])
    assert_refusal()
    assert chain.stopped() == []
    assert min(shutil.disk_usage(chain.chain / node).free for node in chain.nodes) > 32 << 20


def test_full_ledger_serves_records(chain):
    status, page = chain.request("auditor", "/v1/records?topic=audit&limit=1")
    assert status == 200 and page["records"], page


def test_full_ledger_records_admin_events_while_shippers_retry(chain):
    def stays_full_until_it_is_recorded():
        after, statuses = max(chain.status(node)["sequence"] for node in chain.nodes), set()
        chain.kill("gateway-0")
        chain.start_pod("gateway-0")
        chain.await_ready("gateway-0")

        def is_recorded():
            statuses.add(chain.request("shipper", "/v1/intake/audit", b"retry")[0])
            records = f"/v1/records?topic=creto.admin&from={after + 1}"
            return bool(chain.request("auditor", records)[1].get("records"))

        wait_for("the gateway's start event", is_recorded)
        assert statuses <= {200, 503}
        return statuses == {503}

    # Sealing that lags can free enough space to reopen the ledger.
    assert any(chain.fill() and stays_full_until_it_is_recorded() for _ in range(3))


def test_search_without_indexes_names_the_disks(chain):
    for node in chain.nodes[1:]:
        chain.resize(node, (shutil.disk_usage(chain.chain / node).used >> 20) + 56)
    search = ("auditor", "/v1/entries?topic=audit&subject=big&limit=1")
    wait_for("the cause", lambda: "disk is full" in chain.request(*search)[1].get("detail", ""))


def test_node_starts_on_a_volume_without_a_free_byte(chain):
    chain.kill("node-1")
    junk = chain.chain / "node-1" / "junk"
    with pytest.raises(OSError) as raised:
        junk.write_bytes(bytes(200 << 20))
    assert raised.value.errno == errno.ENOSPC
    chain.start_pod("node-1")
    wait_for("node-1", lambda: chain.status("node-1").get("role") == "Validator")
    time.sleep(2)
    assert chain.stopped() == []
    junk.unlink()


def test_ledger_prunes_and_reopens_once_the_archiver_is_back(chain):
    chain.start_pod("archiver")
    deadline = time.monotonic() + 420
    while not all(chain.status(node).get("ready") for node in chain.nodes):
        assert time.monotonic() < deadline, [chain.status(node) for node in chain.nodes]
        time.sleep(1)
    wait_for("a write", lambda: chain.write() is None)
    assert chain.stored("big") >= chain.acknowledged > 0
    assert chain.stopped() == []
