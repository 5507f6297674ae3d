"""The cluster of docker/compose.yaml, operated with the documented commands."""

import contextlib
import re
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from support import (
    BINARY,
    PATIENCE,
    ROOT,
    STEADY,
    Case,
    attempt,
    compose_environment,
    documented,
    image,
    report,
    require,
    run,
    until,
)

KEYS = 10_000
COMPOSE = ("docker", "compose", "-f", "docker/compose.yaml", "--profile", "more")
DOWN = (*COMPOSE, "down", "--volumes", "--timeout", 0)
FOURTH_PORT = 17004
IS_DEBUG = BINARY.parent.name == "debug"
# The compose file sets no password, and every node warns of that when it starts.
AT_START = ("can read and change all data", "the open file limit")
# Raft's timeouts cannot be raised, and a debug build on a busy machine can miss them. Other builds
# must log none of this, and neither may the debug build in tests/slow/clean_changes.rs.
WHEN_SLOW = (
    "cannot apply the placement plan", "no leader is known", "cannot get a lease",
    " openraft::", "a full sync keeps failing", "clock skew detected",
    "cannot change Raft membership",
)


def connect():
    """Returns a client that follows redirects, but hides no failure by trying again."""
    client = redis.RedisCluster(
        "localhost", 17201, decode_responses=True, retry=Retry(NoBackoff(), 0),
        socket_timeout=PATIENCE, socket_connect_timeout=PATIENCE)
    # Two nodes redirect to each other while a new primary is more than HANDOVER_MS_MAX late, as a
    # debug build on a busy machine can be. Other builds must manage with the default of 16.
    if IS_DEBUG:
        client.RedisClusterRequestTTL = 10_000
    return client


class Writer:
    """Increments counters in turn, so that a lost or repeated write shows in their values."""

    def __init__(self, client):
        self.client, self.stopping, self.writes = client, threading.Event(), 0
        self.expected = {f"counter:{number}": 1 for number in range(KEYS)}
        client.mset_nonatomic(self.expected)

    def write(self):
        while not self.stopping.wait(0.002):
            key = f"counter:{self.writes % KEYS}"
            self.expected[key] += 1
            assert self.client.incr(key) == self.expected[key], key
            self.writes += 1

    @contextlib.contextmanager
    def running(self):
        with ThreadPoolExecutor(1) as pool:
            self.task = pool.submit(self.write)
            try:
                yield
            finally:
                self.stopping.set()
                self.task.result()

    def until(self, what, condition):
        until(what, lambda: self.task.result() if self.task.done() else condition())

    def wait_for_writes(self):
        wanted = self.writes + 200
        self.until("further writes", lambda: self.writes > wanted)

    def uses(self, port):
        """Whether the client's slot map, which only redirects update, leads to this port."""
        keys = (f"counter:{number}" for number in range(0, KEYS, 10))
        return any(self.client.get_node_from_key(key).port == port for key in keys)


class Compose(Case):
    """Both tests use the project of story.sh, so the second finds the cluster running."""

    @classmethod
    def setUpClass(cls):
        require("redis-cli", "curl", "nc")
        cls.options = {"cwd": ROOT, "env": {
            **compose_environment(), "COMPOSE_PROJECT_NAME": "crabstory",
            "CRABCACHE_IMAGE": image(), "CRABCACHE_REQUIRE_ALL": 1,
        }}
        # An interrupted run may have left its containers behind.
        run(*DOWN, **cls.options)
        cls.addClassCleanup(run, *DOWN, **cls.options)

    def compose(self, containing, page="docker/README.md"):
        def final_result():
            done = attempt(*documented(page, "docker compose", containing), **self.options)
            return not (done.returncode and "safely try again" in done.stderr) and done

        done = until(containing, final_result)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stderr

    def operate(self, *words):
        command = (*COMPOSE, "exec", "crab1", "/crabcache", "cluster", *words)
        until(words, lambda: attempt(*command, **self.options).returncode == 0, 1)

    def log(self):
        """Returns the lines of all containers, including stopped ones."""
        return run(*COMPOSE, "logs", "--no-color", **self.options).splitlines()

    def check_no_warnings(self, lines):
        warnings = [line for line in lines if re.search(r" (WARN|ERROR) ", line)]
        warnings = [line for line in warnings if not any(text in line for text in AT_START)]
        excused = [line for line in warnings if IS_DEBUG and any(it in line for it in WHEN_SLOW)]
        print(f"[warnings of a slow machine: {len(excused)}]", end=" ", file=sys.stderr)
        self.assertEqual([line for line in warnings if line not in excused], [])

    @contextlib.contextmanager
    def discarded_on_failure(self):
        try:
            yield
        except BaseException:
            print(attempt(*COMPOSE, "logs", "--tail", 25, **self.options).stdout)
            attempt(*DOWN, **self.options)
            raise

    def check_one_address(self) -> None:
        """The published forwarding port serves plain clients, and sends cluster clients on."""
        cluster = self.enterContext(connect())
        addresses = sorted(node.name for node in cluster.get_nodes())
        self.assertEqual(addresses, [f"127.0.0.1:{port}" for port in (17001, 17002, 17003)])
        plain = self.enterContext(redis.Redis("localhost", 17201, socket_timeout=PATIENCE))
        self.assertEqual(plain.mget("counter:0", "counter:1"), [b"1", b"1"])
        self.assertEqual(cluster.dbsize(target_nodes=cluster.PRIMARIES), plain.dbsize())

    def add_and_remove_a_node(self, writer):
        writer.wait_for_writes()
        start = time.monotonic()
        self.compose("--wait crab4", "README.md")
        report("starting the container", start)
        self.compose("cluster rebalance")
        report("adding the node, with that start", start)
        writer.until("a redirect to node 4", lambda: writer.uses(FOURTH_PORT))
        writer.wait_for_writes()
        start = time.monotonic()
        progress = self.compose("cluster remove 4")
        report("removing the node", start)
        # This shows how much of that time was spent waiting for the client to disconnect.
        print(*progress.splitlines()[-1:], file=sys.stderr)
        # This last step follows seconds later, during which the removed node must stay quiet.
        writer.until("its removal from Raft", lambda: "RemoveNodes({4})" in "".join(self.log()))
        self.compose("stop crab4")
        writer.wait_for_writes()
        self.assertFalse(writer.uses(FOURTH_PORT))

    def test_client_writes_while_a_node_is_added_and_removed(self):
        with self.discarded_on_failure():
            self.compose("up -d --wait", "README.md")
            self.operate(*STEADY)
            self.operate("status")
            self.compose("set hello world", "README.md")
            self.compose("rpush jobs one", "README.md")
            self.assertEqual(run(*documented("docker/README.md", "redis-cli", "get hello")), "world\n")
            writer = Writer(self.enterContext(connect()))
            self.check_one_address()
            # The cluster has formed under the default timeouts.
            earlier = set(self.log())
            with writer.running():
                self.add_and_remove_a_node(writer)
            values = self.enterContext(connect()).mget_nonatomic(list(writer.expected))
            pairs = zip(writer.expected.items(), values, strict=True)
            self.assertEqual([key for (key, count), value in pairs if value != str(count)][:20], [])
            lines = [line for line in self.log() if line not in earlier]
            self.check_no_warnings(lines)
            self.assertTrue(any("crab4" in line and "left its cluster" in line for line in lines))

    def test_compose_file_as_shipped(self):
        self.assertIn("every published port", run(ROOT / "docker/story.sh", **self.options))
