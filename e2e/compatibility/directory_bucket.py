"""Records and reads a directory bucket with every kind of object.

| Prefix | Content |
|---|---|
| `history` | the bucket of the pruned chain, with its cutoff and anchor log |
| `plain` | a chain with a merged filter and a damaged object, and the chain restored from it |
| `unfinished` | a backup with the note of its upload |
| `interrupted` | an encrypted backup with the note of its verification; up to 0.8 with both notes |
"""

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import audit_trail
import open_chain
from harness import API, HOST, Programs, background, body_of, preloadable, request, wait_for
from history import CLUSTER, KEYS

CHAIN_KINDS = """backups clients continuous cutoffs damaged expiry filters held inventory losses
objects rereads summaries superseded unfinished unreadable verified verifying""".split()
KINDS = [f"*/*/{kind}/*" for kind in CHAIN_KINDS]
KINDS += [f"*/anchors/*/{kind}" for kind in ("key", "leaves/*", "cosignatures/*")]
# A new recording has these too. Some earlier releases did not write them.
LATER_KINDS = [f"*/*/{kind}/*" for kind in ("scrub", "trash", "read")]
# A filter needs 16 objects before the last, and a backup reuses an object from 1 MiB on.
OBJECTS, PAYLOADS_PER_OBJECT, PAYLOAD_BYTES = 18, 9, 128 << 10
POOL = [os.urandom(PAYLOAD_BYTES) for _ in range(2)]
CHECKPOINT_INTERVAL = 128
REREAD = "--reread-within=168h"
# The last shows that pruning has lost nothing.
COMMANDS = ["list", "check", f"verify latest {REREAD}", "prune --keep=1", "check --quick"]
ENCRYPTED = ["history", "interrupted"]
OCTETS = {"Content-Type": "application/octet-stream"}


def missing_kinds(bucket: Path, kinds: list[str] = KINDS) -> list[str]:
    return [kind for kind in kinds if not any(bucket.glob(kind))]


def place(bucket: Path, prefix: str, chain_id: str) -> list[str]:
    return [f"--bucket=file://{bucket}", f"--prefix={prefix}", f"--chain-id={chain_id}"]


def status() -> Any:
    return json.loads(body_of(f"{API}/v1/status") or "{}")


@contextmanager
def single_node(programs: Programs, chain: Path, *flags: str) -> Iterator[None]:
    open_chain.init(programs, "--nodes=1", *flags, chain)
    config = f"--config={chain}/node-0/node.toml"
    with background([programs.directory / "cretoai-node", "run", config, "--stop-grace-ms=0"]):
        wait_for("the node", lambda: body_of(f"http://{HOST}:9090/health") is not None)
        yield


def create(programs: Programs, where: list[str], chain: Path) -> str:
    flags = [f"--node={HOST}:9000", f"--node-key={status()['keyFingerprint']}", "--open"]
    flags += [f"--cluster={CLUSTER}", f"--reader={chain}/control/control.key"]
    backup: str = json.loads(programs.run("cretoai-backup", "create", *where, *flags))["id"]
    return backup


def submit_object(number: int) -> None:
    """Submits enough for one object. The data repeats, so that the fixture compresses."""
    for index in range(PAYLOADS_PER_OBJECT):
        data = bytes([number, index]) + POOL[index % 2][2:]
        if (response := request("POST", f"{API}/v1/payloads", OCTETS, data)).status != 200:
            raise RuntimeError(f"a payload got {response.status}: {response.body!r}")


def interrupt_verification(
    programs: Programs, where: list[str], chain: Path, faults: dict[str, str]
) -> None:
    """Its note needs a key and two objects. Encrypted data does not compress, so they are small."""
    with patch.dict(os.environ, KEYS):
        submit_object(OBJECTS)
        create(programs, where, chain)
        audit_trail.log(["{}"])
        backup = create(programs, where, chain)
        os.environ.update(faults, SLOW_READS="1")
        programs.run("cretoai-backup", "verify", *where, backup, REREAD)


def fill(programs: Programs, where: list[str], chain: Path) -> list[str]:
    """Makes one backup for each object."""
    backups = []
    for number in range(OBJECTS):
        submit_object(number)
        audit_trail.log([json.dumps({"subject": f"order-{number}"})])
        backups.append(create(programs, where, chain))
        programs.run("cretoai-backup", "verify", *where, backups[-1], REREAD)
    return backups


def record_ancestor(programs: Programs, bucket: Path, scratch: Path) -> tuple[str, str]:
    """Returns the chain's id, and that of its held backup."""
    chain, faults = scratch / "ancestor", {"LD_PRELOAD": str(preloadable("faults.c", scratch))}
    with single_node(programs, chain):
        wait_for("the chain", lambda: bool(status().get("ready")))
        programs.run("cretoai-node", "protocol", 2, "--dir", chain)
        chain_id = status()["chainId"]
        interrupt_verification(programs, place(bucket, "interrupted", chain_id), chain, faults)
        where = place(bucket, "plain", chain_id)
        backups = fill(programs, where, chain)
        programs.run("cretoai-backup", "hold", *where, backups[1])
        flags = [*where, "--summaries", f"--cluster={CLUSTER}"]
        with audit_trail.archiver(programs, flags, chain, size=1):
            wait_for("the filter", lambda: any(bucket.glob("plain/*/filters/*")))
        programs.run("cretoai-backup", "prune", *where, "--keep=2")
        with patch.dict(os.environ, faults):
            programs.attempt("cretoai-backup", "prune", *where, "--keep=1")
        # The note of an upload needs two objects, and the first ends at a checkpoint after 16 MiB.
        while status()["sequence"] <= 2 * CHECKPOINT_INTERVAL:
            audit_trail.log(["{}"])
        with patch.dict(os.environ, faults):
            where = place(bucket, "unfinished", chain_id)
            backup = create(programs, where, chain)
            programs.run("cretoai-backup", "verify", *where, backup, REREAD)
    return chain_id, backups[1]


def record_successor(programs: Programs, bucket: Path, ancestor: str, scratch: Path) -> str:
    chain, clients = scratch / "successor", scratch / "clients"
    clients.write_text(f"1 {'0' * 64}\n" + '{"revision":1,"clients":[],"tokensFile":null}')
    with single_node(programs, chain, "--restore"):
        source = place(bucket, "plain", ancestor)
        # The older records then exist only in the ancestor's objects, which are re-read in turn.
        programs.run("cretoai-backup", "restore", "latest", *source, "--max-size=1", "--dir", chain)
        wait_for("the restored chain", lambda: bool(status().get("ready")))
        audit_trail.log([json.dumps({"subject": "after the restore"})])
        chain_id: str = status()["chainId"]
        where = place(bucket, "plain", chain_id)
        # Until the first scheduled backup, the archiver reads the ancestor's objects again.
        with audit_trail.archiver(programs, [*where, f"--cluster={CLUSTER}"], chain, size=1):
            wait_for("the scrub", lambda: any(bucket.glob("plain/*/scrub/*")))
        with patch.dict(os.environ, CRETO_BACKUP_CLIENT_LIST=str(clients)):
            backup = create(programs, where, chain)
        programs.run("cretoai-backup", "verify", *where, backup, REREAD)
    return chain_id


def damage(programs: Programs, bucket: Path, held: str, ancestor: str, successor: str) -> None:
    """Truncates the second object of the ancestor, and accepts the loss."""
    directory = bucket / "plain" / ancestor
    first, second = json.loads((directory / f"backups/{held}.json").read_text())["segments"]
    os.truncate(directory / "objects" / second["hash"], 100)
    programs.attempt("cretoai-backup", "verify", *place(bucket, "plain", ancestor), held)
    where = place(bucket, "plain", successor)
    programs.attempt("cretoai-backup", "check", *where)
    programs.run("cretoai-backup", "accept-loss", *where, f"{first['last'] + 1}-{second['last']}")


def read(programs: Programs, bucket: Path, chains: dict[str, list[str]]) -> dict[str, Any]:
    """The exit codes and results of commands that read each chain. They may write, too."""
    results = {}
    for name, (prefix, chain_id) in chains.items():
        with patch.dict(os.environ, KEYS if prefix in ENCRYPTED else {}):
            for command in COMMANDS:
                where = place(bucket, prefix, chain_id)
                done = programs.attempt("cretoai-backup", *command.split(), *where)
                # What is pruned, and how much is read again, depends on the date.
                result = None if "prune" in command else json.loads(done.stdout or "null")
                if isinstance(result, dict):
                    result.pop("bytesRead", None)
                results[f"{command} of {name}"] = {"exit": done.returncode, "result": result}
    return results


def record(programs: Programs, directory: Path, history: Path, scratch: Path) -> None:
    bucket = directory / "bucket"
    # The archive stores a link without its content.
    shutil.copytree(history / "bucket", bucket / "history", copy_function=os.link)
    ancestor, held = record_ancestor(programs, bucket, scratch)
    successor = record_successor(programs, bucket, ancestor, scratch)
    damage(programs, bucket, held, ancestor, successor)
    if missing := missing_kinds(bucket, KINDS + LATER_KINDS):
        raise RuntimeError(f"the bucket lacks {missing}")
    [pruned] = (path.parent.name for path in bucket.glob("history/*/cutoffs"))
    chains = {
        "the pruned chain": ["history", pruned],
        "the ancestor": ["plain", ancestor],
        "the successor": ["plain", successor],
        "the unfinished backup": ["unfinished", ancestor],
        "the interrupted backup": ["interrupted", ancestor],
    }
    results = read(programs, shutil.copytree(bucket, scratch / "bucket-copy"), chains)
    content = {"chains": chains, "results": results}
    (directory / "results.json").write_text(json.dumps(content, indent=1))
