"""The cost of a request on each path through a cluster, beside Valkey with a proxy, replicas and WAIT."""

import json
import os
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from statistics import median

import compare_counters as counters
import compare_servers as start
from compare_load import (
    GET,
    SET,
    SET_AND_WAIT,
    Load,
    Operation,
    Plan,
    connect,
    encode,
    fill,
)
from compare_report import Table
from compare_servers import (
    FORWARD_OFFSET,
    OURS,
    STANDALONE_OFFSET,
    Server,
)

# The synchronous case is last, because it changes the cluster's settings.
CASES = ("local-get", "forwarded-get", "forwarded-set", "replicated-set", "sync-set")
CONNECTIONS = (1, 50)
KEYS = [f"key:{number:08}" for number in range(9000)]
WARMUP_SECONDS, COUNT_SECONDS = 0.1, 0.5
LAG_SECONDS, LAG_POLL_SECONDS = 4, 0.1
# Replicas and logs finish a little later than the clients.
SETTLE_SECONDS = 0.02
# Threads below this share on every node are not listed.
PERCENT_MIN = 1


@dataclass
class Target:
    """Where the requests of a case go, and the processes that work for them."""

    name: str
    pids: list[int]
    plan: Plan
    operation: Operation


def filled(port: int, keys: list[str]) -> Plan:
    start.wait_until(f"writes to port {port}", lambda: fill(port, keys) == keys)
    return {port: keys}


def operation_of(case: str) -> Operation:
    return GET if case.endswith("get") else SET


class CrabCache:
    """Three nodes. Forwarded requests enter at the first, with keys of the other two."""

    def __init__(self, stack: ExitStack, program: str, name: str, factor: int) -> None:
        self.server, self.cluster = start.crabcache_cluster(stack, program, name, factor)
        # The demo's own process polls the cluster's status, which would distort the counts.
        os.kill(self.cluster.pid, signal.SIGSTOP)
        stack.callback(os.kill, self.cluster.pid, signal.SIGCONT)
        self.cluster.run("cluster config set balance=off")
        self.local: Plan = {}
        start.wait_until("a primary for every key", self.fill)

    def fill(self) -> bool:
        self.local = {port: fill(port, KEYS) for port in range(self.server.port, self.server.port + 3)}
        return sum(map(len, self.local.values())) == len(KEYS)

    def target(self, case: str) -> Target:
        plan, first = self.local, self.server.port
        if case.startswith("forwarded"):
            plan = {first + FORWARD_OFFSET: sorted(plan[first + 1] + plan[first + 2])}
        elif case == "sync-set":
            port = first + STANDALONE_OFFSET
            plan = filled(port, KEYS[::3])
            self.cluster.run("cluster move --db 16 --to 1")
            self.cluster.run("cluster config set sync_databases=16")
            start.wait_until("two replicas", lambda: has_replicas(port, 2) and self.cluster.is_balanced(3))
        return Target(self.server.name, self.server.pids, plan, operation_of(case))

    def lags_ms(self, load: Load, seconds: float) -> list[float]:
        """Runs the load, and returns the replication lags that the nodes report meanwhile."""
        lags: list[float] = []
        with ThreadPoolExecutor() as pool:
            running = pool.submit(load.run, seconds)
            while not wait([running], LAG_POLL_SECONDS).done:
                status = json.loads(self.cluster.run("cluster status --json", check=False))
                lags += [node["lag"]["ms"] for node in status["nodes"] if node["lag"]]
            running.result()
        if not lags:
            raise SystemExit("no node reported its replication lag")
        return lags


def has_replicas(port: int, count: int) -> bool:
    with connect(port) as connection, connection.makefile("rb") as replies:
        connection.sendall(SET.request(KEYS[0]) + encode("WAIT", str(count), "200"))
        return replies.readline() == SET.reply and replies.readline() == b":%d\r\n" % count


def valkey_primary(stack: ExitStack, program: str, replicas: int) -> Server:
    server = start.redis(stack, program, start.APPEND_ONLY)
    for _ in range(replicas):
        options = f"{start.APPEND_ONLY} --replicaof 127.0.0.1 {server.port}"
        server.pids += start.redis(stack, program, options).pids
    return server


def valkey_target(stack: ExitStack, program: str, case: str, factor: int) -> Target:
    """Starts the servers for a case. They run without TLS and cluster mode, which favours them."""
    is_forwarded, is_sync = case.startswith("forwarded"), case == "sync-set"
    primaries, replicas = (1, 2) if is_sync else (2 if is_forwarded else 3, factor - 1)
    servers = [valkey_primary(stack, program, replicas) for _ in range(primaries)]
    start.wait_until("replicas", lambda: all(has_replicas(it.port, replicas) for it in servers))
    plan: Plan = {}
    if is_forwarded:
        servers.append(nutcracker(stack, servers))
        plan = filled(servers[-1].port, KEYS[: len(KEYS) * 2 // 3])
    else:
        for index, server in enumerate(servers):
            plan |= filled(server.port, KEYS[index::3])
    pids = [pid for server in servers for pid in server.pids]
    return Target(servers[0].name, pids, plan, SET_AND_WAIT if is_sync else operation_of(case))


def nutcracker(stack: ExitStack, servers: list[Server]) -> Server:
    port, file = start.free_port(), Path(stack.enter_context(tempfile.TemporaryDirectory()), "proxy.yml")
    lines = ["pool:", f"listen: 127.0.0.1:{port}", "redis: true", "hash: murmur", "distribution: modula", "servers:"]
    file.write_text("\n  ".join([*lines, *(f"  - 127.0.0.1:{server.port}:1" for server in servers)]))
    words = [start.find("nutcracker"), "-c", str(file), "-a", "127.0.0.1", "-s", str(start.free_port())]
    return start.spawn(stack, "nutcracker", port, words)


class Report:
    def __init__(self) -> None:
        self.cpu, self.latency = Table("µs of CPU per request, all nodes"), Table("median latency in µs")
        self.wake_ups = Table("wake-ups per request", is_cost=False)
        self.system_calls = Table("system calls per request", is_cost=False)
        self.allocations = Table("allocations per request", is_cost=False)
        self.lag = Table("replication lag in ms", is_cost=False)
        self.shares: dict[str, Table] = {}

    def sample(self, row: str, target: Target, load: Load, seconds: float) -> None:
        load.run(WARMUP_SECONDS)
        time.sleep(SETTLE_SECONDS)
        before = counters.threads(target.pids)
        latencies = load.run(seconds)
        time.sleep(SETTLE_SECONDS)
        threads = counters.threads_since(target.pids, before)
        requests = len(latencies) * load.pipeline
        self.cpu.add(row, target.name, sum(it.cpu_micros for it in threads) / requests)
        self.wake_ups.add(row, target.name, sum(it.wake_ups for it in threads) / requests)
        self.latency.add(row, target.name, median(latencies) * 1e6)
        if target.name == OURS:
            table = self.shares.setdefault(row, Table(f"{row}: % of the node's CPU", is_cost=False))
            for number, pid in enumerate(target.pids, 1):
                own = [it for it in threads if it.pid == pid]
                total = sum(it.cpu_micros for it in own)
                # Of threads with the same name, the busiest is reported.
                busiest = {it.name: it.cpu_micros for it in sorted(own, key=lambda it: it.cpu_micros)}
                for name, micros in sorted(busiest.items()):
                    table.add(name, f"node {number}", round(100 * micros / total, 1))

    def tables(self, with_threads: bool) -> list[Table]:
        tables = [self.cpu, self.latency, self.wake_ups, self.system_calls, self.allocations, self.lag]
        for table in self.shares.values() if with_threads else ():
            table.rows = {name: row for name, row in table.rows.items() if max(map(median, row.values())) >= PERCENT_MIN}
            tables.append(table)
        return [table for table in tables if table.rows]


def count(table: Table, row: str, target: Target, load: Load, event: str | None) -> None:
    """Tracing slows a server down, so each event gets a sample of its own."""
    if event:
        events = counters.events_per_request(event, target.pids, lambda: len(load.run(COUNT_SECONDS)) * load.pipeline)
        table.add(row, target.name, events)


def count_events(
    report: Report,
    row: str,
    target: Target,
    load: Load,
    system_calls: str | None,
    allocation_event: Callable[[str], str | None],
) -> None:
    """Counts system calls, and the allocations of a server whose name has an event for them."""
    if system_calls:
        count(report.system_calls, row, target, load, system_calls)
        count(report.allocations, row, target, load, allocation_event(target.name))


@dataclass
class Selection:
    cases: list[str]
    connections: list[int]
    with_counts: bool
    with_threads: bool
    with_lag: bool
    pipeline: int
    factor: int

    def row(self, case: str, connections: int) -> str:
        path, command = case.split("-")
        if self.factor == 1:
            path = f"unreplicated {path}".removesuffix(" replicated")
        row = f"{path} {command.upper()}, {connections} connection{'s' * (connections > 1)}"
        return f"{row}, pipeline {self.pipeline}" if self.pipeline > 1 else row


def compare(
    stack: ExitStack,
    builds: dict[str, str],
    valkey: str,
    selection: Selection,
    turns: Callable[[list[Target]], Iterator[Target]],
    seconds: float,
) -> list[Table]:
    report, factor, pipeline = Report(), selection.factor, selection.pipeline
    clusters = [CrabCache(stack, program, name, factor) for name, program in builds.items()]
    system_calls = counters.system_call_event() if selection.with_counts else None
    allocation_event = cache(lambda name: counters.allocation_event(stack, builds[name]) if name in builds else None)
    for case in sorted(set(selection.cases), key=CASES.index):
        with ExitStack() as servers:
            targets = [*(cluster.target(case) for cluster in clusters), valkey_target(servers, valkey, case, factor)]
            for connections in selection.connections:
                row = selection.row(case, connections)
                with ExitStack() as clients:
                    loads = {it.name: Load(clients, it.plan, it.operation, connections, pipeline) for it in targets}
                    for target in turns(targets):
                        report.sample(row, target, loads[target.name], seconds)
                    for cluster in clusters if selection.with_lag and case == "replicated-set" else ():
                        name = cluster.server.name
                        lags = cluster.lags_ms(loads[name], LAG_SECONDS)
                        report.lag.add(f"{row}, median", name, median(lags))
                        report.lag.add(f"{row}, maximum", name, max(lags))
                    for target in targets:
                        count_events(report, row, target, loads[target.name], system_calls, allocation_event)
    return report.tables(selection.with_threads)
