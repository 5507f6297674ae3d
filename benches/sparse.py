#!/usr/bin/env python3
"""Counts the wake-ups of an idle cluster, and the system calls that 40 requests per second add. Needs `perf`.

sparse.py PROGRAM [BASELINE]
"""

import sys
import time
from collections import Counter
from contextlib import ExitStack
from itertools import cycle, islice

import compare_counters as counters
from compare_load import connect
from compare_paths import CrabCache, Target
from compare_report import Table
from compare_servers import OURS, OURS_BASELINE

CASES = {"local GET": "local-get", "forwarded GET": "forwarded-get", "replicated SET": "replicated-set"}
# Nodes make hundreds of calls every 2 and every 5 seconds. Each sample must include the same number of these bursts.
RATE, SECONDS, SETTLE_SECONDS, ROUNDS = 40, 10, 2, 3


def rest() -> int:
    time.sleep(SECONDS)
    return 0


def trickle(target: Target, seconds: int) -> int:
    """Sends evenly spaced requests on one connection, and returns their number."""
    port, keys = next(iter(target.plan.items()))
    with connect(port) as connection, connection.makefile("rb") as replies:
        began = time.monotonic()
        for number, key in enumerate(islice(cycle(keys), RATE * seconds), 1):
            connection.sendall(target.operation.request(key))
            if replies.read(len(target.operation.reply)) != target.operation.reply:
                raise SystemExit(f"unexpected reply from port {port}")
            time.sleep(max(began + number / RATE - time.monotonic(), 0))
    return RATE * seconds


def added_calls(target: Target, idle_rate: float) -> float:
    # The first requests open connections between the nodes.
    trickle(target, 1)
    calls, requests = counters.rates(counters.SYSTEM_CALLS, target.pids, lambda: trickle(target, SECONDS))
    return (calls - idle_rate) / requests


def measure(program: str, name: str, wake_ups: Table, calls: Table) -> None:
    with ExitStack() as stack:
        cluster = CrabCache(stack, program, name, factor=2)
        pids = cluster.server.pids
        for _ in range(ROUNDS):
            time.sleep(SETTLE_SECONDS)
            before, began = counters.threads(pids), time.monotonic()
            idle_rate, _ = counters.rates(counters.SYSTEM_CALLS, pids, rest)
            node_seconds = (time.monotonic() - began) * len(pids)
            counts: Counter[str] = Counter()
            for thread in counters.threads_since(pids, before):
                counts[thread.name] += thread.wake_ups
            for row, count in [*sorted(counts.items()), ("all threads", counts.total())]:
                wake_ups.add(row, name, count / node_seconds)
            calls.add("idle, per node and second", name, idle_rate / len(pids))
            for row, case in CASES.items():
                calls.add(row, name, added_calls(cluster.target(case), idle_rate))


def main(programs: list[str]) -> None:
    if len(programs) not in (1, 2):
        raise SystemExit(__doc__)
    wake_ups = Table("wake-ups per second of an idle node", is_cost=False)
    calls = Table("system calls per request, all nodes", is_cost=False)
    for name, program in zip((OURS, OURS_BASELINE), programs, strict=False):
        measure(program, name, wake_ups, calls)
    print(wake_ups.markdown(), calls.markdown(), sep="\n\n")


if __name__ == "__main__":
    main(sys.argv[1:])
