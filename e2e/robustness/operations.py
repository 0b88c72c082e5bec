"""The faults and operations that a seed picks from.

Each is a generator. It starts the fault, yields a description while the oracle looks, and then
ends it as an administrator would. A read may keep failing only for what it declares in `faults`.
"""

import json
import re
import shutil
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from random import Random
from typing import Any

from cluster import ARCHIVER, GATEWAY, NODES, READER, SERVICES, Cluster, status_of
from faults import ALL, Faults, Records
from harness import wait_for
from model import TOPICS, Event, require
from oracle import Oracle
from traffic import LAGGING, LARGE, OLD_RECORDS, Traffic


@dataclass(frozen=True)
class Run:
    cluster: Cluster
    traffic: Traffic
    oracle: Oracle
    random: Random

    @property
    def faults(self) -> Faults:
        return self.oracle.faults

    def age_objects(self) -> None:
        """Lets pruning skip the time that it gives readers to learn of a new backup."""
        self.faults.has_deletions = True
        self.cluster.proxy.age_objects()

    def node(self) -> str:
        return self.random.choice(list(NODES))

    def oldest_node(self) -> str:
        return min(NODES, key=lambda node: self.cluster.node_status(node).get("first", 1))


def falsifier(field: str, symbol: bytes) -> Callable[[bytes], bytes]:
    """Returns a function that overwrites each number or hash of a JSON field with one symbol."""
    value = re.compile(f'("{field}":"?)([0-9a-f]+)(?=[",}}])'.encode())
    return lambda data: value.sub(lambda found: found[1] + symbol * len(found[2]), data)


LIES = {
    "has pruned more": falsifier("first", b"9"),
    "has pruned less": falsifier("first", b"1"),
    "is ahead": falsifier("sequence", b"9"),
    "is behind": falsifier("sequence", b"1"),
    "has other events": falsifier("(?:id|sha256)", b"a"),
}

# The archiver writes a filter once so many objects lie before the last one.
FILTERED_OBJECTS = 16

Operation = Callable[[Run], Iterator[str]]
OPERATIONS: dict[str, Operation] = {}


def operation(function: Operation) -> Operation:
    OPERATIONS[function.__name__] = function
    return function


def restart_bucket_clients(cluster: Cluster, **variables: str) -> None:
    """Restarts archiver and reader, and waits, so that their start hides no wrong status."""

    def has_started() -> bool:
        archiver = status_of(f"{ARCHIVER}/status")
        is_archiving = archiver.get("lagSeconds") is not None or archiver.get("error")
        return bool(is_archiving and status_of(f"{READER}/status").get("ready"))

    cluster.restart("archiver", "reader", **variables)
    wait_for("the archiver and the reader", has_started)


def restart_gateway(run: Run) -> None:
    """A running gateway can serve from a minute-old view of the nodes' first records."""
    run.cluster.restart("gateway")
    run.traffic.write(1)


def start_expiry(cluster: Cluster, *flags: str) -> None:
    """Lets records of more than a day expire, and skips the archiver's wait before that."""
    today = datetime.fromtimestamp(cluster.now_ms() / 1000, UTC).date()
    cluster.archiver_flags = ["--max-age-days=1", f"--confirm-expiry-before={today}", *flags]
    skip = cluster.directory / "skip"
    skip.unlink(missing_ok=True)
    cluster.restart("archiver", SKIP_FILE=str(skip))
    wait_for("the archiver", lambda: bool(status_of(f"{ARCHIVER}/status").get("sequence")))
    skip.touch()


def restart_and_await_merge(cluster: Cluster) -> None:
    before = set(cluster.objects("verified"))
    restart_bucket_clients(cluster)
    wait_for("a merge", lambda: bool(set(cluster.objects("verified")) - before))


def restart_until_logged(cluster: Cluster, restart: Callable[[], None], message: str) -> None:
    """Stops the archiver, calls `restart`, and waits until the new archiver logs `message`."""
    cluster.kill("archiver")
    log = cluster.directory / "archiver.log"
    start = len(log.read_text())
    restart()
    wait_for(f"the archiver to log '{message}'", lambda: message in log.read_text()[start:])


def summarize(cluster: Cluster) -> None:
    """Restarts the archiver, and waits until it has written the summaries and filters."""
    restart_until_logged(cluster, lambda: cluster.start("archiver"), "summaries are up to date")


def newest_segments(cluster: Cluster) -> list[dict[str, Any]]:
    return list(json.loads(cluster.bucket.get(cluster.objects("backups")[-1]))["segments"])


def data_objects(cluster: Cluster) -> list[tuple[str, Records]]:
    """Returns the keys and records of the newest backup's objects, oldest first."""
    directory = f"{cluster.prefix}/{cluster.chain_id}/objects"
    segments = newest_segments(cluster)
    ends = [0, *(segment["last"] for segment in segments)]
    return [
        (f"{directory}/{it['hash']}.{it['key']}", Records(previous + 1, it["last"]))
        for previous, it in zip(ends, segments, strict=False)
    ]


def spoil(run: Run, key: str, *harmed: Records) -> Iterator[str]:
    """Deletes, truncates or alters an object that these records need, and later puts it back."""
    cluster, how = run.cluster, run.random.choice(["deleted", "truncated", "altered"])
    content = cluster.bucket.get(key)
    middle = len(content) // 2
    if how == "deleted":
        cluster.bucket.delete(key)
    elif how == "truncated":
        cluster.bucket.put(key, content[: run.random.choice([0, middle])])
    else:
        altered = bytes([content[middle] ^ 1])
        cluster.bucket.put(key, content[:middle] + altered + content[middle + 1 :])
    # Scheduled backups re-read the objects, and caches would hide the fault.
    cluster.attempt("cretoai-backup", "verify", "latest")
    restart_bucket_clients(cluster)
    with run.faults.damage(*harmed):
        yield f"{key} {how}"
    cluster.bucket.put(key, content)


def hide(run: Run, events: list[Event]) -> str:
    """Hides some events, and returns the file of the plan."""
    plan = f"{run.random.randbytes(4).hex()}.json"
    query = " OR ".join(f"sha256:{it.sha256}" for it in events)
    command = "erase", "plan", query, f"--output={plan}"
    planned = run.cluster.attempt("cretoai-node", *command, kill_after=120)
    # Other records may be pruned or damaged. The oracle checks that these events are hidden.
    require(planned.returncode in (0, 3), f"the plan failed: {planned.stderr[-1500:]}")
    require(": hidden" in run.cluster.erase("hide", plan), "the order is not in force")
    run.oracle.model.hidden.update(events)
    return plan


def some_events(run: Run) -> list[Event]:
    """Returns the oldest, a random and the newest event of each topic."""
    topics = map(run.oracle.model.placed, TOPICS)
    return [event for all in topics for event in (all[0], run.random.choice(all), all[-1])]


@operation
def erasure(run: Run) -> Iterator[str]:
    """The events stay hidden through all later operations."""
    yield hide(run, some_events(run))


@operation
def reversed_erasure(run: Run) -> Iterator[str]:
    events = some_events(run)
    yield (plan := hide(run, events))
    run.cluster.erase("show", plan)
    run.oracle.model.hidden.difference_update(events)


@operation
def kill(run: Run) -> Iterator[str]:
    name = run.random.choice([*NODES, *SERVICES])
    run.cluster.kill(name)
    with run.faults.outage(name):
        yield name
    run.cluster.start(name)


@operation
def pause(run: Run) -> Iterator[str]:
    name = run.node()
    run.cluster.pause(name, True)
    yield name
    run.cluster.pause(name, False)


@operation
def partition(run: Run) -> Iterator[str]:
    """Gateway and archiver lose a node."""
    name = run.node()
    for relay in run.cluster.relays[name]:
        relay.is_cut = True
    yield name
    for relay in run.cluster.relays[name]:
        relay.is_cut = False


@operation
def lagging_node(run: Run) -> Iterator[str]:
    """A node serves only the first records, which the others may have pruned."""
    cluster, directory = run.cluster, run.cluster.directory / "chain" / LAGGING
    if cluster.ancestors:
        return
    cluster.kill(LAGGING)
    current = directory.rename(cluster.directory / "current")
    shutil.copytree(cluster.directory / "lagging", directory)
    cluster.start(LAGGING)
    wait_for("the lagging node", lambda: bool(cluster.node_status(LAGGING)))
    restart_gateway(run)
    yield LAGGING
    cluster.kill(LAGGING)
    shutil.rmtree(directory)
    current.rename(directory)
    cluster.start(LAGGING)


@operation
def unindexed_node(run: Run) -> Iterator[str]:
    """The node with the oldest records lacks the space for its search index."""
    cluster, name = run.cluster, run.oldest_node()
    cluster.configure(name, "storage", reserve_mb=1 << 20)
    cluster.restart(name)
    wait_for("the node", lambda: bool(cluster.node_status(name).get("sequence")))
    restart_gateway(run)
    yield name
    cluster.configure(name, "storage", reserve_mb=256)
    cluster.restart(name)


@operation
def slow_node(run: Run) -> Iterator[str]:
    """A merge must finish although the node with the oldest records is slow to read."""
    _, control = run.cluster.relays[run.oldest_node()]
    control.is_slow = True
    run.traffic.write(1, LARGE)
    try:
        yield from new_key(run)
    finally:
        control.is_slow = False


@operation
def lying_node(run: Run) -> Iterator[str]:
    """A node's responses to the gateway are false. No read may fail or change for that."""
    name, lies = run.node(), run.random.sample(list(LIES), 2)
    api, _ = run.cluster.relays[name]
    api.falsify, api.falsified = lambda data: LIES[lies[0]](LIES[lies[1]](data)), 0
    wait_for("a false response", lambda: api.falsified > 0)
    run.oracle.check_recovery()
    yield f"{name} says that it {' and '.join(lies)}"
    api.falsify = None


@operation
def bucket_errors(run: Run) -> Iterator[str]:
    run.cluster.proxy.error_rate = run.random.choice([0.1, 1.0])
    run.cluster.restart("reader")
    with run.faults.outage("bucket"):
        yield f"{run.cluster.proxy.error_rate:.0%} of the requests"
    run.cluster.proxy.error_rate = 0


@operation
def data_object(run: Run) -> Iterator[str]:
    """Spoils one of the oldest objects, whose records some nodes have pruned."""
    yield from spoil(run, *run.random.choice(data_objects(run.cluster)[:3]))


@operation
def manifest(run: Run) -> Iterator[str]:
    """Spoils the only manifest, as in a bucket without a schedule. Its second copy serves."""
    cluster = run.cluster
    next(new_key(run))
    *older, newest = cluster.objects("backups")
    for key in older:
        cluster.attempt("cretoai-backup", "delete", key.rpartition("/")[2].removesuffix(".json"))
    run.age_objects()
    yield from spoil(run, newest)


@operation
def small_object(run: Run) -> Iterator[str]:
    cluster = run.cluster
    directory = run.random.choice(["summaries", "verified", "inventory"])
    if keys := cluster.objects(directory):
        yield from spoil(run, run.random.choice(keys), ALL)


@operation
def merged_filter(run: Run) -> Iterator[str]:
    """Grows the archive until it has a filter, and zeroes that. No read may fail for it."""
    cluster, latency = run.cluster, run.cluster.proxy.latency
    cluster.proxy.latency = 0
    for _ in range(2 * FILTERED_OBJECTS):
        run.traffic.write(1, LARGE)
        cluster.backup(run.node())
        if len(data_objects(cluster)) > FILTERED_OBJECTS:
            break
    cluster.proxy.latency = latency
    summarize(cluster)
    require(keys := cluster.objects("filters"), "the archiver has written no filter")
    cluster.restart("reader")
    run.oracle.check_recovery()
    # The archiver would rewrite the filter before the oracle looks.
    cluster.kill("archiver")
    for key in keys:
        cluster.bucket.put(key, bytes(len(cluster.bucket.get(key))))
    cluster.restart("reader")
    yield f"{len(data_objects(cluster))} objects"
    summarize(cluster)
    # Filters under an old key are neither used nor rewritten.
    contents = map(cluster.bucket.get, cluster.objects("filters"))
    require(any(map(any, contents)), "the archiver has not rewritten the filter")


@operation
def anchor(run: Run) -> Iterator[str]:
    cluster = run.cluster
    leaves = cluster.bucket.keys(f"{cluster.prefix}/anchors/{cluster.first_chain_id}/leaves/")
    for description in spoil(run, run.random.choice(leaves)):
        wait_for("an attempt", lambda: any(status_of(f"{ARCHIVER}/status/anchors").values()))
        yield description


@operation
def backup(run: Run) -> Iterator[str]:
    name = run.node()
    run.age_objects()
    run.cluster.backup(name, "--prune", "--keep=1", "--reread-within=168h")
    yield name


@operation
def prune(run: Run) -> Iterator[str]:
    """Lets time pass, and moves one node's limit, so that the nodes' first records differ."""
    name, limit = run.node(), run.random.choice([1, 1_000])
    run.cluster.configure(name, "storage", retention_mb=limit)
    run.traffic.write(64, 20_000)
    run.cluster.advance_clocks(300)
    yield f"{name} keeps {limit} MB"


@operation
def expiry(run: Run) -> Iterator[str]:
    cluster = run.cluster
    # A restored chain has too few old objects of its own.
    if not run.oracle.model.expiry_ms and not cluster.ancestors:
        run.oracle.allow_expiry()
        # The bucket's clock counts too, by the newest manifest.
        cluster.backup(run.node())
        old_objects = sum(segment["last"] <= OLD_RECORDS for segment in newest_segments(cluster))
        start_expiry(cluster)
        # Only whole objects expire, and one more stays. A repair may have merged all old ones.
        if old_objects >= 2:
            wait_for("a cutoff", lambda: bool(cluster.objects("cutoffs")))
    yield "after a day"


@operation
def ancestor_expiry(run: Run) -> Iterator[str]:
    """An ancestor with a recent backup may still run, so even its expired objects must stay."""
    cluster = run.cluster
    if not cluster.ancestors:
        yield from restore(run)
    prefix = f"{cluster.prefix}/{cluster.first_chain_id}/objects/"
    before = set(cluster.bucket.keys(prefix))
    run.oracle.allow_expiry()
    restart_until_logged(
        cluster, lambda: start_expiry(cluster, "--expire-ancestors"), "earlier chains"
    )
    require(before <= set(cluster.bucket.keys(prefix)), "an ancestor has lost objects")
    yield f"chain {cluster.first_chain_id} keeps {len(before)} objects"
    cluster.archiver_flags.pop()
    cluster.restart("archiver")


@operation
def new_key(run: Run) -> Iterator[str]:
    cluster = run.cluster
    cluster.keys.append(run.random.randbytes(32).hex())
    restart_and_await_merge(cluster)
    yield f"key {len(cluster.keys)}"


@operation
def new_destination(run: Run) -> Iterator[str]:
    cluster, old = run.cluster, run.cluster.prefix
    cluster.prefix = f"after-{old}"
    restart_bucket_clients(cluster, CRETO_FROM_PREFIX=old)
    with run.faults.damage(ALL):
        yield cluster.prefix
    wait_for("the history", lambda: bool(status_of(f"{ARCHIVER}/status").get("historyReceived")))


@operation
def restore(run: Run) -> Iterator[str]:
    """Loses all nodes once the archive has caught up. The new ones get only the newest records."""
    cluster, old = run.cluster, run.cluster.chain_id
    cluster.kill("gateway", "monitor")
    cluster.await_nodes("the nodes", lambda status: "sequence" in status)
    end = max(cluster.node_status(node)["sequence"] for node in NODES)
    wait_for("the archive", lambda: (status_of(f"{ARCHIVER}/status").get("sequence") or 0) >= end)
    cluster.kill(*NODES, *SERVICES)
    shutil.copy(cluster.directory / "chain/genesis", cluster.directory / f"{old}.genesis")
    shutil.rmtree(cluster.directory / "chain")
    cluster.ancestors.append(old)
    cluster.initialize_nodes("--restore")
    # The command needs the nodes' time and about the bucket's. The leap ends its wait for payloads.
    cluster.seconds_ago = min(cluster.seconds_ago - 60, 0)
    cluster.start(*NODES)
    flags = f"--chain-id={old}", "--dir=chain", "--max-size=1"
    command = "cretoai-backup", "restore", "latest", *flags
    clock = str(cluster.seconds_ago)
    # The command can be repeated after a kill, and after its success.
    cluster.attempt(*command, kill_after=run.random.uniform(0.3, 2), SECONDS_AGO=clock)
    cluster.run(*command, SECONDS_AGO=clock)
    cluster.start("gateway", "monitor")
    restart_and_await_merge(cluster)
    yield f"chain {cluster.chain_id} continues {old}"


@operation
def undelete(run: Run) -> Iterator[str]:
    cluster = run.cluster
    cluster.kill("archiver")
    since = datetime.now(UTC).isoformat()
    # The server rounds the times of delete markers down.
    time.sleep(1)
    cluster.bucket.delete(*cluster.bucket.keys(f"{cluster.prefix}/"))
    restart_and_await_merge(cluster)
    with run.faults.damage(ALL):
        yield "all objects deleted"
    removed = json.loads(cluster.run("cretoai-backup", "undelete", f"--since={since}"))
    require(removed["deleteMarkersRemoved"], "undelete found nothing")


@operation
def accepted_loss(run: Run) -> Iterator[str]:
    """Gives up the second object. Its events return with it, because nothing was deleted."""
    cluster = run.cluster
    if len(oldest := data_objects(cluster)) < 3:
        return
    key, records = oldest[1]
    content = cluster.bucket.get(key)
    cluster.bucket.delete(key)
    restart_bucket_clients(cluster)
    checked = cluster.attempt("cretoai-backup", "check", "--quick")
    with run.faults.damage(records):
        if hole := re.search(r'"first": (\d+),\s+"last": (\d+)', checked.stderr):
            cluster.run("cretoai-backup", "accept-loss", f"{hole[1]}-{hole[2]}")
            run.oracle.check_accepted_loss(int(hole[1]))
    cluster.bucket.put(key, content)
    cluster.restart("reader")
    yield f"{key} is back"


def require_named_as_lagging(run: Run, node: str) -> None:
    """Writes must go on, and both the node and the gateway must say that it is behind."""
    run.traffic.write(4)
    wait_for("its own warning", lambda: bool(run.cluster.node_status(node).get("catchingUp")))
    status = status_of(f"{GATEWAY}/v1/status")
    [shown] = [peer["sequence"] for peer in status["peers"] if peer["name"] == node]
    require(shown < status["sequence"], f"the gateway shows {node} as current")


@operation
def isolated_node(run: Run) -> Iterator[str]:
    """The node loses its peers, but the gateway and the archiver still reach it."""
    with run.cluster.grey_failure(node := run.node(), "isolated"):
        require_named_as_lagging(run, node)
        yield node
    run.cluster.await_nodes("the nodes", lambda status: status.get("ready"))


@operation
def hung_disk(run: Run) -> Iterator[str]:
    with run.cluster.grey_failure(node := run.node(), "hung"):
        require_named_as_lagging(run, node)
        yield node
    # A node exits once its disk has hung for a minute.
    run.cluster.restart(node)
    run.cluster.await_nodes("the nodes", lambda status: status.get("ready"))
