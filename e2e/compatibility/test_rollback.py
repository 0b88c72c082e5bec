"""A release and this build on one chain. Select the release of CRETO_OLD_BINARIES with -k."""

import json
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import product
from pathlib import Path
from zipfile import ZipFile

import audit_trail
import open_chain
import pytest
from harness import API, HOST, ROOT, Programs, background, now, request, wait_for
from history import GATEWAY
from releases import RELEASES, since

OCTETS = {"Content-Type": "application/octet-stream"}
NODES = range(4)
PYTHON_VERIFIER = """
import sys, cretoai
print(cretoai.verify(*(open(path, "rb").read() for path in sys.argv[1:])).payload)
"""
STRICT_REPORT = """
import sys, warnings, cretoai
warnings.simplefilter("error")
# These queries get advice, which a client reports in a category of its own from 0.6 on.
if hasattr(cretoai, "QueryAdvice"):
    warnings.simplefilter("ignore", cretoai.QueryAdvice)
with cretoai.Client(sys.argv[1]) as ledger:
    for query in sys.argv[2:]:
        assert len(list(ledger.search(query=query))) == ledger.count(query=query).total > 0
        b"".join(ledger.export(query=query))
"""
JAVASCRIPT_VERIFIER = """
import { readFileSync } from "node:fs";
import { verify } from "./src/index.js";
console.log(verify(...process.argv.slice(1).map((path) => readFileSync(path))).payload);
"""


@pytest.fixture
def released(release, tmp_path):
    """The programs of the release. A test that uses them gets its commit in the name, for -k."""
    return Programs(Path(os.environ["CRETO_OLD_BINARIES"]), tmp_path / "old-home")


@pytest.fixture
def verify_as_released(release, released, tmp_path):
    """Checks a receipt with the Rust, Python and JavaScript verifiers of the release."""
    source = subprocess.check_output(["git", "archive", release, "clients"], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", tmp_path], input=source, check=True)
    python, javascript = tmp_path / "clients/python/src", tmp_path / "clients/typescript"
    (javascript / "node_modules").symlink_to(ROOT / "clients/typescript/node_modules")

    return partial(verify_receipt, released, python, javascript)


def verify_receipt(build, python, javascript, payload, receipt, genesis):
    assert payload in build.run("cretoai", "verify", receipt, "--genesis", genesis)
    for command, directory in [
        ([sys.executable, "-c", PYTHON_VERIFIER], python),
        (["node", "--input-type=module", "-e", JAVASCRIPT_VERIFIER], javascript),
    ]:
        output = subprocess.check_output([*command, receipt, genesis], cwd=directory, text=True)
        assert output.strip() == payload


def api(node):
    return f"http://{HOST}:{8080 + 100 * node}"


def status(node):
    return request("GET", f"{api(node)}/v1/status", {}).json()


def is_ready(node):
    with suppress(OSError):
        return status(node)["ready"]
    return False


def sealed(node):
    return gauge(node, "sealed_sequence")


def gauge(node, metric):
    lines = request("GET", f"http://{HOST}:{9090 + 100 * node}/metrics", {}).body.decode()
    name = f"cretoai_{metric} "
    return next(int(line[len(name) :]) for line in lines.splitlines() if line.startswith(name))


class Nodes(ExitStack):
    """The four nodes of a stored chain, each in a process of its own."""

    def __init__(self, chain):
        super().__init__()
        self.chain = chain
        self.processes = [self.enter_context(ExitStack()) for _ in NODES]
        for node in NODES:
            self.configure(node, '"/data"', json.dumps(str(self.config(node).parent)))

    def config(self, node):
        return self.chain / f"node-{node}/node.toml"

    def configure(self, node, old, new):
        self.config(node).write_text(self.config(node).read_text().replace(old, new))

    def start(self, node, build):
        self.processes[node].close()
        command = [build.directory / "cretoai-node", "run", "--config", self.config(node)]
        command += ["--api-listen", api(node).removeprefix("http://"), "--stop-grace-ms", "0"]
        self.processes[node].enter_context(background(command))

    def start_all(self, build):
        for node in NODES:
            self.start(node, build)
        wait_for("four ready nodes", lambda: all(map(is_ready, NODES)))

    def add(self, node, build):
        """Starts a further node at an address of its own, and makes it a validator."""
        host = f"{HOST.rpartition('.')[0]}.{node}"
        add = "cretoai-node", "members", "add", f"node-{node}", "--host", host, "--dir", self.chain
        self.processes.append(self.enter_context(ExitStack()))
        with ThreadPoolExecutor() as pool:
            added = pool.submit(build.run, *add)
            wait_for("the node's directory", lambda: self.config(node).exists() or added.done())
            self.start(node, build)
            added.result()

    def roll_out(self, build):
        for node in NODES:
            self.start(node, build)
            wait_for("four ready nodes", lambda: all(map(is_ready, NODES)))


@contextmanager
def new_chain(programs, release, chain):
    """Runs a chain that this build makes, with the newest protocol that the release can verify."""
    knows_protocol_4 = release in since("0.9")
    flags = [] if knows_protocol_4 else ["--protocol=1"]
    open_chain.init(programs, *flags, chain)
    with programs.chain(chain):
        if not knows_protocol_4:
            programs.run("cretoai-node", "protocol", 3, "--dir", chain)
        expected = 4 if knows_protocol_4 else 3
        wait_for("the protocol version", lambda: status(0)["chainProtocol"] == expected)
        yield


@contextmanager
def load():
    """Submits to the nodes in turn. Yields the data of the final payloads by their ids."""
    final, stop = {}, threading.Event()

    def submit():
        number = 0
        while not stop.wait(0.02):
            number += 1
            # Some are large enough for a vertex file.
            data = f"entry {number} " * (2_000 if number % 20 == 0 else 1)
            with suppress(OSError):
                response = request("POST", f"{api(number % 4)}/v1/payloads?wait=2000", OCTETS, data)
                if response.status == 200:
                    final[response.json()["id"]] = data.encode()

    thread = threading.Thread(target=submit)
    thread.start()
    try:
        yield final
    finally:
        stop.set()
        thread.join()


def wait_for_progress(final):
    before = len(final)
    wait_for("ten more final payloads", lambda: len(final) >= before + 10)


def read(node, payload):
    return request("GET", f"{api(node)}/v1/payloads/{payload}", {}).body


def all_payloads():
    """Every executed payload of the chain."""
    payloads, start = {}, 1
    while records := request("GET", f"{API}/v1/records?from={start}", {}).json()["records"]:
        start = records[-1]["sequence"] + 1
        ids = (one["id"] for record in records for one in record["payloads"])
        payloads |= {payload: read(0, payload) for payload in ids}
    return payloads


def save_receipt(node, payload, path):
    def is_saved():
        response = request("GET", f"{api(node)}/v1/receipts/{payload}", {})
        return response.status == 200 and bool(path.write_bytes(response.body))

    wait_for(f"the receipt of {payload}", is_saved)
    return path


def test_upgrade_rollback_and_upgrade_lose_nothing(programs, released, saved, tmp_path):
    payloads = {}
    for number, build in enumerate([programs, released, programs, released]):
        with build.chain(saved / "chain"):
            for data in (f"entry {number}", str(number) * 100_000):
                payloads[request("POST", f"{API}/v1/payloads", OCTETS, data).json()["id"]] = data
            for payload, data in payloads.items():
                assert request("GET", f"{API}/v1/payloads/{payload}", {}).body.decode() == data
                receipt = tmp_path / f"{number}-{payload}.receipt"
                build.run("cretoai", "receipt", payload, "--file", receipt)
                released.run("cretoai", "verify", receipt, "--genesis", saved / "chain/genesis")


@pytest.mark.parametrize("release", ["ccc1d406"])
def test_rolling_upgrade_rollback_raise_and_conversion_lose_nothing(
    programs, released, verify_as_released, saved, tmp_path
):
    chain = saved / "chain"
    with Nodes(chain) as nodes:
        nodes.start_all(released)
        stored = all_payloads()
        assert {receipt.stem for receipt in saved.glob("*.receipt")} < set(stored)
        with load() as final:
            for build in (programs, released):
                wait_for_progress(final)
                nodes.roll_out(build)
            refusal = programs.attempt("cretoai-node", "protocol", 2, "--dir", chain)
            assert "supports protocol versions up to 1" in refusal.stderr
            for node in NODES:
                nodes.configure(node, "[storage]\n", "[storage]\nseal_records = 64\n")
            nodes.roll_out(programs)
            assert [(status(node)["chainProtocol"], sealed(node)) for node in NODES] == [(1, 0)] * 4

            programs.run("cretoai-node", "protocol", 2, "--dir", chain)
            raised = status(0)["sequence"]
            wait_for("the conversion", lambda: all(sealed(node) > raised for node in NODES))
            wait_for_progress(final)

        head = max(status(node)["sequence"] for node in NODES)
        wait_for("all nodes", lambda: all(status(node)["sequence"] >= head for node in NODES))
        for node in NODES:
            assert [id for id, data in (stored | final).items() if read(node, id) != data] == []
        for payload in (next(iter(stored)), next(iter(final)), next(reversed(final))):
            receipt = save_receipt(3, payload, tmp_path / "fetched.receipt")
            verify_as_released(payload, receipt, chain / "genesis")

    for receipt in saved.glob("*.receipt"):
        epochs = ["--epochs", tmp_path / "fetched.receipt"]
        programs.run("cretoai", "verify", receipt, "--genesis", chain / "genesis", *epochs)
    # The old release refuses the store, and leaves it intact.
    assert released.attempt("cretoai-node", "run", "--config", nodes.config(0)).returncode == 1
    programs.run("cretoai-node", "db", "verify", "--config", nodes.config(0))


@pytest.mark.parametrize("release", since("0.8"))
def test_four_validators_grow_to_six_and_adopt_protocol_4_under_load(programs, released, tmp_path):
    chain, clients = tmp_path / "chain", (ROOT / "clients/python/src", ROOT / "clients/typescript")
    open_chain.init(released, chain)
    with Nodes(chain) as nodes:
        nodes.start_all(released)
        released.run("cretoai-node", "protocol", 3, "--dir", chain)
        with load() as final:
            wait_for_progress(final)
            old = next(iter(final.copy()))
            saved_receipt = save_receipt(0, old, tmp_path / "saved.receipt")
            nodes.roll_out(programs)
            for node in 4, 5:
                nodes.add(node, programs)
            programs.run("cretoai-node", "protocol", 4, "--dir", chain)
            wait_for_progress(final)
            # Only a quorum of four signs the later receipts.
            for node in 4, 5:
                nodes.processes[node].close()
            wait_for_progress(final)

        head, new = max(status(node)["sequence"] for node in NODES), next(reversed(final))
        wait_for("all nodes", lambda: all(status(node)["sequence"] >= head for node in NODES))
        for node in NODES:
            assert [id for id, data in final.items() if read(node, id) != data] == []
        fetched = [(id, save_receipt(3, id, tmp_path / f"{id}.receipt")) for id in (old, new)]
    for payload, receipt in (old, saved_receipt), *fetched:
        verify_receipt(programs, *clients, payload, receipt, chain / "genesis")


@pytest.mark.parametrize("release", since("0.9"))
def test_release_continues_a_chain_that_this_build_made(programs, release, released, tmp_path):
    chain = tmp_path / "chain"
    with new_chain(programs, release, chain):
        payload = request("POST", f"{API}/v1/payloads", OCTETS, "new").json()["id"]
    with released.chain(chain):
        assert request("POST", f"{API}/v1/payloads", OCTETS, "rolled back").status == 200
        assert read(0, payload) == b"new"


def test_released_verifiers_accept_receipts_of_a_new_chain(
    programs, release, verify_as_released, tmp_path
):
    chain = tmp_path / "chain"
    with new_chain(programs, release, chain):
        payload = request("POST", f"{API}/v1/payloads", OCTETS, "new").json()["id"]
        receipt = save_receipt(0, payload, tmp_path / "new.receipt")
    verify_as_released(payload, receipt, chain / "genesis")


@pytest.mark.parametrize("release", since("0.3"))
def test_released_verifiers_accept_entries_from_converted_segments(
    programs, release, released, verify_as_released, tmp_path
):
    chain, extract, receipt = tmp_path / "chain", tmp_path / "a.extract", tmp_path / "a.receipt"
    genesis, config = chain / "genesis", chain / "node-0/node.toml"
    with new_chain(programs, release, chain):
        audit_trail.log([json.dumps({"subject": f"order {n}"}) for n in range(50)])
        wait_for("a checkpoint", lambda: gauge(0, "stable_sequence") == status(0)["sequence"])
    programs.run("cretoai-node", "db", "compact", "--config", config)
    assert list(chain.glob("node-0/db/segments/*.ids"))
    refusal = released.attempt("cretoai-node", "db", "verify", "--config", config)
    if release in since("0.5"):
        assert refusal.returncode == 0, refusal.stderr
    else:
        assert "has format 7" in refusal.stdout + refusal.stderr

    with programs.chain(chain):
        programs.run("cretoai", "extract", "--topic", "audit", "--file", extract)
        rows = audit_trail.entries(released, extract, genesis)
        programs.run("cretoai", "receipt", rows[7]["id"], "--file", receipt)
    assert len(rows) == 50
    verify_as_released(rows[7]["id"], receipt, genesis)
    released.run("cretoai", "verify", receipt.with_suffix(".proof"), "--genesis", genesis)


@pytest.mark.parametrize("release", since("0.3"))
def test_release_accepts_an_extract_only_after_show(programs, release, released, tmp_path):
    chain, plan, codes = tmp_path / "chain", tmp_path / "plan.json", {}
    with new_chain(programs, release, chain):
        audit_trail.log(['{"password": "hunter2"}', '{"action": "logout"}'])
        programs.run("cretoai-node", "erase", "plan", "hunter2", "--output", plan)
        for verb in ("hide", "show"):
            programs.run("cretoai-node", "erase", verb, plan, "--dir", chain)
            programs.run("cretoai", "extract", "--topic", "audit", "--file", tmp_path / verb)
            verify = "cretoai", "verify", tmp_path / verb, "--genesis", chain / "genesis"
            codes[verb] = released.attempt(*verify).returncode
    # From 0.5 on, a verifier knows erased rows, and says that the extract is incomplete.
    assert codes == {"hide": 3 if release in since("0.5") else 1, "show": 0}


@pytest.mark.parametrize("release", since("0.5"))
def test_release_reads_a_bundle_that_proves_an_order(programs, release, released, tmp_path):
    chain, plan, bundle = tmp_path / "chain", tmp_path / "plan.json", tmp_path / "audit.zip"
    with new_chain(programs, release, chain):
        start = now()
        audit_trail.log(['{"password": "hunter2"}', '{"action": "logout"}'])
        programs.run("cretoai-node", "erase", "plan", "hunter2", "--output", plan)
        programs.run("cretoai-node", "erase", "hide", plan, "--dir", chain)
        period = "--topic=audit", f"--since={start}", f"--until={now()}"
        programs.run("cretoai", "audit", "bundle", *period, "--no-anchors", "--file", bundle)
    assert "erasure.orders" in ZipFile(bundle).namelist()
    directory, entries = tmp_path / "audit", tmp_path / "entries"
    released.run("cretoai", "audit", "init", directory, "--genesis", chain / "genesis", *period)
    result = released.attempt("cretoai", "audit", "check", directory, bundle, "--entries", entries)
    assert result.returncode == 3, result.stderr
    rows = "".join(file.read_text() for file in entries.iterdir())
    assert "logout" in rows and "hunter2" not in rows


@pytest.mark.parametrize("release", since("0.4"))
@pytest.mark.usefixtures("unencrypted")
def test_release_restores_a_bucket_that_this_build_tended(programs, released, saved, tmp_path):
    chain, new = saved / "chain", tmp_path / "restored"
    with programs.bucket(tmp_path / "s3") as bucket:
        with programs.chain(chain):
            place = [*bucket, "--chain-id", status(0)["chainId"]]
            source = ["--node", f"{HOST}:9000", "--node-key", status(0)["keyFingerprint"]]
            source += ["--open", "--reader", chain / "control/control.key"]
            for data in ("first", "last"):
                id = request("POST", f"{API}/v1/payloads", OCTETS, data).json()["id"]
                backup = json.loads(programs.run("cretoai-backup", "create", *place, *source))["id"]
                programs.run("cretoai-backup", "verify", *place, backup, "--prune", "--keep=1")
        open_chain.init(released, "--restore", new)
        with Nodes(new) as nodes:
            for node in NODES:
                nodes.start(node, released)
            released.run("cretoai-backup", "restore", "latest", *place, "--dir", new)
            wait_for("four ready nodes", lambda: all(map(is_ready, NODES)))
            assert read(0, id) == b"last"


@pytest.mark.usefixtures("unencrypted")
def test_released_backup_tool_reads_backups_in_its_own_protocol(
    programs, released, saved, tmp_path
):
    chain = saved / "chain"
    with programs.chain(chain), programs.bucket(tmp_path / "s3") as bucket:
        key = request("GET", f"{API}/v1/validators", {}).json()["validators"][0]["keyFingerprint"]
        place = [*bucket, "--chain-id", status(0)["chainId"]]
        source = ["--node", f"{HOST}:9000", "--node-key", key]
        source += ["--open", "--reader", chain / "control/control.key"]
        for writer, reader in [(programs, released), (released, programs), (programs, released)]:
            assert request("POST", f"{API}/v1/payloads", OCTETS, "more").status == 200
            backup = json.loads(writer.run("cretoai-backup", "create", *place, *source))["id"]
            assert backup in reader.run("cretoai-backup", "list", *place)
            reader.run("cretoai-backup", "verify", *place, backup)
            writer.run("cretoai-backup", "verify", *place, backup)


@pytest.mark.parametrize("release", since("0.9"))
def test_mixed_nodes_gateways_and_archivers_lose_nothing(programs, released, saved, tmp_path):
    chain, genesis = saved / "chain", saved / "chain/genesis"
    count = len(json.loads((saved / "entries.json").read_text()))
    filters = ["", "&contains=", "&q=NOT%20actor:nobody"]

    def check(front, back):
        with front.gateway(chain) as server, audit_trail.archiver(back, place, chain):
            audit_trail.log([json.dumps({"user": "u", "number": count})], server)
            extract = tmp_path / f"{count}.extract"
            back.run("cretoai", "-s", server, "extract", "--topic", "audit", "--file", extract)
            rows = audit_trail.entries(released, extract, genesis)
            assert len(rows) == count

            def is_searchable():
                paths = (f"{server}/v1/entries?topic=audit{more}" for more in filters)
                pages = [request("GET", path, {}).json().get("entries", []) for path in paths]
                ids = {row["id"] for row in rows}
                return all({entry["id"] for entry in page} == ids for page in pages)

            wait_for("the search", is_searchable)
            wait_for("the archive", lambda: audit_trail.archived(released, place, genesis) == rows)

    with Nodes(chain) as nodes, programs.bucket(tmp_path / "s3") as bucket:
        audit_trail.upload(bucket, saved / "bucket")
        nodes.start_all(released)
        place = [*bucket, "--chain-id", status(0)["chainId"]]
        with load() as final:
            for build in (programs, released):
                for node in NODES:
                    nodes.start(node, build)
                    wait_for("four ready nodes", lambda: all(map(is_ready, NODES)))
                    wait_for_progress(final)
                    count += 1
                    check(*((programs, released) if node % 2 else (released, programs)))
        head = max(status(node)["sequence"] for node in NODES)
        wait_for("all nodes", lambda: all(status(node)["sequence"] >= head for node in NODES))
        for node in NODES:
            assert [id for id, data in final.items() if read(node, id) != data] == []
    for node in NODES:
        released.run("cretoai-node", "db", "verify", "--config", nodes.config(node))


@pytest.mark.parametrize("release", since("0.9"))
def test_mixed_readers_serve_the_pruned_history(programs, released, history, tmp_path):
    """Each step of an upgrade and a rollback has another mix of gateway, reader and archiver."""
    rows = json.loads((history.directory / "results.json").read_text())["rows"]
    builds, extract = (programs, released), tmp_path / "mixed.extract"
    search = ["cretoai", "-s", GATEWAY, "-ojson", "search", "--topic=audit"]
    steps = zip(product(builds, NODES), product(builds, repeat=3), strict=True)
    with Nodes(history.chain) as nodes:
        nodes.start_all(released)
        for (build, node), (archiver, reader, gateway) in steps:
            nodes.start(node, build)
            wait_for("four ready nodes", lambda: all(map(is_ready, NODES)))
            assert status(node)["first"] > rows[0]["sequence"]
            with history.archiver(archiver), history.gateway(gateway, reader):
                audit_trail.log([json.dumps({"number": len(rows)})], GATEWAY)
                before, rows = rows, history.extract(released, extract)
                assert rows[:-1] == before
                found = reader.run(*search, f"--since={rows[0]['time']}").splitlines()
                assert [json.loads(line)["id"] for line in found] == [row["id"] for row in rows]
                history.monitor(gateway)
            assert {audit["verdict"] for audit in history.audits(build, extract)} == {"witnessed"}
    released.run("cretoai-backup", "verify", *history.place, "latest")


@pytest.mark.parametrize("release", [RELEASES["0.9"]])
def test_every_query_of_the_previous_revision_works_during_an_upgrade(programs, released, saved):
    def ask(server, query):
        return request("GET", f"{server}/v1/{query}", {}).json()

    queries = (
        "counts?q=actor:u",
        "counts?by=actor",
        "entries?result=denied",
        "entries?q=ip:10.0.0.0/8",
        "entries?q=a:b&syntax=kql",
        "entries?q=u&sort=eventTime",
    )
    chain = saved / "chain"
    with released.chain(chain), programs.gateway(chain) as server:
        wait_for("the index", lambda: "total" in ask(server, queries[0]))
        for query in queries:
            assert "other_release" in ask(server, query)["warningCodes"], query
    with programs.chain(chain), released.gateway(chain) as server:
        wait_for("the index", lambda: "total" in ask(server, queries[0]))
        for query in queries:
            assert "code" not in ask(server, query), query


@pytest.mark.parametrize("release", since("0.4"))
def test_released_python_client_gets_no_warning_on_a_complete_result(programs, release, tmp_path):
    source = subprocess.check_output(["git", "archive", release, "clients/python/src"], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", tmp_path], input=source, check=True)
    open_chain.init(programs, tmp_path / "chain")
    with programs.chain(tmp_path / "chain"):
        audit_trail.log(['{"actor": "u1"}', '{"actor": "u2", "to": "u1", "path": "C:\\\\temp"}'])
        queries = ["actor:u1", "recordTime:<=2099-01-01", 'path:"C:\\temp"']
        command = [sys.executable, "-c", STRICT_REPORT, API, *queries]
        subprocess.run(command, cwd=tmp_path / "clients/python/src", check=True, timeout=120)
