"""The operations that clients.py measures. Each prepares its clients and checks their replies."""

import re
import select
import socket
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from compare_load import connect, encode
from compare_servers import OURS, Server, call, wait_until

# How often an operation on a single client is repeated.
REPEATS = 2000
# The same for a reader that leaves. With fewer, single rounds differ by a third.
LEAVES = 10_000
# How many clients are served in all by an operation that affects each of them.
DELIVERIES = 24_000
PIPELINE = 50
PONG = b"+PONG\r\n"


def receive(client: socket.socket, end: bytes, count: int = 1) -> None:
    """Reads until `end` has arrived so many times."""
    received = b""
    while received.count(end) < count:
        more = client.recv(1 << 16)
        if not more or more.startswith(b"-"):
            raise SystemExit(f"expected {end!r}, but received {(received + more)[:200]!r}")
        received += more


class Crowd:
    """Many connections to a server and one more that acts, with the CPU time measured so far."""

    def __init__(self, stack: ExitStack, server: Server, count: int) -> None:
        wait_until("the end of earlier clients", lambda: server_count(server, "connected_clients") == 1)
        call(server.port, "FLUSHALL")
        self.server, self.seconds, self.affected = server, 0.0, 0
        self.actor, *self.clients = [stack.enter_context(connect(server.port)) for _ in range(count + 1)]
        self.by_descriptor = {client.fileno(): client for client in self.clients}
        self.readable = stack.enter_context(select.epoll())
        for client in self.clients:
            # Closed sockets would otherwise use up the ports.
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.readable.register(client, select.EPOLLIN)
        self.prepare(lambda _: b"")

    def prepare(self, commands: Callable[[int], bytes], end: bytes = PONG) -> None:
        """Has each client execute the commands for its index, and then PING."""
        for index, client in enumerate(self.clients):
            client.sendall(commands(index) + encode("PING"))
        self.receive_all(end)

    def block(self, command: bytes) -> None:
        for client in self.clients:
            client.sendall(command)
        self.until_blocked(len(self.clients))

    def until_blocked(self, count: int) -> None:
        while server_count(self.server, "blocked_clients") != count:
            select.select([], [], [], 0.002)

    def receive_all(self, end: bytes) -> None:
        for client in self.clients:
            receive(client, end)

    def act(self, commands: bytes, end: bytes = b"\r\n", count: int = 1) -> None:
        self.actor.sendall(commands)
        receive(self.actor, end, count)

    def served(self, end: bytes) -> socket.socket:
        """The one client that has received a reply."""
        [(descriptor, _)] = self.readable.poll(10)
        receive(self.by_descriptor[descriptor], end)
        return self.by_descriptor[descriptor]

    def rounds(self, deliveries: int = DELIVERIES) -> range:
        return range(min(deliveries // len(self.clients), REPEATS // 4))

    @contextmanager
    def timed(self, affected: int) -> Iterator[None]:
        before = self.server.cpu_seconds()
        yield
        self.seconds += self.server.cpu_seconds() - before
        self.affected += affected


def server_count(server: Server, field: str) -> int:
    found = re.search(rf"{field}:(\d+)", call(server.port, "INFO clients"))
    return int(found[1]) if found else -1


def serve_one(crowd: Crowd, wait: bytes, write: bytes, repeats: int = REPEATS) -> None:
    """Each write serves one client, which then blocks again."""
    crowd.block(wait)
    with crowd.timed(repeats):
        for _ in range(repeats):
            crowd.act(write)
            crowd.served(b"job").sendall(wait)


def serve_all(crowd: Crowd, wait: bytes, write: bytes) -> None:
    """All clients block, and one write serves them."""
    for _ in crowd.rounds():
        with crowd.timed(len(crowd.clients)):
            for client in crowd.clients:
                client.sendall(wait)
            crowd.act(encode("PING"))
        crowd.until_blocked(len(crowd.clients))
        with crowd.timed(0):
            crowd.act(write)
            # A server that replies to the writer first would also pay for waking this process.
            time.sleep(len(crowd.clients) * 40e-6)
            crowd.receive_all(b"job")


def pipelined(crowd: Crowd, commands: bytes, end: bytes = b"+OK\r\n") -> None:
    with crowd.timed(REPEATS * PIPELINE // 4):
        for _ in range(REPEATS // 4):
            crowd.act(commands * PIPELINE, end, PIPELINE)


def fan_out(crowd: Crowd, write: bytes, end: bytes, before_each: Callable[[], None] = lambda: None) -> None:
    for _ in crowd.rounds():
        before_each()
        with crowd.timed(len(crowd.clients)):
            crowd.act(write)
            crowd.receive_all(end)


BRPOP = encode("BRPOP", "queue", "0")
XREAD = encode("XREAD", "BLOCK", "0", "STREAMS", "stream", "$")
XADD = encode("XADD", "stream", "MAXLEN", "100", "*", "field", "job")
TRACK = encode("HELLO", "3") + encode("CLIENT", "TRACKING", "ON")
GET, SET = encode("GET", "key"), encode("SET", "key", "value")


def consumer_group(crowd: Crowd) -> None:
    crowd.act(encode("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM"))
    words = "XREADGROUP GROUP group consumer BLOCK 0 NOACK STREAMS stream >"
    serve_one(crowd, encode(*words.split()), XADD, REPEATS // 20)


def reader_leaves(crowd: Crowd) -> None:
    """One of the readers of a stream is served by a second stream."""
    leaving = crowd.clients.pop()
    crowd.block(XREAD)
    with crowd.timed(LEAVES):
        for entry in range(LEAVES):
            leaving.sendall(encode("XREAD", "BLOCK", "0", "STREAMS", "stream", "own", "$", f"0-{entry}"))
            crowd.act(encode("PING"))
            crowd.act(encode("XADD", "own", f"0-{entry + 1}", "field", "job"), f"0-{entry + 1}\r\n".encode())
            receive(leaving, b"job")


def reader_is_unblocked(crowd: Crowd) -> None:
    crowd.act(XADD)
    leaving = crowd.clients.pop()
    leaving.sendall(encode("CLIENT", "ID"))
    unblock = encode("CLIENT", "UNBLOCK", leaving.recv(64)[1:-2])
    crowd.block(XREAD)
    with crowd.timed(LEAVES):
        for _ in range(LEAVES):
            leaving.sendall(XREAD)
            while not crowd.readable.poll(0):
                crowd.act(unblock)
                crowd.readable.poll(0.01)
            receive(leaving, b"*-1")


def reader_is_unblocked_without_audit(crowd: Crowd) -> None:
    """The peers have no audit log."""
    if not crowd.server.name.startswith(OURS):
        return reader_is_unblocked(crowd)
    crowd.act(encode("CONFIG", "SET", "guard.audit", "off"))
    reader_is_unblocked(crowd)
    crowd.act(encode("CONFIG", "SET", "guard.audit", "changes"))


def blocked_disconnect(crowd: Crowd) -> None:
    crowd.block(BRPOP)
    with crowd.timed(len(crowd.clients)):
        for client in crowd.clients:
            client.close()
        wait_until("the disconnects", lambda: server_count(crowd.server, "connected_clients") == 2)


def tracked_read(crowd: Crowd) -> None:
    crowd.act(SET)
    crowd.prepare(lambda _: TRACK + GET)
    crowd.act(TRACK + encode("PING"), PONG)
    pipelined(crowd, GET, b"value")


def invalidation(crowd: Crowd) -> None:
    crowd.prepare(lambda _: TRACK)
    fan_out(crowd, SET, b"key\r\n", lambda: crowd.prepare(lambda _: GET))


def track_prefixes(crowd: Crowd, first: str) -> None:
    prefixes = [word for name in (first, "a:", "b:", "c:", "d:") for word in ("PREFIX", name)]
    crowd.prepare(lambda _: encode("HELLO", "3") + encode("CLIENT", "TRACKING", "ON", "BCAST", *prefixes))


def broadcast_miss(crowd: Crowd) -> None:
    track_prefixes(crowd, "e:")
    pipelined(crowd, SET)


def broadcast_hit(crowd: Crowd) -> None:
    track_prefixes(crowd, "k")
    fan_out(crowd, SET, b"key\r\n")


def watch(crowd: Crowd) -> None:
    crowd.prepare(lambda _: encode("WATCH", "key"))
    with crowd.timed(REPEATS):
        for _ in range(REPEATS):
            crowd.act(encode("WATCH", "key"))
            crowd.act(encode("MULTI") + SET + encode("EXEC"), b"+OK\r\n", 2)


def publish_all(crowd: Crowd) -> None:
    crowd.prepare(lambda _: encode("SUBSCRIBE", "room"), b"pong")
    fan_out(crowd, encode("PUBLISH", "room", "x" * 100 + "end"), b"end")


def publish_one(crowd: Crowd, subscribe: str, end: str) -> None:
    crowd.prepare(lambda index: encode(subscribe, f"user:{index}:{end}"), b"pong")
    with crowd.timed(REPEATS):
        for index in range(REPEATS):
            crowd.act(encode("PUBLISH", f"user:{index % len(crowd.clients)}:news", "x" * 100 + "end"))
            crowd.served(b"end")


def info(crowd: Crowd) -> None:
    crowd.prepare(lambda index: encode("WATCH", f"key:{index}"))
    with crowd.timed(REPEATS // 4):
        for _ in range(REPEATS // 4):
            crowd.act(encode("INFO"), b"# Keyspace")


Case = Callable[[Crowd], None]
CASES: dict[str, Case] = {
    "BRPOP, and an LPUSH for one": lambda crowd: serve_one(crowd, BRPOP, encode("LPUSH", "queue", "job")),
    "BRPOP, and an LPUSH for all": lambda crowd: serve_all(
        crowd, BRPOP, encode("LPUSH", "queue", *["job"] * len(crowd.clients))
    ),
    "XREADGROUP, and an XADD for one": consumer_group,
    "XREAD, and an XADD for all": lambda crowd: serve_all(crowd, XREAD, XADD),
    "XREAD, and an XADD for one": reader_leaves,
    "XREAD, and CLIENT UNBLOCK": reader_is_unblocked,
    "XREAD, and CLIENT UNBLOCK without the audit log": reader_is_unblocked_without_audit,
    "disconnect while blocked": blocked_disconnect,
    "tracked GET, pipelined": tracked_read,
    "SET of a tracked key": invalidation,
    "SET without a BCAST prefix, pipelined": broadcast_miss,
    "SET with a BCAST prefix": broadcast_hit,
    "WATCH and EXEC on a key that all watch": watch,
    "PUBLISH to all": publish_all,
    "PUBLISH to one": lambda crowd: publish_one(crowd, "SUBSCRIBE", "news"),
    "PUBLISH to one pattern": lambda crowd: publish_one(crowd, "PSUBSCRIBE", "*"),
    "INFO": info,
}
