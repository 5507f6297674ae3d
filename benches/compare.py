#!/usr/bin/env python3
"""Runs CrabCache beside Valkey, Redis and memcached in alternating rounds, and prints tables."""

import argparse
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import cycle
from pathlib import Path
from statistics import median
from typing import Any, TypeVar

import compare_applications
import compare_paths
import compare_servers as start
from compare_report import Table, chart
from compare_servers import FORWARD_OFFSET, OURS, OURS_BASELINE, OURS_PGO, Server, call

KEYS, PAYLOAD_BYTES = 1_000_000, 32 + 128
LARGE_VALUES = "--keys 100000 --key-size 31 --value-size 4096"
NODE_LOADS = {
    "no pipeline": "",
    "pipeline 16": "--pipeline 16",
    "pipeline 64": "--pipeline 64",
    "4 KiB values": LARGE_VALUES,
    "1,000 connections": "--connections 1000",
}
LOG_LOADS = {
    "SET, 1 connection": "--connections 1",
    "SET, 50 connections": "",
    "SET, pipeline 16": "--pipeline 16",
}
# The command, the pipeline depth and the number of requests.
CLUSTER_LOADS = {
    "SET": ("set", 1, 40_000),
    "GET": ("get", 1, 60_000),
    "SET, pipeline 16": ("set", 16, 300_000),
    "GET, pipeline 16": ("get", 16, 600_000),
    "forwarded SET": ("set", 1, 40_000),
    "forwarded GET": ("get", 1, 60_000),
}
COLLECTION_REQUESTS = 500_000
EVICTION_MIB = 64
RUN_SECONDS_MAX = 300
CPU = "µs of CPU per request"
# Set for the copy of this script that runs in a new network namespace.
IN_NAMESPACE = "COMPARE_IN_NAMESPACE"
T = TypeVar("T")


@dataclass
class Comparison:
    # CrabCache's binaries by name.
    builds: dict[str, str]
    valkey: str
    redis: str
    memcached: str
    rounds: int
    seconds: float
    selection: compare_paths.Selection
    # Changes with each round: repeated requests would find their keys cached, and evict nothing.
    seed: int = 1

    def turns(self, servers: list[T]) -> Iterator[T]:
        """Each server once per round, in reverse order every other round."""
        for index in range(self.rounds):
            self.seed += 1
            yield from reversed(servers) if index % 2 else servers

    def valkey_tool(self, name: str) -> str:
        return str(Path(self.valkey).with_name(f"valkey-{name}"))

    def bench(self, server: Server, options: str) -> Any:
        """Runs `crabcache bench`, and returns the figures of all requests."""
        words = [self.builds[OURS], "bench", "--json", f"--port={server.port}", *server.options]
        output = subprocess.check_output([*words, *options.split()], timeout=RUN_SECONDS_MAX)
        phase = json.loads(output)["phases"][-1]
        for error in phase["errors"]:
            print(f"{server.name} replied {error['count']} times: {error['text']}", file=sys.stderr)
            # A full Redis or memcached refuses a few writes in spite of its eviction policy.
            is_full = error["text"].startswith(("OOM", "SERVER_ERROR out of memory"))
            if server.name.startswith(OURS) or not is_full:
                raise SystemExit(1)
        return phase["all"]

    def timed(self, server: Server, options: str) -> Any:
        # Opening many connections must be a small part of the turn.
        seconds = self.seconds * (4 if "--connections 1000" in options else 1)
        return self.bench(server, f"--seconds {seconds} --warmup 0 --seed {self.seed} {options}")

    def fill(self, server: Server, options: str = "") -> None:
        self.bench(server, f"--fill --requests 0 --pipeline 16 {options}")

    def valkey_benchmark(self, server: Server, load: tuple[str, int, int], options: str) -> float:
        """Returns the server's microseconds of CPU per request."""
        command, pipeline, requests = load
        # A cluster client also draws one of 16,384 hash tags, so both use about 100,000 keys.
        keys = 6 if "--cluster" in options else 100_000
        options += f" -t {command} -P {pipeline} -n {requests} -r {keys} -c 48 -q"
        words, before = [self.valkey_tool("benchmark"), *options.split()], server.cpu_seconds()
        subprocess.run(words, check=True, capture_output=True, timeout=RUN_SECONDS_MAX)
        # Replicas and logs finish a little later.
        time.sleep(0.1)
        return (server.cpu_seconds() - before) / requests * 1e6

    def nodes(self, stack: ExitStack, mib: int = 0) -> list[Server]:
        """One of each server, which evicts above `mib`."""
        limit = [f"memory.max_memory={mib}MiB"] if mib else []
        settings = ["data.dir=data", "wal.policy=none", *limit]
        options = f"--maxmemory {mib}mb --maxmemory-policy allkeys-lru" if mib else ""
        return [
            *(start.crabcache(stack, it, *settings, name=name) for name, it in self.builds.items()),
            *(start.redis(stack, program, options) for program in (self.valkey, self.redis)),
            start.memcached(stack, self.memcached, mib or 4096),
        ]

    def node(self, stack: ExitStack) -> list[Table]:
        cpu, memory = Table(CPU), Table("resident bytes")
        rates = Table("requests per second", is_cost=False)
        servers = self.nodes(stack)
        for server in servers:
            before = server.resident_bytes()
            self.fill(server)
            overhead = (server.resident_bytes() - before) / KEYS - PAYLOAD_BYTES
            memory.add("per key, besides key and value", server.name, overhead)
            self.fill(server, LARGE_VALUES)
        for name, options in NODE_LOADS.items():
            for server in self.turns(servers):
                began = server.cpu_seconds()
                found = self.timed(server, options)
                cpu.add(name, server.name, (server.cpu_seconds() - began) / found["requests"] * 1e6)
                rates.add(name, server.name, found["requests_per_second"])
        return [cpu, rates, memory]

    def collections(self, stack: ExitStack) -> list[Table]:
        table, servers = Table(CPU), self.nodes(stack)[:-1]
        for command in ("lpush", "hset", "sadd", "zadd"):
            for server in self.turns(servers):
                load = (command, 16, COLLECTION_REQUESTS)
                micros = self.valkey_benchmark(server, load, f"-p {server.port} -d 16")
                table.add(command.upper(), server.name, micros)
        return [table]

    def cluster(self, stack: ExitStack) -> list[Table]:
        table, cli = Table(CPU), self.valkey_tool("cli")
        ours = [start.crabcache_cluster(stack, it, name)[0] for name, it in self.builds.items()]
        servers = [*ours, *(start.redis_cluster(stack, it, cli) for it in (self.valkey, self.redis))]
        for server in servers:
            self.valkey_benchmark(server, ("set", 16, 600_000), f"--cluster -p {server.port} -d 128")
        for server in ours:
            self.valkey_benchmark(server, ("set", 16, 600_000), f"-p {server.port + FORWARD_OFFSET} -d 128")
        for name, load in CLUSTER_LOADS.items():
            for server in self.turns(servers):
                is_forwarded = server in ours and name.startswith("forwarded")
                target = f"-p {server.port + FORWARD_OFFSET}" if is_forwarded else f"--cluster -p {server.port}"
                table.add(name, server.name, self.valkey_benchmark(server, load, f"{target} -d 128"))
        return [table]

    def paths(self, stack: ExitStack) -> list[Table]:
        return compare_paths.compare(stack, self.builds, self.valkey, self.selection, self.turns, self.seconds)

    def applications(self, stack: ExitStack) -> list[Table]:
        return compare_applications.compare(stack, self.builds, self.valkey, self.selection, self.turns, self.seconds)

    def log(self, stack: ExitStack) -> list[Table]:
        cpu, latency = Table(CPU), Table("median latency in µs")
        servers = [
            start.crabcache(stack, self.builds[OURS], "data.dir=data", "wal.policy=async"),
            start.crabcache(stack, self.builds[OURS], name=f"{OURS} without a log"),
            start.redis(stack, self.valkey, start.APPEND_ONLY),
        ]
        for server in servers:
            self.fill(server)
        for name, options in LOG_LOADS.items():
            for server in self.turns(servers):
                # A snapshot that compacts the log must not slow down another server's turn.
                start.wait_until("an idle server", servers[0].is_idle)
                began = server.cpu_seconds()
                found = self.timed(server, f"--reads 0 {options}")
                cpu.add(name, server.name, (server.cpu_seconds() - began) / found["requests"] * 1e6)
                if name.endswith("1 connection"):
                    latency.add(name, server.name, found["p50_us"])
        return [cpu, latency]

    def moderate_rate(self, servers: list[Server]) -> int:
        """A third of the rate that the fastest of these servers reaches without a pipeline."""
        capacities = ([self.timed(it, "")["requests_per_second"] for _ in range(3)] for it in servers)
        return round(max(map(median, capacities)) / 3)

    def add_latency(self, table: Table, name: str, server: Server, options: str) -> None:
        found = self.timed(server, options)
        table.add(f"{name}, p99", server.name, found["p99_us"])
        table.add(f"{name}, p99.9", server.name, found["p999_us"])

    def latency(self, stack: ExitStack) -> list[Table]:
        servers, full = self.nodes(stack), self.nodes(stack, EVICTION_MIB)
        for server in servers + full:
            self.fill(server)
        rate = self.moderate_rate(servers[len(self.builds) :])
        table, options = Table(f"µs at {rate:,} requests per second"), f"--rate {rate}"
        for server in self.turns(servers):
            self.add_latency(table, "steady", server, options)
        for server in self.turns(full):
            with increasing(server, "evicted_keys|evictions"):
                self.add_latency(table, "evicting", server, f"{options} --reads 0.5 --distribution uniform")
        for server in self.turns(servers[:-1]):
            with increasing(server, "rdb_saves"):
                with repeating(call, server.port, "BGSAVE"):
                    self.add_latency(table, "snapshots", server, options)
                wait_for_snapshot(server)
        return [table]

    def move(self, stack: ExitStack) -> list[Table]:
        ours, cluster = start.crabcache_cluster(stack, self.builds[OURS])
        ours.port += FORWARD_OFFSET
        self.fill(ours)
        rate, targets = self.moderate_rate([ours]), cycle((2, 3))
        table, options = Table(f"µs at {rate:,} requests per second"), f"--rate {rate}"
        for server in self.turns([ours]):
            self.add_latency(table, "steady", server, options)
            with repeating(lambda: cluster.run(f"cluster move 0-191 --to {next(targets)}")):
                self.add_latency(table, "moving slots", server, options)
        return [table]


def wait_for_snapshot(server: Server) -> None:
    start.wait_until("a snapshot", lambda: server.counter("rdb_bgsave_in_progress") == 0)
    if "rdb_last_bgsave_status:ok" not in call(server.port, "INFO persistence"):
        raise SystemExit(f"{server.name} failed to write a snapshot")


@contextmanager
def increasing(server: Server, counter: str) -> Iterator[None]:
    """Fails unless the counter shows that the work to be measured took place."""
    before = server.counter(counter)
    yield
    if server.counter(counter) <= before:
        raise SystemExit(f"{counter} of {server.name} did not increase")


@contextmanager
def repeating(action: Callable[..., object], *arguments: object) -> Iterator[None]:
    """Repeats an action on another thread, with pauses of 0.1 s."""
    stopped, failures = threading.Event(), []

    def repeat() -> None:
        try:
            while not stopped.wait(0.1):
                action(*arguments)
        except (OSError, subprocess.SubprocessError) as error:
            failures.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
    if failures:
        raise failures[0]


# The methods of `Comparison` that are parts, with their headings.
PARTS = {
    "node": "One node",
    "collections": "Large collections, pipeline 16",
    "cluster": "Cluster with replicas and logs",
    "paths": "Paths through a cluster, beside Valkey with nutcracker and WAIT",
    "applications": "Jobs, scripts and MGET through any node, beside Valkey with a replica",
    "log": "The cost of the log",
    "latency": "Tail latency",
    "move": "Tail latency through a forwarding port",
}


def restart_in_namespace(mtu: int) -> None:
    """Replaces this process by one in a new network namespace, whose loopback device has this MTU."""
    unshare = ["unshare", "--net", *(["--map-current-user", "--keep-caps"] if os.geteuid() else [])]
    shell = ["sh", "-c", f'ip link set lo up mtu {mtu} && exec "$@"', "sh"]
    os.execvpe("unshare", [*unshare, *shell, sys.executable, *sys.argv], os.environ | {IN_NAMESPACE: "1"})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("crabcache", type=start.find, help="a release build")
    parser.add_argument("--pgo", type=start.find, help="also run this build from config/packages/pgo.sh")
    parser.add_argument("--baseline", type=start.find, help="also run this earlier build")
    beside = "Valkey's server, with valkey-benchmark and valkey-cli in the same directory"
    parser.add_argument("--valkey", type=start.find, default="valkey-server", help=beside)
    parser.add_argument("--redis", default="redis-server", help="Redis's server")
    parser.add_argument("--memcached", default="memcached", help="memcached's server")
    parser.add_argument("--only", choices=PARTS, action="append", help="a part to run; can be repeated")
    parser.add_argument("--rounds", type=int, choices=range(1, 100), default=5, metavar="1-99", help="samples per figure")
    parser.add_argument("--seconds", type=float, default=1.0, help="the duration of a sample")
    parser.add_argument("--chart", type=Path, default=Path("benchmarks.svg"), help="the chart's file")
    parser.add_argument("--mtu", type=int, help="run in a network namespace whose loopback device has this MTU")
    parser.add_argument("--workers", type=int, help="give each CrabCache node this many workers, all active")
    paths = parser.add_argument_group("the part `paths`")
    paths.add_argument("--case", choices=compare_paths.CASES, action="append", help="a case to run; can be repeated")
    paths.add_argument("--connections", type=int, nargs="+", default=compare_paths.CONNECTIONS, help="numbers of clients")
    paths.add_argument("--pipeline", type=int, choices=range(1, 257), default=1, metavar="1-256", help="pipeline depth")
    paths.add_argument("--lag", action="store_true", help="also measure replication lag in replicated-set")
    paths = parser.add_argument_group("the parts `paths` and `applications`")
    paths.add_argument("--factor", type=int, choices=(1, 2), default=2, help="copies of each key; 1 omits sync-set")
    paths.add_argument("--no-counts", action="store_true", help="do not count system calls and allocations")
    paths.add_argument("--threads", action="store_true", help="print each thread's share of its node's CPU")
    options = parser.parse_args()
    if options.mtu and IN_NAMESPACE not in os.environ:
        restart_in_namespace(options.mtu)
    if options.workers:
        os.environ.update(CRABCACHE_SERVER__WORKERS=str(options.workers), CRABCACHE_SERVER__ELASTIC="false")
    parts = options.only or (["paths"] if options.case else list(PARTS))
    if set(parts) - {"paths", "applications", "log", "move"}:
        options.redis, options.memcached = start.find(options.redis), start.find(options.memcached)
    builds = {OURS: options.crabcache, OURS_PGO: options.pgo, OURS_BASELINE: options.baseline}
    programs = {name: it for name, it in builds.items() if it}, options.valkey, options.redis, options.memcached
    cases = options.case or [it for it in compare_paths.CASES if options.factor > 1 or it != "sync-set"]
    if options.factor == 1 and (options.lag or "sync-set" in cases):
        parser.error("--lag and sync-set need replicas, so they cannot be combined with --factor 1")
    reports = not options.no_counts, options.threads, options.lag
    selection = compare_paths.Selection(cases, options.connections, *reports, options.pipeline, options.factor)
    comparison, charted = Comparison(*programs, options.rounds, options.seconds, selection), {}
    for part in parts:
        with ExitStack() as stack:
            tables = getattr(comparison, part)(stack)
        print(f"### {PARTS[part]}", *(table.markdown() + "\n" for table in tables), sep="\n", flush=True)
        if tables[0].title == CPU:
            charted[PARTS[part]] = tables[0]
            options.chart.write_text(chart(charted))
    if charted:
        print(f"The chart is in {options.chart}.")


if __name__ == "__main__":
    main()
