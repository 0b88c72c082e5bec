"""Measures a gateway's memory when it is idle, and while shippers send the largest requests."""

import argparse
import copy
import json
import re
import secrets
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

from stores import Creto

SHIPPERS = 12
SECONDS = 20
# With lines of 2 KiB, this is just below the intake's limit of 20 MiB.
LINES = 9_900


class SharedCreto(Creto):
    """Has a token for each shipper, because one caller gets only a part of the intake's memory."""

    def run_servers(self) -> None:
        for number in range(SHIPPERS):
            self.shipper(number).register_token(f"shipper-{number}", ["submit"])
        super().run_servers()

    def shipper(self, number: int) -> Creto:
        shipper = copy.copy(self)
        shipper.token += str(number)
        return shipper

    def gateway_mib(self, field: str) -> float:
        status = Path(f"/proc/{self.processes['gateway'].pid}/status").read_text()
        return int(re.findall(rf"{field}:\s*(\d+)", status)[0]) / 1024


def largest_request() -> bytes:
    lines = (json.dumps({"message": secrets.token_hex(1_040)}) for _ in range(LINES))
    return "\n".join(lines).encode()


def ship(shipper: Creto, request: bytes) -> bool:
    """Returns whether the request was stored in time. Until then the gateway may shed it."""
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        with suppress(ConnectionError):
            if shipper.request("/v1/intake/audit", request):
                return True
        time.sleep(1)
    return False


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path)
    binaries = parser.parse_args().binaries
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        creto = SharedCreto("Creto", directory, "127.0.0.1", binaries)
        stack.callback(creto.stop)
        creto.start()
        print(f"idle: {creto.gateway_mib('VmRSS'):.0f} MiB")
        shippers = [creto.shipper(number) for number in range(SHIPPERS)]
        requests = [largest_request() for _ in shippers]
        with ThreadPoolExecutor(SHIPPERS) as pool:
            stored = sum(pool.map(ship, shippers, requests))
        print(f"peak under {SHIPPERS} requests of 20 MiB: {creto.gateway_mib('VmHWM'):.0f} MiB")
        print(f"{stored} of them were stored")


if __name__ == "__main__":
    main()
