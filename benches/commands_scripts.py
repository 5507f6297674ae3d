"""The Lua scripts of commands.py, modelled on rate limiters, locks and job queues, and their arguments."""

import hashlib
import json

JOB = {"id": 12345, "name": "send-email", "attempts": 3, "to": ["a@example.com", "b@example.com"], "text": "x" * 120}
DOCUMENT = json.dumps({"items": [{"id": i, "price": i + 0.25, "name": f"item number {i}"} for i in range(20)]})
SCRIPTS = {
    "window": """local n = redis.call('INCR', KEYS[1])
        if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
        return n""",
    "sliding": """local now = redis.call('INCR', KEYS[2])
        redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, now - ARGV[1])
        local n = redis.call('ZCARD', KEYS[1])
        if n < 100 then redis.call('ZADD', KEYS[1], now, 'request:' .. now) end
        redis.call('PEXPIRE', KEYS[1], 600000)
        return n""",
    "bucket": """local t = redis.call('TIME')
        local now = t[1] + t[2] / 1e6
        local old = redis.call('HMGET', KEYS[1], 'tokens', 'at')
        local tokens = math.min(1e6, (tonumber(old[1]) or 1e6) + (now - (tonumber(old[2]) or now)) * ARGV[1])
        redis.call('HSET', KEYS[1], 'tokens', tokens - 1, 'at', now)
        redis.call('EXPIRE', KEYS[1], 600)
        return {1, tostring(tokens)}""",
    "unlock": "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0",
    # As in BullMQ, the key of a job is not declared.
    "add": """local id = redis.call('INCR', KEYS[1])
        local options = cmsgpack.unpack(cmsgpack.pack({attempts = 3, delay = 0, backoff = {type = 'fixed'}}))
        redis.call('HSET', ARGV[1] .. id, 'name', 'email', 'data', ARGV[2], 'opts', cjson.encode(options))
        redis.call('LPUSH', KEYS[2], id)
        redis.call('XADD', KEYS[3], 'MAXLEN', '~', 10000, '*', 'event', 'waiting', 'jobId', id)
        return id""",
    "take": """local id = redis.call('RPOPLPUSH', KEYS[1], KEYS[2])
        redis.call('SET', ARGV[1] .. id .. ':lock', 'token', 'PX', 30000)
        redis.call('HINCRBY', ARGV[1] .. id, 'started', 1)
        local job = redis.call('HGETALL', ARGV[1] .. id)
        redis.call('LREM', KEYS[2], -1, id)
        redis.call('DEL', ARGV[1] .. id, ARGV[1] .. id .. ':lock')
        return #job""",
    "json": """local d = cjson.decode(ARGV[1])
        d.items[1].price = 2
        return #cjson.encode(d)""",
    "msgpack": """local t = {}
        for i = 1, 20 do t[i] = {id = i, name = 'item', tags = {1, 2, 3}} end
        return #cmsgpack.unpack(cmsgpack.pack(t))""",
    "calls": "local n = 0 for i = 1, 100 do n = n + #redis.call('GET', KEYS[1]) end return n",
    "table": "return redis.call('LRANGE', KEYS[1], 0, -1)",
    "text": """local t = {}
        for i = 1, 100 do t[i] = string.format('%s:%d', 'key', i) .. ':' .. i end
        return #string.gsub(table.concat(t, ','), ':', '-')""",
}
LIBRARY = f"#!lua name=bench\nredis.register_function('window', function(KEYS, ARGV) {SCRIPTS['window']} end)"
# Words of a template that stand for longer ones.
WORDS = {f"${name}": hashlib.sha1(text.encode()).hexdigest() for name, text in SCRIPTS.items()}
WORDS |= {"$job": json.dumps(JOB), "$document": DOCUMENT, "$source": SCRIPTS["bucket"]}
