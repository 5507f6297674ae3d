"""Counts the instructions with which a node's worker serves a request, using callgrind.

Usage: instructions.py [--restricted] [--cluster] BINARY [BINARY ...]

Persistence is off. With --restricted, the client's user may access only keys with one prefix. With
--cluster, the node forms a cluster of its own, so it routes commands and records writes.
"""

import hashlib
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from compare_load import encode

PIPELINE = 16
KEYS = 1024
# The difference between a short and a long run leaves out startup and shutdown.
ROUNDS = (500, 4500)
VALUE = "v" * 32
SCRIPT = "return redis.call('GET', KEYS[1])"
SHA = hashlib.sha1(SCRIPT.encode()).hexdigest()


def transaction(key: str) -> bytes:
    return encode("MULTI") + encode("SET", key, VALUE) + encode("GET", key) + encode("EXEC")


OK = b"+OK\r\n"
FOUND = f"${len(VALUE)}\r\n{VALUE}\r\n".encode()
# For each workload, the request for a key and its reply.
WORKLOADS: dict[str, tuple[Callable[[str], bytes], bytes]] = {
    "GET": (lambda key: encode("GET", key), FOUND),
    "SET": (lambda key: encode("SET", key, VALUE), OK),
    "HSET": (lambda key: encode("HSET", f"{key}:h", "field", VALUE), b":0\r\n"),
    "EXEC": (transaction, OK + b"+QUEUED\r\n" * 2 + b"*2\r\n" + OK + FOUND),
    "EVALSHA": (lambda key: encode("EVALSHA", SHA, "1", key), FOUND),
}


def exchange(client: socket.socket, request: bytes, expected: bytes) -> None:
    client.sendall(request)
    reply = client.recv(len(expected), socket.MSG_WAITALL)
    if reply != expected:
        raise RuntimeError(f"unexpected reply: {reply[:200]!r}")


def connect(node: "subprocess.Popen[str]") -> socket.socket:
    for line in node.stdout or []:
        if " address=" in line:
            host, port = line.split(" address=")[1].split()[0].rsplit(":", 1)
            return socket.create_connection((host, int(port)))
    raise RuntimeError("the node did not start")


def cluster_settings(binary: str, directory: str) -> list[str]:
    """Issues a certificate, and returns the settings of a cluster with one node."""
    prepare = [binary, "cluster", "ca", "prepare", "--dir", directory, "--nodes", "1"]
    subprocess.run(prepare, check=True, capture_output=True)
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    files = {"ca": "ca.crt", "cert": "node.crt", "key": "node.key"}
    settings = ["enabled=true", "replication_factor=1", f"port={port}", "data_port=0", f"seeds=127.0.0.1:{port}"]
    settings += [f"{name}={directory}/node-1/{file}" for name, file in files.items()]
    return [*(f"cluster.{setting}" for setting in settings), "server.forward_port=0", "server.standalone_port=0"]


def wait_for_cluster(binary: str, client: socket.socket, process: int) -> None:
    """Sets timeouts that a node under valgrind can keep, and discards the counts of the wait."""
    address = ["--address", f"127.0.0.1:{client.getpeername()[1]}"]
    for words in (["config", "set", "heartbeat=1s", "lease=10s", "in_sync_timeout=4s"], ["status"]):
        deadline = time.monotonic() + 120
        while subprocess.run([binary, "cluster", *words, *address], capture_output=True, check=False).returncode:
            if time.monotonic() > deadline:
                raise RuntimeError("the cluster did not form")
            time.sleep(0.2)
    subprocess.run(["callgrind_control", "--zero", str(process)], check=True, capture_output=True)


def drive(client: socket.socket, workload: str, rounds: int) -> None:
    keys = [f"key:{i:012}" for i in range(KEYS)]
    exchange(client, b"".join(encode("SET", key, VALUE) for key in keys), OK * KEYS)
    exchange(client, encode("SCRIPT", "LOAD", SCRIPT), f"$40\r\n{SHA}\r\n".encode())
    request, reply = WORKLOADS[workload]
    if workload == "HSET":
        exchange(client, b"".join(map(request, keys)), b":1\r\n" * KEYS)
    batches = [b"".join(map(request, keys[i : i + PIPELINE])) for i in range(0, KEYS, PIPELINE)]
    for i in range(rounds):
        exchange(client, batches[i % len(batches)], reply * PIPELINE)
    client.sendall(encode("SHUTDOWN", "NOSAVE"))


def instructions(binary: str, workload: str, rounds: int, options: list[str]) -> int:
    """Returns the instructions of the thread that executed the requests."""
    with tempfile.TemporaryDirectory() as directory:
        args = ["valgrind", "--tool=callgrind", "--separate-threads=yes"]
        # Maintenance and waiting are left out, since they depend on time.
        args += ["--toggle-collect=crabcache::worker::scheduler::event_loop::round"]
        args += [f"--callgrind-out-file={directory}/out", binary, "server"]
        settings = ["server.port=0", "http.port=0", "server.workers=1", "memory.max_memory=256MiB"]
        settings += ["data.dir=", "wal.policy=none"]
        if "--restricted" in options:
            settings.append("server.users=default on nopass ~key:* +@all")
        if "--cluster" in options:
            settings += cluster_settings(binary, directory)
        # Everything is slow under valgrind.
        for setting in [*settings, "slowlog.threshold=off"]:
            args += ["--set", setting]
        pipe, both = subprocess.PIPE, subprocess.STDOUT
        with subprocess.Popen(args, stdout=pipe, stderr=both, text=True) as node:
            try:
                with connect(node) as client:
                    if "--cluster" in options:
                        wait_for_cluster(binary, client, node.pid)
                    drive(client, workload, rounds)
                    node.communicate(timeout=120)
            finally:
                node.kill()
        profiles = [path.read_text() for path in Path(directory).glob("out-*")]
    totals = [profile.rsplit("totals:", 1)[1] for profile in profiles if "totals:" in profile]
    count = sum(int(total.split()[0]) for total in totals)
    if count == 0:
        raise RuntimeError("the binary has no symbol for event_loop::round")
    return count


def main(words: list[str]) -> None:
    options = [word for word in words if word in ("--restricted", "--cluster")]
    binaries = [word for word in words if word not in options]
    print("workload", *binaries, sep="\t")
    requests = (ROUNDS[1] - ROUNDS[0]) * PIPELINE
    for workload in WORKLOADS:
        runs = [[instructions(binary, workload, n, options) for n in ROUNDS] for binary in binaries]
        print(workload, *(f"{(long - short) / requests:.0f}" for short, long in runs), sep="\t")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(sys.argv[1:])
