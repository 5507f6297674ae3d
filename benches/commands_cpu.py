"""The part `cpu` of commands.py: CPU time per request.

All servers get the same pre-encoded requests, in alternating rounds. CPU time is that of all threads, from one
sample of a server to its next, less its idle rate, so deferred work counts. Before a case is timed, its replies
are parsed and compared between the servers.
"""

import argparse
import re
import ssl
import statistics
import time
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from itertools import pairwise
from pathlib import Path

from commands_cases import cpu_cases
from commands_client import PING, Client, Reply, encode, encode_all
from commands_report import Report, figure, row
from commands_servers import Server, load, rates, settle, start
from commands_workload import PIPELINE, Agreement, Case

BATCHES_PER_SAMPLE_MAX = 4000
CONSUME = encode_all(
    "XADD k:0 MAXLEN ~ 1000 ########-0 job @100; XREADGROUP GROUP g c COUNT 1 STREAMS k:0 >; XACK k:0 g ########-0"
)


@dataclass
class Driver:
    """Sends the batches of a case to one server."""

    case: Case
    server: Server
    batches: list[bytes]
    tls: ssl.SSLContext
    listeners: list[Client] = field(default_factory=list)
    position: int = 0
    next_id: int = 10**7
    again: bytes = b""

    def open(self, stack: ExitStack) -> None:
        for _ in range(self.case.listeners):
            self.listeners.append(Client(self.server.port))
            stack.callback(self.listeners[-1].close)
            self.listeners[-1].skip(encode_all(self.case.listen) + encode(["PING", "end"]), b"end\r\n")
        self.again = encode_all(self.case.again)

    def step(self, parses: bool = False) -> list[Reply]:
        case, client = self.case, self.server.client
        batch = self.batches[self.position % len(self.batches)]
        self.position += 1
        if case.request == "$consume":
            batch = self.consume()
        if case.connects:
            client = Client(self.server.tls_port, self.tls) if case.connects == "tls" else Client(self.server.port)
        if case.blocks:
            for listener in self.listeners:
                listener.socket.sendall(self.again)
            self.wait_until_blocked()
        replies = []
        if parses:
            replies = client.parse(batch)
        elif case.pause:
            client.skip(batch.removesuffix(PING), b"v\r\n")
            time.sleep(case.pause)
        else:
            client.skip(batch)
        for listener in self.listeners:
            if case.blocks:
                listener.read()
            elif "SUBSCRIBE" not in case.listen:
                listener.skip(self.again + PING)
            elif self.position % 8 == 0:
                listener.skip(PING, b"pong\r\n$0\r\n\r\n")
        if case.connects:
            client.close()
        return replies

    def consume(self) -> bytes:
        """The IDs of a stream must grow, so these requests cannot be encoded ahead."""
        self.next_id += PIPELINE
        ids = range(self.next_id, self.next_id + PIPELINE)
        return b"".join(CONSUME.replace(b"########", b"%d" % it) for it in ids) + PING

    def wait_until_blocked(self) -> None:
        """On loopback the requests have arrived, and two round trips let the server read them all."""
        for _ in range(2):
            self.server.client.skip(PING)


def comparable(replies: list[Reply], agreement: Agreement) -> object:
    if agreement == "unordered":
        return [sorted(map(repr, it)) if isinstance(it, list) else it for it in replies]
    if agreement == "length":
        return [len(it) if isinstance(it, list) else type(it) for it in replies]
    return replies if agreement == "exact" else len(replies)


def prepare(servers: list[Server], case: Case) -> None:
    for server in servers:
        server.client.call("FLUSHALL", "SYNC")
    load(servers, case.data.commands())
    if case.before:
        load(servers, (encode_all(case.before.format(k=f"k:{i}")) for i in range(case.data.keys)))


def measure(servers: list[Server], case: Case, tls: ssl.SSLContext, rounds: int, seconds: float) -> list[list[float]]:
    """Returns µs per request, for each server and round."""
    errors, batches = [server.errors() for server in servers], case.batches()
    drivers = [Driver(case, server, batches, tls) for server in servers]
    with ExitStack() as stack:
        for driver in drivers:
            driver.open(stack)
        replies = [comparable(driver.step(True) + driver.step(True), case.agreement) for driver in drivers]
        if replies[0] not in replies[1:]:
            raise RuntimeError("replies differ: " + " / ".join(repr(it)[:200] for it in replies))
        settle(servers)
        costs = []
        for driver in drivers:
            before = driver.server.cpu()
            for _ in range(4):
                driver.step()
            costs.append((driver.server.cpu() - before) / 4)
        count = max(1, min(BATCHES_PER_SAMPLE_MAX, round(seconds / max(statistics.mean(costs), 1e-6))))
        marks: list[list[float]] = [[] for _ in servers]

        def mark(index: int) -> None:
            marks[index].append(servers[index].cpu() - servers[index].idle_rate * time.monotonic())

        for turn in range(rounds):
            for index in sorted(range(len(servers)), reverse=turn % 2 == 1):
                mark(index)
                for _ in range(count):
                    drivers[index].step()
        settle(servers)
        for index in range(len(servers)):
            mark(index)
    if errors != [server.errors() for server in servers]:
        raise RuntimeError("a server replied with errors")
    return [[(b - a) * 1e6 / count / case.pipeline for a, b in pairwise(it)] for it in marks]


def run(options: argparse.Namespace, certificates: Path, report: Report) -> None:
    tls = ssl.create_default_context(cafile=certificates / "cert")
    # Otherwise the system's defaults decide, and the servers may choose curves of very different cost.
    tls.set_ecdh_curve("prime256v1")
    with ExitStack() as stack:
        servers = [start(stack, program, certificates) for program in options.programs]
        time.sleep(1)
        for server, rate in zip(servers, rates(servers, 3), strict=True):
            server.idle_rate = rate
        report.begin("cpu", "µs of CPU per request", [server.name for server in servers], "range")
        row("(idle, per ms)", (figure(server.idle_rate * 1000) for server in servers))
        loaded = None
        for case in (it for it in cpu_cases(options.scale) if re.search(options.only, it.name)):
            try:
                if loaded != (case.data, case.before) or case.data.kind == "none":
                    prepare(servers, case)
                # These change which elements there are.
                loaded = None if re.search("LPUSH|POP|XADD", case.request) else (case.data, case.before)
                samples = measure(servers, case, tls, options.rounds, options.seconds)
            except RuntimeError as error:
                report.fail(case.name, error)
                loaded = None
                servers = [replace(it, client=Client(it.port)) for it in servers]
                continue
            report.add_rounds(case.name, samples)
