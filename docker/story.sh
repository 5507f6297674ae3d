#!/bin/sh
# The story of three nodes, told by containers: form, write, stop all, come back, lose one by a
# kill, another by a pause, take them back, add a node, remove it. Every key is read after each.
# Needs docker, compose, redis-cli, curl and nc; makes the image where it is missing.
#   CRABCACHE_IMAGE=NAME takes another image; KEYS=N writes so many keys.
#   CRABCACHE_REQUIRE_ALL=1 makes a missing program a failure.
set -eu
cd "$(dirname "$0")"
# require WHAT COMMAND...: ends the script unless the command succeeds.
require() {
    what=$1
    shift
    "$@" > /dev/null 2>&1 && return
    echo "not run: no $what"
    [ "${CRABCACHE_REQUIRE_ALL:-}" != 1 ] || exit 1
    exit 0
}
tool="docker compose"
$tool version > /dev/null 2>&1 || tool=docker-compose
require docker docker info
require "docker compose" $tool version
for program in redis-cli curl nc; do
    require $program command -v $program
done
image=${CRABCACHE_IMAGE:-crabcache:latest}
keys=${KEYS:-500}
docker image inspect "$image" > /dev/null 2>&1 || IMAGE=$image ./build.sh

# A project of its own, so that nothing of the user's is in the way or goes at the end.
compose() { $tool -p crabstory -f compose.yaml --profile more "$@" 2>> "$log"; }
node() {
    docker ps -aq -f label=com.docker.compose.project=crabstory \
        -f "label=com.docker.compose.service=crab$1"
}
admin() { docker exec "$(node 1)" /crabcache cluster "$@"; }
now() { date +%s%3N; }
log=$(mktemp)
end() {
    docker unpause "$(node 2)" > /dev/null 2>&1 || true
    compose down -v --timeout 0 > /dev/null || true
    rm -f "$log"
}
trap end EXIT
trap 'exit 1' INT TERM
fail() {
    echo "FAILED: $*"
    cat "$log"
    compose logs --tail 20 || true
    exit 1
}
say() { echo "$(($(now) - begun)) ms: $*"; }

# The limit in seconds for each step. It is generous, for a debug build on a busy machine.
patience=240

# Repeats a command until it succeeds.
eventually() {
    last=$(($(now) + patience * 1000))
    until "$@" > /dev/null 2>&1; do
        [ "$(now)" -lt "$last" ] || fail "never: $*"
        sleep 0.5
    done
}
healthy() { [ "$(docker inspect -f '{{.State.Health.Status}}' "$(node "$1")")" = healthy ]; }
all_healthy() { healthy 1 && healthy 2 && healthy 3; }
well() { admin status | grep -q '^healthy: '; }
# Whether no other node redirects clients to this one, where they would hang while it is paused.
replaced() { # NODE
    for other in 1 2 3; do
        [ "$other" != "$1" ] || continue
        echo cluster nodes | cluster "$other" | awk -v port=":1700$1@" \
            'index($2, port) && NF > 8 { owns = 1 } END { exit owns || NR < 2 }' || return 1
    done
}
# As a program on this machine, at a node's outer listener; redirections lead to outer ones only.
cluster() { timeout "$patience" redis-cli -c -h 127.0.0.1 -p "1700$1"; }
each() { seq "$keys" | sed "s/.*/$1/"; }
write_all() { # VALUE [NODE]
    each "set key& $1" | cluster "${2:-1}" | grep -v '^->' | grep -cx OK | grep -qx "$keys"
}
read_all() { # VALUE [NODE]
    each "get key&" | cluster "${2:-1}" | grep -v '^->' | grep -cx "$1" | grep -qx "$keys"
}
# As one that knows no cluster.
plain_all() {
    each "get key&" | timeout "$patience" redis-cli -h 127.0.0.1 -p 17202 \
        | grep -cx "$1" | grep -qx "$keys"
}
# The same from inside the network, by the inner listener of another node.
inside() { docker exec "$(node 2)" /crabcache healthcheck --ready | grep -q '"ready":true'; }

# Uses a published port for its purpose. Every key has the value `four`, and one job is queued.
serves() { # PORT
    case $1 in
        170??) redis-cli -c -p "$1" get key1 ;;
        172??) redis-cli -p "$1" get key1 ;;
        174??) redis-cli -p "$1" lindex jobs 0 ;;
        175??) redis-cli -p "$1" sentinel get-master-addr-by-name mymaster \
            | { read -r host && read -r port && redis-cli -h "$host" -p "$port" lindex jobs 0; } ;;
        177??) printf 'get key1\r\nquit\r\n' | nc -w 5 127.0.0.1 "$1" ;;
        180??) curl -fs --noproxy '*' "localhost:$1/v1/keys/key1" ;;
        190??) curl -fs --noproxy '*' "localhost:$1/metrics" | sed -n 's/^crabcache_ready 1$/four/p' ;;
    esac | grep -q '^four'
}

begun=$(now)
compose up -d crab1 crab2 crab3 > /dev/null || fail "compose up"
say "compose up returned"
eventually all_healthy
say "three nodes are healthy"
# With these timeouts, a stall of a busy machine causes no failover.
eventually admin config set heartbeat=1s lease=10s in_sync_timeout=4s resync_rate=0 moves_max=128
eventually well
eventually inside
admin status || eventually well
write_all one || fail "writing"
read_all one || fail "reading"
plain_all one || fail "reading by a plain client"
say "$keys keys written and read by the outer listeners"
docker exec "$(node 1)" /crabcache cluster status -a crab3:7001 | grep -q ' crab2:7001 ' ||
    fail "the inner listener"

compose stop crab1 crab2 crab3 > /dev/null
event=$(now)
compose up -d crab1 crab2 crab3 > /dev/null
eventually all_healthy
eventually well
read_all one || fail "reading after all were stopped"
say "all stopped and started; healthy again after $(($(now) - event)) ms, with every key"

docker kill "$(node 3)" > /dev/null
event=$(now)
eventually replaced 3
eventually write_all two
say "node 3 killed; all slots take writes again after $(($(now) - event)) ms at most"
docker start "$(node 3)" > /dev/null
eventually well
read_all two 3 || fail "reading after node 3 is back"
say "node 3 is back"

docker pause "$(node 2)" > /dev/null
event=$(now)
eventually replaced 2
eventually write_all three
say "node 2 paused; all slots take writes again after $(($(now) - event)) ms at most"
docker unpause "$(node 2)" > /dev/null
eventually well
read_all three 2 || fail "reading after node 2 goes on"
say "node 2 goes on"

compose up -d crab4 > /dev/null
eventually healthy 4
admin rebalance --timeout "$patience" 2>> "$log" || fail "resizing"
read_all three 4 || fail "reading with four nodes"
write_all four 4 || fail "writing with four nodes"
say "a fourth node has its share"
eventually redis-cli -e -p 17401 rpush jobs four
ports=$(for number in 1 2 3 4; do docker port "$(node $number)"; done | sed 's/.*://')
[ -n "$ports" ] || fail "no port is published"
for published in $ports; do
    eventually serves "$published"
done
say "every published port serves its clients"
admin remove 4 --timeout "$patience" 2>> "$log" || fail "resizing"
read_all four || fail "reading without the fourth node"
compose stop crab4 > /dev/null
say "it is removed and stopped"

echo "all well"
