"""The cost of jobs, scripts and MGET through any node, beside one Valkey with a replica."""

import hashlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache

import compare_counters as counters
import compare_servers as start
from compare_load import GET, Load, Operation, connect, encode
from compare_paths import (
    KEYS,
    CrabCache,
    Report,
    Selection,
    Target,
    count_events,
    filled,
    has_replicas,
    valkey_primary,
)
from compare_report import Table
from compare_servers import FORWARD_OFFSET, STANDALONE_OFFSET

JOB = "j" * 200
MGET_KEYS = 50
COMPLETE = "redis.call('INCR', KEYS[2]) return redis.call('LREM', KEYS[1], 1, ARGV[1])"
# Only a comment distinguishes them.
SHORT, LONG = ("redis.call('INCR', KEYS[1]) return 1 --".ljust(size, "x") for size in (100, 20_000))


def sha(script: str) -> str:
    return hashlib.sha1(script.encode()).hexdigest()


def enqueue(queue: str) -> bytes:
    return encode("MULTI") + encode("SET", f"{queue}:last", "1") + encode("LPUSH", queue, JOB) + encode("EXEC")


TAKE = Operation(
    lambda queue: encode("BLMOVE", queue, f"{queue}:working", "RIGHT", "LEFT", "5"),
    f"${len(JOB)}\r\n{JOB}\r\n".encode(),
)
FINISH = Operation(lambda queue: encode("EVALSHA", sha(COMPLETE), "2", f"{queue}:working", "done", JOB), b":1\r\n")
WHOLE_JOB = Operation(enqueue, b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:1\r\n", (TAKE, FINISH))
MGET = Operation(lambda keys: encode("MGET", *keys.split()), b"*%d\r\n" % MGET_KEYS + GET.reply * MGET_KEYS)


def evalsha(script: str) -> Operation:
    return Operation(lambda key: encode("EVALSHA", sha(script), "1", key), b":1\r\n")


@dataclass
class Case:
    name: str
    connections: int
    # The port of the cluster that receives the requests; see `entries`.
    entry: str
    operation: Operation
    keys: list[str]


QUEUES = [f"queue:{number}" for number in range(16)]
COUNTERS = [f"counter:{number}" for number in range(1000)]
KEY_LISTS = [" ".join(KEYS[first : first + MGET_KEYS]) for first in range(0, len(KEYS), MGET_KEYS)]
CASES = (
    Case("job on the primary", len(QUEUES), "primary", WHOLE_JOB, QUEUES),
    Case("job through another node", len(QUEUES), "other", WHOLE_JOB, QUEUES),
    Case(f"MGET of {MGET_KEYS} keys through a forwarding port", 20, "forward", MGET, KEY_LISTS),
    Case("forwarded EVALSHA, script of 100 B", 20, "other", evalsha(SHORT), COUNTERS),
    Case("forwarded EVALSHA, script of 20 KB", 20, "other", evalsha(LONG), COUNTERS),
)


def load_scripts(port: int) -> None:
    with connect(port) as connection, connection.makefile("rb") as replies:
        for script in (COMPLETE, SHORT, LONG):
            connection.sendall(encode("SCRIPT", "LOAD", script))
            if (reply := replies.readline()) != b"$40\r\n":
                raise SystemExit(f"the server at port {port} replied {reply!r} to SCRIPT LOAD")
            replies.readline()


def entries(ours: CrabCache, factor: int) -> dict[str, int]:
    """The standalone ports of database 16's primary and of a node without a copy, and a forwarding port."""
    first = ours.server.port
    filled(first + STANDALONE_OFFSET, KEYS[:1])
    ours.cluster.run("cluster move --db 16 --to 1")
    start.wait_until("the end of the move", lambda: not ours.cluster.json("cluster status")["database_moves"])
    start.wait_until("a replica", lambda: has_replicas(first + STANDALONE_OFFSET, factor - 1))
    database = next(it for it in ours.cluster.json("cluster status")["databases"] if it["database"] == 16)
    other = min({2, 3} - set(database["replicas"]))
    ports = {"primary": first + STANDALONE_OFFSET, "other": first + STANDALONE_OFFSET + other - 1}
    for port in ports.values():
        load_scripts(port)
    return ports | {"forward": first + FORWARD_OFFSET}


def compare(
    stack: ExitStack,
    builds: dict[str, str],
    valkey: str,
    selection: Selection,
    turns: Callable[[list[Target]], Iterator[Target]],
    seconds: float,
) -> list[Table]:
    report, factor = Report(), selection.factor
    clusters = [CrabCache(stack, program, name, factor) for name, program in builds.items()]
    servers = [(it.server, entries(it, factor)) for it in clusters]
    peer = valkey_primary(stack, valkey, factor - 1)
    start.wait_until("a replica", lambda: has_replicas(peer.port, factor - 1))
    filled(peer.port, KEYS)
    load_scripts(peer.port)
    servers.append((peer, {case.entry: peer.port for case in CASES}))
    system_calls = counters.system_call_event() if selection.with_counts else None
    allocation_event = cache(lambda name: counters.allocation_event(stack, builds[name]) if name in builds else None)
    for case in CASES:
        row = f"{case.name}, {case.connections} connections"
        targets = [Target(it.name, it.pids, {ports[case.entry]: case.keys}, case.operation) for it, ports in servers]
        with ExitStack() as clients:
            loads = {it.name: Load(clients, it.plan, it.operation, case.connections, 1) for it in targets}
            for target in turns(targets):
                report.sample(row, target, loads[target.name], seconds)
            for target in targets:
                count_events(report, row, target, loads[target.name], system_calls, allocation_event)
    return report.tables(selection.with_threads)
