"""arq, with its default key names."""

import asyncio
import sys

import support
from arq import create_pool, run_worker
from arq.connections import RedisSettings

REDIS = RedisSettings.from_dsn(support.URL)


async def record(_context, number):
    support.record(number)


async def enqueue(numbers):
    pool = await create_pool(REDIS)
    for number in numbers:
        await pool.enqueue_job("record", number)


match sys.argv[1:]:
    case ["enqueue", first, count]:
        asyncio.run(enqueue(support.numbers(first, count)))
    case ["work"]:
        asyncio.set_event_loop(asyncio.new_event_loop())
        run_worker({"functions": [record], "redis_settings": REDIS, "poll_delay": 0.05})
