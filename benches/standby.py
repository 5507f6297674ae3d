#!/usr/bin/env python3
"""Three nodes feed a standby of five under load and faults. Needs redis-py and openssl.

standby.py PROGRAM
"""

import contextlib
import os
import random
import signal
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from standby_pair import FORWARD, Cluster, Link, until

RATE = 10_000
BATCH = 100
KEYS = 5000
PHASE_SECONDS_MAX = 600
SWITCHOVERS = 20
WRITES = [
    "SET s:{key} {value} EX 9000",
    "SET s:{key} {value}",
    "DEL s:{key}",
    "INCR n:{key}",
    "HINCRBY h:{key} {member} 1",
    "RPUSH l:{key} {member}",
    "LPOP l:{key}",
    "SADD t:{key} {member}",
    "ZINCRBY z:{key} 1 {member}",
    "XADD x:{key} MAXLEN 5 * field {member}",
]
READS = {"s": "GET {}", "n": "GET {}", "h": "HGETALL {}", "l": "LRANGE {} 0 -1", "t": "SMEMBERS {}"}
READS |= {"z": "ZRANGE {} 0 -1 WITHSCORES", "x": "XRANGE {} - +"}


def connect(cluster: Cluster) -> Any:
    return redis.Redis(port=cluster.base + FORWARD + 1, retry=Retry(NoBackoff(), 0), socket_timeout=60)


def batch() -> bytes:
    def line() -> str:
        return random.choice(WRITES).format(key=random.randrange(KEYS), member=random.randrange(8), value="v" * 100)

    return "".join(f"{line()}\r\n" for _ in range(BATCH)).encode() + b"PING\r\n"


@contextlib.contextmanager
def repeating(action: Callable[[], None], interval: float) -> Iterator[None]:
    """Repeats an action in the background. After a delay, it does not make up for more than a second."""
    ended = threading.Event()

    def run() -> None:
        due = began = time.monotonic()
        while not ended.wait(max(0, due - time.monotonic())) and due < began + PHASE_SECONDS_MAX:
            action()
            due = max(due + interval, time.monotonic() - 1)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def contents(cluster: Cluster) -> dict[str, Any]:
    client = connect(cluster)
    keys = [key.decode() for key in client.scan_iter(count=10_000)]
    pipeline = client.pipeline(transaction=False)
    for key in keys:
        pipeline.execute_command(*READS[key[0]].format(key).split())
        pipeline.execute_command("PEXPIRETIME", key)
    replies = pipeline.execute()
    return dict(zip(keys, zip(replies[::2], replies[1::2], strict=True), strict=True))


class Pair:
    def __init__(self, east: Cluster, west: Cluster) -> None:
        self.east, self.west, self.link = east, west, Link([east.base, west.base])
        self.batches = [batch() for _ in range(2000)]

    def settle(self) -> None:
        until("settled clusters", lambda: self.east.is_settled() and self.west.is_settled())
        began = time.monotonic()

        def is_current() -> bool:
            passed, status = time.monotonic() - began, self.west.json("standby status")
            return bool(status) and status["groups"]["following"] == 1040 and status["lag_ms"] < 1000 * min(passed, 1)

        until("the standby catches up", is_current)

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[None]:
        """Runs the load, and compares the clusters afterwards. The lag is the age of a timestamp on the standby."""
        writer = socket.create_connection(("127.0.0.1", self.east.base + FORWARD + 1))
        east, west, sent, lags = connect(self.east), connect(self.west), [0], []

        def write() -> None:
            writer.sendall(random.choice(self.batches))
            replies = b""
            while not replies.endswith(b"+PONG\r\n"):
                replies += writer.recv(65536) or sys.exit("node 1 has closed the connection")
            sent[0] += BATCH - replies.count(b"\n-")

        def stamp() -> None:
            with contextlib.suppress(redis.RedisError):
                east.mset({f"s:time{i}": time.monotonic() for i in range(16)})

        def probe() -> None:
            with contextlib.suppress(redis.RedisError):
                stamps = west.mget(f"s:time{i}" for i in range(16))
                lags.extend([time.monotonic() - min(map(float, stamps))] if all(stamps) else [])

        stamp()
        self.settle()
        copies, began = self.west.json("standby status")["copies"], time.monotonic()
        with writer, repeating(write, BATCH / RATE), repeating(stamp, 0.05):
            time.sleep(1)
            with repeating(probe, 0.1):
                yield
                self.settle()
            seconds = time.monotonic() - began
        self.settle()
        ours, theirs = contents(self.east), contents(self.west)
        if ours != theirs:
            raise SystemExit(f"{name}: {[key for key in ours | theirs if ours.get(key) != theirs.get(key)][:9]} differ")
        copies = max(0, self.west.json("standby status")["copies"] - copies)
        print(
            f"{name}: {seconds:.0f} s at {sent[0] / seconds:.0f} writes/s, lag {median(lags):.2f} s in the median "
            f"and {max(lags):.2f} s at most, {copies} groups copied, {len(ours)} equal keys",
            flush=True,
        )

    def faults(self) -> None:
        with self.phase("steady"):
            time.sleep(60)
        for name, own, peer in [("active", self.east, self.west), ("standby", self.west, self.east)]:
            with self.phase(f"kill a node of the {name} cluster"):
                own.kill(2)
                time.sleep(5)
                own.start(2, peer)
            with self.phase(f"add and remove a node of the {name} cluster"):
                own.start(own.seeds + 1, peer)
                until("the new node", own.is_settled)
                own.run(f"cluster remove {own.seeds + 1}")
                own.kill(own.seeds + 1)
        with self.phase("stop the standby's processes for 60 s"):
            self.stall()
        with self.phase("write a key of 100 MB"):
            connect(self.east).set("s:huge", os.urandom(100_000_000))
        with self.phase("cut the link for 30 s, so that all keys are copied"):
            self.link.is_up = False
            time.sleep(30)
            self.link.is_up = True
        connect(self.east).delete("s:huge")

    def stall(self) -> None:
        sizes = [self.east.resident_mib()]
        for node in self.west.nodes.values():
            node.send_signal(signal.SIGSTOP)
        for _ in range(4):
            time.sleep(15)
            sizes.append(self.east.resident_mib())
        for node in self.west.nodes.values():
            node.send_signal(signal.SIGCONT)
        print(f"MiB of the largest active node, every 15 s of the stall: {sizes}")

    def switchovers(self) -> None:
        """A client pushes to whichever cluster accepts it, and measures its longest wait."""
        clients, accepted = [connect(self.east), connect(self.west)], list[float]()

        def push() -> None:
            try:
                clients[0].rpush("l:jobs", len(accepted))
                accepted.append(time.monotonic())
            except redis.RedisError:
                clients.reverse()

        def switch(standby: Cluster) -> float:
            first = len(accepted) - 1
            until("a switchover", lambda: standby.run("standby switchover", check=False).returncode == 0)
            time.sleep(1)
            times = accepted[first:]
            return max(later - earlier for earlier, later in pairwise(times))

        with repeating(push, 0.005):
            until("a push", lambda: accepted)
            pauses = [switch(standby) for standby in [self.west, self.east] * (SWITCHOVERS // 2)]
        lost = len(accepted) - len(set(connect(self.east).lrange("l:jobs", 0, -1)))
        print(
            f"{SWITCHOVERS} switchovers: writes paused for {median(pauses):.2f} s in the median and "
            f"{max(pauses):.2f} s at most; {max(0, lost)} of {len(accepted)} pushes were lost"
        )


def main(program: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        east = Cluster(program, Path(directory, "east"), 22700, 3)
        west = Cluster(program, Path(directory, "west"), 22800, 5)
        pair = Pair(east, west)
        try:
            for own, peer in [(east, west), (west, east)]:
                for node in range(1, own.seeds + 1):
                    own.start(node, peer)
                until("a cluster", own.is_settled)
            west.run("standby follow")
            pair.faults()
            pair.switchovers()
        finally:
            for cluster in (east, west):
                for node in list(cluster.nodes):
                    cluster.kill(node)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
