"""Records what a release stores and responds: a stopped chain, a backup, receipts and requests.

Usage: record.py SOURCE BINARIES COMMIT

It writes released/COMMIT.tar.xz, and the exit codes and derived fields to released/COMMIT.jsonl.
COMMIT must be in releases.py. The keys in the archive are made for it and protect nothing.
"""

import base64
import json
import os
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

import audit_trail
import derived_fields
import directory_bucket
import exit_codes
import hiding
import lost_quorum
import open_chain
import record_history
import senders
import six_validators
from harness import API, HOST, RELEASED, Programs, request, wait_for
from history import opened
from releases import since

OCTETS = {"Content-Type": "application/octet-stream"}
JSON = {"Content-Type": "application/json"}
# The large one makes a vertex file, which is store format 5.
PAYLOADS = {"plain": "first entry", "invoices": "invoice 1", "large": "0123456789abcdef" * 8192}


def exchange(path: str, headers: dict[str, str], body: str | None, stable: bool) -> dict[str, Any]:
    """A request and its response. Only in a stable response do the values stay the same."""
    response = request("GET" if body is None else "POST", API + path, headers, body)
    is_json = response.content_type.endswith("json")
    return {
        "path": path,
        "headers": headers,
        "body": body,
        "stable": stable,
        "status": response.status,
        "contentType": response.content_type,
        "response": response.json() if is_json else base64.b64encode(response.body).decode(),
    }


def record_requests(programs: Programs, saved: Path, scratch: Path) -> None:
    batch = json.dumps({"payloads": [{"data": "YQ=="}, {"data": "Yg==", "topic": "invoices"}]})
    exchanges = [
        exchange("/v1/payloads", OCTETS, "raw", stable=False),
        exchange("/v1/payloads?wait=0", OCTETS, "no wait", stable=False),
        exchange("/v1/payloads", JSON, '{"data": "anNvbg==", "topic": "orders"}', stable=False),
        exchange("/v1/payloads:batch", JSON, batch, stable=False),
        exchange("/v1/payloads", {"Content-Type": "text/plain"}, "refused", stable=False),
        exchange(f"/v1/payloads/{'0' * 64}", {}, None, stable=False),
        exchange("/v1/status", {}, None, stable=False),
    ]
    reads = ["/v1/records?from=1", "/v1/records?topic=invoices", "/v1/records/1", "/v1/genesis"]
    reads += ["/v1/validators", "/v1/epochs", "/v1/evidence", "/v1/vertices/0/1"]
    for topic, data in PAYLOADS.items():
        payload = request("POST", f"{API}/v1/payloads?topic={topic}", OCTETS, data).json()["id"]
        programs.run("cretoai", "receipt", payload, "--file", saved / f"{payload}.receipt")
        reads.append(f"/v1/payloads/{payload}")
    # This writes records, too, so it precedes the stable reads.
    record_backup(programs, saved, scratch)
    exchanges += [exchange(path, {}, None, stable=True) for path in reads]
    (saved / "requests.json").write_text(json.dumps(exchanges, indent=1))


def chain_protocol() -> int | None:
    """None under release 0.1, which has only protocol 1."""
    protocol: int | None = request("GET", f"{API}/v1/status", {}).json().get("chainProtocol")
    return protocol


def record_backup(programs: Programs, saved: Path, scratch: Path) -> None:
    chain_id = request("GET", f"{API}/v1/status", {}).json()["chainId"]
    key = request("GET", f"{API}/v1/validators", {}).json()["validators"][0]["keyFingerprint"]
    node = ["--node", f"{HOST}:9000", "--node-key", key]
    reader = ["--open", "--reader", str(saved / "chain/control/control.key")]
    with programs.bucket(scratch / "s3") as bucket:
        place = [*bucket, "--chain-id", chain_id]
        created = json.loads(programs.run("cretoai-backup", "create", *place, *node, *reader))
        programs.run("cretoai-backup", "export", *place, created["id"], saved / "backup.tar.zst")
        if chain_protocol():
            audit_trail.record(programs, saved, place)
    (saved / "backup.json").write_text(json.dumps({**created, "chainId": chain_id}, indent=1))


def seal(programs: Programs, config: Path) -> None:
    """Moves one node's records into segments. The others keep theirs as rows."""
    original = config.read_text()
    config.write_text(original.replace('"/data"', json.dumps(str(config.parent))))
    programs.run("cretoai-node", "db", "compact", "--config", config)
    config.write_text(original)


def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out RocksDB's info logs, which name the machine."""
    return None if Path(member.name).name.startswith("LOG") else member


def record_behaviour(programs: Programs, saved: Path, scratch: Path, file: Path) -> None:
    with opened(programs, saved / "history", scratch) as history:
        codes = exit_codes.observe(programs, history)
    fields = derived_fields.derive(programs, derived_fields.samples())
    rows = [{"command": name, "values": {"exit": code}} for name, code in codes.items()]
    rows += [{"event": event, "values": values} for event, values in fields.items()]
    file.write_text("".join(json.dumps(row, separators=(",", ":")) + "\n" for row in rows))


def main(source: Path, binaries: Path, commit: str) -> None:
    # The fixture has unencrypted archives beside the encrypted ones.
    os.environ["CRETO_BACKUP_UNENCRYPTED"] = "true"
    with tempfile.TemporaryDirectory() as directory:
        scratch = Path(directory)
        saved, programs = scratch / "saved", Programs(binaries.resolve(), scratch / "home")
        is_0_4_or_later = programs.has("cretoai", "import")
        open_chain.init(programs, "--data-dir", "/data", saved / "chain")
        with programs.chain(saved / "chain"):
            wait_for("the raise", lambda: chain_protocol() != 1)
            is_raised = chain_protocol() is not None
            if is_0_4_or_later:
                audit_trail.log([audit_trail.ECS_LOGIN], topic="ecs")
                senders.record(programs, source.resolve(), saved / "senders")
            record_requests(programs, saved, scratch)
        if is_raised:
            seal(programs, saved / "chain/node-0/node.toml")
        if programs.has("cretoai-backup", "serve"):
            record_history.record(programs.directory, saved / "history", scratch)
            for config in saved.glob("history/chain/*/node.toml"):
                seal(programs, config)
        if is_0_4_or_later:
            derived_fields.record_profiles(programs, saved)
            directory_bucket.record(programs, saved / "directory", saved / "history", scratch)
        if programs.has("cretoai-node", "erase"):
            hiding.record(programs, saved / "hiding")
            seal(programs, saved / "hiding/chain/node-0/node.toml")
        if programs.has("cretoai-backup", "export-tail"):
            lost_quorum.record(programs, saved / "lost-quorum", scratch)
        if commit in since("0.9"):
            six_validators.record(programs, saved / "six-validators")
        with tarfile.open(RELEASED / f"{commit}.tar.xz", "w:xz", preset=9) as output:
            output.add(saved, ".", filter=anonymous)
        if is_0_4_or_later:
            (scratch / "behaviour").mkdir()
            record_behaviour(programs, saved, scratch / "behaviour", RELEASED / f"{commit}.jsonl")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3])
