"""Measures how long groups take to move with default settings, and what that costs clients.

Each sample uses a new demo cluster. Several binaries take turns, in reverse order each round.
"""

import argparse
import itertools
import json
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from statistics import median
from typing import Any

from demo_cluster import BASE, Demo, demo

FORWARD_PORT = BASE + 201
Figures = dict[str, float]


def bench(cluster: Demo, options: str) -> Any:
    try:
        phase = cluster.json(f"bench {options}", FORWARD_PORT)["phases"][-1]
    except subprocess.CalledProcessError as error:
        raise SystemExit(error.stderr + error.stdout) from error
    if phase["errors"]:
        raise SystemExit(f"the load generator got errors: {phase['errors']}")
    return phase["all"]


def fill(cluster: Demo, options: str) -> None:
    bench(cluster, f"--fill --requests 0 --connections 8 --pipeline 64 {options}")
    # Nodes count as busy until the fill has left their recent traffic.
    time.sleep(2)


def finish(cluster: Demo, command: str, began: float, timeout: int) -> float:
    """Runs a cluster command. Returns the seconds since `began`, or infinity if it times out."""
    try:
        cluster.run(f"cluster {command} --timeout {timeout}")
    except subprocess.CalledProcessError as error:
        if "timed out" not in error.stderr:
            raise SystemExit(error.stderr) from error
        return float("inf")
    return time.monotonic() - began


@contextmanager
def added_node(cluster: Demo, directory: str) -> Iterator[None]:
    """Starts another node and waits until it has joined."""
    words = [cluster.program, "demo", "add", "--dir", directory, "--port-base", str(BASE)]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
        try:
            if not any("joined" in line for line in process.stdout or ()):
                raise SystemExit("the node did not join")
            yield
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=60)


@contextmanager
def writing(keys: int) -> Iterator[None]:
    """Overwrites the keys of `fill` on one connection without pauses, and fails on any error."""
    stopped = threading.Event()

    def write() -> None:
        with socket.create_connection(("127.0.0.1", FORWARD_PORT), 30) as connection:
            replies, count = connection.makefile("rb"), 0
            while not stopped.is_set():
                key = b"k%031d" % (count % keys)
                connection.sendall(b"*3\r\n$3\r\nSET\r\n$32\r\n%b\r\n$128\r\n%0128d\r\n" % (key, count))
                if (reply := replies.readline()) != b"+OK\r\n":
                    raise RuntimeError(f"a write failed: {reply!r}")
                count += 1

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            stopped.set()
        writer.result()


def resize(program: str, directory: str, args: argparse.Namespace) -> Figures:
    with demo(program, more_options=f"--dir {directory}") as cluster:
        fill(cluster, "--keys 10000")
        with writing(10_000):
            began = time.monotonic()
            with added_node(cluster, directory):
                added = finish(cluster, "rebalance", began, args.timeout)
                removed = finish(cluster, "remove 4", time.monotonic(), args.timeout)
    return {"adding a fourth node, s": added, "removing it, s": removed}


def bulk(program: str, directory: str, args: argparse.Namespace) -> Figures:
    with demo(program, 1, more_options=f"--dir {directory} --memory {args.mb * 3}MiB") as cluster:
        fill(cluster, f"--keys {args.mb * 1000} --value-size 1000")
        began = time.monotonic()
        with added_node(cluster, directory):
            return {f"copying {args.mb} MB, s": finish(cluster, "rebalance", began, args.timeout)}


def busy(program: str, directory: str, args: argparse.Namespace) -> Figures:
    with demo(program, 1, more_options=f"--dir {directory} --memory 1GiB") as cluster, ThreadPoolExecutor() as pool:
        data, stopped = "--keys 100000 --value-size 1000", threading.Event()
        fill(cluster, data)

        def read(seconds: int) -> list[float]:
            turns = itertools.takewhile(lambda _: not stopped.is_set(), range(seconds))
            return [bench(cluster, f"{data} --reads 1 --rate {args.rate} --seconds 1")["p99_us"] for _ in turns]

        steady, moving, began = read(3), pool.submit(read, args.timeout), time.monotonic()
        with added_node(cluster, directory):
            took = finish(cluster, "rebalance", began, args.timeout)
            stopped.set()
            return {
                "adding a busy node, s": took,
                "before it, p99 in µs": median(steady),
                "meanwhile, p99 in µs": median(moving.result()),
            }


def latency(program: str, directory: str, args: argparse.Namespace) -> Figures:
    with demo(program, more_options=f"--dir {directory} --memory 1GiB") as cluster:
        fill(cluster, f"--keys {args.keys}")
        load = f"--keys {args.keys} --rate {args.rate} --seconds {args.seconds}"
        steady = bench(cluster, load)
        cluster.run("cluster drain 3 --no-wait")
        moving = bench(cluster, load)
        status = json.loads(cluster.run("cluster status --json", check=False))
    return {
        "steady, p99 in µs": steady["p99_us"],
        "draining, p99 in µs": moving["p99_us"],
        "draining, p99.9 in µs": moving["p999_us"],
        "primaries left to drain": status["nodes"][2]["primaries"],
    }


def main() -> None:
    parts = {"resize": resize, "bulk": bulk, "busy": busy, "latency": latency}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="+")
    parser.add_argument("--only", choices=parts, help="run one part")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--timeout", type=int, default=120, help="seconds until a move counts as inf")
    parser.add_argument("--mb", type=int, default=1000, help="megabytes of values in `bulk`")
    parser.add_argument("--keys", type=int, default=500_000, help="keys in `latency`")
    parser.add_argument("--rate", type=int, default=5000, help="requests per second in `busy` and `latency`")
    parser.add_argument("--seconds", type=float, default=3, help="length of a sample in `latency`")
    args = parser.parse_args()
    for part in [args.only] if args.only else parts:
        samples: dict[tuple[str, str], list[float]] = {}
        for turn in range(args.rounds):
            for program in args.binaries[:: -1 if turn % 2 else 1]:
                with tempfile.TemporaryDirectory() as directory:
                    for name, value in parts[part](program, directory, args).items():
                        samples.setdefault((name, program), []).append(value)
        for (name, program), values in sorted(samples.items()):
            spread = f"{min(values):.1f} to {max(values):.1f}"
            print(f"{name:26}{median(values):9.1f} ({spread})  {program}", flush=True)


if __name__ == "__main__":
    main()
