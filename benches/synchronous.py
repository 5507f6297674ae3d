#!/usr/bin/env python3
"""Compares synchronous and asynchronous replication of database 16 at factor 3.

synchronous.py PROGRAM
"""

import sys
from collections import defaultdict
from statistics import median

from demo_cluster import BASE, demo

PRIMARY, REPLICA = BASE + 401, BASE + 402
LOADS = {
    "forwarded GET": ("-c 1 -r 1", REPLICA),
    "SET": ("-c 1 -r 0", PRIMARY),
    "SET, pipeline 16": ("-P 16 -r 0", PRIMARY),
}


def main(program: str) -> None:
    results: dict[tuple[str, str], list[tuple[float, float]]] = defaultdict(list)
    with demo(program, factor=3) as cluster:
        cluster.run("cluster move --db 16 --to 1")
        for mode in ["async", "sync"] * 5:
            cluster.run(f"cluster config set sync_databases={16 if mode == 'sync' else ''}")
            for name, (options, port) in LOADS.items():
                found = cluster.json(f"bench -k 100000 -s 1 --warmup 0.1 {options}", port)
                found = found["phases"][-1]["all"]
                results[name, mode].append((found["requests_per_second"], found["p50_us"]))
    for (name, mode), rounds in sorted(results.items()):
        rate, latency = map(median, zip(*rounds, strict=True))
        print(f"{name:18} {mode:6} {rate:9.0f} per second, median {latency:6.0f} us")


if __name__ == "__main__":
    main(sys.argv[1])
