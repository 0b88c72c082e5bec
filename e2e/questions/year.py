"""An auditor's questions over records that only the bucket has, beside an earlier release.

The ledgers run on the production manifest's settings, with one replica of each program, no
lingering, and nodes that keep a megabyte. Each question is asked once, of a history reader that has
just started.
"""

import argparse
import json
import os
import re
import secrets
import shlex
import subprocess
import tempfile
import time
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from harness.production import CREDENTIALS, S3_PORTS
from shippers import FleetChain
from slow_bucket import SlowBucket
from stores import await_idle, cpu_seconds, eventually
from trail import ADDRESS, CHANGES, EVENTS_PER_SECOND, KEY, LEAVER, PERSON, TOPICS, Trail

EVENTS_PER_OBJECT = 120_000
# The nodes of the production manifest keep the other days of a year.
EVENTS_OF_A_YEAR = 343 * 86_400 * EVENTS_PER_SECOND
READER, SLOW_PORT, WRITERS = "history-0", 8339, 16
SCALE = {
    "replicas": 1,
    "api.replicas": 1,
    "backup.continuous.history.replicas": 1,
    "storage.records.maxSizeMb": 1,
    # Release 0.8 lets even late events linger, so loading it would take hours.
    "api.intake.topics.0.lingerMs": 0,
}
PROFILE = "[{name: office, topics: [cloudtrail], zone: Europe/Berlin}]"
ABSENT = {
    "an actor that never occurs": "search actor:nobody@example.com",
    "an address that never occurs": "search address:198.51.100.99",
    "a word that never occurs": "search nowhere",
}
SPARSE = {
    "an active person": f"search --actor {PERSON}",
    "sign-ins without a second factor": (
        "search 'eventName:ConsoleLogin additionalEventData.MFAUsed:No'"
    ),
    "changes of permissions": (
        f"search 'action:({' OR '.join(CHANGES)}) OR objectRef.resource:clusterrolebindings'"
    ),
    "who read one secret": "count --subject prod/secrets/db-password --by actor",
}
BY_ACTOR, WITH_PROFILE = "count by actor", "count by actor, with an own profile"
# Release 0.8 has no groups.
GROUPED = {
    "each actor's last time": "count --group-by actor --top 10000",
    "count by actor and action": "count --group-by actor,action",
    "denied calls by actor and action": "count result:denied --group-by actor,action",
    "users for each address of failed sign-ins": (
        "count 'action:user.session.start result:failure' --group-by address --distinct actor"
    ),
}
QUESTIONS = {
    **ABSENT,
    "a departed person": f"search actor:{LEAVER}",
    "a departed person, by flag": f"search --actor {LEAVER}",
    "an address": f"search address:{ADDRESS}",
    "an access key": f"search userIdentity.accessKeyId:{KEY}",
    **SPARSE,
    "denied calls by actor": "count result:denied --by actor",
    BY_ACTOR: "count --by actor",
    WITH_PROFILE: "count --by actor",
    **GROUPED,
    "a part of a member with a column": "search userAgent:*kali*",
    "a part of a member without one": r"search 'requestURI:*command\=psql*'",
    "events by day": "count --interval 1d --event-time",
    "most read objects": "count eventName:GetObject --by requestParameters.key",
    "the explorer's first counts": (
        "count --by topic --by actor --by action --by result --interval 1d"
    ),
}


@dataclass(frozen=True)
class Answer:
    results: int
    seconds: float
    cpu: float
    requests: int
    bytes: int
    peak_mib: float


class Archive(FleetChain):
    """A ledger whose history reader reaches the bucket through a slow proxy."""

    def __init__(self, directory: Path, network: str, binaries: Path, renderer: Path) -> None:
        directory.mkdir()
        shippers = {"trail": [*TOPICS, "filler"]}
        super().__init__(directory, network, binaries, SCALE, shippers, renderer)
        # Release 0.8 lacks protocol 4, which changes nothing for a single validator.
        self.protocol = "3"
        host = self.address("bucket")
        self.bucket = SlowBucket(host, SLOW_PORT, int(S3_PORTS[0]))
        slow = {f"{host}:{S3_PORTS[0]}": f"{host}:{SLOW_PORT}"}
        self.write_pod(READER, self.template("Deployment", "history"), values=slow)

    def send(self, topic: str, lines: bytes) -> None:
        eventually("a request", lambda: self.call("trail", f"/v1/intake/{topic}", lines))

    def stored_sizes(self) -> list[tuple[str, int]]:
        """The kind and the size of each object in the bucket."""
        url = f"http://{self.address('bucket')}:{S3_PORTS[0]}/chains?list-type=2&start-after="
        curl = ["curl", "-sSf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]
        curl += ["-u", ":".join(CREDENTIALS.values()), "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"]
        found: list[tuple[str, str]] = []
        while True:
            after = quote(found[-1][0], safe="") if found else ""
            page = subprocess.check_output([*curl, url + after], text=True, timeout=60)
            found += re.findall(r"<Key>(.*?)</Key>.*?<Size>(\d+)</Size>", page)
            if "<IsTruncated>true" not in page:
                return [(re.sub(r".*?\w{64}/([^/]+).*", r"\1", k), int(n)) for k, n in found]

    def move_to_bucket(self, events: int) -> None:
        """Backs the records up, and waits until they have summaries and the node lacks them."""
        last = self.status(self.nodes[0])["sequence"]
        # A node keeps its newest megabyte, and prunes 256 records at a time.
        for _ in range(600):
            self.send("filler", json.dumps({"noise": secrets.token_hex(2_500)}).encode())
        self.back_up(timeout=300 + events / 2_000)
        self.start_pod("archiver")

        def is_summarized() -> bool:
            return "summaries are up to date" in (self.directory / "archiver.log").read_text()

        def is_pruned() -> bool:
            self.write_marker()
            # No reader runs yet, so a pruned record cannot be served.
            return not self.call("auditor", f"/v1/counts?from={last}&to={last}")

        eventually("the summaries", is_summarized, 300 + events / 2_000)
        eventually("pruning", is_pruned)
        await_idle("the archiver", lambda: cpu_seconds(self.processes["archiver"].pid))
        self.kill("archiver", gracefully=True)

    def verify_with(self, binaries: Path) -> None:
        """Repeats the verification of the backup, which replays it, with other programs."""
        script = (self.directory / "verify-0/run").read_text()
        script = script.replace(str(self.binaries), str(binaries))
        subprocess.run(["sh", "-c", script], check=True, capture_output=True)

    def use_own_profile(self, is_used: bool) -> None:
        """Restarts the gateway. The profile only names the zone of a topic's times."""
        script = self.directory / self.gateways[0] / "run"
        self.write_gateway(self.gateways[0], self.binaries)
        if is_used:
            flag = shlex.quote(f"--intake-profiles={PROFILE}")
            script.write_text(f"{script.read_text().rstrip()} {flag}\n")
        self.kill(*self.gateways)
        self.start_pod(self.gateways[0])
        self.await_ready(*self.gateways)

    def ask(self, question: str) -> Answer:
        self.start_pod(READER)
        self.await_ready(READER)
        # The gateway connects to the new reader. The topic has no records, so none is read.
        eventually("the reader", lambda: self.call("auditor", "/v1/counts?topic=none&to=1"))
        pid = self.processes[READER].pid
        cli = [str(self.binaries / "cretoai"), f"--server={self.urls[0]}", f"--ca={self.ca}"]
        cli += [f"--token={self.token('auditor')}", f"--home={self.directory}/home", "-ojson"]
        self.bucket.requests = self.bucket.bytes = 0
        began, cpu = time.monotonic(), cpu_seconds(pid)
        done = subprocess.run([*cli, *shlex.split(question)], capture_output=True, check=False)
        seconds, cpu = time.monotonic() - began, cpu_seconds(pid) - cpu
        # A search without matches has status 1.
        if done.returncode > 1 or b"error:" in done.stderr:
            raise RuntimeError(f"{question}: {done.stderr.decode()}")
        total = re.search(rb'"total": ?(\d+)', done.stdout) if question[:5] == "count" else None
        results = int(total[1]) if total else len(done.stdout.splitlines())
        [peak_kib] = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
        requests, size = self.bucket.requests, self.bucket.bytes
        self.kill(READER)
        return Answer(results, seconds, cpu, requests, size, int(peak_kib) / 1024)


def load(ledgers: list[Archive], trail: Trail, events: int) -> None:
    with ThreadPoolExecutor(WRITERS) as pool:
        pending: deque[Future[None]] = deque()
        for topic, lines in trail.requests(events // EVENTS_PER_SECOND):
            pending += [pool.submit(ledger.send, topic, lines) for ledger in ledgers]
            while len(pending) > WRITERS:
                pending.popleft().result()
        for write in pending:
            write.result()


def ask_all(ledger: Archive, names: list[str], events: int) -> dict[str, Answer]:
    answers = {}
    print(f"{'':42} results  seconds  CPU, s  requests       MB  peak MiB  a year, s")
    with ledger.bucket.serving():
        for name in names:
            if name == WITH_PROFILE:
                ledger.use_own_profile(True)
            one = answers[name] = ledger.ask(QUESTIONS[name])
            if name == WITH_PROFILE:
                ledger.use_own_profile(False)
            print(
                f"{name:42} {one.results:7} {one.seconds:8.2f} {one.cpu:7.2f} {one.requests:9} "
                f"{one.bytes / 1e6:8.2f} {one.peak_mib:9.0f} "
                f"{one.seconds * EVENTS_OF_A_YEAR / events:10.0f}",
                flush=True,
            )
    return answers


def report(answers: list[dict[str, Answer]], stored: list[list[tuple[str, int]]]) -> None:
    """Prints each figure that has a bar. The second of each list is the earlier release's."""

    def verdict(what: str, figure: float, bar: float) -> None:
        print(f"{what}: {figure:.3f}, bar {bar}: {'met' if figure <= bar else 'MISSED'}")

    new, objects = answers[0], [size for kind, size in stored[0] if kind == "objects"]
    # The objects with the genesis and the epochs have no entries, and no summary.
    summaries = sum(kind == "summaries" for kind, _ in stored[0])
    for name, one in new.items():
        if name in ABSENT:
            verdict(f"{name}, requests for each object", one.requests / summaries, 0.2)
        if name in SPARSE or name in (BY_ACTOR, WITH_PROFILE):
            bar = 0.1 if name in SPARSE else 0.08
            verdict(f"{name}, bytes against the objects'", one.bytes / sum(objects), bar)
        if name in list(GROUPED)[:2] and BY_ACTOR in new:
            verdict(f"{name}, CPU against a count by one field", one.cpu / new[BY_ACTOR].cpu, 3)
    for old in answers[1:]:
        for name in (name for name in SPARSE if name in old):
            verdict(f"{name}, time against old", new[name].seconds / old[name].seconds, 0.05)
        sizes = [sum(size for _, size in own) for own in stored]
        verdict("bytes in the bucket against old", sizes[0] / sizes[1], 1.05)
        peaks = [max(one.peak_mib for one in own.values()) for own in answers]
        verdict("the reader's peak memory against old", peaks[0] / peaks[1], 1.2)
        # Other counts include the entries that record the reads.
        lists = [name for name in old if name in SPARSE or QUESTIONS[name].startswith("search")]
        if differing := [name for name in lists if new[name].results != old[name].results]:
            raise SystemExit(f"the releases differ in: {', '.join(differing)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory of cretoai and its servers")
    parser.add_argument("--old", type=Path, help="the same of an earlier release")
    parser.add_argument("--objects", type=float, default=90, help="about so many full objects")
    parser.add_argument("--odd", action="store_true", help="add a few very long events and errors")
    parser.add_argument("--only", action="append", choices=QUESTIONS, help="one of the questions")
    options = parser.parse_args()
    events, names = int(options.objects * EVENTS_PER_OBJECT), options.only or list(QUESTIONS)
    releases = {"new": options.binaries} | ({"old": options.old} if options.old else {})
    with ExitStack() as stack:
        # /tmp may be in memory.
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        ledgers = []
        for number, (name, binaries) in enumerate(releases.items()):
            network = f"127.{14 + number}.{os.getpid() % 256}"
            ledger = Archive(directory / name, network, binaries, options.binaries)
            stack.callback(ledger.stop)
            ledger.start(has_history=False)
            ledgers.append(ledger)
        load(ledgers, Trail(options.odd), events)
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda ledger: ledger.move_to_bucket(events), ledgers))
        if options.old:
            ledgers[0].verify_with(ledgers[1].binaries)
            print("the old release verifies the new one's backup")
        answers, stored = [], [ledger.stored_sizes() for ledger in ledgers]
        for name, ledger, sizes in zip(releases, ledgers, stored, strict=True):
            print(f"{name}: {events} events")
            for kind in "objects", "summaries", "filters":
                own = [size for other, size in sizes if other == kind]
                print(f"  {len(own)} {kind}: {sum(own) / 1e6:.2f} MB")
            known = [one for one in names if name == "new" or one not in GROUPED]
            answers.append(ask_all(ledger, known, events))
        report(answers, stored)


if __name__ == "__main__":
    main()
