"""redis-py and Valkey GLIDE as cluster clients of a listener with its own slot map.

Usage: clients.py local|replicas PORT COUNTED_PORT...
The counted ports are those of the nodes that must serve the reads themselves.
"""

import asyncio
import select
import sys
import time

import glide
import redis

HOST = "127.0.0.1"
KEYS = [f"key:{number}" for number in range(300)]
PATIENCE_SECONDS = 90
# A command that takes longer may miss a group that changes its node meanwhile.
BRIEF_SECONDS = 1


class RedisPy:
    @classmethod
    async def connect(cls, port, from_replicas):
        self = cls()
        strategy = redis.cluster.LoadBalancingStrategy.ROUND_ROBIN_REPLICAS if from_replicas else None
        self.client = redis.RedisCluster(
            HOST, port, decode_responses=True, load_balancing_strategy=strategy, socket_timeout=PATIENCE_SECONDS
        )
        return self

    async def set(self, key, value):
        self.client.set(key, value)

    async def get(self, key):
        return self.client.get(key)

    async def scan(self):
        return set(self.client.scan_iter(count=1000))

    async def flush(self):
        self.client.flushall()

    async def close(self):
        self.client.close()


class Glide:
    @classmethod
    async def connect(cls, port, from_replicas):
        self = cls()
        config = glide.GlideClusterClientConfiguration(
            [glide.NodeAddress(HOST, port)],
            read_from=glide.ReadFrom.PREFER_REPLICA if from_replicas else glide.ReadFrom.PRIMARY,
            request_timeout=PATIENCE_SECONDS * 1000,
            advanced_config=glide.AdvancedGlideClusterClientConfiguration(connection_timeout=PATIENCE_SECONDS * 1000),
        )
        self.client = await glide.GlideClusterClient.create(config)
        return self

    async def set(self, key, value):
        await self.client.set(key, value)

    async def get(self, key):
        value = await self.client.get(key)
        return value and value.decode()

    async def scan(self):
        cursor, found = glide.ClusterScanCursor(), set()
        while not cursor.is_finished():
            cursor, names = await self.client.scan(cursor, count=1000)
            found.update(name.decode() for name in names)
        return found

    async def flush(self):
        await self.client.flushall()

    async def close(self):
        await self.client.close()


async def until(what, condition):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not await condition():
        assert time.monotonic() < deadline, what


async def fill(client, value):
    for key in KEYS:
        await client.set(key, value)


async def has_all(client, value):
    return [await client.get(key) for key in KEYS] == [value] * len(KEYS)


async def reads_locally(client, nodes):
    """Whether 99 % of the reads are answered without forwarding or a redirect."""

    def detours():
        infos = [node.info("everything") for node in nodes]
        return sum(info["commands_forwarded"] + info.get("errorstat_MOVED", {}).get("count", 0) for info in infos)

    before = detours()
    assert await has_all(client, "steady")
    return detours() - before <= len(KEYS) // 100


async def during_moves(client, value):
    for key in KEYS[:100]:
        await client.set(key, value)
        assert await client.get(key) == value, f"{key} is stale"
    began = time.monotonic()
    missed = set(KEYS[:100]) - await client.scan()
    assert not missed or time.monotonic() - began > BRIEF_SECONDS, f"SCAN misses {missed}"
    began = time.monotonic()
    await client.flush()
    if time.monotonic() - began < BRIEF_SECONDS:
        assert not [key for key in KEYS[:100] if await client.get(key)], "FLUSHALL leaves keys"


async def local(client, nodes):
    await fill(client, "steady")
    await until("local reads", lambda: reads_locally(client, nodes))
    assert await client.scan() == set(KEYS)
    await client.flush()
    assert await has_all(client, None)


async def replicas(client, nodes):
    def readers(node):
        address = f"{HOST}:{node.get_connection_kwargs()['port']}"
        return {it["id"] for it in node.client_list() if (it["laddr"], it["cmd"]) == (address, "get")}

    await fill(client, "steady")
    before = [readers(node) for node in nodes]
    await until("replicated values", lambda: has_all(client, "steady"))
    assert all(readers(node) - earlier for node, earlier in zip(nodes, before, strict=True)), "a replica is unused"
    assert await client.scan() == set(KEYS)
    await client.flush()
    await until("a replicated flush", lambda: has_all(client, None))


async def main(mode, port, *counted):
    nodes = [redis.Redis(HOST, int(port), socket_timeout=PATIENCE_SECONDS) for port in counted]
    clients = [await library.connect(int(port), mode == "replicas") for library in (RedisPy, Glide)]
    for client in clients:
        await (local if mode == "local" else replicas)(client, nodes)
    print("ready", flush=True)
    # The test moves groups, and then closes the standard input.
    for number in range(100_000 if mode == "local" else 0):
        await during_moves(clients[number % 2], str(number))
        if number % 2 and select.select([sys.stdin], [], [], 0)[0]:
            break
    for client in clients:
        await client.close()


asyncio.run(main(*sys.argv[1:]))
