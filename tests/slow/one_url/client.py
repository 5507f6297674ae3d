"""redis-py and Valkey GLIDE. mod.rs describes the arguments and the output."""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import redis
import redis.asyncio

LIBRARY, MODE, PORT, *AUTHORITY = sys.argv[1:]
IS_CLUSTER = MODE == "cluster"
URL = f"{'rediss' if AUTHORITY else 'redis'}://127.0.0.1:{PORT}"
OPTIONS: dict[str, Any] = {"ssl_ca_certs": AUTHORITY[0]} if AUTHORITY else {}
KEYS = [f"key:{number}" for number in range(100)]
PATIENCE_MS = 90_000

Round = Callable[[], Awaitable[tuple[int, int]]]


async def redis_py() -> Round:
    kind: Any = redis.RedisCluster if IS_CLUSTER else redis.Redis
    client = kind.from_url(URL, socket_timeout=PATIENCE_MS / 1000, **OPTIONS)
    targets = {"target_nodes": "primaries"} if IS_CLUSTER else {}

    async def run() -> tuple[int, int]:
        for key in KEYS:
            assert client.set(key, key) and client.get(key) == key.encode()
        assert IS_CLUSTER or all(client.mget(KEYS))
        return client.dbsize(**targets), len(list(client.scan_iter(count=1000)))

    return run


async def redis_py_async() -> Round:
    kind: Any = redis.asyncio.RedisCluster if IS_CLUSTER else redis.asyncio.Redis
    client = kind.from_url(URL, socket_timeout=PATIENCE_MS / 1000, **OPTIONS)
    targets = {"target_nodes": "primaries"} if IS_CLUSTER else {}

    async def run() -> tuple[int, int]:
        for key in KEYS:
            assert await client.set(key, key) and await client.get(key) == key.encode()
        assert IS_CLUSTER or all(await client.mget(KEYS))
        listed = [key async for key in client.scan_iter(count=1000)]
        return await client.dbsize(**targets), len(listed)

    return run


async def valkey_glide() -> Round:
    # The import is slow, and only this function needs it.
    import glide

    kinds: Any = (
        (glide.GlideClusterClient, glide.GlideClusterClientConfiguration)
        if IS_CLUSTER
        else (glide.GlideClient, glide.GlideClientConfiguration)
    )
    advanced: Any = (
        glide.AdvancedGlideClusterClientConfiguration
        if IS_CLUSTER
        else glide.AdvancedGlideClientConfiguration
    )
    authority = Path(AUTHORITY[0]).read_bytes() if AUTHORITY else None
    tls = glide.TlsAdvancedConfiguration(root_pem_cacerts=authority) if authority else None
    config = kinds[1](
        [glide.NodeAddress("127.0.0.1", int(PORT))],
        use_tls=bool(tls),
        request_timeout=PATIENCE_MS,
        advanced_config=advanced(connection_timeout=PATIENCE_MS, tls_config=tls),
    )
    client = await kinds[0].create(config)

    async def run() -> tuple[int, int]:
        for key in KEYS:
            assert await client.set(key, key) and await client.get(key) == key.encode()
        assert all(await client.mget(KEYS))
        return await client.dbsize(), len(await client.custom_command(["KEYS", "*"]))

    return run


async def main() -> None:
    libraries = {"redis-py": redis_py, "redis-py-async": redis_py_async, "glide": valkey_glide}
    run = await libraries[LIBRARY]()
    while await asyncio.to_thread(sys.stdin.readline):
        print(*await run(), flush=True)


asyncio.run(main())
