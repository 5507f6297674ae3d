"""BullMQ, with its default key names."""

import asyncio
import sys

import support
from bullmq import Queue, Worker

OPTIONS = {"connection": support.URL}


async def enqueue(numbers):
    queue = Queue("jobs", OPTIONS)
    for number in numbers:
        await queue.add("record", {"number": number})
    await queue.close()


async def record(job, _token):
    support.record(job.data["number"])


async def work():
    worker = Worker("jobs", record, OPTIONS)
    await asyncio.sleep(4 * support.SECONDS_MAX)
    await worker.close()


match sys.argv[1:]:
    case ["enqueue", first, count]:
        asyncio.run(enqueue(support.numbers(first, count)))
    case ["work"]:
        asyncio.run(work())
