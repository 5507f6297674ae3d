"""Locks of redis-py, and rate limits with a fixed window. A job is done if both are still there."""

import sys

import support
from redis import Redis

redis = Redis.from_url(support.URL)


def acquire(number):
    return redis.lock(f"lock:{number}", timeout=3600).acquire(blocking=False)


def count_request(number):
    return redis.pipeline().incr(f"rate:{number}").expire(f"rate:{number}", 3600).execute()[0]


match sys.argv[1:]:
    case ["enqueue", first, count]:
        for number in support.numbers(first, count):
            assert acquire(number) and count_request(number) == 1
            redis.sadd("numbers", number)
    case ["work"]:
        for number in map(int, redis.smembers("numbers")):
            if not acquire(number) and count_request(number) == 2:
                support.record(number)
