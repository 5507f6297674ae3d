"""The cases whose CPU time and memory commands.py measures."""

from collections.abc import Iterator

from commands_servers import PASSWORD
from commands_workload import PIPELINE, Agreement, Case, Data


def collection_cases(label: str, keys: int, size: int) -> Iterator[Case]:
    """The cases that exist at each size."""

    def case(kind: str, name: str, request: str, agreement: Agreement = "exact", pipeline: int = PIPELINE) -> Case:
        return Case(f"{name}, {label}", Data(kind, keys, size), request, agreement, pipeline)

    yield case("hash", "HGET", "HGET {k} {e}")
    yield case("hash", "HSET", "HSET {k} {e} value-{n:010}")
    yield case("hash", "HDEL + HSET", "HDEL {k} {e}; HSET {k} {e} value-{n:010}")
    yield case("list", "LPUSH + RPOP", "LPUSH {k} {e}; RPOP {k}")
    yield case("list", "LINDEX", "LINDEX {k} {i}")
    yield case("set", "SISMEMBER", "SISMEMBER {k} {e}")
    yield case("set", "SREM + SADD", "SREM {k} {e}; SADD {k} {e}")
    yield case("zset", "ZRANK", "ZRANK {k} {e}")
    yield case("zset", "ZRANGE 10 WITHSCORES", "ZRANGE {k} {i} {h10} WITHSCORES")
    yield case("zset", "ZADD", "ZADD {k} {n} {e}")
    if size <= 1000:
        yield case("hash", "HGETALL", "HGETALL {k}", "unordered", 8)
        yield case("list", "LRANGE all", "LRANGE {k} 0 -1", "exact", 8)
        yield case("set", "SMEMBERS", "SMEMBERS {k}", "unordered", 8)


def type_cases(scale: int) -> Iterator[Case]:
    large, some = 100_000 * scale, 1000 * scale
    yield from collection_cases("10", 10_000, 10)
    yield from collection_cases("100", 1000, 100)
    yield from collection_cases(f"{some:,}", 100, some)
    yield from collection_cases(f"{large:,}", 1, large)
    hashes, lists, sets, zsets = (Data(kind, 1, large) for kind in ("hash", "list", "set", "zset"))
    yield Case("HMGET 10 of 100", Data("hash", 1000, 100), "HMGET {k} [{E}]*10")
    yield Case("HINCRBY, 100", Data("hash of counters", 1000, 100), "HINCRBY {k} {i} 1")
    yield Case("HSET of 200 B, 20", Data("hash of 200 B", 2000, 20), "HSET {k} {e} @199; HSET {k} {e} @200")
    yield Case("new hash of 10 + EXPIRE + DEL", Data("none", 1000, 99), "HSET {k} [{E} @20]*10; EXPIRE {k} 60; DEL {k}")
    yield Case("HSCAN 100, large", hashes, "HSCAN {k} 0 COUNT 100", "none", 8)
    yield Case("HRANDFIELD 10, large", hashes, "HRANDFIELD {k} 10", "length")
    for label, keys, size in (("100", 1000, 100), ("large", 1, large)):
        data = Data("hash with TTLs", keys, size)
        yield Case(f"HGET with TTLs, {label}", data, "HGET {k} {e}")
        yield Case(f"HEXPIRE, {label}", data, "HEXPIRE {k} 9{n} FIELDS 1 {e}")
    yield Case("LPUSH + LTRIM, 100", Data("list", 1000, 100), "LPUSH {k} {e}; LTRIM {k} 0 99")
    yield Case("LPUSH + RPOP of 1 KB, empty", Data("none", 10), "LPUSH {k} @1000; RPOP {k}")
    yield Case("LPUSH + RPOP of 200 B, large", Data("list of 200 B", 1, large), "LPUSH {k} @200; RPOP {k}")
    yield Case("LRANGE 100, large", lists, "LRANGE {k} {i} {h100}", pipeline=8)
    yield Case("LMOVE, large", lists, "LMOVE {k} {k} RIGHT LEFT")
    yield Case("RPUSH 100 + LPOP 100, large", lists, "RPUSH {k} [{E}]*100; LPOP {k} 100", pipeline=4)
    yield Case(f"LPOS, {some:,}", Data("list", 100, some), "LPOS {k} {e}")
    yield Case(f"LREM + RPUSH, {some:,}", Data("list", 100, some), "LREM {k} 1 {e}; RPUSH {k} {e}")
    yield Case(f"LREM 0 + RPUSH, {some:,}", Data("list", 100, some), "LREM {k} 0 {e}; RPUSH {k} {e}")
    yield Case("SRANDMEMBER, large", sets, "SRANDMEMBER {k}", "length")
    yield Case("SSCAN 100, large", sets, "SSCAN {k} 0 COUNT 100", "none", 8)
    yield Case("SADD + SPOP, large", sets, "SADD {k} {N}; SPOP {k}", "none")
    yield Case("SISMEMBER, 500 integers", Data("set of integers", 200, 500), "SISMEMBER {k} {n}")
    yield Case("SINTER, 500 integers", Data("set of integers", 200, 500, True), "SINTER {k} {j}", "unordered", 4)
    for size in (100, 10 * some):
        data = Data("set", 10, size, True)
        pipeline = 8 if size == 100 else 1
        yield Case(f"SINTER, {size:,}", data, "SINTER {k} {j}", "unordered", pipeline)
        yield Case(f"SUNIONSTORE, {size:,}", data, "SUNIONSTORE out {k} {j}", pipeline=pipeline)
        yield Case(f"SDIFF, {size:,}", data, "SDIFF {k} {j}", "unordered", pipeline)
    yield Case("ZSCORE, large", zsets, "ZSCORE {k} {e}")
    yield Case("ZRANGEBYSCORE 100, large", zsets, "ZRANGEBYSCORE {k} {i} +inf LIMIT 0 100", pipeline=8)
    yield Case("ZREVRANGE top 100, large", zsets, "ZREVRANGE {k} 0 99 WITHSCORES", pipeline=8)
    yield Case("ZCOUNT, large", zsets, "ZCOUNT {k} {i} +inf")
    yield Case("ZSCAN 100, large", zsets, "ZSCAN {k} 0 COUNT 100", "none", 8)
    yield Case("ZINCRBY, large", zsets, "ZINCRBY {k} 1.5 {e}")
    yield Case("ZADD + ZPOPMIN, large", zsets, "ZADD {k} -1 job:{N}; ZPOPMIN {k}")
    yield Case("ZRANGEBYLEX 10, large", Data("lexical", 1, large), "ZRANGEBYLEX {k} ({e} + LIMIT 0 10")
    for name in ("ZUNIONSTORE", "ZINTERSTORE"):
        yield Case(f"{name}, {some:,}", Data("zset", 10, some, True), name + " out 2 {k} {j}", pipeline=2)
    yield Case(f"SORT ALPHA LIMIT, {some:,}", Data("list", 100, some), "SORT {k} ALPHA LIMIT 0 10", pipeline=2)
    yield Case(f"COPY + DEL, hash of {some:,}", Data("hash", 100, some), "COPY {k} out; DEL out", pipeline=2)
    yield Case(f"DUMP, zset of {some:,}", Data("zset", 100, some), "DUMP {k}", "none", 2)


def special_cases(scale: int) -> Iterator[Case]:
    large = 100_000 * scale
    stream, group = Data("stream", 1, large), "XGROUP CREATE {k} g $"
    add = "XADD {k} MAXLEN ~ %d * sensor {n} temperature 21.5 unit celsius"
    yield Case("XRANGE 10, large", stream, "XRANGE {k} {i} + COUNT 10")
    yield Case("XREVRANGE 1, large", stream, "XREVRANGE {k} + - COUNT 1")
    yield Case("XREAD 100, large", stream, "XREAD COUNT 100 STREAMS {k} {i}", pipeline=8)
    pending = f"XGROUP CREATE k:0 g 0; XREADGROUP GROUP g c COUNT {large // 10} STREAMS k:0 >"
    yield Case("XPENDING 10", stream, "XPENDING {k} g - + 10", "length", before=pending)
    yield Case("XAUTOCLAIM 10", stream, "XAUTOCLAIM {k} g other 0 0 COUNT 10", before=pending)
    yield Case("XADD MAXLEN ~, large", stream, add % large, "none")
    yield Case("XADD MAXLEN, 100", Data("stream", 1000, 100), add.replace("~ ", "") % 100, "none")
    yield Case("XADD + XREADGROUP + XACK", Data("stream", 1, 1000), "$consume", before=group)
    bitmap = Data("bitmap", 2, 1024 * scale)
    yield Case(f"SETBIT, {scale} MB", bitmap, "SETBIT {k} 1{i}00 1; SETBIT {k} 1{i}00 0")
    yield Case(f"BITFIELD INCRBY, {scale} MB", bitmap, "BITFIELD {k} INCRBY u16 #{n} 1")
    yield Case(f"BITCOUNT, {scale} MB", bitmap, "BITCOUNT {k}", pipeline=4)
    yield Case(f"BITOP AND, {scale} MB", bitmap, "BITOP AND out {k} {j}", pipeline=2)
    last = f"SETBIT k:0 {8_000_000 * scale} 1"
    yield Case(f"BITPOS, {scale} MB", Data("none"), "BITPOS {k} 1", pipeline=4, before=last)
    for label, data in (("sparse", Data("hll", 1000, 200, True)), ("dense", Data("hll", 20, 10_000, True))):
        yield Case(f"PFCOUNT, {label}", data, "PFCOUNT {k}")
        yield Case(f"PFCOUNT of 2, {label}", data, "PFCOUNT {k} {j}", pipeline=4)
        yield Case(f"PFMERGE, {label}", data, "DEL out; PFMERGE out {k} {j}", pipeline=4)
        yield Case(f"PFADD, {label}", data, "PFADD {k} {e}")
        yield Case(f"COPY + 10 new PFADD, {label}", data, "COPY {k} out REPLACE; [PFADD out {N};]*10", pipeline=4)
    geo = Data("geo", 1, large)
    yield Case("GEOSEARCH 1 km", geo, "GEOSEARCH {k} FROMLONLAT {p} BYRADIUS 1 km ASC", "unordered", 8)
    nearest = "GEOSEARCH {k} FROMLONLAT {p} BYRADIUS 5 km ASC COUNT 10 WITHDIST WITHCOORD"
    yield Case("GEOSEARCH nearest 10 in 5 km", geo, nearest, "length", 2)
    yield Case("GEODIST + GEOPOS", geo, "GEODIST {k} {e} {E}; GEOPOS {k} {e}", "length")
    yield Case("GEOADD", geo, "GEOADD {k} {p} {e}")


def key_cases(scale: int) -> Iterator[Case]:
    strings, few = Data("string", 100_000 * scale), Data("none", 20)
    yield Case("GET", strings, "GET {k}")
    yield Case("MGET 50", strings, "MGET [{K}]*50", pipeline=4)
    yield Case("MSET 50", strings, "MSET [{K} @100]*50", pipeline=4)
    yield Case("EXISTS + TYPE + TTL", strings, "EXISTS {k}; TYPE {k}; TTL {k}")
    yield Case("SCAN MATCH, COUNT 1000", strings, "SCAN 0 MATCH k:12* COUNT 1000", "none", 2)
    yield Case("KEYS with a prefix", strings, "KEYS k:1234*", "unordered", 1)
    yield Case("RANDOMKEY", strings, "RANDOMKEY", "none")
    yield Case("DBSIZE", strings, "DBSIZE")
    yield Case("INFO", strings, "INFO", "none", 2)
    yield Case("INFO memory", strings, "INFO memory", "none", 2)
    yield Case("RENAME twice", strings, "RENAME {k} out; RENAME out {k}")
    yield Case("EXPIRE", strings, "EXPIRE {k} 1{n}0")
    yield Case("GETEX", strings, "GETEX {k} EX 3600")
    yield Case("MULTI INCR EXPIRE EXEC", Data("none", 10_000), "MULTI; INCR {k}; EXPIRE {k} 600; EXEC")
    yield Case("WATCH GET MULTI SET EXEC", strings, "WATCH {k}; GET {k}; MULTI; SET {k} @100; EXEC")
    yield Case("INCR", Data("none", 10_000), "INCR {k}")
    yield Case("INCRBYFLOAT", Data("none", 10_000), "INCRBYFLOAT {k} 0.25")
    for label, size, pipeline in (("16 KB", 16_000, 8), ("100 KB", 100_000, 2), ("1 MB", 1_000_000, 1)):
        fill = f"SET {{k}} @{size}"
        yield Case(f"GET {label}", few, "GET {k}", pipeline=pipeline, before=fill)
        yield Case(f"SET {label}", few, fill, pipeline=pipeline)
        yield Case(f"EXPIRE {label}", few, "EXPIRE {k} 1{n}0", before=fill)
    yield Case("APPEND 100 B, 200 times", few, "DEL {k}; [APPEND {k} @100;]*200", pipeline=1)
    yield Case("APPEND 1 KB, 1000 times", few, "DEL {k}; [APPEND {k} @1000;]*1000", pipeline=1)
    yield Case("SETRANGE + GETRANGE, 16 KB", few, "SETRANGE {k} {n} @8; GETRANGE {k} 0 99", before="SET {k} @16000")


def script_cases() -> Iterator[Case]:
    users, one = Data("none", 1000), Data("none")
    yield Case("Lua: fixed window", users, "EVALSHA $window 1 {k} 600000")
    yield Case("Lua: fixed window, FCALL", users, "FCALL window 1 {k} 600000")
    yield Case("Lua: sliding window", users, "EVALSHA $sliding 2 {k} clock 50000")
    yield Case("Lua: token bucket", users, "EVALSHA $bucket 1 {k} 10", "length")
    yield Case("Lua: token bucket, EVAL", users, "EVAL $source 1 {k} 10", "length")
    yield Case("Lua: lock and unlock", users, "SET {k} {n} NX PX 30000; EVALSHA $unlock 1 {k} {n}")
    job = "EVALSHA $add 3 q:id q:wait q:events q: $job; EVALSHA $take 2 q:wait q:active q:"
    yield Case("Lua: add and take a job", one, job)
    yield Case("Lua: cjson, 1 KB", one, "EVALSHA $json 0 $document", pipeline=8)
    yield Case("Lua: cmsgpack, 20 maps", one, "EVALSHA $msgpack 0", pipeline=8)
    yield Case("Lua: 100 calls", Data("string", 1000), "EVALSHA $calls 1 {k}", pipeline=8)
    yield Case("Lua: return 100 elements", Data("list", 1000, 100), "EVALSHA $table 1 {k}", pipeline=8)
    yield Case("Lua: strings", one, "EVALSHA $text 0", pipeline=8)


def connection_cases(scale: int) -> Iterator[Case]:
    one, keys = Data("none"), Data("string", 1000)
    for count, pipeline in ((1, PIPELINE), (50, 1), (50, 16)):
        name = f"PUBLISH to {count}, pipeline {pipeline}"
        yield Case(name, one, "PUBLISH news @100", pipeline=pipeline, listeners=count, listen="SUBSCRIBE news")
    patterns = " ".join(f"room:{i}:*" for i in range(1000 * scale))
    name = f"PUBLISH, {1000 * scale:,} patterns"
    yield Case(name, one, "PUBLISH room:{n}:chat @100", listeners=1, listen=f"PSUBSCRIBE {patterns}")
    track = "HELLO 3; CLIENT TRACKING on"
    reads = ";".join(f"GET k:{i}" for i in range(PIPELINE))
    writes = reads.replace("GET", "SET").replace(";", " @100;") + " @100"
    yield Case("tracking: 32 GET, 32 SET", keys, writes, pipeline=1, listeners=1, listen=track, again=reads)
    yield Case("tracking: BCAST to 10", keys, "SET {k} @100", listeners=10, listen=f"{track} BCAST PREFIX k:")
    for name, push, pop in (
        ("BRPOP", "LPUSH jobs @200", "BRPOP jobs 60"),
        ("BZPOPMIN", "ZADD jobs 1 {N}", "BZPOPMIN jobs 60"),
    ):
        yield Case(f"{name}, 20 blocked", one, push, "none", 20, listeners=20, again=pop, blocks=True)
    read = "XREAD BLOCK 60000 STREAMS jobs $"
    push = "XADD jobs MAXLEN ~ 1000 * job @200"
    yield Case("XREAD, 20 blocked", one, push, "none", 1, listeners=20, again=read, blocks=True)
    yield Case("GET, one every 3 ms", keys, "GET {k}", pipeline=1, pause=0.003)
    hello = f"HELLO 3 AUTH app {PASSWORD}; CLIENT SETINFO LIB-NAME bench; GET k:0"
    yield Case("connect + GET", keys, "GET k:0", pipeline=1, connects="plain")
    yield Case("connect + HELLO AUTH + GET", keys, hello, "none", 1, connects="plain")
    yield Case("connect with TLS + HELLO AUTH + GET", keys, hello, "none", 1, connects="tls")


def cpu_cases(scale: int) -> list[Case]:
    """Cases with the same data are neighbours, in their order, so that it is loaded once."""
    cases = [*key_cases(scale), *type_cases(scale), *special_cases(scale), *script_cases(), *connection_cases(scale)]
    order = {data: index for index, data in enumerate(dict.fromkeys(case.data for case in cases))}
    return sorted(cases, key=lambda case: 0 if case.data.kind == "none" else order[case.data] + 1)


def memory_cases(scale: int) -> Iterator[tuple[str, Data]]:
    total = 600_000 * scale
    yield "string of 100 B", Data("string", total // 2)
    for kind in ("hash", "list", "set", "zset", "stream"):
        for size in (5, 100, 1000, 100_000):
            yield f"{kind}, {size:,}", Data(kind, total // size // (2 if kind == "stream" else 1), size)
    for kind in ("hash", "zset"):
        yield f"{kind}, 20, added one by one", Data(kind, total // 40, 20, step=1)
    for kind in ("hash with TTLs", "hash of counters", "list of integers", "set of integers", "zset of integers"):
        for size in (100, 100_000):
            yield f"{kind}, {size:,}", Data(kind, total // size * (2 if size == 100 else 1), size)
    for kind, size in (("hash of 200 B", 20), ("list of 200 B", 100_000)):
        yield f"{kind}, {size:,}", Data(kind, total // 3 // size, size)
    yield "geo, 100,000", Data("geo", total // 100_000, 100_000)
    yield "hll, 100", Data("hll", total // 20, 100)
