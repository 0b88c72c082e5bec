"""A feed for a SIEM across kills. `test_lost_quorum.py` takes feeds through a restore."""

import json
import os
import select
import subprocess
from itertools import count

from conftest import BINARIES, HOST, Feed, Lab, get
from harness import request, wait_for

NODE = f"http://{HOST}:8080"
BATCH = 1_000


def start_node(lab: Lab) -> None:
    lab.start_node(0)
    wait_for("the node", lambda: bool(get(f"http://{HOST}:9090/ready")))


def store(*events: object) -> list[str]:
    body = "\n".join(map(json.dumps, events))
    headers = {"Content-Type": "application/x-ndjson"}
    response = request("POST", f"{NODE}/v1/intake/audit?ids=true", headers, body)
    assert response.status == 200, response.body
    return response.json()["ids"]


def test_lines_that_a_pipe_held_when_its_reader_died_come_again(lab: Lab) -> None:
    lab.init()
    start_node(lab)
    expected = store({"verdict": "alarm"})
    selection = f"--server={NODE}", "--since=1h", "verdict:alarm"

    command = BINARIES / "cretoai", "search", "--follow", "--cursor-file=feed.cursor", "-ojson"
    with subprocess.Popen([*command, "--home=feed", *selection], stdout=subprocess.PIPE) as process:
        try:
            assert select.select([process.stdout], [], [], 60)[0]
            process.stdout.close()
            assert process.wait(60) == 1
        finally:
            process.kill()

    feed = Feed(lab, "feed", *selection)
    wait_for("the unread line", lambda: expected[0] in feed.ids())


def test_feed_misses_nothing_and_repeats_at_most_a_batch(lab: Lab) -> None:
    lab.init()
    start_node(lab)
    numbers = count()
    expected: list[str] = []

    def store_matches(size: int) -> None:
        store({"verdict": "fine"})
        expected.extend(store(*({"verdict": "alarm", "n": next(numbers)} for _ in range(size))))

    # What happened before the first start is not wanted. What happens during a pause is.
    store({"verdict": "alarm"})
    selection = f"--server={NODE}", "verdict:alarm"
    feed = Feed(lab, "feed", *selection)
    wait_for("the first position", feed.cursor_file.exists)
    feed.kill()
    store_matches(5 * BATCH // 2)

    # This follower is killed within a batch, because nobody reads the rest of its output.
    command = BINARIES / "cretoai", "search", "--follow", "--cursor-file=feed.cursor", "-ojson"
    with subprocess.Popen([*command, "--home=feed", *selection], stdout=subprocess.PIPE) as process:
        lines = [process.stdout.readline() for _ in range(BATCH + 100)]
        process.kill()
    feed.output.write_bytes(b"".join(lines)[:-20])

    feed.start()
    wait_for("the backlog", lambda: expected[-1] in feed.ids())
    lab.kill("node-0")
    start_node(lab)
    store_matches(3)
    wait_for("the events after the outage", lambda: expected[-1] in feed.ids())

    assert feed.ids() == expected[: BATCH + 99] + expected[BATCH:]
    assert feed.cursor_file.stat().st_mode & 0o777 == 0o600


def test_feed_keeps_its_position_at_a_limit_and_when_its_reader_has_gone(lab: Lab) -> None:
    lab.init()
    start_node(lab)
    ids = store(*({"n": number} for number in range(4)))
    command = "search", f"--server={NODE}", "--follow", "--cursor-file=cursor", "--since=1h"
    command += "--topic=audit", "--format=csv", "--column=id", "--limit=2"

    first = lab.run("cretoai", *command)
    reader, writer = os.pipe()
    os.close(reader)
    broken = subprocess.run([BINARIES / "cretoai", "--home=home", *command], stdout=writer)
    os.close(writer)
    second = lab.run("cretoai", *command)

    assert broken.returncode == 1
    assert (first + second).removeprefix("\ufeff").replace('"', "").split() == ["id", *ids]
