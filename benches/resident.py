"""Writes four times the memory limit in mixed types and prints the peak resident memory.

Usage: resident.py BINARY [--mib 128] [--cluster] [--types string,list,set,hash,zset,stream]
                          [--set KEY=VALUE ...]

The figure is anonymous resident memory above that of the idle process, as a multiple of the limit.
"""

import argparse
import random
import socket
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from compare_load import encode
from compare_servers import FORWARD_OFFSET, call, crabcache, wait_until
from demo_cluster import BASE, demo

MIB = 1 << 20
BATCH_BYTES = 256 * 1024
TYPES = "string,list,set,hash,zset,stream"
FILLER = random.Random(1).randbytes(1 << 16)


def new_key(rng: random.Random, kind: str, key: bytes) -> list[bytes]:
    """The commands that create a key with 3 to 200 elements of 100 to 600 bytes."""
    starts = rng.sample(range(60_000), rng.randint(3, 200))
    elements = [FILLER[start : start + rng.randint(100, 600)] for start in starts]
    numbered = [word for i, element in enumerate(elements) for word in (b"%d" % i, element)]
    if kind == "stream":
        return [encode(b"XADD", key, b"*", b"f", element) for element in elements]
    words = {
        "string": [b"SET", key, b"".join(elements)],
        "list": [b"RPUSH", key, *elements],
        "set": [b"SADD", key, *elements],
        "hash": [b"HSET", key, *numbered],
        "zset": [b"ZADD", key, *numbered],
    }
    return [encode(*words[kind])]


def batches(kinds: list[str], total_bytes: int) -> Iterator[list[bytes]]:
    rng, number = random.Random(2), 0
    while total_bytes > 0:
        batch: list[bytes] = []
        size = 0
        while size < BATCH_BYTES:
            number += 1
            commands = new_key(rng, rng.choice(kinds), b"key:%d" % number)
            batch += commands
            size += sum(map(len, commands))
        total_bytes -= size
        yield batch


def write(port: int, kinds: list[str], total_bytes: int) -> int:
    """Returns the number of errors."""
    errors = 0
    with socket.create_connection(("127.0.0.1", port)) as client:
        replies = client.makefile("rb")
        for batch in batches(kinds, total_bytes):
            client.sendall(b"".join(batch))
            for _ in batch:
                line = replies.readline()
                errors += not line or line.startswith(b"-")
                if line.startswith(b"$"):
                    replies.readline()
    return errors


def resident(pid: int) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("RssAnon:"))


def start(stack: ExitStack, args: argparse.Namespace) -> tuple[list[int], int]:
    """Returns the process IDs of the nodes, and a port that accepts all keys."""
    directory = stack.enter_context(tempfile.TemporaryDirectory())
    if args.cluster:
        options = f"--dir {directory} --memory {args.mib}MiB"
        cluster = stack.enter_context(demo(args.binary, more_options=options, base=args.port))
        return cluster.nodes(), cluster.base + FORWARD_OFFSET + 1
    settings = [f"data.dir={directory}", f"memory.max_memory={args.mib}MiB", "wal.policy=async", *args.set]
    node = crabcache(stack, args.binary, *settings)
    return node.pids, node.port


def measure(args: argparse.Namespace, pids: list[int], port: int) -> None:
    idle = [resident(pid) for pid in pids]
    peaks, done = idle.copy(), threading.Event()

    def sample() -> None:
        while not done.wait(0.01):
            peaks[:] = [max(peak, resident(pid)) for peak, pid in zip(peaks, pids, strict=True)]

    threading.Thread(target=sample, daemon=True).start()
    limit, began = args.mib * MIB, time.monotonic()
    # With two copies on three nodes, each node receives two thirds of the data.
    errors = write(port, args.types.split(","), limit * (6 if args.cluster else 4))
    print(f"{errors} errors in {time.monotonic() - began:.0f} s")
    time.sleep(3)
    done.set()
    for pid, before, peak in zip(pids, idle, peaks, strict=True):
        after = resident(pid)
        print(
            f"idle {before // MIB} MiB, peak {peak // MIB} MiB ({(peak - before) / limit:.2f}), "
            f"afterwards {after // MIB} MiB ({(after - before) / limit:.2f})"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--mib", type=int, default=128)
    parser.add_argument("--cluster", action="store_true", help="three nodes of `crabcache demo`")
    parser.add_argument("--types", default=TYPES)
    parser.add_argument("--port", type=int, default=BASE, help="the base port of the cluster")
    parser.add_argument("--set", action="append", default=[], help="a setting of a single node")
    args = parser.parse_args()
    with ExitStack() as stack:
        pids, port = start(stack, args)
        wait_until("writes", lambda: call(port, "DEL key").startswith(":"))
        time.sleep(3)
        measure(args, pids, port)


if __name__ == "__main__":
    main()
