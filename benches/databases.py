"""Flushes, moves and fails over one large pinned database in a demo cluster of three nodes.

Usage: databases.py BINARY [--mb 1000]

Meanwhile clients write a small key every millisecond; the figures are their longest waits.
"""

import argparse
import os
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from typing import Any

from compare_load import encode
from compare_servers import FORWARD_OFFSET
from demo_cluster import BASE, Demo, demo

VALUE = os.urandom(1000)
BATCH = 500


class Client:
    def __init__(self, port: int, database: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.replies = self.socket.makefile("rb")
        # An outage then gives an error instead of closing the connection.
        self.call(b"CLIENT", b"ROUTING", b"FORWARD")
        self.call(b"SELECT", b"%d" % database)

    def call(self, *words: bytes) -> bytes:
        self.socket.sendall(encode(*words))
        line = self.replies.readline()
        return self.replies.read(int(line[1:]) + 2) if line.startswith(b"$") else line


class Databases:
    def __init__(self, cluster: Demo) -> None:
        self.cluster = cluster

    def client(self, node: int, database: int) -> Client:
        return Client(self.cluster.base + FORWARD_OFFSET + node, database)

    def settled_status(self) -> dict[str, Any]:
        for _ in range(1200):
            try:
                return dict(self.cluster.json("cluster status"))
            except subprocess.CalledProcessError:
                time.sleep(0.25)
        raise RuntimeError("the cluster did not become healthy")

    def holders(self) -> tuple[int, int]:
        """The primary of database 1, and the node without a replica of it."""
        (database,) = (it for it in self.settled_status()["databases"] if it["database"] == 1)
        (other,) = {1, 2, 3} - {database["primary"], *database["replicas"]}
        return database["primary"], other

    def fill(self, megabytes: int) -> None:
        client = self.client(1, 1)
        client.call(b"SET", b"probe", b"1")
        client = self.client(self.holders()[0], 1)
        for first in range(0, megabytes * 1000, BATCH):
            numbers = range(first, first + BATCH)
            client.socket.sendall(b"".join(encode(b"SET", b"key:%d" % i, VALUE) for i in numbers))
            if any(client.replies.readline() != b"+OK\r\n" for _ in numbers):
                raise RuntimeError("a write failed")
        time.sleep(10)


def observe(what: str, clients: list[Client], act: Callable[[], object]) -> None:
    """Prints the longest time without an acknowledged write, until two seconds after `act`."""
    done, gaps, errors = threading.Event(), [0.0], []

    def probe(client: Client) -> None:
        last = time.monotonic()
        while not done.wait(0.001):
            reply = client.call(b"SET", b"probe", b"1")
            if reply == b"+OK\r\n":
                gaps.append(time.monotonic() - last)
                last = time.monotonic()
            else:
                errors.append(reply)
        gaps.append(time.monotonic() - last)

    threads = [threading.Thread(target=probe, args=(client,)) for client in clients]
    for thread in threads:
        thread.start()
    began = time.monotonic()
    act()
    took = time.monotonic() - began
    time.sleep(2)
    done.set()
    for thread in threads:
        thread.join()
    print(f"{what}: took {took:.3f} s, longest wait {max(gaps) * 1000:.0f} ms, {len(errors)} errors")


def measure(nodes: Databases, megabytes: int) -> None:
    nodes.fill(megabytes)
    primary, other = nodes.holders()
    others = [nodes.client(primary, 0), nodes.client(primary, 2)]
    observe("idle, databases 0 and 2", others, lambda: None)
    observe("FLUSHDB, databases 0 and 2", others, lambda: nodes.client(primary, 1).call(b"FLUSHDB"))

    nodes.fill(megabytes)
    observe("move", [nodes.client(primary, 1)], lambda: nodes.cluster.run(f"cluster move --db 1 --to {other}"))

    primary, other = nodes.holders()
    info = nodes.client(primary, 0).call(b"INFO", b"server").decode()
    pid = int(info.partition("process_id:")[2].split()[0])
    client = nodes.client(other, 1)
    observe("kill -9 of the primary", [client], lambda: os.kill(pid, signal.SIGKILL))
    print(f"{int(client.call(b'DBSIZE')[1:]) - 1} of {megabytes * 1000} keys are left")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--mb", type=int, default=1000)
    parser.add_argument("--port", type=int, default=BASE)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        options = f"--dir {directory} --memory {args.mb * 3}MiB"
        with demo(args.binary, more_options=options, base=args.port) as cluster:
            measure(Databases(cluster), args.mb)


if __name__ == "__main__":
    main()
