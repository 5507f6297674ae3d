"""Dramatiq, with its default key names."""

import os
import sys

import dramatiq
import support
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(url=support.URL))
record = dramatiq.actor(support.record)

if __name__ == "__main__":
    match sys.argv[1:]:
        case ["enqueue", first, count]:
            for number in support.numbers(first, count):
                record.send(number)
        case ["work"]:
            worker = ["dramatiq", "dramatiq_app", "--processes=1", "--threads=2"]
            os.execv(sys.executable, [sys.executable, "-m", *worker])
