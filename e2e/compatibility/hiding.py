"""Records and reads what release 0.5 added: id files, erasure orders and their plans.

Of three events, one is hidden, one has a plan that was never used, and one stays visible.
Release 0.6 added the plan of an undo, and bundles that prove their orders.
"""

import json
from pathlib import Path

import audit_trail
import open_chain
from harness import API, HOST, Programs, now, request, wait_for

TOPIC = "personal"
SUBJECTS = ["hidden", "planned", "visible"]


def erase(programs: Programs, directory: Path, verb: str, plan: str) -> None:
    flags = [f"--dir={directory}/chain", "--no-reader", "--no-bucket"]
    programs.run("cretoai-node", "erase", verb, directory / f"{plan}.json", *flags)


def place(directory: Path) -> list[str]:
    return [f"--bucket=file://{directory}/bucket", f"--chain-id={chain_id(directory)}"]


def chain_id(directory: Path) -> str:
    return (directory / "chain-id").read_text()


def subjects_in(programs: Programs, directory: Path, extract: Path) -> list[str]:
    """The subjects that an extract shows. One with erased rows exits with 3."""
    flags = [f"--genesis={directory}/chain/genesis", "--entries=-"]
    done = programs.attempt("cretoai", "verify", extract, *flags)
    if done.returncode not in (0, 3):
        raise RuntimeError(done.stderr)
    rows = map(json.loads, done.stdout.splitlines())
    return [row["subject"] for row in rows if row.get("subject")]


def audit_report(programs: Programs, directory: Path) -> object:
    files = directory / "auditor", directory / "erased.zip"
    return json.loads(programs.attempt("cretoai", "-ojson", "audit", "check", *files).stdout)


def record_undo_and_bundle(programs: Programs, directory: Path, since: str) -> None:
    [order] = request("GET", f"{API}/v1/entries?topic=creto.erasure", {}).json()["entries"]
    flags = [f"--order={order['sequence']}", f"--server={API}", f"--output={directory}/undo.json"]
    programs.run("cretoai-node", "erase", "plan", *flags)
    scope, auditor = [f"--topic={TOPIC}", f"--since={since}"], directory / "auditor"
    genesis = f"--genesis={directory}/chain/genesis"
    programs.run("cretoai", "audit", "init", auditor, genesis, *scope)
    programs.run("cretoai", "audit", "watch", auditor, "--once")
    scope += ["--until=now", f"--file={directory}/erased.zip"]
    programs.run("cretoai", "audit", "bundle", *scope)
    programs.run("cretoai", "audit", "watch", auditor, "--once")
    (directory / "report.json").write_text(json.dumps(audit_report(programs, directory)))


def record(programs: Programs, directory: Path) -> None:
    chain = directory / "chain"
    open_chain.init(programs, "--data-dir", "/data", chain)
    with programs.chain(chain):
        status = f"{API}/v1/status"
        wait_for("the raise", lambda: request("GET", status, {}).json()["chainProtocol"] >= 3)
        since = now()
        for subject in SUBJECTS:
            audit_trail.log([json.dumps({"subject": subject})], topic=TOPIC)
        for subject in SUBJECTS[:2]:
            flags = [f"--server={API}", f"--output={directory}/{subject}.json"]
            programs.run("cretoai-node", "erase", "plan", f"subject:{subject}", *flags)
        erase(programs, directory, "hide", "hidden")
        programs.run("cretoai", "extract", f"--topic={TOPIC}", f"--file={directory}/erased.extract")
        if programs.has("cretoai-backup", "repair"):
            record_undo_and_bundle(programs, directory, since)

        node = request("GET", status, {}).json()
        (directory / "chain-id").write_text(node["chainId"])
        (directory / "bucket").mkdir()
        flags = [f"--node={HOST}:9000", f"--node-key={node['keyFingerprint']}", "--open"]
        flags += [f"--reader={chain}/control/control.key", *place(directory)]
        backup = json.loads(programs.run("cretoai-backup", "create", *flags))["id"]
        programs.run("cretoai-backup", "verify", *place(directory), backup)
