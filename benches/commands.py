#!/usr/bin/env python3
"""CPU per command and memory per collection, beside a Redis on the same machine.

    benches/commands.py target/release/crabcache [WORD ...]

Words choose the cases whose names contain them. Needs `redis-server`.
"""
import argparse
import contextlib
import hashlib
import random
import socket
import statistics

import compare_load
import compare_servers

CONNECTIONS, PIPELINE, KEYS, ROUNDS = 50, 16, 100_000, 3
TURN_PIPELINES = 1000
SCRIPT = "redis.call('GET', KEYS[1]) return redis.call('SET', KEYS[1], ARGV[1])"
SHA = hashlib.sha1(SCRIPT.encode()).hexdigest()
WAIT_SECONDS_MAX = 120


def name(number):
    """A key, member or value of 16 bytes."""
    return f"name:{number:011}"


def field(number):
    """A field's name of 8 bytes."""
    return f"f{number:07}"


def pick(count=KEYS):
    return random.randrange(count)


def small(command, element):
    """Fills each key with ten elements."""
    words = [word for i in range(10) for word in element(i)]
    return lambda key: (command, name(key), *words)


LISTS = small("RPUSH", lambda i: [name(i)])
HASHES = small("HSET", lambda i: [field(i), name(i)])
SETS = small("SADD", lambda i: [name(i)])
SORTED = small("ZADD", lambda i: [1_700_000_000 + i, name(i)])
MEMORY = {"lists": LISTS, "hashes": HASHES, "sets": SETS, "sorted sets": SORTED,
          "sets of integers": small("SADD", lambda i: [100_000_000 + i]),
          "sorted sets, scores below 10": small("ZADD", lambda i: [i, name(i)])}

# What is sent for each number below KEYS beforehand, and what is measured.
CASES = {
    "GET": (lambda i: ("SET", name(i), name(i)), lambda: [("GET", name(pick()))]),
    "SET": (None, lambda: [("SET", name(pick()), name(0))]),
    "small LPUSH": (LISTS, lambda: [("LPUSH", name(pick()), name(0))]),
    "small LPOP": (LISTS, lambda: [("LPOP", name(pick()))]),
    "small HSET": (HASHES, lambda: [("HSET", name(pick()), field(pick(20)), name(pick()))]),
    "small HGET": (HASHES, lambda: [("HGET", name(pick()), field(pick(10)))]),
    "small SADD": (SETS, lambda: [("SADD", name(pick()), name(pick(20)))]),
    "small ZADD": (SORTED, lambda: [("ZADD", name(pick()), pick(), name(pick(20)))]),
    "small ZRANGE": (SORTED, lambda: [("ZRANGE", name(pick()), 0, 9)]),
    "large LPUSH": (None, lambda: [("LPUSH", "k", name(0))]),
    "large LPOP": (lambda i: ("RPUSH", "k", *[name(i)] * 4), lambda: [("LPOP", "k")]),
    "large HSET": (None, lambda: [("HSET", "k", field(pick()), name(pick()))]),
    "large HGET": (lambda i: ("HSET", "k", field(i), name(i)),
                   lambda: [("HGET", "k", field(pick()))]),
    "large SADD": (None, lambda: [("SADD", "k", name(pick()))]),
    "large ZADD": (None, lambda: [("ZADD", "k", pick(), name(pick()))]),
    "large ZRANGE": (lambda i: ("ZADD", "k", pick(), name(i)),
                     lambda: [("ZRANGE", "k", start := pick(), start + 9)]),
    "XADD": (None, lambda: [("XADD", "k", "*", field(0), name(pick()))]),
    "SETBIT of 1 MB": (None, lambda: [("SETBIT", "k", pick(8_000_000), 1)]),
    "PFADD dense": (None, lambda: [("PFADD", "k", name(pick(10**9)))]),
    "PFADD sparse": (None, lambda: [("PFADD", name(pick(2000)), name(pick(10**9)))]),
    "EVALSHA": (None, lambda: [("EVALSHA", SHA, 1, name(pick()), name(0))]),
    "EVAL": (None, lambda: [("EVAL", SCRIPT, 1, name(pick()), name(0))]),
    "MULTI": (None, lambda: [("MULTI",), *[("SET", name(pick()), name(0)) for _ in range(3)],
                             ("EXEC",)]),
}


def encode(commands):
    return b"".join(compare_load.encode(*map(str, words)) for words in commands)


def filling(fill, keys):
    """Pipelines that fill so many keys."""
    return [encode(map(fill, range(at, at + 50))) for at in range(0, keys, 50)] if fill else []


class Server:
    """A server with its connections."""

    def __init__(self, stack, process):
        self.process, address = process, ("127.0.0.1", process.port)
        self.connections = [stack.enter_context(socket.create_connection(address, WAIT_SECONDS_MAX))
                            for _ in range(CONNECTIONS)]

    def send(self, pipelines):
        """Sends pipelines, one on each connection at a time, and waits for all replies."""
        for at in range(0, len(pipelines), CONNECTIONS):
            turn = list(zip(self.connections, pipelines[at:at + CONNECTIONS]))
            for connection, pipeline in turn:
                connection.sendall(pipeline)
            for connection, _ in turn:
                self.receive(connection)
        for connection in self.connections:
            connection.sendall(encode([("PING",)]))
            replies = b""
            while not replies.endswith(b"+PONG\r\n"):
                replies += self.receive(connection)

    @staticmethod
    def receive(connection):
        replies = connection.recv(65536)
        if not replies or replies.startswith(b"-") or b"\n-" in replies:
            raise SystemExit(f"the server failed: {replies[:200]}")
        return replies


@contextlib.contextmanager
def started(program):
    """A new CrabCache, or without a program a new Redis."""
    with contextlib.ExitStack() as stack:
        if program:
            yield Server(stack, compare_servers.crabcache(stack, program, "server.workers=1"))
        else:
            yield Server(stack, compare_servers.redis(stack, "redis-server"))


def cpu(program, fill, make, count):
    """Median microseconds per operation of both servers."""
    before = filling(fill, KEYS)
    pipelines = [encode(words for _ in range(PIPELINE) for words in make())
                 for _ in range(count // PIPELINE)]
    with started(program) as ours, started(None) as redis:
        micros = {ours: [], redis: []}
        for _ in range(ROUNDS):
            for server in micros:
                server.send([encode([("FLUSHALL",), ("SCRIPT", "LOAD", SCRIPT)])])
                server.send(before)
            began = {server: server.process.cpu_seconds() for server in micros}
            # Short turns, so that both have the same share of what disturbs the machine.
            for at in range(0, len(pipelines), TURN_PIPELINES):
                for server in micros:
                    server.send(pipelines[at:at + TURN_PIPELINES])
            for server in micros:
                micros[server].append((server.process.cpu_seconds() - began[server]) / count * 1e6)
        return map(statistics.median, micros.values())


def memory(program, fill, keys=1_000_000):
    """Resident bytes per key of both servers."""
    pipelines = filling(fill, keys)
    for one in [program, None]:
        with started(one) as server:
            before = server.process.resident_bytes()
            server.send(pipelines)
            yield (server.process.resident_bytes() - before) / keys


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("program")
    parser.add_argument("words", nargs="*")
    parser.add_argument("--count", type=int, default=200_000, help="operations of a round")
    options = parser.parse_intermixed_args()
    random.seed(1)

    def report(title, unit, measure, *arguments):
        if not options.words or any(word in title for word in options.words):
            ours, redis = measure(options.program, *arguments)
            print(f"{title:40}{ours:10.2f}{redis:10.2f} {unit:3}{ours / redis:7.2f}", flush=True)

    print(f"{'':40}{'CrabCache':>10}{'Redis':>10}{'ratio':>11}")
    for title, (fill, make) in CASES.items():
        report(title, "µs", cpu, fill, make, options.count)
    for title, fill in MEMORY.items():
        report(f"memory of {title}", "B", memory, fill)


if __name__ == "__main__":
    main()
