"""GLIDE and redis-py with replica reads, and portalocker. replicas.rs describes the scenario."""

import asyncio
import os
import signal
import subprocess
import sys
import time

import glide
import portalocker
import redis
import support

HOST = "127.0.0.1"
# GLIDE waits this long for a dead address before it uses the others.
CONNECT_MS = 2000
# What clients raise while a node is dead and has no successor yet.
OUTAGE = (glide.GlideError, redis.RedisError)


def ports(kind):
    return [int(port) for port in os.environ[f"{kind}_PORTS"].split()]


class Glide:
    """GLIDE with the addresses of all nodes, as a cluster client or a standalone one."""

    def __init__(self, kind):
        self.kind = kind
        self.client = None

    async def connect(self):
        options = {
            "addresses": [glide.NodeAddress(HOST, port) for port in ports(self.kind)],
            "read_from": glide.ReadFrom.PREFER_REPLICA,
            "request_timeout": 5000,
        }
        if self.kind == "CLUSTER":
            advanced = glide.AdvancedGlideClusterClientConfiguration(connection_timeout=CONNECT_MS)
            config = glide.GlideClusterClientConfiguration(advanced_config=advanced, **options)
            self.client = await glide.GlideClusterClient.create(config)
        else:
            advanced = glide.AdvancedGlideClientConfiguration(connection_timeout=CONNECT_MS)
            config = glide.GlideClientConfiguration(advanced_config=advanced, **options)
            self.client = await glide.GlideClient.create(config)

    async def set(self, key, value):
        if not self.client:
            await self.connect()
        await self.client.set(key, value)

    async def get(self, key):
        return await self.client.get(key)

    async def close(self):
        await self.client.close()
        self.client = None


class RedisPy:
    """redis-py through Sentinel."""

    kind = "SENTINEL"

    def __init__(self):
        self.sentinel = redis.Sentinel([(HOST, port) for port in ports(self.kind)], socket_timeout=5)
        self.master, self.replica = self.sentinel.master_for("mymaster"), self.sentinel.slave_for("mymaster")

    async def set(self, key, value):
        self.master.set(key, value)

    async def get(self, key):
        return self.replica.get(key)


async def check(client, value):
    """Writes keys, and waits until the client reads them back."""
    keys = [f"{client.kind}:{number}" for number in range(50)]
    deadline = time.monotonic() + support.SECONDS_MAX
    while True:
        try:
            for key in keys:
                await client.set(key, value)
            found = [await client.get(key) for key in keys]
            if found == [value] * len(keys):
                return
        except OUTAGE as error:
            found = error
        assert time.monotonic() < deadline, f"{client.kind}: {found!r}"
        await asyncio.sleep(0.1)


def lock(port):
    settings = {"host": HOST, "port": port, "decode_responses": True}
    return portalocker.RedisLock("report", redis_kwargs=settings, timeout=support.SECONDS_MAX)


def check_frozen_lock_holder():
    """The next client finds the holder with CLIENT LIST and ends it with CLIENT KILL."""
    with subprocess.Popen([sys.executable, __file__, "hold"], stdout=subprocess.PIPE) as holder:
        try:
            assert holder.stdout.readline() == b"locked\n"
            holder.send_signal(signal.SIGSTOP)
            with lock(ports("STANDALONE")[1]):
                pass
        finally:
            holder.kill()


async def main():
    glide.Logger.set_logger_config(glide.LogLevel.OFF)
    clients = standalone, cluster, redis_py = Glide("REPLICATED"), Glide("CLUSTER"), RedisPy()
    for client in clients:
        await check(client, b"before")
    # redis-py would fall back to the primary without an error.
    replicas = redis_py.sentinel.discover_slaves("mymaster")
    assert replicas and {port for _, port in replicas} < set(ports("REPLICATED")), replicas
    check_frozen_lock_holder()

    print("ready", flush=True)
    sys.stdin.read()
    await check(redis_py, b"after")
    await check(cluster, b"after")
    # GLIDE's standalone client looks for the primary only when it is created, also with Redis.
    await standalone.close()
    await check(standalone, b"after")
    await standalone.close()
    await cluster.close()


if sys.argv[1:] == ["hold"]:
    with lock(ports("STANDALONE")[0]):
        print("locked", flush=True)
        time.sleep(2 * support.SECONDS_MAX)
else:
    asyncio.run(main())
