"""Celery, with the broker and backend URLs from its documentation."""

import os
import sys
import time
from pathlib import Path

import support
from celery import Celery, chain, chord
from kombu.exceptions import OperationalError
from kombu.transport.redis import Channel
from redis import RedisError

if support.SENTINEL_PORTS:
    url = ";".join(f"sentinel://127.0.0.1:{port}" for port in support.SENTINEL_PORTS)
    app = Celery("celery_app", broker=url)
    app.conf.broker_transport_options = {"master_name": "mymaster"}
else:
    app = Celery("celery_app", broker=support.URL, backend=support.URL)
    app.conf.broker_channel_error_retry = True

WORKER = ["worker", "--concurrency=2", "--loglevel=WARNING"]
# A worker can crash if it loses its connection while it stores a result.
IGNORES_RESULTS = Path(os.environ["JOBS_DIR"], "ignore_results").exists()
record = app.task(name="record", ignore_result=IGNORES_RESULTS)(support.record)


@app.task(name="add")
def add(a, b):
    return a + b


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@app.task(name="flaky", bind=True)
def flaky(self):
    if self.request.retries == 0:
        raise self.retry(countdown=0.1)
    return self.request.retries


def check():
    def result(task):
        return task.get(timeout=support.SECONDS_MAX)

    with support.worker("celery", "--app=celery_app", *WORKER):
        assert result(add.delay(2, 3)) == 5
        assert result(chain(add.s(1, 1), add.s(10))()) == 12
        assert result(chord(add.s(i, i) for i in range(10))(total.s())) == 90
        assert result(add.apply_async((1, 2), countdown=0.2, priority=5)) == 3
        assert result(flaky.delay()) == 1
        support.until("a reply to a broadcast", lambda: app.control.ping(limit=1))


def produce():
    """Enqueues jobs until it is told to hurry, and records how many were accepted."""
    directory, count = Path(os.environ["JOBS_DIR"]), 0
    while count < 1_000_000 and not (directory / "hurry").exists():
        try:
            record.apply_async((count,), ignore_result=True)
            count += 1
        # After an error reply, kombu may retry on the channel that it has closed.
        except (OperationalError, RedisError, AttributeError):
            time.sleep(0.05)
        time.sleep(0.01)
    (directory / "accepted").write_text(str(count))


def redeliver_soon():
    """Prefetches more jobs than a switchover leaves time for, and redelivers them soon."""
    app.conf.worker_prefetch_multiplier = 32
    app.conf.broker_transport_options = {
        "visibility_timeout": 5,
        "unacked_restore_interval": 1,
        "unacked_restore_throttle": 1,
        "unacked_mutex_expire": 5,
    }


def avoid_crash_on_reconnect():
    """Works around a crash of Celery 5.7.0, which also happens with Redis.

    A channel stays open if its pending BRPOP fails while it closes. Celery closes it again after
    discarding the transport, and exits if there are jobs to requeue. This closes it in time.
    """
    close = Channel.close

    def close_despite_brpop(channel):
        was_polling = channel._in_poll
        try:
            close(channel)
        except channel.connection_errors:
            if not was_polling:
                raise
            close(channel)

    Channel.close = close_despite_brpop


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["check"]:
            check()
        case ["enqueue", first, count]:
            for number in support.numbers(first, count):
                record.delay(number)
        case ["trickle", first, count]:
            for number in support.numbers(first, count):
                record.delay(number)
                support.dawdle()
        case ["produce"]:
            produce()
        case ["work"]:
            avoid_crash_on_reconnect()
            if support.PORT:
                redeliver_soon()
            app.worker_main(WORKER)
