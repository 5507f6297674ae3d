"""Writes as many mebibytes as the argument says to Django's own cache backend, in database 0."""

import os
import sys

import support
from django.conf import settings
from django.core.cache import cache

BACKEND = "django.core.cache.backends.redis.RedisCache"
settings.configure(
    CACHES={"default": {"BACKEND": BACKEND, "LOCATION": f"redis://127.0.0.1:{support.PORT}"}}
)

for batch in range(4 * int(sys.argv[1])):
    prefix = os.urandom(8).hex()
    pages = {f"page:{prefix}:{number}": os.urandom(8192) for number in range(32)}
    cache.set_many(pages, timeout=None if batch % 2 else 3600)
    cache.set(f"user:{prefix}", batch)
    # Entries that are read are more frequent than any job.
    cache.get_many(pages)
