"""Server CPU per read for RESP, REST and memcached's protocols, beside memcached.

Usage: protocols.py BINARY MEMCACHED
"""

import socket
import statistics
import struct
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import NamedTuple

import compare_servers as start
from compare_load import encode
from demo_cluster import cpu_seconds

ROUNDS = 7
SECONDS = 1.0
CONNECTIONS = 50
KEYS = [b"key:%012d" % i for i in range(16_000)]
VALUE = b"v" * 128
LARGE_KEY = b"large"
LARGE_VALUE = VALUE * 4096


class Case(NamedTuple):
    name: str
    pid: int
    port: int
    request: Callable[[bytes], bytes]
    pipeline: int


def text_get(key: bytes) -> bytes:
    return b"get %s\r\n" % key


def large_binary_get(_: bytes) -> bytes:
    return struct.pack(">BBH4xI12x", 0x80, 0, len(LARGE_KEY), len(LARGE_KEY)) + LARGE_KEY


def resp_get(key: bytes) -> bytes:
    return encode("GET", key)


def rest_get(key: bytes) -> bytes:
    return b"GET /v1/keys/%s HTTP/1.1\r\nHost: localhost\r\n\r\n" % key


def fill(port: int) -> None:
    with socket.create_connection(("127.0.0.1", port)) as client:
        for key, value in [*((key, VALUE) for key in KEYS), (LARGE_KEY, LARGE_VALUE)]:
            client.sendall(b"set %s 0 0 %d\r\n%s\r\n" % (key, len(value), value))
            if client.recv(64) != b"STORED\r\n":
                raise RuntimeError("an item was not stored")


def reply_length(case: Case) -> int:
    """All replies of a case have the same length."""
    reply = b""
    with socket.create_connection(("127.0.0.1", case.port), timeout=0.2) as client:
        client.sendall(case.request(KEYS[0]))
        try:
            while part := client.recv(1 << 20):
                reply += part
        except TimeoutError:
            pass
    if VALUE not in reply:
        raise RuntimeError(f"unexpected reply: {reply[:200]!r}")
    return len(reply)


def measure(case: Case) -> float:
    """Returns microseconds of CPU per request."""
    starts = range(0, len(KEYS), case.pipeline)
    batches = [b"".join(map(case.request, KEYS[i : i + case.pipeline])) for i in starts]
    length, address = reply_length(case) * case.pipeline, ("127.0.0.1", case.port)
    with ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(address)) for _ in range(CONNECTIONS)]
        sent, before, end = 0, cpu_seconds(case.pid), time.monotonic() + SECONDS
        while time.monotonic() < end:
            for client in clients:
                client.sendall(batches[sent % len(batches)])
                sent += 1
            for client in clients:
                if VALUE not in client.recv(length, socket.MSG_WAITALL):
                    raise RuntimeError("a reply has no value")
        return (cpu_seconds(case.pid) - before) * 1e6 / (sent * case.pipeline)


def main(binary: str, memcached: str) -> None:
    with ExitStack() as stack:
        rest, text = start.free_port(), start.free_port()
        node = start.crabcache(stack, binary, f"api.port={rest}", f"server.listeners=mc 127.0.0.1:{text} memcached")
        peer = start.memcached(stack, memcached, mib=64, threads=1)
        ours = node.pids[0]
        cases = [Case("RESP GET", ours, node.port, resp_get, 1), Case("REST GET", ours, rest, rest_get, 1)]
        for name, pid, port in [("CrabCache", ours, text), ("memcached", peer.pids[0], peer.port)]:
            fill(port)
            cases += [Case(f"{name} get, pipeline {n}", pid, port, text_get, n) for n in (1, 16)]
            cases.append(Case(f"{name} binary get, 512 KiB", pid, port, large_binary_get, 1))
        rounds = [[measure(case) for case in cases] for _ in range(ROUNDS)]
    print("CPU per request, us", "median", "min", "max", sep="\t")
    for case, values in zip(cases, zip(*rounds, strict=True), strict=True):
        figures = [statistics.median(values), min(values), max(values)]
        print(case.name, *(f"{figure:.2f}" for figure in figures), sep="\t")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2])
