"""The cost of TLS beside Valkey, and how new or throttled connections delay other clients.

Usage: access.py BINARY VALKEY_SERVER

Needs `openssl`, and a Valkey that was built with TLS.
"""

import json
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import compare_servers as start

ROUNDS = 5
SECONDS = 3
KEYS = 100_000
# The clients whose latency is measured send this many requests per second.
STEADY_RATE = 10_000
NEW_CONNECTIONS_PER_SECOND = 500
LIMITED_USER = "limited on >pw ~* +@all rate:1000/s"


class Ports(NamedTuple):
    plain: int
    tls: int


def create_certificate(directory: Path) -> tuple[Path, Path]:
    cert, key = directory / "server.crt", directory / "server.key"
    args = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    words = [*args.split(), *extensions.split(), "-keyout", str(key), "-out", str(cert)]
    subprocess.run(words, check=True, capture_output=True)
    return cert, key


class Bench(NamedTuple):
    """Runs `crabcache bench`."""

    binary: str
    cert: Path

    def args(self, ports: Ports, tls: bool, options: str) -> list[str]:
        args = [self.binary, "bench", "--keys", str(KEYS), "--json", *options.split()]
        if tls:
            return [*args, "--port", str(ports.tls), "--cacert", str(self.cert)]
        return [*args, "--port", str(ports.plain)]

    def run(self, ports: Ports, tls: bool, options: str) -> Any:
        """Returns the report of the last phase."""
        args = self.args(ports, tls, options)
        return json.loads(subprocess.run(args, check=True, capture_output=True).stdout)["phases"][-1]


def compare_cpu(bench: Bench, servers: dict[str, Ports]) -> None:
    cases = [(name, tls) for name in servers for tls in (False, True)]
    samples: dict[tuple[str, bool], list[float]] = {case: [] for case in cases}
    for _ in range(ROUNDS):
        for name, tls in cases:
            phase = bench.run(servers[name], tls, f"--pipeline 16 --seconds {SECONDS}")
            samples[name, tls].append(phase["server_cpu_us_per_request"])
    print("CPU per request at pipeline 16, us", "plain", "TLS", "extra", sep="\t")
    for name in servers:
        plain, secure = (statistics.median(samples[name, tls]) for tls in (False, True))
        print(name, f"{plain:.3f}", f"{secure:.3f}", f"{secure - plain:.3f}", sep="\t")


def compare_latency(bench: Bench, ports: Ports) -> None:
    steady = f"--rate {STEADY_RATE} --connections 10 --seconds {SECONDS}"
    flood = f"--user limited --token pw --pipeline 64 --connections 8 --seconds {SECONDS + 2}"
    samples: dict[str, list[float]] = {"alone": [], "new connections": [], "throttled client": []}
    for _ in range(ROUNDS):
        for name, values in samples.items():
            options = steady
            with ExitStack() as stack:
                if name == "new connections":
                    options += f" --connect-rate {NEW_CONNECTIONS_PER_SECOND}"
                elif name == "throttled client":
                    quiet = subprocess.DEVNULL
                    client = subprocess.Popen(bench.args(ports, True, flood), stdout=quiet, stderr=quiet)
                    stack.callback(stack.enter_context(client).terminate)
                values.append(bench.run(ports, True, options)["all"]["p99_us"])
    print("p99 of other TLS clients, us", "median", "rounds", sep="\t")
    for name, values in samples.items():
        print(name, f"{statistics.median(values):.0f}", [round(v) for v in values], sep="\t")


def main(binary: str, valkey: str) -> None:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        cert, key = create_certificate(Path(directory))
        port = start.free_port()
        settings = [f"tls.port={port}", f"tls.cert={cert}", f"tls.key={key}", f"server.users={LIMITED_USER}"]
        ours = Ports(start.crabcache(stack, binary, *settings).port, port)
        port = start.free_port()
        options = f"--tls-port {port} --tls-cert-file {cert} --tls-key-file {key} --tls-auth-clients no"
        theirs = Ports(start.redis(stack, valkey, options).port, port)
        bench, servers = Bench(binary, cert), {"CrabCache": ours, "Valkey": theirs}
        for ports in servers.values():
            bench.run(ports, False, "--fill --requests 0")
        compare_cpu(bench, servers)
        compare_latency(bench, ours)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2])
