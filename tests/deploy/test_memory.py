"""Full nodes in small containers, with the default memory limit, survive demanding clients.

By default the smallest container runs once, with huge pages. CRABCACHE_MEMORY_ROUNDS=N runs each
size N times with huge pages, and N times without. The binary must be dynamically linked.
"""

import itertools
import os
import re
import resource
import signal
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support import (
    PATIENCE,
    TIME_LIMIT,
    Case,
    Cluster,
    attempt,
    free_port,
    image,
    is_listening,
    report,
    require,
    run,
    until,
)

ROUNDS = int(os.environ.get("CRABCACHE_MEMORY_ROUNDS", "0"))
# The MiB of a container, and whether it has huge pages.
VARIANTS = list(itertools.product((128, 256), (True, False))) * ROUNDS or [(128, True)]
# The limit of clients in each container, which the test nearly uses up.
CLIENTS_MAX = {128: 6553, 256: 10_000}
# With these errors a node declines a command for which it has no memory now.
OVERLOADED = (b"-OOM", b"-TRYAGAIN")
# A forwarded read gets this after ten seconds, and clients repeat it.
TIMED_OUT = b"-CLUSTERDOWN The node that owns the slot is not responding: timed out"

Command = tuple[object, ...]


class Client:
    """A connection that returns the first line of each reply, and discards the rest."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.replies = self.socket.makefile("rb")
        self.last_string = b""

    def close(self) -> None:
        self.replies.close()
        self.socket.close()

    def send(self, *commands: Command) -> None:
        parts = []
        for command in commands:
            parts.append(b"*%d\r\n" % len(command))
            for word in command:
                data = word if isinstance(word, bytes) else str(word).encode()
                parts += [b"$%d\r\n" % len(data), data, b"\r\n"]
        self.socket.sendall(b"".join(parts))

    def receive(self) -> bytes:
        line = self.replies.readline().rstrip()
        if not line:
            raise ConnectionError("the node has closed the connection")
        if line.startswith(b"$") and line != b"$-1":
            self.last_string = self.replies.read(int(line[1:]) + 2)
        for _ in range(int(line[1:]) if line.startswith(b"*") else 0):
            self.receive()
        return line

    def call(self, *command: object) -> bytes:
        self.send(command)
        return self.receive()

    def evicted_keys(self) -> int:
        self.call("INFO", "stats")
        return int(re.findall(rb"evicted_keys:(\d+)", self.last_string)[0])


def series(count: int) -> Command:
    samples = ",".join(str(n % 100) for n in range(count))
    return ("JSON.SET", "k", "$", f'{{"samples":[{samples}]}}')


def members(count: int) -> str:
    return "{" + ",".join(f'"m{n}":0' for n in range(count)) + "}"


def demanding_commands() -> Iterator[tuple[Command | None, Command]]:
    """Commands that need much memory, each after the one that creates its key."""
    yield series(900_000), ("JSON.GET", "k", "$.samples[*]")
    yield series(900_000), ("JSON.NUMINCRBY", "k", "$.samples[*]", 1)
    yield series(1_100_000), ("JSON.GET", "k", "$..*")
    repeating = "$" + ("[" + "0," * 98 + "0]") * 4
    yield ("JSON.SET", "k", "$", "[[[[[0]]]]]"), ("JSON.GET", "k", repeating)
    yield series(70_000), ("JSON.SET", "k", "$.samples[*]", '"' + "x" * 1000 + '"')
    yield None, ("JSON.SET", "k", "$", members(830_000))
    yield None, ("JSON.SET", "k", "$", members(1_660_000))
    yield ("JSON.SET", "k", "$", "{}"), ("JSON.MERGE", "k", "$", members(2_000_000))
    yield None, ("JSON.SET", "k", "$", "{" + '"a":0,' * 5_000_000 + '"a":0}')
    yield None, ("SET", "k", b"x" * 27_000_000)
    yield None, ("BF.RESERVE", "k", 0.01, 20_000_000)
    yield None, ("BF.RESERVE", "k", 0.01, 48_000_000)
    yield ("BF.RESERVE", "k", 0.01, 1300, "EXPANSION", 32768), ("BF.MADD", "k", *range(1400))


class FullNodes(Case):
    def setUp(self) -> None:
        super().setUp()
        require("cc")
        self.image, self.library = image(), self.dir / "huge_pages.so"
        run("cc", "-shared", "-fPIC", "-o", self.library, Path(__file__).with_name("huge_pages.c"))
        most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
        self.numbers, self.home = itertools.count(), self.dir
        self.step = "the start"
        self.ports: list[int] = []
        self.containers: list[str] = []
        self.options: list[object] = []

    def spawn(self, name: str, *words: object) -> Any:
        """Runs the binary in a container instead."""
        container = f"crabcache-memory-{os.getpid()}-{next(self.numbers)}"
        self.containers.append(container)
        self.addCleanup(attempt, "docker", "rm", "--force", "--volumes", container)
        return super().spawn(
            name, "docker", "run", "--name", container, "--network=host", "--no-healthcheck",
            f"--user={os.getuid()}", f"--volume={self.home}:{self.home}",
            "--env=CRABCACHE_DATA__DIR=", *self.options, self.image, *words[1:])

    def start_node(self) -> list[int]:
        port = free_port()
        self.spawn("node", "", f"--set=server.port={port}", f"--set=http.port={free_port()}",
                   "--set=server.workers=2")
        until("the node", lambda: is_listening(port))
        return [port]

    def start_cluster(self) -> list[int]:
        cluster = Cluster(self, "memory.max_memory=auto", "server.workers=2")
        return [cluster.ports[node]["server.forward_port"] for node in (1, 2, 3)]

    def connect(self, stack: ExitStack, node: int) -> Client:
        client = Client(self.ports[node % len(self.ports)])
        stack.callback(client.close)
        return client

    def fill(self) -> None:
        with ExitStack() as stack:
            nodes = [self.connect(stack, node) for node in range(len(self.ports))]
            before = sum(node.evicted_keys() for node in nodes)

            def write_some() -> bool:
                nodes[0].send(*(("SET", next(self.numbers), b"x" * 10_000) for _ in range(100)))
                for _ in range(100):
                    nodes[0].receive()
                return sum(node.evicted_keys() for node in nodes) > before + 100

            until("a full node", write_some, step=0)

    def send_demanding_commands(self) -> None:
        for number, (creation, command) in enumerate(demanding_commands()):
            with ExitStack() as stack:
                client = self.connect(stack, number)
                if creation:
                    self.assertEqual(client.call(*creation), b"+OK")
                self.fill()
                self.step = str([str(word)[:20] for word in command[:4]])
                client.call(*command)
                until("the deletion", lambda it=client: it.call("DEL", "k").startswith(b":"))

    def exchange_large_values(self) -> None:
        def exchange(number: int) -> list[bytes]:
            with ExitStack() as stack:
                client = self.connect(stack, number)
                keys = [f"large:{number}:{n % 4}" for n in range(12)]
                return [client.call(*command) for key in keys
                        for command in (("SET", key, b"x" * 5_000_000), ("GET", key))]

        self.fill()
        self.step = "eight clients with values of 5 MB"
        with ThreadPoolExecutor(8) as clients:
            replies = {reply for some in clients.map(exchange, range(8)) for reply in some}
        served = {reply for reply in replies if not reply.startswith(OVERLOADED)}
        self.assertEqual(served - {b"$-1"}, {b"+OK", b"$5000000"})

    def request_long_replies(self, clients_max: int) -> None:
        with ExitStack() as stack:
            keys, first = [f"hash:{n}" for n in range(6)], self.connect(stack, 0)
            first.call("INFO", "clients")
            self.assertIn(b"maxclients:%d\r\n" % clients_max, first.last_string)
            for key in keys:
                fields = (word for n in range(10) for word in (n, b"x" * 10_000))
                until("a hash", lambda it=("HSET", key, *fields): first.call(*it).startswith(b":"))
            self.fill()
            self.step = f"nearly {clients_max} connections with replies of 100 kB"
            clients = [self.connect(stack, 0) for _ in range(clients_max - 50)]
            for client, key in zip(clients, itertools.cycle(keys)):
                client.send(("HGETALL", key))
            # A busy machine can need longer than the timeout for all replies together.
            first_replies = [client.receive() for client in clients]
            replies = {
                client.call("HGETALL", key) if reply == TIMED_OUT else reply
                for client, key, reply in zip(clients, itertools.cycle(keys), first_replies)}
            self.assertEqual({it for it in replies if not it.startswith(OVERLOADED)}, {b"*20"})

    def has_opted_out_of_huge_pages(self) -> bool:
        """Whether the large mappings of the first node have, which include the heap."""
        pid = run("docker", "inspect", "--format={{.State.Pid}}", self.containers[0]).strip()
        text = Path(f"/proc/{pid}/smaps").read_text()
        mappings = re.findall(r"^Size: +(\d+).*?^VmFlags:(.*?)$", text, re.MULTILINE | re.DOTALL)
        return {"nh" in flags.split() for kib, flags in mappings if int(kib) >= 1 << 20} == {True}

    def assert_running(self) -> None:
        template = "--format={{.State.Status}}:{{.State.ExitCode}}"
        states = run("docker", "inspect", template, *self.containers)
        self.assertEqual(set(states.split()), {"running:0"}, self.step)

    def check(self, start: Callable[[], list[int]]) -> None:
        for mebibytes, has_huge_pages in VARIANTS:
            signal.setitimer(signal.ITIMER_REAL, TIME_LIMIT, 20)
            began, self.dir = time.monotonic(), self.home / str(next(self.numbers))
            self.dir.mkdir()
            self.options = [f"--memory={mebibytes}m", f"--memory-swap={mebibytes}m"]
            self.options += [f"--env=LD_PRELOAD={self.library}"] * has_huge_pages
            with self.subTest(mebibytes=mebibytes, has_huge_pages=has_huge_pages):
                self.ports = start()
                self.assertTrue(self.has_opted_out_of_huge_pages())
                try:
                    self.exchange_large_values()
                    self.request_long_replies(CLIENTS_MAX[mebibytes])
                    self.send_demanding_commands()
                finally:
                    self.assert_running()
            run("docker", "rm", "--force", "--volumes", *self.containers)
            self.containers.clear()
            report(f"{mebibytes} MiB", began)

    def test_a_node_survives(self) -> None:
        self.check(self.start_node)

    def test_a_cluster_survives(self) -> None:
        self.check(self.start_cluster)
