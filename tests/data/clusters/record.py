"""Stores the directories of a stopped three-node cluster that the given binary has written.

    python3 tests/data/clusters/record.py BINARY tests/data/clusters/COMMIT.tar.xz

The archive has node-1 to node-3, and contents.jsonl with the release's replies to commands that
read everything back. tests/slow/stored_clusters.rs expects the same replies from today's binary.
"""

import argparse
import json
import socket
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

NODES = (1, 2, 3)
# A restored node calls the stored addresses of the others, so no test may listen there.
HOST, PORTS = "127.0.0.75", range(18_000, 19_000)
PORT_SETTINGS = ("server.port", "server.forward_port", "cluster.port", "cluster.data_port")
PATIENCE_SECONDS = 300
RAFT_SNAPSHOT_ENTRIES = 512
SYNC_DATABASE = 3
DATABASES = (0, 1, SYNC_DATABASE, 16)
YEAR_2200_MS = "7258118400000"

# A database and a command.
Step = tuple[int, list[str]]


class Client:
    """A connection that returns replies in the notation of the test kit's `acl::call`."""

    def __init__(self, port: int) -> None:
        with socket.create_connection((HOST, port), PATIENCE_SECONDS) as connection:
            self.stream = connection.makefile("rwb")
        self.database = 0

    def call(self, *words: str) -> str:
        strings = "".join(f"${len(word.encode())}\r\n{word}\r\n" for word in words)
        self.stream.write(f"*{len(words)}\r\n{strings}".encode())
        self.stream.flush()
        return self.reply()

    def reply(self) -> str:
        line = self.stream.readline().decode().removesuffix("\r\n")
        if not line or line.startswith("-"):
            raise ConnectionError(line or "the node closed the connection")
        if line[0] == "$" and line != "$-1":
            return self.stream.read(int(line[1:]) + 2)[:-2].decode()
        if line[0] == "*" and line != "*-1":
            return f"[{' '.join(self.reply() for _ in range(int(line[1:])))}]"
        return line

    def run(self, database: int, words: list[str]) -> str:
        if database != self.database:
            self.call("SELECT", str(database))
            self.database = database
        return self.call(*words)


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        with suppress(ConnectionError, subprocess.CalledProcessError):
            if condition():
                return
        time.sleep(0.1)
    raise SystemExit(f"timed out waiting for {what}")


def free_ports() -> Iterator[int]:
    for port in PORTS:
        with suppress(OSError):
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(type=kind) as probe:
                    probe.bind((HOST, port))
            yield port


class Cluster:
    """Three running nodes."""

    def __init__(self, binary: Path, directory: Path, cleanup: ExitStack) -> None:
        self.binary = binary
        free = free_ports()
        self.ports = {node: {name: next(free) for name in PORT_SETTINGS} for node in NODES}
        seeds = ",".join(f"{HOST}:{ports['cluster.port']}" for ports in self.ports.values())
        self.tool("ca", "init", "--dir", f"{directory}/ca")
        self.processes = []
        for node in NODES:
            home = f"{directory}/node-{node}"
            self.tool("ca", "issue", "--dir", f"{directory}/ca", "--node", str(node), "--out", home)
            settings = [
                *(f"{name}={port}" for name, port in self.ports[node].items()),
                *(f"server.bind={HOST}", f"cluster.bind={HOST}", f"cluster.advertise={HOST}"),
                *("http.port=0", "server.workers=1", "memory.max_memory=64MiB", "log.level=warn"),
                *(f"data.dir={home}/data", "wal.policy=async", "wal.segment_bytes=4MiB"),
                "cluster.enabled=true",
                *(f"cluster.seeds={seeds}", f"cluster.ca={home}/ca.crt"),
                *(f"cluster.cert={home}/node.crt", f"cluster.key={home}/node.key"),
                *("server.standalone_port=0", "guard.audit=off"),
            ]
            command = [str(binary), "server", *(f"--set={it}" for it in settings)]
            process = cleanup.enter_context(subprocess.Popen(command, env={}))
            cleanup.callback(process.kill)
            self.processes.append(process)

    def tool(self, *words: str) -> object:
        return subprocess.run([self.binary, "cluster", *words], check=True, stdout=subprocess.PIPE)

    def operate(self, *words: str) -> None:
        address = f"{HOST}:{self.ports[1]['server.port']}"
        until(" ".join(words), partial(self.tool, *words, "--address", address))

    def connect(self, node: int, port: str = "server.port") -> Client:
        return Client(self.ports[node][port])

    def status(self, node: int) -> dict:
        return json.loads(self.connect(node).call("CRABCACHE", "STATUS"))

    def is_settled(self, node: int) -> bool:
        """Whether all groups have their replicas, and these have all writes."""
        status = self.status(node)
        counts = [status["groups"], status["pinned_groups"]]
        states = ("without_primary", "under_replicated", "moving")
        is_placed = not any(it.get(state) for it in counts for state in states)
        is_behind = any((it.get("lag") or {}).get("records") for it in status["nodes"])
        return status["cluster"] and status["lease"] and is_placed and not is_behind

    def settle(self) -> None:
        until("a settled cluster", lambda: all(map(self.is_settled, NODES)))

    def save(self) -> None:
        """Takes a snapshot of each node's keys, and one of the Raft log."""
        for node in NODES:
            self.connect(node).call("SAVE")
        client = self.connect(1)
        for change in range(RAFT_SNAPSHOT_ENTRIES):
            words = ("CRABCACHE", "SETTINGS", "moves_max", str(100 + change % 2))
            until("a changed setting", partial(client.call, *words))

    def stop(self) -> None:
        for process in self.processes:
            process.terminate()
        if any(process.wait(PATIENCE_SECONDS) for process in self.processes):
            raise SystemExit("a node did not stop cleanly")


def keys(name: str, count: int) -> Iterator[tuple[list[str], list[str]]]:
    """Commands that write keys of each type, each with a command that reads the result."""
    for number in range(count):
        key = f"{name}:string:{number}"
        yield ["SET", key, f"value {number}"], ["GET", key]
    key = f"{name}:large"
    yield ["SET", key, "large" * 20_000], ["GET", key]
    key = f"{name}:ttl"
    yield ["SET", key, "v", "PXAT", YEAR_2200_MS], ["PEXPIRETIME", key]
    key = f"{name}:expired"
    yield ["SET", key, "v", "PX", "1"], ["EXISTS", key]
    # Small collections are packed, and large ones are trees.
    for size in (3, 300):
        items = [f"item{number}" for number in range(size)]
        pairs = [word for pair in enumerate(items) for word in map(str, pair)]
        key = f"{name}:{size}"
        yield ["RPUSH", f"{key}:list", *items], ["LRANGE", f"{key}:list", "0", "-1"]
        yield ["SADD", f"{key}:set", *items], ["SMISMEMBER", f"{key}:set", "other", *items]
        yield ["HSET", f"{key}:hash", *pairs], ["HMGET", f"{key}:hash", *pairs[::2]]
        yield ["ZADD", f"{key}:zset", *pairs], ["ZRANGE", f"{key}:zset", "0", "-1", "WITHSCORES"]
    key = f"{name}:stream"
    yield ["XADD", key, "1-1", "field", "value"], ["XRANGE", key, "-", "+"]
    yield ["XGROUP", "CREATE", key, "group", "0"], ["XLEN", key]
    yield ["XREADGROUP", "GROUP", "group", "c", "STREAMS", key, ">"], ["XPENDING", key, "group"]
    key = f"{name}:producers"
    message = ["XADD", key, "IDMP", "producer", "message", "*", "field", "value"]
    yield ["XADD", key, "1-1", "field", "value"], ["XLEN", key]
    yield ["XCFGSET", key, "IDMP-DURATION", "86400"], ["XLEN", key]
    yield message, ["XRANGE", key, "-", "+"]
    key = f"{name}:3:hash"
    field = ["FIELDS", "1", "0"]
    yield ["HPEXPIREAT", key, YEAR_2200_MS, *field], ["HPEXPIRETIME", key, *field]
    key = f"{name}:bitmap"
    yield ["SETBIT", key, "1000", "1"], ["BITPOS", key, "1"]
    key = f"{name}:hyperloglog"
    yield ["PFADD", key, *items], ["PFCOUNT", key]
    key = f"{name}:geo"
    yield ["GEOADD", key, "13.4", "52.5", "place"], ["GEOHASH", key, "place"]
    key = f"{name}:bloom"
    yield ["BF.MADD", key, *items], ["BF.MEXISTS", key, "other", *items]
    for number in range(count // 5):
        key = f"{name}:json:{number}"
        document = {"title": f"red shoes {number}", "rank": number, "sizes": [40, 41.5, None]}
        yield ["JSON.SET", key, "$", json.dumps(document)], ["JSON.GET", key]
        key = f"{name}:product:{number}"
        # As text, these eight bytes are two finite FLOAT32 numbers.
        vector = f"aa{chr(48 + number)}?bbb?"
        fields = ["title", "running shoes", "kind", f"k{number % 2}", "rank", str(number)]
        yield ["HSET", key, *fields, "vector", vector], ["HGET", key, "title"]


def indexes(name: str) -> Iterator[tuple[list[str], list[str]]]:
    """Commands that index the documents of `keys`, each with a query."""
    first = ["NOCONTENT", "SORTBY", "rank", "LIMIT", "0", "100"]
    index = f"{name}-documents"
    create = f"FT.CREATE {index} ON JSON PREFIX 1 {name}:json: SCHEMA"
    schema = "$.title AS title TEXT $.rank AS rank NUMERIC SORTABLE"
    yield f"{create} {schema}".split(), ["FT.SEARCH", index, "red @rank:[3 30]", *first]
    index = f"{name}-products"
    create = f"FT.CREATE {index} ON HASH PREFIX 1 {name}:product: SCHEMA"
    schema = "title TEXT kind TAG rank NUMERIC SORTABLE"
    vector = "vector VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
    yield f"{create} {schema} {vector}".split(), ["FT.SEARCH", index, "run @kind:{k1}", *first]
    nearest = ["*=>[KNN 3 @vector $v]", *first, "PARAMS", "2", "v", "aa0?bbb?", "DIALECT", "2"]
    yield ["FT.ALIASADD", f"{name}-alias", index], ["FT.SEARCH", f"{name}-alias", *nearest]


def changes(name: str) -> Iterator[list[str]]:
    """Commands that change what `keys` has written."""
    yield ["DEL", f"{name}:string:0"]
    yield ["APPEND", f"{name}:string:1", " appended"]
    yield ["SETRANGE", f"{name}:large", "50000", "patched"]
    yield ["LPOP", f"{name}:300:list"]
    yield ["SREM", f"{name}:300:set", "item1"]
    yield ["HSET", f"{name}:300:hash", "1", "changed"]
    yield ["ZINCRBY", f"{name}:300:zset", "0.5", "item1"]
    yield ["PFADD", f"{name}:hyperloglog", "added"]
    yield ["BF.ADD", f"{name}:bloom", "other"]
    yield ["JSON.ARRAPPEND", f"{name}:json:0", "$.sizes", "43"]


def fill(cluster: Cluster) -> list[Step]:
    """Writes all that the release supports, and returns the commands that read it."""
    client = cluster.connect(1, "server.forward_port")
    reads: list[Step] = []
    for name in ("snapshot", "log"):
        for database in DATABASES:
            for write, read in keys(name, 5 if database else 200):
                client.run(database, write)
                reads.append((database, read))
        for write, read in indexes(name):
            client.run(0, write)
            reads.append((0, read))
        code = f"redis.register_function('{name}', function(keys) return keys[1] end)"
        client.run(0, ["FUNCTION", "LOAD", f"#!lua name={name}\n{code}"])
        reads.append((0, ["FCALL", name, "1", "key"]))
        client.run(0, ["ACL", "SETUSER", name, "on", ">pw", f"~{name}:*", "+get", "+select"])
        reads.append((0, ["ACL", "GETUSER", name]))
        setting = "slowlog.max_len" if name == "log" else "server.acl_log_len"
        cluster.operate("config", "set", f"{setting}=77")
        reads.append((0, ["CONFIG", "GET", setting]))
        if name == "snapshot":
            cluster.settle()
            cluster.save()
    for database in DATABASES:
        for write in changes("snapshot"):
            client.run(database, write)
    return sorted(reads, key=lambda step: step[0])


def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
    return entry


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binary", type=Path, help="the crabcache binary of a release")
    parser.add_argument("archive", type=Path, help="the .tar.xz file to write")
    arguments = parser.parse_args()
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        cluster = Cluster(arguments.binary.resolve(), directory, cleanup)
        until("a cluster", lambda: cluster.status(1)["cluster"])
        # The cluster stores these timeouts, under which a stall of a busy machine is no failure.
        cluster.operate("config", "set", "heartbeat=1s", "lease=10s", "in_sync_timeout=4s")
        cluster.settle()
        cluster.operate("rebalance")
        cluster.operate("config", "set", f"sync_databases={SYNC_DATABASE}")
        until("synchronous replicas", lambda: cluster.status(1)["sync"]["in_sync_min"] == 3)
        cluster.settle()
        reads = fill(cluster)
        # These changes stay in the Raft log. Node 3 is the one that a test leaves down.
        cluster.operate("move", "0-63", "--to", "3")
        cluster.operate("move", "--db", "16", "--to", "3")
        cluster.settle()
        client = cluster.connect(2, "server.forward_port")
        lines = [{"database": it[0], "command": it[1], "reply": client.run(*it)} for it in reads]
        (directory / "contents.jsonl").write_text("".join(f"{json.dumps(it)}\n" for it in lines))
        cluster.stop()
        with tarfile.open(arguments.archive, "w:xz") as archive:
            for name in ("contents.jsonl", *(f"node-{node}" for node in NODES)):
                archive.add(directory / name, name, filter=anonymous)


if __name__ == "__main__":
    main()
