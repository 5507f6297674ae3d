"""A closed-loop client, which sends chosen keys to each port and checks every reply."""

import select
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import chain, cycle, islice

VALUE = "v" * 128
REPLY_SECONDS_MAX = 15
FILL_BATCH = 500

# The keys to use at each port.
Plan = dict[int, list[str]]


def encode(*words: str | bytes) -> bytes:
    """A command in RESP."""
    parts = (word.encode() if isinstance(word, str) else word for word in words)
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in parts)


@dataclass(frozen=True)
class Operation:
    request: Callable[[str], bytes]
    reply: bytes
    # Further round trips with the same key, which count as part of the request.
    then: tuple["Operation", ...] = ()


GET = Operation(lambda key: encode("GET", key), f"${len(VALUE)}\r\n{VALUE}\r\n".encode())
SET = Operation(lambda key: encode("SET", key, VALUE), b"+OK\r\n")
SET_AND_WAIT = Operation(lambda key: SET.request(key) + encode("WAIT", "2", "0"), b"+OK\r\n:2\r\n")


def connect(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port), REPLY_SECONDS_MAX)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def fill(port: int, keys: list[str]) -> list[str]:
    """Writes the keys, and returns those that the server accepted. A cluster port redirects the others."""
    accepted = []
    with connect(port) as connection, connection.makefile("rb") as replies:
        for start in range(0, len(keys), FILL_BATCH):
            batch = keys[start : start + FILL_BATCH]
            connection.sendall(b"".join(map(SET.request, batch)))
            accepted += [key for key in batch if replies.readline() == SET.reply]
    return accepted


def pipelines(operation: Operation, keys: list[str], depth: int) -> list[bytes]:
    """Pipelines of exactly `depth` requests, which together use every key."""
    requests = cycle(map(operation.request, keys))
    return [b"".join(islice(requests, depth)) for _ in range(0, len(keys), depth)]


@dataclass(slots=True)
class Client:
    connection: socket.socket
    requests: Iterator[bytes]
    sent: float = 0.0
    received: bytes = b""
    # The round trip of the operation that it waits for.
    step: int = 0


class Load:
    """Open connections, spread evenly over the ports of a plan. They close with the stack."""

    def __init__(self, stack: ExitStack, plan: Plan, operation: Operation, connections: int, pipeline: int) -> None:
        self.pipeline, steps = pipeline, (operation, *operation.then)
        self.replies, self.poll = [step.reply * pipeline for step in steps], stack.enter_context(select.epoll())
        self.clients: dict[int, Client] = {}

        def requests(keys: list[str]) -> Iterator[bytes]:
            return cycle(chain(*zip(*(pipelines(step, keys, pipeline) for step in steps), strict=True)))

        shared = {port: requests(keys) for port, keys in plan.items()}
        for index, port in enumerate(islice(cycle(plan), connections)):
            connection = stack.enter_context(connect(port))
            connection.setblocking(False)
            self.poll.register(connection, select.EPOLLIN)
            # No other connection may change a key between the round trips of an operation.
            own = requests(plan[port][index::connections]) if operation.then else shared[port]
            self.clients[connection.fileno()] = Client(connection, own)

    def run(self, seconds: float) -> list[float]:
        """Returns the latency of each pipeline, in seconds."""
        clock, latencies = time.perf_counter, []
        end, waiting, last_step = clock() + seconds, len(self.clients), len(self.replies) - 1
        for client in self.clients.values():
            client.sent = clock()
            client.connection.sendall(next(client.requests))
        while waiting:
            events = self.poll.poll(REPLY_SECONDS_MAX, waiting)
            if not events:
                raise SystemExit(f"no reply for {REPLY_SECONDS_MAX} s")
            for descriptor, _ in events:
                client = self.clients[descriptor]
                reply = self.replies[client.step]
                part = client.connection.recv(len(reply) + 256)
                client.received += part
                if client.received != reply:
                    if part and reply.startswith(client.received):
                        continue
                    what = f"replied {client.received!r}" if part else "closed a connection"
                    raise SystemExit(f"the server at port {client.connection.getpeername()[1]} {what}")
                if client.step < last_step:
                    client.step, client.received = client.step + 1, b""
                    client.connection.sendall(next(client.requests))
                    continue
                now = clock()
                latencies.append(now - client.sent)
                client.sent, client.received, client.step = now, b"", 0
                if now < end:
                    client.connection.sendall(next(client.requests))
                else:
                    waiting -= 1
        return latencies
