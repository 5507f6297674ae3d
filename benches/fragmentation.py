"""Replaces most hashes of a full node with strings, and prints what the survivors cost.

Usage: fragmentation.py BINARY [--mib 128] [--bytes 9000] [--set KEY=VALUE ...]

Every eighth hash is read and stays. The report has the peak resident memory above the idle process,
the strings relative to those of a node that was only given the surviving hashes, and the longest
time that another client waited for a GET during a compaction, as wall time and as server CPU time.
"""

import argparse
import threading
import time
from collections.abc import Iterable
from contextlib import ExitStack
from itertools import islice

from compare_load import connect, encode
from compare_servers import Server, call, crabcache, process_cpu_seconds
from resident import MIB, resident

STRING = b"s" * 1000
BATCH = 200


def run(server: Server, commands: Iterable[bytes]) -> int:
    """Executes commands whose replies have one line, and returns the number of `:1` among them."""
    ones, remaining = 0, iter(commands)
    with connect(server.port) as client, client.makefile("rb") as replies:
        while batch := list(islice(remaining, BATCH)):
            client.sendall(b"".join(batch))
            ones += sum(replies.readline() == b":1\r\n" for _ in batch)
    return ones


def shift(server: Server, hashes: range, survivors: range, args: argparse.Namespace) -> tuple[int, int]:
    """Returns how many strings and surviving hashes the node has afterwards."""
    run(server, (encode("HSET", f"h:{i}", "data", b"d" * args.bytes, "user", str(i)) for i in hashes))
    each = args.mib * MIB // 6700
    for start in range(0, 8 * each, each):
        run(server, (encode("HEXISTS", f"h:{i}", "user") for i in survivors))
        run(server, (encode("SET", f"s:{i}", STRING) for i in range(start, start + each)))
    strings = run(server, (encode("EXISTS", f"s:{i}") for i in range(8 * each)))
    return strings, run(server, (encode("EXISTS", f"h:{i}") for i in survivors))


def longest_wait(server: Server, hashes: range, args: argparse.Namespace) -> tuple[float, float]:
    """Expires half of the hashes, and returns the longest wall time and server CPU time of a GET meanwhile."""
    run(server, (encode("HSET", f"h:{i}", "data", b"d" * args.bytes, "user", str(i)) for i in hashes))
    deadline = str(int(time.time() * 1000) + 1000 + len(hashes) // 100)
    run(server, (encode("PEXPIREAT", f"h:{i}", deadline) for i in hashes if i % 2))
    longest, longest_cpu = 0.0, 0.0
    with connect(server.port) as client:
        while time.time() < int(deadline) / 1000 + 3:
            before, cpu_before = time.perf_counter(), process_cpu_seconds(server.pids[0])
            client.sendall(encode("GET", str(time.time_ns())))
            client.recv(64)
            wall, cpu = time.perf_counter() - before, process_cpu_seconds(server.pids[0]) - cpu_before
            # The CPU clock of a running thread advances in ticks, which can be longer than the request.
            longest, longest_cpu = max(longest, wall), max(longest_cpu, min(wall, cpu))
    return longest, longest_cpu


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--mib", type=int, default=128)
    parser.add_argument("--bytes", type=int, default=9000, help="size of a hash")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE")
    args = parser.parse_args()
    hashes = range(args.mib * MIB // (args.bytes * 7 // 6))
    with ExitStack() as stack:
        settings = (f"memory.max_memory={args.mib}MiB", *args.set)
        node, fresh, expiring = (crabcache(stack, args.binary, *settings) for _ in range(3))
        idle, peak, done = resident(node.pids[0]), 0, threading.Event()

        def sample() -> None:
            nonlocal peak
            while not done.wait(0.002):
                peak = max(peak, resident(node.pids[0]))

        threading.Thread(target=sample, daemon=True).start()
        strings, survivors = shift(node, hashes, hashes[::8], args)
        done.set()
        most, _ = shift(fresh, hashes[::8], hashes[::8], args)
        print(f"peak {(peak - idle) / (args.mib * MIB):.3f} times the limit")
        print(f"{strings / most:.1%} of the strings, {survivors / len(hashes[::8]):.1%} of the hashes that are read")
        wall, cpu = longest_wait(expiring, hashes, args)
        print(f"longest wait {wall * 1000:.1f} ms, and {cpu * 1000:.1f} ms of server CPU time")
        for name, server in (("shift", node), ("expiry", expiring)):
            print(name, *(line for line in call(server.port, "INFO memory").split() if line.startswith("mem_comp")))


if __name__ == "__main__":
    main()
