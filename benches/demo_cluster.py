"""A running `crabcache demo` for benchmarks."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

BASE = 22600


def cpu_seconds(pid: int) -> float:
    """CPU time of the living threads of a process."""
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(path.read_text().split()[0]) for path in threads) / 1e9


@dataclass
class Demo:
    program: str
    pid: int
    base: int

    def run(self, line: str, port: int | None = None, check: bool = True) -> str:
        words = [self.program, *line.split(), "--address", f"127.0.0.1:{port or self.base + 1}"]
        return subprocess.run(words, check=check, capture_output=True, text=True, timeout=600).stdout

    def json(self, line: str, port: int | None = None) -> Any:
        return json.loads(self.run(f"{line} --json", port))

    def nodes(self) -> list[int]:
        """The process IDs, in the order of starting."""
        threads = Path(f"/proc/{self.pid}/task").glob("*/children")
        return [int(pid) for path in threads for pid in path.read_text().split()]

    def is_balanced(self, count: int) -> bool:
        try:
            status = self.json("cluster status")
        except subprocess.CalledProcessError:
            return False
        shares = [node["primaries"] for node in status["nodes"]]
        return len(shares) == count and max(shares) - min(shares) <= 1 and not status["moves"]


@contextmanager
def demo(program: str, count: int = 3, factor: int = 2, more_options: str = "", base: int = BASE) -> Iterator[Demo]:
    """Starts the nodes and waits until each has its share.

    No database is synchronous until a benchmark asks for that, and only a demo with --dir has a log.
    """
    settings = {"CRABCACHE_CLUSTER__SYNC_DATABASES": ""}
    settings["CRABCACHE_WAL__POLICY"] = "async" if "--dir" in more_options else "none"
    options = f"demo --port-base {base} --nodes {count} --factor {factor} {more_options}".split()
    with subprocess.Popen([program, *options], stdout=subprocess.DEVNULL, env=os.environ | settings) as process:
        try:
            cluster, deadline = Demo(program, process.pid, base), time.monotonic() + 40
            while not cluster.is_balanced(count):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise SystemExit("the cluster did not form")
                time.sleep(0.2)
            yield cluster
        finally:
            process.send_signal(signal.SIGINT)
