"""Compares the CPU time and memory of JSON documents and search between servers.

    python3 benches/documents.py target/release/crabcache redis-server,rejson.so,redisearch.so

Each server is a program, followed by the modules that it loads. Ratios are relative to the last one.
The parts named `delay` run only on CrabCache.
"""

import argparse
import json
import random
import select
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing
from functools import cache, partial
from itertools import pairwise
from pathlib import Path

import compare_servers
from commands_client import PING, PONG, SCRATCH, TIMEOUT, Client
from commands_servers import Server, load, settle
from compare_load import encode
from demo_cluster import demo
from one_core import take_precedence, use_one_core, worker_clock

DIMENSIONS = 384
WORDS = [f"word{number}" for number in range(2000)]
# As in natural text, a word's frequency is inversely proportional to its rank.
CORPUS = [word for rank, word in enumerate(WORDS, 1) for _ in range(len(WORDS) // rank)]
FIELDS = {"id": "TAG", "city": "TAG", "plan": "TAG", "age": "NUMERIC SORTABLE", "visits": "NUMERIC", "about": "TEXT"}
PIPELINE = 16
PATHS_MIN = 20_000
SENTENCES = [" ".join(random.Random(number).choices(CORPUS, k=33)) for number in range(1000)]
LARGE_QUERIES = {
    "all documents": "FT.SEARCH index * SORTBY age LIMIT 0 1000000",
    "the best ten of all": "FT.SEARCH index word0|word1|word2",
    "a group for each": "FT.AGGREGATE index * GROUPBY 1 @id REDUCE COUNT 0",
    "COUNT_DISTINCT": "FT.AGGREGATE index * GROUPBY 0 REDUCE COUNT_DISTINCT 1 @id",
    "an error after loading all": "FT.AGGREGATE index * LOAD * APPLY @about+1 AS sum",
    "300 words": f"FT.SEARCH index {'|'.join(WORDS[:300])}",
    "400 infixes in a document of 90,000 words": f"FT.SEARCH long {'|'.join(f'*{n}x*' for n in range(100, 500))}",
}

Figures = Iterator[tuple[str, float]]


def record(number: int) -> dict[str, object]:
    rng = random.Random(number)
    return {
        "id": f"u{number}",
        "city": f"city{rng.randrange(20)}",
        "plan": rng.choice(["free", "team", "business"]),
        "age": rng.randrange(18, 80),
        "about": " ".join(rng.choices(CORPUS, k=12)),
        "email": f"user{number}@example.com",
        "address": {"street": f"{number} Harbour Road", "zip": "12345"},
        "active": True,
        "visits": number,
    }


def checkpoint(messages: int, number: int) -> dict[str, object]:
    # All texts differ, since Redis stores equal strings only once.
    texts = (f"{number}.{at} {SENTENCES[(number + at) % len(SENTENCES)]}" for at in range(messages))
    return {"messages": [{"id": at, "role": "user", "content": it} for at, it in enumerate(texts)], "visits": number}


def vector(number: int) -> list[float]:
    rng = random.Random(number)
    return [rng.uniform(-0.1, 0.1) for _ in range(DIMENSIONS)]


def embedding(number: int) -> dict[str, object]:
    return {"embedding": vector(number), "visits": number}


@cache
def blobs(count: int) -> list[bytes]:
    """Vectors that overlap in one random sequence. Shifted ones are as far apart as independent ones."""
    rng, length = random.Random(0), count + DIMENSIONS
    sequence = struct.pack(f"<{length}f", *(rng.uniform(-0.1, 0.1) for _ in range(length)))
    return [sequence[4 * at : 4 * (at + DIMENSIONS)] for at in range(count)]


@cache
def text(make: Callable[[int], object], number: int) -> bytes:
    return json.dumps(make(number), separators=(",", ":")).encode()


@cache
def json_sets(prefix: str, make: Callable[[int], object], count: int) -> list[bytes]:
    # Printing floats is slow, and no server gains from repeated ones.
    distinct = 500 if make is embedding else count
    return [encode("JSON.SET", f"{prefix}:{n}", "$", text(make, n % distinct)) for n in range(count)]


def create_index() -> bytes:
    schema = " ".join(f"$.{name} AS {name} {kind}" for name, kind in FIELDS.items())
    return encode(*f"FT.CREATE index ON JSON PREFIX 1 doc: SCHEMA {schema}".split())


def is_ours(description: str) -> bool:
    return compare_servers.name_of(description.split(",")[0]).lower().startswith("crabcache")


def start(stack: ExitStack, description: str) -> Server:
    program, *modules = description.split(",")
    if is_ours(program):
        process = compare_servers.crabcache(stack, program, "memory.max_memory=4GiB")
    else:
        options = " ".join(f"--loadmodule {Path(module).absolute()}" for module in modules)
        process = compare_servers.redis(stack, program, options)
    client = Client(process.port)
    stack.callback(client.close)
    server = Server(process.name, process.pids[0], process.port, 0, client)
    settle([server])
    return server


def measure(server: Server, commands: Iterable[bytes]) -> float:
    """Microseconds of the server's CPU time per command."""
    pending, errors = list(commands), server.errors()
    before = server.cpu()
    for at in range(0, len(pending), PIPELINE):
        server.client.skip(b"".join(pending[at : at + PIPELINE]) + PING)
    seconds = server.cpu() - before
    if server.errors() != errors:
        raise SystemExit(f"{server.name} refused a command like {pending[0][:100]!r}")
    return seconds * 1e6 / len(pending)


def fill(server: Server, commands: list[bytes]) -> tuple[float, float]:
    """Microseconds and resident bytes per command."""
    before = server.resident()
    microseconds = measure(server, commands)
    settle([server])
    return microseconds, (server.resident() - before) / len(commands)


def search(server: Server, queries: list[str], *options: str | bytes) -> float:
    commands = [encode("FT.SEARCH", "index", query, *options, "DIALECT", "2") for query in queries]
    replies = server.client.parse(b"".join(commands[:PIPELINE]) + PING)
    if all(reply == [0] for reply in replies):
        raise SystemExit(f"{server.name} finds nothing for {queries[0]}")
    return measure(server, commands)


def documents(make: Callable[[int], object], count: int, server: Server) -> Figures:
    microseconds, memory = fill(server, json_sets("doc", make, count))
    yield "memory, bytes", memory
    yield "JSON.SET, µs", microseconds
    yield "JSON.GET, µs", measure(server, (encode("JSON.GET", f"doc:{n}") for n in range(count)))
    first = (encode("JSON.GET", f"doc:{n}", "$.visits") for n in range(count))
    yield "the first JSON.GET $.visits, µs", measure(server, first)
    for command, *words in (["JSON.GET", "$.visits"], ["JSON.NUMINCRBY", "$.visits", "1"]):
        commands = (encode(command, f"doc:{n % count}", *words) for n in range(max(count, PATHS_MIN)))
        yield f"{' '.join([command, *words])}, µs", measure(server, commands)


def records(count: int, server: Server) -> Figures:
    load([server], [create_index()])
    # The first keys also pay for memory that a server prepares once, which would flatter the index.
    fill(server, json_sets("old", record, count))
    _, unindexed = fill(server, json_sets("raw", record, count))
    microseconds, memory = fill(server, json_sets("doc", record, count))
    yield "indexed JSON.SET, µs", microseconds
    yield "index per document, bytes", memory - unindexed
    many = random.Random(0).choices(range(count), k=5000)
    few = many[:400]
    yield "one unique tag, µs", search(server, [f"@id:{{u{n}}}" for n in many])
    queries = [f"@city:{{city{n % 20}}} @age:[30 50]" for n in few]
    yield "tag, range and SORTBY, µs", search(server, queries, "SORTBY", "age")
    yield "two words, µs", search(server, [f"{WORDS[5 + n % 7]} {WORDS[12 + n % 11]}" for n in few])
    yield "a common word and a rare one, µs", search(server, [f"{WORDS[0]} {WORDS[-1 - n % 500]}" for n in few])
    for name, reducer in (("COUNT", "COUNT 0"), ("AVG", "AVG 1 @age")):
        groups = encode(*f"FT.AGGREGATE index * GROUPBY 1 @city REDUCE {reducer} TIMEOUT 9000".split())
        yield f"GROUPBY with {name}, µs", measure(server, [groups] * 4)
    yield "a narrow range, µs", search(server, [f"@visits:[{n} {n + 9}]" for n in many])


def vectors(count: int, server: Server) -> Figures:
    schema = f"v VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE"
    load([server], [encode(*f"FT.CREATE index SCHEMA {schema}".split())])
    probe, *stored = blobs(count + 1)
    microseconds, memory = fill(server, [encode("HSET", f"doc:{n}", "v", it) for n, it in enumerate(stored)])
    yield "indexed HSET, µs", microseconds
    yield "hash with its index, bytes", memory
    options = ("SORTBY", "d", "RETURN", "1", "d", "PARAMS", "2", "v", probe)
    yield "KNN 10, µs", search(server, ["*=>[KNN 10 @v $v AS d]"] * 100, *options)


def longest_delay(client: Client, query: str, port: int) -> float:
    """The most CPU time, in ms, that the worker at `port` uses between two replies to another client."""
    with closing(Client(port)) as probe:
        clock = worker_clock(probe.number("server", "process_id"))
        times: list[int] = []
        head, tail, end = b"", b"", time.monotonic() + TIMEOUT
        client.socket.sendall(encode(*query.split(), "TIMEOUT", "9000") + PING)
        while time.monotonic() < end:
            times.append(clock())
            if select.select([client.socket], [], [], 0.0005)[0]:
                size = client.socket.recv_into(SCRATCH)
                head, tail = head or bytes(SCRATCH[:100]), tail[-8:] + SCRATCH[max(0, size - 8) : size]
                if tail.endswith(PONG):
                    # Freeing the results may follow the reply.
                    end = time.monotonic() + 0.15
            probe.skip(PING)
    if not tail.endswith(PONG) or not head.startswith(b"-ERR" if "APPLY" in query else b"*") or b"Timeout" in head:
        raise SystemExit(f"{query} got {head!r}")
    return max(after - before for before, after in pairwise(times)) / 1e6


def delays(count: int, nodes: int, program: str) -> Iterator[tuple[str, str]]:
    with ExitStack() as stack:
        use_one_core(stack)
        if nodes == 1:
            ports = {"": start(stack, program).port}
        else:
            base = stack.enter_context(demo(program, nodes, 1, "--memory 4GiB")).base + compare_servers.FORWARD_OFFSET
            ports = {", the client's node": base + 1, ", another node": base + 2}
        client = stack.enter_context(closing(Client(min(ports.values()))))
        long_index = encode("FT.CREATE", "long", "PREFIX", "1", "long:", "SCHEMA", "t", "TEXT")
        long_text = encode("HSET", "long:1", "t", " ".join(f"w{n}x{n % 7}" for n in range(90_000)))
        commands = [create_index(), long_index, long_text, *json_sets("doc", record, count)]
        for at in range(0, len(commands), 1000):
            client.parse(b"".join(commands[at : at + 1000]) + PING)
        take_precedence(stack)
        for name, query in LARGE_QUERIES.items():
            for place, port in ports.items():
                rounds = [longest_delay(client, query, port) for _ in range(2)]
                yield f"{name}{place}, ms in two runs", ", ".join(f"{it:.1f}" for it in rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("servers", nargs="+", metavar="PROGRAM[,MODULE...]")
    parser.add_argument("--documents", type=int, default=100_000, help="the number of records and of vectors")
    parser.add_argument("--only", default="", help="run only the parts whose names contain this text")
    args = parser.parse_args()
    count = args.documents
    if count < 1000:
        parser.error("--documents must be at least 1000")
    parts: dict[str, Callable[[Server], Figures]] = {
        "JSON, 270 B record": partial(documents, record, count),
        "JSON, 2.8 KB checkpoint": partial(documents, partial(checkpoint, 10), count // 4),
        "JSON, 8 KB embedding": partial(documents, embedding, count // 10),
        "JSON, 60 KB": partial(documents, partial(checkpoint, 215), count // 100),
        "JSON, 1 MB": partial(documents, partial(checkpoint, 3600), count // 1000),
        "search, records": partial(records, count),
        "search, vectors": partial(vectors, count),
    }
    names = [compare_servers.name_of(it.split(",")[0]) for it in args.servers]
    print(f"| part | figure | {' | '.join(names)} |\n|{'---|' * (len(names) + 2)}")
    for name in (name for name in parts if args.only in name):
        columns = []
        for description in args.servers:
            # Each part gets a new process, so that memory freed earlier cannot hide growth.
            with ExitStack() as stack:
                columns.append(dict(parts[name](start(stack, description))))
        for figure, base in columns[-1].items():
            values = [column[figure] for column in columns[:-1]]
            cells = [f"{it:,.1f} ({it / base:.2f})" if base > 0 else f"{it:,.1f}" for it in values]
            print(f"| {' | '.join([name, figure, *cells])} | {base:,.1f} |", flush=True)
    for name, nodes in (("delay, one node", 1), ("delay, three nodes", 3)):
        if args.only in name:
            tables = [dict(delays(count, nodes, it)) if is_ours(it) else {} for it in args.servers]
            for figure in max(tables, key=len):
                print(f"| {' | '.join([name, figure, *(it.get(figure, '') for it in tables)])} |", flush=True)


if __name__ == "__main__":
    main()
