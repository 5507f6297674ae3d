"""Processes, waits and local clusters for the deployment tests."""

import atexit
import functools
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BINARY = Path(os.environ.get("CRABCACHE_BINARY", ROOT / "target/debug/crabcache")).resolve()
# The seconds after which a test fails, and those after which a single wait or command does.
TIME_LIMIT, PATIENCE = 720, 240
# Cluster settings under which a stall of a busy machine is not a failure.
STEADY = ("config", "set", "heartbeat=1s", "lease=10s", "in_sync_timeout=4s")


def attempt(*words, env=None, **options):
    environment = {**os.environ, **{key: str(value) for key, value in (env or {}).items()}}
    return subprocess.run(
        [str(word) for word in words],
        env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE,
        check=False, **options,
    )


def run(*words, **options):
    done = attempt(*words, **options)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def until(what, condition, step=0.25):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(step)
    return result


def require_that(is_present, what):
    """The only way to skip a test. With CRABCACHE_REQUIRE_ALL=1 the test fails instead."""
    if not is_present:
        is_required = os.environ.get("CRABCACHE_REQUIRE_ALL") == "1"
        raise (AssertionError if is_required else unittest.SkipTest)(f"not run: needs {what}")


def require(*programs):
    for program in programs:
        require_that(shutil.which(program), program)


def require_docker():
    require("docker")
    require_that(attempt("docker", "info").returncode == 0, "a running Docker")


def find_compose(is_legacy):
    """Returns the first docker-compose on PATH that has version 1, or that has a later one."""
    programs = (shutil.which("docker-compose", path=path) for path in os.get_exec_path())
    found = next((
        program for program in programs
        if program and attempt(program, "version", "--short").stdout.startswith("1.") == is_legacy
    ), None)
    require_that(found, "docker-compose 1.29" if is_legacy else "Docker Compose 2 or newer")
    return found


@functools.cache
def compose_environment():
    """Returns variables under which `docker compose` works, even if it is not yet a plugin."""
    require_docker()
    if attempt("docker", "compose", "version").returncode == 0:
        return {}
    config = Path(tempfile.mkdtemp())
    atexit.register(shutil.rmtree, config)
    (config / "cli-plugins").mkdir()
    (config / "cli-plugins/docker-compose").symlink_to(find_compose(is_legacy=False))
    host = run("docker", "context", "inspect", "--format", "{{.Endpoints.docker.Host}}")
    return {"DOCKER_CONFIG": config, "DOCKER_HOST": host.strip()}


def documented(page, start, containing=""):
    """Returns the words of the first such command on a page of the documentation."""
    for line in (ROOT / page).read_text().replace("\\\n", "").splitlines():
        if line.startswith(start) and containing in line:
            return shlex.split(line, comments=True)
    raise AssertionError(f"{page} has no command `{start} ... {containing}`")


def report(what, since):
    print(f"[{what}: {time.monotonic() - since:.1f} s]", end=" ", file=sys.stderr, flush=True)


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
    require_docker()
    run(ROOT / "docker/build.sh", env={"BINARY": BINARY, "IMAGE": "crabcache:test"})
    return "crabcache:test"


class Case(unittest.TestCase):
    def setUp(self):
        self.addCleanup(report, self.id(), time.monotonic())
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))
        signal.signal(signal.SIGALRM, self.time_out)
        # The timer repeats, so that a cleanup which hangs is interrupted too.
        signal.setitimer(signal.ITIMER_REAL, TIME_LIMIT, 20)
        self.addCleanup(signal.setitimer, signal.ITIMER_REAL, 0)

    def time_out(self, *_):
        for log in sorted(self.dir.glob("*.log")):
            print(f"==> {log.name}", *log.read_text(errors="replace").splitlines()[-40:], sep="\n", file=sys.stderr)
        self.fail(f"the test has exceeded its limit of {TIME_LIMIT} s")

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
        until("the settings", lambda: self.operate(*STEADY).returncode == 0)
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
