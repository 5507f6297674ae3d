#!/usr/bin/env bash
# Runs the training load for pgo.sh on a single node and on a cluster. The compiler optimizes code
# that never runs here for size, so every common path should appear.
#
#   config/packages/train.sh BINARY
#
# Uses the loopback ports of `crabcache demo --port-base $PORT_BASE` (default 23000). REQUESTS
# (default 40000) sets the length of each step.
set -euo pipefail

[ $# -eq 1 ] || { echo "usage: $0 BINARY" >&2; exit 2; }
binary=$(realpath -e "$1")
base=${PORT_BASE:-23000}
requests=${REQUESTS:-40000}
# The caller's settings could name real data or a real cluster.
unset "${!CRABCACHE_@}"
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || stop || true; rm -rf "$work"' EXIT
cd "$work"

# Counters are written only when a process exits normally.
stop() {
    kill "$server" 2> /dev/null
    wait "$server"
    server=
}

# start TEXT ARGUMENT...: waits until the server prints TEXT. A reply on its port could come from
# another server, which must not receive the load.
start() {
    : > log
    "$binary" "${@:2}" >> log 2>&1 &
    server=$!
    for _ in {1..600}; do
        if grep -q "$1" log; then
            grep -q 'port in use' log || return 0
            break
        fi
        kill -0 "$server" 2> /dev/null || break
        sleep 0.1
    done
    cat log >&2
    echo "the server for training did not start; PORT_BASE=N selects other ports" >&2
    exit 1
}

# Prints a command's output, and the end of the server's, only if it fails.
quietly() {
    timeout 600 "$@" > output 2>&1 && return
    { tail log; cat output; echo "failed: $*"; } >&2
    exit 1
}
bench() { quietly "$binary" bench --warmup 0 --keys $((requests * 5)) "$@"; }
redis() { quietly redis-benchmark -q -n "$requests" -r $((requests / 4)) "$@"; }

# strings OPTION...
strings() {
    bench "$@" --fill --pipeline 16 -n $((requests * 10))
    bench "$@" --reads 0.6 -n $((requests * 2))
}

# commands PORT
commands() {
    local n=__rand_int__ line words
    # These use one large collection of each type.
    redis -p "$1" -P 16 -d 16 -t ping,incr,lpush,rpush,lpop,rpop,sadd,hset,spop,zadd,zpopmin,mset
    for line in "set t:$n value ex 1" "mget t:$n t:$n" "expire t:$n 2" "ttl t:$n" "exists t:$n" \
        "del t:$n" "hset h:$n $n value" "hget h:$n $n" "hget myhash element:$n" "hgetall h:$n" \
        "hincrby h:$n count 1" "hdel h:$n count" "rpush l:$n $n" "lrange l:$n 0 9" "lpop l:$n" \
        "sadd s:$n $n" "sismember s:$n $n" "smembers s:$n" "zadd z:$n $n $n" "zadd z $n $n" \
        "zrange z:$n 0 9 withscores" "zrange z 0 9" "zscore z $n" "zrem z $n" \
        "xadd x maxlen ~ 1000 * field $n" "xrange x - + count 5" "pfadd p $n" "setbit b:$n 99 1" \
        "publish channel $n" "eval return(redis.call('incr',KEYS[1])) 1 e:$n"; do
        read -ra words <<< "$line"
        redis -p "$1" -P 16 "${words[@]}"
    done
    printf 'multi\r\nincr {m}%d\r\nget {m}\r\nexec\r\n' $(seq $((requests / 4))) \
        | quietly redis-cli -p "$1" --pipe
}

# scripts PORT: a rate limiter, and a function that handles JSON as job queues do.
scripts() {
    local n=__rand_int__
    quietly redis-cli -e -p "$1" script load "
        redis.call('zremrangebyscore', KEYS[1], 0, ARGV[1] - 1000)
        local count = redis.call('zcard', KEYS[1])
        if count < 10 then redis.call('zadd', KEYS[1], ARGV[1], 'request:' .. count) end
        return {count, redis.call('pexpire', KEYS[1], 60000)}"
    redis -p "$1" -P 4 evalsha "$(< output)" 1 limit:$n $n
    quietly redis-cli -e -p "$1" function load "#!lua name=training
        redis.register_function('retry', function(keys, args)
            local job = cjson.decode(redis.call('hget', keys[1], 'job') or '{}')
            job.id, job.attempts = args[1], (job.attempts or 0) + 1
            redis.call('hset', keys[1], 'job', cjson.encode(job), 'options', cmsgpack.pack(job))
            return redis.call('hgetall', keys[1])
        end)"
    redis -p "$1" -P 4 fcall retry 1 job:$n $n
}

# modules PORT: JSON, Bloom filters and search. Each random number is 12 bytes of a vector.
modules() {
    local n=__rand_int__ requests=$((requests / 4)) vector
    vector=$(printf "$n%.0s" {1..64})
    redis -p "$1" -P 16 json.set j:$n '$' '{"name":"'$n'","visits":1,"tags":["a",2.5,{"b":true}]}'
    redis -p "$1" -P 16 json.get j:$n
    redis -p "$1" -P 16 json.get j:$n '$.tags[0]'
    redis -p "$1" -P 16 bf.add filter $n
    redis -p "$1" -P 16 bf.exists filter $n
    quietly redis-cli -e -p "$1" ft.create index prefix 1 d: schema title text kind tag price numeric \
        v vector hnsw 6 type float32 dim 192 distance_metric cosine
    redis -p "$1" hset d:$n title "running shoes $n" kind sport price $n v "$vector"
    redis -p "$1" ft.search index "shoes @kind:{sport} @price:[0 $n]"
    redis -p "$1" ft.search index '*=>[KNN 10 @v $v]' params 2 v "$vector" dialect 2
    quietly redis-cli -e -p "$1" ft.dropindex index
}

node() {
    start ' ready' server --set server.port=$((base + 1)) --set http.port=0 --set data.dir=data \
        --set "server.listeners=mc 127.0.0.1:$((base + 701)) memcached" "$@"
}

echo "training on a single node"
node --set wal.policy=none
strings --port $((base + 1))
strings --port $((base + 701)) --memcached
bench --port $((base + 1)) --pipeline 64 -n $((requests * 20))
commands $((base + 1))
scripts $((base + 1))
modules $((base + 1))
quietly redis-cli -p $((base + 1)) save
stop

echo "training on recovery and eviction"
node --set wal.policy=async --set memory.max_memory=64MiB
for sizes in 16-1024 4096; do
    bench --port $((base + 1)) --pipeline 4 -n $((requests * 5)) --reads 0.5 --value-size $sizes
done
stop
node --set wal.policy=sync
bench --port $((base + 1)) --pipeline 16 -n "$requests" --reads 0.5
stop

echo "training on a cluster"
# The demo kills nodes that take long to stop.
export CRABCACHE_CLUSTER__LEAVE_WAIT=1s
start '^try TLS' demo --port-base "$base" --dir demo --tls
# A slow build on a busy machine must not fail over under this load.
quietly "$binary" cluster config set heartbeat=1s lease=10s in_sync_timeout=4s --address $((base + 1))
quietly "$binary" cluster rebalance --address $((base + 1))
redis -p $((base + 1)) --cluster -d 128 -t set,get -r 6 -n $((requests * 2))
redis -p $((base + 1)) --cluster -d 128 -t set,get -r 6 -n $((requests * 10)) -P 16
strings --port $((base + 201))
commands $((base + 201))
scripts $((base + 201))
commands $((base + 401))
bench --address "rediss://localhost:$((base + 601))" --cacert demo/tls/demo-ca.crt -n "$requests"
quietly "$binary" cluster move 0-191 --to 2 --address $((base + 1))
stop
for log in demo/node-{1,2,3}/log; do
    grep -q ' stopped$' "$log" || { tail "$log" >&2; echo "a node did not exit normally" >&2; exit 1; }
done
