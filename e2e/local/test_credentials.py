"""A security team finds out what a token wrote, and why a shipper is silent."""

import json
from hashlib import sha256
from pathlib import Path

from conftest import HOST, get
from harness import gateway_arguments, request, token_entry, wait_for

CLIENTS = {
    "billing": (["submit"], ["audit"]),
    "lost": (["submit"], ["audit"]),
    "payroll": (["submit"], ["salaries"]),
    "auditor": (["read"], ["audit"]),
    "security": (["read"], ["audit", "creto.access"]),
}


def start_gateway(lab, name, port):
    flags = gateway_arguments(
        "chain", [f"https://{HOST}:8080"], f"{HOST}:{port}", f"{HOST}:{port + 1}"
    )
    flags += ["--key=chain/gateway/gateway.key", "--tokens=tokens.toml"]
    lab.spawn(name, "cretoai-api", *flags, "--access-record=bestEffort")
    wait_for(name, lambda: bool(get(f"http://{HOST}:{port + 1}/ready")))
    return f"http://{HOST}:{port}"


def test_another_gateway_shows_the_writes_of_a_token_and_the_refusals_of_a_client(lab):
    lab.init(is_open=False)
    lab.start_node(0)
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))
    entries = (
        token_entry(name, f"token-of-{name}", roles) + f"topics = {json.dumps(topics)}\n"
        for name, (roles, topics) in CLIENTS.items()
    )
    Path("tokens.toml").write_text("".join(entries))
    first, second = start_gateway(lab, "first", 8000), start_gateway(lab, "second", 8020)

    for client, topic, status in ("billing", "audit", 200), ("lost", "adit", 403):
        headers = {"Authorization": f"Bearer token-of-{client}", "Content-Type": "text/plain"}
        assert request("POST", f"{first}/v1/intake/{topic}", headers, "12345\n678").status == status

    def cretoai(client, *arguments):
        return lab.run("cretoai", f"--server={second}", f"--token=token-of-{client}", *arguments)

    def clients(reader):
        listed = json.loads(cretoai(reader, "sources", "-ojson"))["clients"]
        return {client["sender"]: client.get("lastRefusal") for client in listed}

    wait_for("the record of the refusal", lambda: clients("security")["lost"] is not None)
    assert clients("security")["lost"]["topic"] == "adit"
    assert list(clients("auditor")) == ["billing", "lost"]
    assert clients("auditor")["lost"].keys() == {"timeMs", "status"}

    [source] = json.loads(cretoai("auditor", "sources", "-ojson"))["sources"]
    assert (source["sender"], source["entries"], source["bytes"]) == ("billing", 2, 8)
    [row] = [line for line in cretoai("security", "sources").splitlines() if " lost " in line]
    assert "never" in row and "403" in row

    query = f"credential:{sha256(b'token-of-billing').hexdigest()[:12]} action:write result:success"
    found = cretoai("security", "search", "--topic=creto.access", "-ojson", query)
    [write] = [json.loads(line) for line in found.splitlines()]
    assert write["event"]["address"].startswith("127.")
    assert write["event"]["since"] < write["event"]["until"]
