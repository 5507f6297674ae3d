"""RQ, with its default key names."""

import contextlib
import sys
import time
from datetime import timedelta

import support
from redis import ConnectionError as RedisConnectionError
from redis import Redis
from rq import Queue, Retry, SimpleWorker

STARTS_MAX = 20

queue = Queue(connection=Redis.from_url(support.URL))


def check():
    with support.worker("rq.cli", "worker", "--url", support.URL, "--with-scheduler", "--quiet"):
        first = queue.enqueue("operator.add", 2, 3)
        second = queue.enqueue("operator.mul", 2, 3, depends_on=first)
        later = queue.enqueue_in(timedelta(milliseconds=100), "operator.sub", 2, 3)
        failing = queue.enqueue("operator.truediv", 1, 0, retry=Retry(max=1))
        for job, value in [(first, 5), (second, 6), (later, -1)]:
            support.until(job.func_name, lambda job=job: job.is_finished)
            assert job.return_value() == value
        support.until("a failed job", lambda: failing in queue.failed_job_registry)
        assert queue.count == 0


match sys.argv[1:]:
    case ["check"]:
        check()
    case ["enqueue", first, count]:
        for number in support.numbers(first, count):
            # With a TTL, the hash of a job looks like a cache entry.
            queue.enqueue(support.record, number, ttl=3600 if number % 2 else None)
    case ["work"]:
        # A worker quits if its connection breaks during a job, so RQ needs a supervisor.
        for _ in range(STARTS_MAX):
            with contextlib.suppress(RedisConnectionError):
                SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")
            time.sleep(0.5)
