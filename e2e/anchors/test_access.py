"""With the access record `required`, no content leaves a gateway without its entry."""

import json
import random
import threading
import time

from conftest import GATEWAY, HOST, get
from harness import wait_for


def test_every_read_that_a_killed_gateway_served_has_its_entry(lab):
    lab.init()
    lab.start()
    lab.log("login")
    flags = [f"--node=node-0=http://{HOST}:8080", "--genesis=chain/genesis"]
    flags += [f"--listen={HOST}:8000", f"--metrics-listen={HOST}:8001", "--access-record=required"]
    served, dice, is_done = [], random.Random(1), threading.Event()

    def read() -> None:
        for nth in range(100_000):
            if is_done.wait(0.005):
                return
            if b"entries" in get(f"{GATEWAY}/v1/entries?topic=audit&actor={nth}&contains=secret"):
                served.append(str(nth))

    lab.kill("gateway")
    reader = threading.Thread(target=read)
    reader.start()
    try:
        for _ in range(5):
            lab.spawn("gateway", "cretoai-api", *flags)
            before = len(served)
            wait_for("a read", lambda before=before: len(served) > before)
            time.sleep(dice.uniform(0, 0.3))
            lab.kill("gateway")
    finally:
        is_done.set()
        reader.join()
    search = "cretoai", "-ojson", f"--server=http://{HOST}:8080", "search", "--topic=creto.access"
    found = lab.run(*search, "--action=read")
    assert "secret" not in found
    events = [json.loads(line)["event"] for line in found.splitlines()]
    assert set(served) <= {event["query"]["actor"] for event in events}
