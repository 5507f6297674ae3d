"""Processes, waits and local clusters for the deployment tests."""

import functools
import os
import shutil
import socket
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BINARY = Path(os.environ.get("CRABCACHE_BINARY", ROOT / "target/debug/crabcache")).resolve()
PATIENCE = 240


def attempt(*words, env=None, **options):
    environment = {**os.environ, **{key: str(value) for key, value in (env or {}).items()}}
    return subprocess.run(
        [str(word) for word in words],
        env=environment, capture_output=True, text=True, timeout=900, check=False, **options,
    )


def run(*words, **options):
    done = attempt(*words, **options)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def until(what, condition, step=0.1):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(step)
    return result


def require(*programs):
    for program in programs:
        if not shutil.which(program):
            raise unittest.SkipTest(f"not run: no {program}")


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


# Below the ephemeral range, so that no outgoing connection takes one before its server starts.
_ports = iter(range(10000 + os.getpid() % 20 * 300, 17000))


def free_port():
    return next(port for port in _ports if not is_listening(port))


@functools.cache
def image():
    """Builds an image around the binary, and returns its name."""
    require("docker")
    if attempt("docker", "info").returncode:
        raise unittest.SkipTest("not run: Docker is not running")
    run(ROOT / "docker/build.sh", env={"BINARY": BINARY, "IMAGE": "crabcache:test"})
    return "crabcache:test"


class Case(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def spawn(self, name, *words):
        """Starts a process that ends with the test."""
        with open(self.dir / f"{name}.log", "a") as log:
            process = subprocess.Popen([str(word) for word in words], stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process


class Cluster:
    """Three nodes on loopback, with ports and a certificate for a fourth."""

    PORTS = ("server.port", "server.forward_port", "server.standalone_port", "http.port",
             "api.port", "cluster.port", "cluster.data_port")

    def __init__(self, case, *settings):
        self.case, self.settings, self.processes = case, settings, {}
        self.ports = {node: {name: free_port() for name in self.PORTS} for node in (1, 2, 3, 4)}
        run(BINARY, "cluster", "ca", "prepare", "--dir", case.dir, "--nodes", 4)
        for node in (1, 2, 3):
            self.start(node)
        self.wait_until_healthy()

    def start(self, node):
        seeds = ",".join(f"127.0.0.1:{self.ports[seed]['cluster.port']}" for seed in (1, 2, 3))
        own = self.case.dir / f"node-{node}"
        settings = [f"{name}={port}" for name, port in self.ports[node].items()] + [
            "cluster.enabled=true", "cluster.join=certificate", f"cluster.seeds={seeds}",
            f"cluster.ca={own}/ca.crt", f"cluster.cert={own}/node.crt", f"cluster.key={own}/node.key",
            "server.workers=1", "memory.max_memory=64MiB", *self.settings,
        ]
        self.processes[node] = self.case.spawn(own.name, BINARY, *(f"--set={one}" for one in settings))

    def operate(self, *words, node=1):
        return attempt(BINARY, "cluster", *words, "--address", self.ports[node]["server.port"])

    def wait_until_healthy(self):
        until("a healthy cluster", lambda: all(
            self.operate("status", node=node).returncode == 0 for node in self.processes))
