"""An auditor who relies on one witness, and who follows the ledger from region to region."""

import json
import subprocess
from pathlib import Path
from typing import Any


class Auditor:
    def __init__(self, program: Path) -> None:
        self.program = program

    def audit(self, *arguments: str, code: int = 0) -> str:
        command = [str(self.program), "--home=auditor-home", "-ojson", "audit", *arguments]
        result = subprocess.run(command, capture_output=True, text=True, timeout=300)
        if result.returncode != code:
            raise RuntimeError(f"{command}: {result.returncode} {result.stdout}{result.stderr}")
        return result.stdout

    def begin(self, genesis: Path, log: str, witness: str, since: str) -> None:
        Path("policy").write_text(f"log {log}\nwitness outsider {witness}\nquorum outsider\n")
        flags = f"--genesis={genesis}", "--policy=policy", "--topic=audit", f"--since={since}"
        self.audit("init", "auditor", *flags)

    def add_origin(self, key: str) -> None:
        self.audit("add-origin", "auditor", key, "--since=now")

    def check(self, bundle: str) -> tuple[Any, list[str]]:
        """Returns the report on a period with a restore, and the ids of its events."""
        rows = Path(f"{bundle}.entries")
        flags = f"--entries={rows}", "--format=jsonl"
        output = self.audit("check", "auditor", bundle, *flags, code=3)
        [report], [file] = json.loads(output)["topics"], rows.iterdir()
        return report, [json.loads(row)["id"] for row in file.read_text().splitlines()]
