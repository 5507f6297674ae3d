"""Compares the CPU time and memory of JSON documents and search between servers.

    python3 benches/documents.py target/release/crabcache redis-server,rejson.so,redisearch.so

Each server is a program, followed by the modules that it loads. Ratios are relative to the last one.
"""

import argparse
import json
import random
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import compare_servers
from commands_client import PING, Client
from commands_servers import Server, load, settle
from compare_load import encode

DIMENSIONS = 384
WORDS = [f"word{number}" for number in range(2000)]
# As in natural text, a word's frequency is inversely proportional to its rank.
CORPUS = [word for rank, word in enumerate(WORDS, 1) for _ in range(len(WORDS) // rank)]
FIELDS = {"id": "TAG", "city": "TAG", "plan": "TAG", "age": "NUMERIC SORTABLE", "visits": "NUMERIC", "about": "TEXT"}
PIPELINE = 16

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
    rng = random.Random(number)
    texts = (" ".join(rng.choices(CORPUS, k=34)) for _ in range(messages))
    return {"messages": [{"id": at, "role": "user", "content": it} for at, it in enumerate(texts)], "visits": number}


def vector(number: int) -> list[float]:
    rng = random.Random(number)
    return [rng.uniform(-0.1, 0.1) for _ in range(DIMENSIONS)]


def embedding(number: int) -> dict[str, object]:
    return {"embedding": vector(number), "visits": number}


def blob(number: int) -> bytes:
    return struct.pack(f"<{DIMENSIONS}f", *vector(number))


def json_sets(prefix: str, make: Callable[[int], object], count: int) -> list[bytes]:
    return [encode("JSON.SET", f"{prefix}:{n}", "$", json.dumps(make(n), separators=(",", ":"))) for n in range(count)]


def start(stack: ExitStack, description: str) -> Server:
    program, *modules = description.split(",")
    if compare_servers.name_of(program).lower().startswith("crabcache"):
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
    for command, *words in (["JSON.GET"], ["JSON.GET", "$.visits"], ["JSON.NUMINCRBY", "$.visits", "1"]):
        commands = (encode(command, f"doc:{n}", *words) for n in range(count))
        yield f"{' '.join([command, *words])}, µs", measure(server, commands)


def records(count: int, server: Server) -> Figures:
    schema = " ".join(f"$.{name} AS {name} {kind}" for name, kind in FIELDS.items())
    load([server], [encode(*f"FT.CREATE index ON JSON PREFIX 1 doc: SCHEMA {schema}".split())])
    # The first keys also pay for memory that a server prepares once, which would flatter the index.
    fill(server, json_sets("old", record, count))
    _, unindexed = fill(server, json_sets("raw", record, count))
    microseconds, memory = fill(server, json_sets("doc", record, count))
    yield "indexed JSON.SET, µs", microseconds
    yield "index per document, bytes", memory - unindexed
    many = random.Random(0).choices(range(count), k=count // 20)
    few = many[:400]
    yield "one unique tag, µs", search(server, [f"@id:{{u{n}}}" for n in many])
    queries = [f"@city:{{city{n % 20}}} @age:[30 50]" for n in few]
    yield "tag, range and SORTBY, µs", search(server, queries, "SORTBY", "age")
    yield "two words, µs", search(server, [f"{WORDS[5 + n % 7]} {WORDS[12 + n % 11]}" for n in few])
    yield "a narrow range, µs", search(server, [f"@visits:[{n} {n + 9}]" for n in many])


def vectors(count: int, server: Server) -> Figures:
    schema = f"v VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE"
    load([server], [encode(*f"FT.CREATE index SCHEMA {schema}".split())])
    microseconds, memory = fill(server, [encode("HSET", f"doc:{n}", "v", blob(n)) for n in range(count)])
    yield "indexed HSET, µs", microseconds
    yield "hash with its index, bytes", memory
    options = ("SORTBY", "d", "RETURN", "1", "d", "PARAMS", "2", "v", blob(count))
    yield "KNN 10, µs", search(server, ["*=>[KNN 10 @v $v AS d]"] * 100, *options)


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


if __name__ == "__main__":
    main()
