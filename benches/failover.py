"""Measures how long a synchronous database takes no writes after a kill, beside a busy cache.

Usage: failover.py BINARY [--rounds 20]
"""

import argparse
import statistics
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event

from compare_load import connect, encode
from standby_pair import FORWARD, Cluster, until

BASE = 23800
NODES = (1, 2, 3)
SYNCHRONOUS, CACHE = "16", "3"
VALUE = "v" * 100_000
SYNCHRONOUS_KEYS, CACHE_KEYS = 300, 40
WRITES_MAX = 5000
PAUSE_SECONDS = 0.005


class Client:
    def __init__(self, node: int, database: str) -> None:
        self.socket = connect(BASE + FORWARD + node)
        self.replies = self.socket.makefile("rb")
        # An outage then gives an error instead of closing the connection.
        self.call("CLIENT", "ROUTING", "FORWARD")
        self.call("SELECT", database)

    def call(self, *words: str) -> str:
        """Returns the reply, which must be one line."""
        self.socket.sendall(encode(*words))
        return self.replies.readline().decode().strip()


def overwrite(client: Client, keys: int, stop: Event) -> None:
    for index in range(WRITES_MAX):
        client.call("SET", str(index % keys), VALUE)
        if stop.wait(PAUSE_SECONDS):
            return


@contextmanager
def load(node: int) -> Iterator[None]:
    stop = Event()
    with ThreadPoolExecutor() as threads:
        databases = {CACHE: CACHE_KEYS, SYNCHRONOUS: SYNCHRONOUS_KEYS}
        writers = [threads.submit(overwrite, Client(node, it), keys, stop) for it, keys in databases.items()]
        try:
            yield
        finally:
            stop.set()
    for writer in writers:
        writer.result()


def settle(cluster: Cluster) -> None:
    until("a healthy cluster", lambda: cluster.is_settled() and not cluster.run("cluster status", False).returncode)


def fail_over(cluster: Cluster, victim: int) -> float:
    """Returns the seconds from the kill to the next acknowledged write."""
    survivor = victim % len(NODES) + 1
    cluster.run(f"cluster move --db {CACHE} --to {survivor}")
    cluster.run(f"cluster move --db {SYNCHRONOUS} --to {victim}")
    client = Client(survivor, SYNCHRONOUS)
    with load(survivor):
        time.sleep(0.7)
        before = int(client.call("INCR", "counter")[1:])
        began = time.monotonic()
        cluster.kill(victim)
        while not (reply := client.call("INCR", "counter")).startswith(":"):
            if time.monotonic() > began + 60:
                raise SystemExit(f"no failover: {reply}")
            time.sleep(PAUSE_SECONDS)
        seconds = time.monotonic() - began
    if int(reply[1:]) <= before or client.call("DBSIZE") != f":{SYNCHRONOUS_KEYS + 1}":
        raise SystemExit("acknowledged writes were lost")
    cluster.start(victim)
    settle(cluster)
    return seconds


def measure(cluster: Cluster, rounds: int) -> None:
    for node in NODES:
        cluster.start(node)
    settle(cluster)
    cluster.run(f"cluster config set sync_databases={SYNCHRONOUS} resync_rate=0 moves_max=1024")
    settle(cluster)
    client = Client(1, SYNCHRONOUS)
    for key in range(SYNCHRONOUS_KEYS):
        if (reply := client.call("SET", str(key), VALUE)) != "+OK":
            raise SystemExit(reply)
    times = []
    for index in range(rounds):
        times.append(fail_over(cluster, NODES[index % len(NODES)]))
        print(f"{times[-1]:.2f}", end=" ", flush=True)
    print(f"\nmedian {statistics.median(times):.2f} s, at most {max(times):.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--rounds", type=int, default=20)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(args.binary, Path(directory), BASE, len(NODES))
        try:
            measure(cluster, args.rounds)
        finally:
            for node in list(cluster.nodes):
                cluster.kill(node)


if __name__ == "__main__":
    main()
