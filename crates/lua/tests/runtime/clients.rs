//! Scripts in the shape that well-known clients send: locks, queues and rate limiters.

use scripts::{Reply, Runtime};

use crate::memory::{Memory, eval, eval_bytes, runtime, shown};

/// A runtime with a host in memory.
struct World {
    runtime: Runtime,
    memory: Memory,
}

impl World {
    fn new() -> Self {
        let memory = Memory { now: 1_700_000_000_000, ..Memory::default() };
        Self { runtime: runtime(), memory }
    }

    #[track_caller]
    fn expect(&mut self, reply: &str, script: &str, keys: &[&str], args: &[&str]) {
        let got = eval(&mut self.runtime, &mut self.memory, script, keys, args);
        assert_eq!(shown(&got), reply, "{script}");
    }
}

/// A lock that is a string with its owner's token, as redis-py, Laravel and Redlock have it.
#[test]
fn a_lock_with_a_token() {
    const RELEASE: &str = "
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        redis.call('del', KEYS[1])
        return 1";
    const RELEASE_SHORT: &str = r#"if redis.call("get",KEYS[1]) == ARGV[1] then
        return redis.call("del",KEYS[1])
    else
        return 0
    end"#;
    const EXTEND: &str = "
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        local expiration = redis.call('pttl', KEYS[1])
        if not expiration then
            expiration = 0
        end
        if expiration < 0 then
            return 0
        end
        local newttl = ARGV[2]
        if ARGV[3] == \"0\" then
            newttl = ARGV[2] + expiration
        end
        redis.call('pexpire', KEYS[1], newttl)
        return 1";
    let mut world = World::new();
    let take = "return redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])";
    world.expect("+OK", take, &["lock"], &["me", "1000"]);
    world.expect("null", take, &["lock"], &["you", "1000"]);
    world.expect("0", EXTEND, &["lock"], &["you", "500", "0"]);
    world.expect("1", EXTEND, &["lock"], &["me", "500", "0"]);
    world.expect("1500", "return redis.call('pttl', KEYS[1])", &["lock"], &[]);
    world.expect("1", EXTEND, &["lock"], &["me", "700", "1"]);
    world.expect("700", "return redis.call('pttl', KEYS[1])", &["lock"], &[]);
    world.expect("0", RELEASE, &["lock"], &["you"]);
    world.expect("1", RELEASE, &["lock"], &["me"]);
    world.expect("0", RELEASE_SHORT, &["lock"], &["me"]);
    world.expect("+OK", take, &["lock"], &["you", "1000"]);
    world.expect("1", RELEASE_SHORT, &["lock"], &["you"]);
}

/// A lock that its owner takes several times, as Redisson has it: a hash with its count.
#[test]
fn a_reentrant_lock() {
    const LOCK: &str = "
        if ((redis.call('exists', KEYS[1]) == 0) or
            (redis.call('hexists', KEYS[1], ARGV[2]) == 1)) then
            redis.call('hincrby', KEYS[1], ARGV[2], 1);
            redis.call('pexpire', KEYS[1], ARGV[1]);
            return nil;
        end;
        return redis.call('pttl', KEYS[1]);";
    const UNLOCK: &str = "
        if (redis.call('hexists', KEYS[1], ARGV[3]) == 0) then
            return nil;
        end;
        local counter = redis.call('hincrby', KEYS[1], ARGV[3], -1);
        if (counter > 0) then
            redis.call('pexpire', KEYS[1], ARGV[2]);
            return 0;
        else
            redis.call('del', KEYS[1]);
            redis.call('publish', KEYS[2], ARGV[1]);
            return 1;
        end;
        return nil;";
    let mut world = World::new();
    let (me, you) = (["30000", "a:1"], ["30000", "b:1"]);
    let (keys, channel) = (["lock"], ["lock", "channel"]);
    world.expect("null", LOCK, &keys, &me);
    world.expect("null", LOCK, &keys, &me);
    world.expect("30000", LOCK, &keys, &you);
    world.expect("null", UNLOCK, &channel, &["0", "30000", "b:1"]);
    world.expect("0", UNLOCK, &channel, &["0", "30000", "a:1"]);
    world.expect("1", UNLOCK, &channel, &["0", "30000", "a:1"]);
    assert_eq!(world.memory.published, ["channel 0"]);
    world.expect("null", LOCK, &keys, &you);
}

/// A queue whose jobs are JSON, as Laravel has it.
#[test]
fn a_queue_of_json() {
    const PUSH: &str = "
        -- Push the job onto the queue...
        redis.call('rpush', KEYS[1], ARGV[1])
        -- Push a notification onto the \"notify\" queue...
        redis.call('rpush', KEYS[2], 1)";
    const POP: &str = "
        local job = redis.call('lpop', KEYS[1])
        local reserved = false
        if(job ~= false) then
            reserved = cjson.decode(job)
            reserved['attempts'] = reserved['attempts'] + 1
            reserved = cjson.encode(reserved)
            redis.call('zadd', KEYS[2], ARGV[1], reserved)
            redis.call('lpop', KEYS[3])
        end
        return {job, reserved}";
    const MIGRATE: &str = "
        local val = redis.call('zrangebyscore', KEYS[1], '-inf', ARGV[1], 'limit', 0, ARGV[2])
        if(next(val) ~= nil) then
            for i = 1, #val do redis.call('zrem', KEYS[1], val[i]) end
            for i = 1, #val, 100 do
                redis.call('rpush', KEYS[2], unpack(val, i, math.min(i+99, #val)))
                for j = i, math.min(i+99, #val) do
                    redis.call('rpush', KEYS[3], 1)
                end
            end
        end
        return val";
    let mut world = World::new();
    let job = r#"{"attempts":0}"#;
    world.expect("null", PUSH, &["q", "q:notify"], &[job]);
    let keys = ["q", "q:reserved", "q:notify"];
    let popped = r#"["{\"attempts\":0}", "{\"attempts\":1}"]"#;
    world.expect(popped, POP, &keys, &["1700000060"]);
    world.expect("[null, null]", POP, &keys, &["1700000060"]);
    let keys = ["q:reserved", "q", "q:notify"];
    world.expect("[]", MIGRATE, &keys, &["1700000000", "100"]);
    world.expect(r#"["{\"attempts\":1}"]"#, MIGRATE, &keys, &["1700000060", "100"]);
    world.expect("1", "return redis.call('llen', KEYS[1])", &["q"], &[]);
}

/// Jobs that become due, as Sidekiq has them.
#[test]
fn a_schedule() {
    const DUE: &str = r#"
        local key, now = KEYS[1], ARGV[1]
        local jobs = redis.call("zrangebyscore", key, "-inf", now, "limit", 0, 1)
        if jobs[1] then
          redis.call("zrem", key, jobs[1])
          return jobs[1]
        end"#;
    let mut world = World::new();
    world.expect("1", "return redis.call('zadd', KEYS[1], ARGV[1], 'late')", &["s"], &["20.5"]);
    world.expect("1", "return redis.call('zadd', KEYS[1], ARGV[1], 'soon')", &["s"], &["10.25"]);
    world.expect("null", DUE, &["s"], &["10"]);
    world.expect("\"soon\"", DUE, &["s"], &["21"]);
    world.expect("\"late\"", DUE, &["s"], &["21"]);
    world.expect("null", DUE, &["s"], &["21"]);
}

/// Adds a job.
const ADD: &str = r#"
        local eventsKey = KEYS[4]
        local jobId
        local jobIdKey
        local rcall = redis.call
        local args = cmsgpack.unpack(ARGV[1])
        local data = ARGV[2]
        local opts = cmsgpack.unpack(ARGV[3])
        local parentKey = args[5]
        local parentData
        -- Includes
        local function getOrSetMaxEvents(metaKey)
          local maxEvents = rcall("HGET", metaKey, "opts.maxLenEvents")
          if not maxEvents then
            maxEvents = 10000
            rcall("HSET", metaKey, "opts.maxLenEvents", maxEvents)
          end
          return maxEvents
        end
        local function storeJob(eventsKey, jobIdKey, jobId, name, data, opts, timestamp)
          local jsonOpts = cjson.encode(opts)
          local delay = opts['delay'] or 0
          local priority = opts['priority'] or 0
          local optionalValues = {}
          if parentKey ~= nil then
            table.insert(optionalValues, "parentKey")
            table.insert(optionalValues, parentKey)
          end
          rcall("HMSET", jobIdKey, "name", name, "data", data, "opts", jsonOpts, "timestamp",
            timestamp, "delay", delay, "priority", priority, unpack(optionalValues))
          rcall("XADD", eventsKey, "*", "event", "added", "jobId", jobId, "name", name)
          return delay, priority
        end
        local jobCounter = rcall("INCR", KEYS[3])
        local maxEvents = getOrSetMaxEvents(KEYS[2])
        local timestamp = args[4]
        if args[2] == "" then
          jobId = jobCounter
          jobIdKey = args[1] .. jobId
        else
          jobId = args[2]
          jobIdKey = args[1] .. jobId
          if rcall("EXISTS", jobIdKey) == 1 then
            rcall("XADD", eventsKey, "MAXLEN", "~", maxEvents, "*", "event", "duplicated")
            return jobId .. ""
          end
        end
        storeJob(eventsKey, jobIdKey, jobId, args[3], data, opts, timestamp)
        rcall("LPUSH", KEYS[1], jobId)
        return jobId .. "" -- convert to string"#;

/// Takes the next one.
const TAKE: &str = r#"
        local rcall = redis.call
        local jobId = rcall("RPOPLPUSH", KEYS[1], KEYS[2])
        if jobId then
          local jobKey = ARGV[1] .. jobId
          rcall("SET", jobKey .. ':lock', ARGV[2], "PX", ARGV[3])
          rcall("HINCRBY", jobKey, "ats", 1)
          return {rcall("HGETALL", jobKey), jobId, 0, 0}
        end
        return {0, 0, 0, 0}"#;

/// Arguments as MessagePack, jobs as hashes and events in a stream, as BullMQ has them.
#[test]
fn a_queue_of_hashes() {
    let mut world = World::new();
    let mut packed = |value: &str| {
        let script = format!("return cmsgpack.pack({value})");
        match eval(&mut world.runtime, &mut world.memory, &script, &[], &[]) {
            Reply::Bulk(packed) => packed,
            other => panic!("{other:?}"),
        }
    };
    let args = packed("{'bull:q:', '', 'mail', 1700000000000, nil, nil, nil, nil}");
    let opts = packed("{attempts = 3}");
    let keys = ["bull:q:wait", "bull:q:meta", "bull:q:id", "bull:q:events"];
    for id in ["1", "2"] {
        let args: [&[u8]; 3] = [&args, br#"{"to":"x"}"#, &opts];
        let reply = eval_bytes(&mut world.runtime, &mut world.memory, ADD, &keys, &args);
        assert_eq!(reply, Reply::Bulk(id.into()));
    }
    assert_eq!(world.memory.published, ["bull:q:events mail", "bull:q:events mail"]);
    let fields = concat!(
        r#"["ats", "1", "data", "{\"to\":\"x\"}", "delay", "0", "name", "mail", "#,
        r#""opts", "{\"attempts\":3}", "priority", "0", "timestamp", "1700000000000"]"#,
    );
    let keys = ["bull:q:wait", "bull:q:active"];
    let args = ["bull:q:", "token", "30000"];
    world.expect(&format!("[{fields}, \"1\", 0, 0]"), TAKE, &keys, &args);
    world.expect(&format!("[{fields}, \"2\", 0, 0]"), TAKE, &keys, &args);
    world.expect("[0, 0, 0, 0]", TAKE, &keys, &args);
}

/// Limiters that count in a window, keep a log of requests, or refill a bucket.
#[test]
fn rate_limiters() {
    const WINDOW: &str = "
        local current
        current = redis.call('incr', KEYS[1])
        if tonumber(current) == 1 then
            redis.call('expire', KEYS[1], ARGV[1])
        end
        return {current, redis.call('ttl', KEYS[1])}";
    const LOG: &str = "
        local now = redis.call('TIME')
        local ms = now[1] * 1000 + math.floor(now[2] / 1000)
        redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, ms - ARGV[1])
        local count = redis.call('ZCARD', KEYS[1])
        if count < tonumber(ARGV[2]) then
            redis.call('ZADD', KEYS[1], ms, ms .. '-' .. ARGV[3])
            redis.call('PEXPIRE', KEYS[1], ARGV[1])
            return {1, ARGV[2] - count - 1}
        end
        local oldest = redis.call('ZRANGE', KEYS[1], 0, 0, 'WITHSCORES')
        return {0, oldest[2] + ARGV[1] - ms}";
    const BUCKET: &str = "
        local rate = tonumber(ARGV[1])
        local capacity = tonumber(ARGV[2])
        local now = tonumber(ARGV[3])
        local requested = tonumber(ARGV[4])
        local fill_time = capacity / rate
        local ttl = math.floor(fill_time * 2)
        local last_tokens = tonumber(redis.call('get', KEYS[1]))
        if last_tokens == nil then
          last_tokens = capacity
        end
        local last_refreshed = tonumber(redis.call('get', KEYS[2]))
        if last_refreshed == nil then
          last_refreshed = 0
        end
        local delta = math.max(0, now-last_refreshed)
        local filled_tokens = math.min(capacity, last_tokens+(delta*rate))
        local allowed = filled_tokens >= requested
        local new_tokens = filled_tokens
        local allowed_num = 0
        if allowed then
          new_tokens = filled_tokens - requested
          allowed_num = 1
        end
        if ttl > 0 then
          redis.call('set', KEYS[1], new_tokens, 'ex', ttl)
          redis.call('set', KEYS[2], now, 'ex', ttl)
        end
        return { allowed_num, new_tokens }";
    let mut world = World::new();
    world.expect("[1, 60]", WINDOW, &["w"], &["60"]);
    world.expect("[2, 60]", WINDOW, &["w"], &["60"]);
    world.expect("[1, 1]", LOG, &["l"], &["1000", "2", "a"]);
    world.memory.now += 400;
    world.expect("[1, 0]", LOG, &["l"], &["1000", "2", "b"]);
    world.expect("[0, 600]", LOG, &["l"], &["1000", "2", "c"]);
    world.memory.now += 600;
    world.expect("[1, 0]", LOG, &["l"], &["1000", "2", "d"]);
    let keys = ["b.tokens", "b.timestamp"];
    world.expect("[1, 0]", BUCKET, &keys, &["0.5", "1", "100", "1"]);
    world.expect("[0, 0]", BUCKET, &keys, &["0.5", "1", "101", "1"]);
    world.expect("[1, 0]", BUCKET, &keys, &["0.5", "1", "102", "1"]);
}
