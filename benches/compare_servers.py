"""Starts CrabCache and its peers for benchmarks, alone and as clusters. They end with the stack."""

import re
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from demo_cluster import BASE, Demo, cpu_seconds, demo

BUILDS = OURS, OURS_PGO, OURS_BASELINE = "CrabCache", "CrabCache PGO", "CrabCache baseline"
# From a demo node's cluster port to its other ports.
FORWARD_OFFSET, STANDALONE_OFFSET = 200, 400
APPEND_ONLY = "--appendonly yes --auto-aof-rewrite-percentage 0 --repl-diskless-sync-delay 0"
WAIT_SECONDS_MAX = 60


@dataclass
class Server:
    """One process, or all those of a cluster."""

    name: str
    port: int
    pids: list[int]
    # What `crabcache bench` needs besides the port.
    options: list[str] = field(default_factory=list)

    def cpu_seconds(self) -> float:
        return sum(map(cpu_seconds, self.pids))

    def resident_bytes(self) -> int:
        return sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids) * 4096

    def is_idle(self) -> bool:
        before = self.cpu_seconds()
        time.sleep(0.2)
        return self.cpu_seconds() - before < 0.015

    def counter(self, name: str) -> int:
        """A number from INFO or memcached's `stats`. `name` is a regular expression."""
        reply = call(self.port, "stats" if self.options else "INFO stats persistence")
        found = re.search(rf"\s(?:{name})[: ](\d+)", reply)
        if not found:
            raise SystemExit(f"{self.name} does not report {name}")
        return int(found[1])


def process_cpu_seconds(pid: int) -> float:
    """CPU time of all threads, in one system call. The clock is what clock_getcpuclockid(3) returns."""
    return time.clock_gettime(~pid << 3 | 2)


def call(port: int, command: str) -> str:
    """Sends an inline command, and returns the first packet of the reply."""
    with socket.create_connection(("127.0.0.1", port), WAIT_SECONDS_MAX) as connection:
        connection.sendall(f"{command}\r\n".encode())
        return connection.recv(65536).decode()


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except ConnectionError:
            pass
        time.sleep(0.05)
    raise SystemExit(f"timed out waiting for {what}")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def find(program: str) -> str:
    path = shutil.which(program)
    if not path:
        raise SystemExit(f"cannot find the program {program}")
    return str(Path(path).absolute())


def name_of(program: str) -> str:
    """For example `Valkey 9.1`."""
    text = subprocess.run([program, "--version"], check=True, capture_output=True, text=True).stdout
    found = re.match(r"(\w+).*?(\d+\.\d+)", text)
    if not found:
        raise SystemExit(f"{program} reports no version")
    return f"{found[1]} {found[2]}"


def spawn(stack: ExitStack, name: str, port: int, words: list[str]) -> Server:
    directory = stack.enter_context(tempfile.TemporaryDirectory())
    words, quiet = [find(words[0]), *words[1:]], subprocess.DEVNULL
    process = stack.enter_context(subprocess.Popen(words, cwd=directory, stdout=quiet, stderr=quiet))
    stack.callback(process.kill)
    wait_until(name, lambda: "LOADING" not in call(port, "PING"))
    return Server(name, port, [process.pid])


def crabcache(stack: ExitStack, program: str, *settings: str, name: str = OURS) -> Server:
    """Starts a single node. Persistence is off, as for the other servers, unless the settings turn it on."""
    port = free_port()
    settings = (f"server.port={port}", "http.port=0", "data.dir=", "wal.policy=none", *settings)
    return spawn(stack, name, port, [program, "server", *(f"--set={it}" for it in settings)])


def redis(stack: ExitStack, program: str, options: str = "") -> Server:
    """Starts Redis or Valkey."""
    port = free_port()
    words = [program, "--port", str(port), "--bind", "127.0.0.1", "--save", "", *options.split()]
    return spawn(stack, name_of(program), port, words)


def memcached(stack: ExitStack, program: str, mib: int, threads: int = 2) -> Server:
    port = free_port()
    options = f"-l 127.0.0.1 -p {port} -m {mib} -t {threads} -c 4096 -u nobody".split()
    server = spawn(stack, name_of(program), port, [program, *options])
    server.options = ["--memcached"]
    return server


def crabcache_cluster(stack: ExitStack, program: str, name: str = OURS, factor: int = 2) -> tuple[Server, Demo]:
    """Three nodes with `factor` copies of each key and an asynchronous log."""
    directory = stack.enter_context(tempfile.TemporaryDirectory())
    base, options = BASE + 10 * BUILDS.index(name), f"--memory 1GiB --dir {directory}/demo"
    cluster = stack.enter_context(demo(program, factor=factor, more_options=options, base=base))
    if "yes" not in call(base + 1, "CONFIG GET appendonly"):
        raise SystemExit("the cluster has no log")
    return Server(name, base + 1, cluster.nodes()), cluster


def redis_cluster(stack: ExitStack, program: str, cli: str) -> Server:
    """Three primaries and three replicas, with an append-only file that is synced every second."""
    options = f"{APPEND_ONLY} --cluster-enabled yes --cluster-port"
    nodes = [redis(stack, program, f"{options} {free_port()}") for _ in range(6)]
    addresses = [f"127.0.0.1:{node.port}" for node in nodes]
    create = [cli, "--cluster", "create", *addresses, "--cluster-replicas", "1", "--cluster-yes"]
    subprocess.run(create, check=True, capture_output=True, timeout=WAIT_SECONDS_MAX)

    def is_ready(node: Server) -> bool:
        is_linked = re.search("link_status:up|state=online", call(node.port, "INFO replication"))
        return bool(is_linked) and "cluster_state:ok" in call(node.port, "CLUSTER INFO")

    wait_until("a cluster", lambda: all(map(is_ready, nodes)))
    return Server(nodes[0].name, nodes[0].port, [node.pids[0] for node in nodes])
