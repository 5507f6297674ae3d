"""django-redis, with the settings from its documentation, which select database 1."""

import django
import support
from django.conf import settings
from django.core.cache import cache
from redis import Redis

settings.configure(
    CACHES={
        "default": {
            "BACKEND": "django_redis.cache.RedisCache",
            "LOCATION": f"redis://127.0.0.1:{support.PORT}/1",
            "OPTIONS": {"CLIENT_CLASS": "django_redis.client.DefaultClient"},
        }
    }
)
django.setup()

cache.set_many({"page:1": "one", "page:2": "two", "visits": 1}, timeout=60)
assert cache.get_many(["page:1", "page:2"]) == {"page:1": "one", "page:2": "two"}
assert cache.incr("visits", 5) == 6
assert 0 < cache.ttl("visits") <= 60
with cache.lock("report"):
    assert not cache.lock("report").acquire(blocking=False)
cache.sadd("red", "a")
cache.sadd("blue", "b")
assert cache.sunion("red", "blue") == {"a", "b"}
assert cache.delete_pattern("page:*") == 2

# Clearing the cache leaves the jobs in database 0 alone.
queue = Redis(host="127.0.0.1", port=int(support.PORT))
queue.rpush("jobs", "one")
cache.clear()
assert cache.keys("*") == []
assert queue.lpop("jobs") == b"one"
