#!/usr/bin/env python3
"""Measures how clusters form, idle and balance skewed load.

scale.py PROGRAM idle NODES
scale.py PROGRAM balance NODES
"""

import binascii
import json
import random
import socket
import sys
import time
from contextlib import ExitStack
from statistics import median

from demo_cluster import BASE, Demo, cpu_seconds, demo


def idle(cluster: Demo) -> None:
    nodes = cluster.json("cluster status")["nodes"]
    # Until the connections that only the status needed are closed.
    time.sleep(65 if len(nodes) > 7 else 5)
    before = {pid: cpu_seconds(pid) for pid in cluster.nodes()}
    time.sleep(10)
    percents = [(cpu_seconds(pid) - seconds) * 10 for pid, seconds in before.items()]
    for role, votes in [("voters", True), ("non-voters", False)]:
        own = [it for it, node in zip(percents, nodes, strict=True) if node["voter"] == votes]
        if own:
            print(f"{role}: median {median(own):.2f} % of a core, at most {max(own):.2f} %")


def primaries(cluster: Demo, keys: list[bytes]) -> list[int]:
    # The exit status is 1 while there is a finding.
    nodes = json.loads(cluster.run("cluster status --json", check=False))["nodes"]
    owners = {slot: it["id"] for it in nodes for a, b in it["slots"] for slot in range(a, b + 1)}
    return [owners[binascii.crc_hqx(key, 0) % 16384] for key in keys]


def balance(cluster: Demo) -> None:
    """Checks every 2 s instead of every minute, so the burst lasts 2 s too.

    Peaks count requests, while the balancer measures CPU time. So that all requests cost about the
    same, they have no pipeline and enter at a random node.
    """
    cluster.run("cluster config set balance_interval=2s balance_min_cpu=0")
    uniform = [b"key%d" % number for number in range(10_000)]
    owners = primaries(cluster, uniform)
    hot = [key for key, node in zip(uniform, owners, strict=True) if node == 1][:20]
    skewed = uniform + hot * 120
    phases = [("uniform", uniform, 20), ("burst", hot, 2), ("uniform", uniform, 14)]
    with ExitStack() as stack:
        addresses = [("127.0.0.1", BASE + 201 + index) for index in range(len(cluster.nodes()))]
        sockets = [stack.enter_context(socket.create_connection(it, 10)) for it in addresses]
        clients = [(it, it.makefile("rb")) for it in sockets]
        for name, keys, seconds in [*phases, *[("skewed", skewed, it) for it in (1, 45, 70)]]:
            deadline, errors = time.monotonic() + seconds, 0
            while time.monotonic() < deadline:
                connection, replies = random.choice(clients)
                connection.sendall(b"INCR %b\r\n" % random.choice(keys))
                errors += not replies.readline().startswith(b":")
            before, owners, served = owners, primaries(cluster, uniform), primaries(cluster, keys)
            peak = max(map(served.count, set(served))) * len(cluster.nodes()) / len(keys)
            moved = sum(a != b for a, b in zip(before, owners, strict=True))
            print(f"{name}, {seconds} s: peak {peak:.2f}, {moved} keys moved, {errors} errors")
    print(cluster.run("cluster rebalance --plan"))


def main(program: str, scenario: str, count: str) -> None:
    measure, began = {"idle": idle, "balance": balance}[scenario], time.monotonic()
    with demo(program, int(count)) as cluster:
        print(f"{count} nodes formed in {time.monotonic() - began:.1f} s")
        measure(cluster)


if __name__ == "__main__":
    main(*sys.argv[1:])
