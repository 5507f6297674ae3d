"""Compares how many keys servers hold at one memory limit, their misses on traces, and their CPU time.

Usage: capacity.py CRABCACHE [--valkey PATH] [--memcached PATH] [--traces DIR] [--shapes NAME...] [PART...]

The parts are keys, traces, cpu and delay. DIR has arc/OLTP.lis.zst and cache2k/orm-busy.trace.xz.
"""

import argparse
import itertools
import lzma
import random
import socket
import statistics
import struct
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import cache
from pathlib import Path

from capacity_values import SHAPES
from compare_load import encode
from compare_servers import (
    Server,
    call,
    crabcache,
    memcached,
    process_cpu_seconds,
    redis,
)
from one_core import take_precedence, use_one_core, worker_clock

Start = Callable[[ExitStack, int], Server]
LIMIT_MIB = 64
# Keys share this many values, which is far more than a dictionary could hold.
DISTINCT_VALUES = 40_000
PARTS = ["keys", "traces", "cpu", "delay"]
DEPTH, FILL_DEPTH = 64, 2000
TRACE_REQUESTS_MAX = 1_000_000
# The limit for a trace is this part of the size of all its values, and at least 16 MiB.
TRACE_PART = 8


@cache
def values(shape: str) -> list[bytes]:
    return [SHAPES[shape](number) for number in range(DISTINCT_VALUES)]


def mean_bytes(shape: str) -> int:
    return sum(map(len, values(shape))) // DISTINCT_VALUES


def batched(keys: Sequence[int], count: int) -> Iterator[Sequence[int]]:
    return (keys[at : at + count] for at in range(0, len(keys), count))


class Cache:
    """A client that reads and writes the values of one shape, in pipelines."""

    def __init__(self, stack: ExitStack, server: Server, shape: str) -> None:
        self.server, self.values, self.is_memcached = server, values(shape), bool(server.options)
        self.socket = stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
        self.replies = stack.enter_context(self.socket.makefile("rb"))

    def value(self, key: int) -> bytes:
        return self.values[key % DISTINCT_VALUES]

    def write(self, keys: Sequence[int], meanwhile: Callable[[], None] = lambda: None) -> None:
        def request(key: int) -> bytes:
            name, value = b"article:%d" % key, self.value(key)
            text = b"set %b 0 0 %d\r\n%b\r\n"
            return text % (name, len(value), value) if self.is_memcached else encode("SET", name, value)

        self.socket.sendall(b"".join(map(request, keys)))
        meanwhile()
        replies = {self.replies.readline() for _ in keys}
        # memcached refuses a value while it has no memory for that size, which costs it a miss.
        if replies - {b"+OK\r\n"} and not self.is_memcached:
            raise SystemExit(f"{self.server.name} has refused a write")

    def missing(self, keys: Sequence[int]) -> list[int]:
        request = b"mg article:%d v\r\n" if self.is_memcached else None
        self.socket.sendall(b"".join(request % it if request else encode("GET", b"article:%d" % it) for it in keys))
        return [key for key in keys if not self.receive(key)]

    def receive(self, key: int) -> bool:
        if self.replies.readline() in (b"$-1\r\n", b"EN\r\n"):
            return False
        if self.replies.read(len(self.value(key)) + 2)[:-2] != self.value(key):
            raise SystemExit(f"{self.server.name} has returned another value")
        return True

    def fill(self, keys: Sequence[int]) -> None:
        for batch in batched(keys, FILL_DEPTH):
            self.write(batch)

    def replay(self, keys: Sequence[int], depth: int = DEPTH) -> int:
        """Reads keys and writes those that are missing, and returns their number."""
        misses = 0
        for batch in batched(keys, depth):
            missing = list(dict.fromkeys(self.missing(batch)))
            self.write(missing)
            misses += len(missing)
        return misses

    def micros(self, requests: int, load: Callable[[], object]) -> float:
        before = process_cpu_seconds(self.server.pids[0])
        load()
        return (process_cpu_seconds(self.server.pids[0]) - before) / requests * 1e6


def overflow(shape: str) -> int:
    """A number of keys that no server can hold."""
    return (2 if shape == "random" else 9) * (LIMIT_MIB << 20) // mean_bytes(shape)


def keys_held(start: Start, shape: str) -> str:
    with ExitStack() as stack:
        server = start(stack, LIMIT_MIB)
        client = Cache(stack, server, shape)
        micros = client.micros(overflow(shape), lambda: client.fill(range(overflow(shape))))
        keys = server.counter("curr_items") if server.options else int(call(server.port, "DBSIZE")[1:])
        return f"{keys:,} ({server.resident_bytes() >> 20} MiB, {micros:.1f} µs)"


def traces(directory: Path) -> Iterator[tuple[str, list[int]]]:
    lines = subprocess.check_output(["zstd", "-dc", directory / "arc/OLTP.lis.zst"]).splitlines()
    runs = (map(int, line.split()[:2]) for line in lines[:TRACE_REQUESTS_MAX])
    yield "OLTP", [key for first, count in runs for key in range(first, first + count)]
    packed = lzma.decompress((directory / "cache2k/orm-busy.trace.xz").read_bytes())
    yield "orm-busy", [key for (key,) in struct.iter_unpack(">I", packed[: 4 * TRACE_REQUESTS_MAX])]


def trace_limit_mib(shape: str, trace: list[int]) -> int:
    return max(16, len(set(trace)) * mean_bytes(shape) // TRACE_PART >> 20)


def miss_ratio(start: Start, shape: str, trace: list[int]) -> str:
    with ExitStack() as stack:
        client = Cache(stack, start(stack, trace_limit_mib(shape, trace)), shape)
        return f"{100 * client.replay(trace) / len(trace):.1f} %"


def cpu(starts: dict[str, Start], shape: str) -> None:
    """Times full servers in alternating rounds, and prints the medians."""
    chance, count = random.Random(1), overflow(shape)
    weights = list(itertools.accumulate(rank**-0.99 for rank in range(1, count + 1)))
    popular = chance.sample(range(count), count)

    def zipf(requests: int) -> list[int]:
        return chance.choices(popular, cum_weights=weights, k=requests)

    loads = {
        "Zipf, pipeline 1": (1, lambda: zipf(10_000)),
        "Zipf, pipeline 16": (16, lambda: zipf(60_000)),
        "1,000 hot keys, pipeline 16": (16, lambda: chance.choices(popular[:1000], k=60_000)),
    }
    with ExitStack() as stack:
        clients = [Cache(stack, start(stack, LIMIT_MIB), shape) for start in starts.values()]
        warm_up = zipf(400_000)
        for client in clients:
            client.fill(range(count))
            client.replay(warm_up)
        for name, (depth, make) in loads.items():
            rounds = [[timed(client, keys, depth) for client in clients] for keys in (make() for _ in range(7))]
            print_row(f"{shape}: {name}", (f"{statistics.median(times):.2f} µs" for times in zip(*rounds)))


def timed(client: Cache, keys: list[int], depth: int) -> float:
    return client.micros(len(keys), lambda: client.replay(keys, depth))


def delay(start: Start, shape: str, depth: int) -> str:
    """The median, 99.9th percentile and maximum of the delay of a read that follows another client's writes."""
    with ExitStack() as stack:
        use_one_core(stack)
        server, delays = start(stack, LIMIT_MIB), []
        writer, reader = Cache(stack, server, shape), Cache(stack, server, shape)
        clock = worker_clock(server.pids[0])
        take_precedence(stack)

        def probe() -> None:
            began = clock()
            reader.missing([0])
            delays.append((clock() - began) / 1e6)

        # Probes follow every tenth part of the fill, so they also see compression begin.
        for part, keys in enumerate(batched(range(overflow(shape) // 2), FILL_DEPTH)):
            for batch in batched(keys, FILL_DEPTH if part % 10 else depth):
                writer.write(batch, (lambda: None) if part % 10 else probe)
        delays.sort()
        return ", ".join(f"{delays[int(share * (len(delays) - 1))]:.2f}" for share in (0.5, 0.999, 1)) + " ms"


def print_row(name: str, cells: Iterable[str]) -> None:
    print("|", " | ".join([name, *cells]), "|", flush=True)


def servers(options: argparse.Namespace) -> dict[str, Start]:
    def ours(*settings: str) -> Start:
        return lambda stack, mib: crabcache(stack, options.crabcache, f"memory.max_memory={mib}MiB", *settings)

    starts = {"CrabCache": ours(), "without compression": ours("memory.compression=false")}
    if options.valkey:
        policy = "--maxmemory-policy allkeys-lfu"
        starts["Valkey"] = lambda stack, mib: redis(stack, options.valkey, f"--maxmemory {mib}mb {policy}")
    if options.memcached:
        starts["memcached"] = lambda stack, mib: memcached(stack, options.memcached, mib)
    return starts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("crabcache")
    parser.add_argument("parts", nargs="*", choices=[[], *PARTS])
    parser.add_argument("--valkey")
    parser.add_argument("--memcached")
    parser.add_argument("--traces", type=Path)
    parser.add_argument("--shapes", nargs="+", choices=list(SHAPES), default=list(SHAPES))
    options = parser.parse_args()
    starts, parts = servers(options), options.parts or PARTS
    print_row("", starts)
    for shape in options.shapes if "keys" in parts else []:
        print_row(f"{shape} of {mean_bytes(shape):,} B", (keys_held(start, shape) for start in starts.values()))
    for name, trace in traces(options.traces) if "traces" in parts and options.traces else []:
        print_row(f"{name}: first requests of a key", [f"{100 * len(set(trace)) / len(trace):.1f} %"])
        for shape in options.shapes:
            cells = (miss_ratio(start, shape, trace) for start in starts.values())
            print_row(f"{name}, {shape}, {trace_limit_mib(shape, trace)} MiB", cells)
    for shape in options.shapes if "cpu" in parts else []:
        cpu(starts, shape)
    # The main thread of memcached executes nothing.
    starts.pop("memcached", None)
    for shape, depth in itertools.product(options.shapes if "delay" in parts else [], (1, 16)):
        print_row(f"{shape}: delay beside pipeline {depth}", (delay(start, shape, depth) for start in starts.values()))


if __name__ == "__main__":
    main()
