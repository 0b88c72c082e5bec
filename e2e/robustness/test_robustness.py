"""Plays seeded faults and operations against a whole ledger, and lets the oracle judge.

A seed fixes the operations and their targets, but not the timing. SEEDS lists the seeds, each with
its own operations if a colon follows: SEEDS="7 8:new_key,undelete".
"""

import os
import shutil
import time
from copy import deepcopy
from random import Random

import pytest
from cluster import NODES, SERVICES, Cluster
from harness import ROOT, wait_for
from model import TOPICS
from operations import OPERATIONS, Run
from oracle import Oracle
from traffic import Traffic

# One seed, because each start and final check costs as much as two operations. It names its
# operations, and any other number may take the place of 2.
DEFAULT_OPERATIONS = "erasure,data_object,undelete,manifest,lying_node,restore,new_destination"
# `make explore` sets CRETO_SEED. The seed's remainder selects 403 responses, and no latency.
DEFAULT_SEEDS = f"{int(os.environ.get('CRETO_SEED', '0')) // 4 * 4 + 2}:{DEFAULT_OPERATIONS}"
SEEDS = os.environ.get("SEEDS") or DEFAULT_SEEDS
STEPS = 6
# One operation takes as long as all others of a seed together, so it is rare.
WEIGHTS = [0.25 if name == "merged_filter" else 1 for name in OPERATIONS]
# The nodes that prune nothing, in a plan with these operations.
KEEPING = {"lagging_node": 1, "slow_node": 1, "unindexed_node": 2}


def play(cluster, model, plan, note):
    random, traffic = Random(cluster.seed), Traffic(cluster, model)
    oracle = Oracle(cluster, model)
    # With one node that keeps more, the bucket can heal. With two, a weak quorum has old records.
    if plan:
        keeping = list(NODES)[: max(KEEPING.get(name, 0) for name in plan)]
    else:
        keeping = random.sample(list(NODES), random.choice([0, 0, 1, 2]))
    for node in keeping:
        cluster.configure(node, "storage", retention_mb=1_000)
    cluster.proxy.hides_missing = cluster.seed % 2 == 0
    cluster.proxy.latency = 0.15 if cluster.seed % 4 == 3 else 0
    cluster.start(*NODES, *SERVICES)
    with traffic.flowing():
        pruning = [node for node in NODES if node not in keeping]
        wait_for(
            "pruning", lambda: all(cluster.node_status(n).get("first", 1) > 1 for n in pruning)
        )
        oracle.check_recovery(TOPICS)
        for name in plan or random.choices(list(OPERATIONS), WEIGHTS, k=STEPS):
            for description in OPERATIONS[name](Run(cluster, traffic, oracle, random)):
                note(f"{name}: {description}")
                note(f"  {oracle.check_during_fault()}")
            oracle.check_recovery()
            note("  recovered")
    oracle.check_backup()
    cluster.restart("reader")
    oracle.check_everything()
    note(f"all {len(model.ids)} events are there")


@pytest.mark.parametrize("case", SEEDS.split())
def test_every_acknowledged_event_stays_readable(history, case):
    root, model, seconds_ago = history
    seed, _, plan = case.partition(":")
    shutil.rmtree(root / "run", ignore_errors=True)
    cluster = Cluster(shutil.copytree(root / "template", root / "run"), int(seed))
    cluster.seconds_ago, model, started = seconds_ago - 300, deepcopy(model), time.monotonic()

    def note(text):
        line = f"{time.monotonic() - started:5.0f} s  {text}"
        print(line[:600])
        with open(cluster.directory / "history.log", "a") as log:
            print(line, file=log)

    try:
        with cluster.running():
            play(cluster, model, plan.split(",") if plan else [], note)
    except Exception as error:
        note(f"failed: {error!r}")
        saved = ROOT / "target/robustness" / seed
        shutil.rmtree(saved, ignore_errors=True)
        saved.mkdir(parents=True)
        for log in cluster.directory.glob("*.log"):
            shutil.copy(log, saved)
        events = [(it, model.ids.get(it), model.positions.get(it)) for it in model.sent.values()]
        (saved / "events.log").write_text("".join(f"{event}\n" for event in events))
        error.add_note(f"history and logs: {saved}")
        error.add_note(f"replay: make suite NAME=robustness SEEDS={case}")
        raise
