"""Starts the servers of commands.py, fills them, and reads their CPU time and memory."""

import subprocess
import time
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import compare_servers
from commands_client import PING, Client
from commands_scripts import LIBRARY, SCRIPTS

PASSWORD = "a-password-for-this-benchmark"


@dataclass
class Server:
    name: str
    pid: int
    port: int
    tls_port: int
    client: Client
    idle_rate: float = 0

    def cpu(self) -> float:
        return compare_servers.process_cpu_seconds(self.pid)

    def resident(self) -> int:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.split("RssAnon:")[1].split()[0]) * 1024

    def errors(self) -> int:
        return self.client.number("stats", "total_error_replies")


def make_certificates(directory: Path) -> None:
    words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -days 1"
    words += " -subj /CN=localhost -addext subjectAltName=DNS:localhost"
    subprocess.run(words.split(), cwd=directory, check=True, capture_output=True)


def launch(stack: ExitStack, program: str, certificates: Path, directory: Path | None = None) -> Server:
    """Returns once the server has loaded the snapshot in `directory`, if there is one."""
    tls_port, cert, key = compare_servers.free_port(), certificates / "cert", certificates / "key"
    if compare_servers.name_of(program).lower().startswith("crabcache"):
        settings = [f"tls.port={tls_port}", f"tls.cert={cert}", f"tls.key={key}", "memory.max_memory=4GiB"]
        settings += [f"data.dir={directory}"] if directory else []
        process = compare_servers.crabcache(stack, program, *settings)
    else:
        options = f"--tls-port {tls_port} --tls-cert-file {cert} --tls-key-file {key} --tls-auth-clients no"
        process = compare_servers.redis(stack, program, options + (f" --dir {directory}" if directory else ""))
    compare_servers.wait_until("a snapshot", lambda: compare_servers.call(process.port, "DBSIZE").startswith(":"))
    client = Client(process.port)
    stack.callback(client.close)
    return Server(process.name, process.pids[0], process.port, tls_port, client)


def start(stack: ExitStack, program: str, certificates: Path) -> Server:
    """An empty server with the user and the scripts that the cases need."""
    server = launch(stack, program, certificates)
    server.client.call("ACL", "SETUSER", "app", "on", f">{PASSWORD}", "~*", "&*", "+@all")
    server.client.call("FUNCTION", "LOAD", LIBRARY)
    for text in SCRIPTS.values():
        server.client.call("SCRIPT", "LOAD", text)
    return server


def load(servers: list[Server], commands: Iterable[bytes]) -> None:
    errors = [server.errors() for server in servers]
    batch = bytearray()
    for command in [*commands, b""]:
        batch += command
        if len(batch) > 200_000 or not command:
            for server in servers:
                server.client.skip(bytes(batch) + PING)
            batch.clear()
    if errors != [server.errors() for server in servers]:
        raise RuntimeError("a server refused the data")


def rates(servers: list[Server], seconds: float) -> list[float]:
    """The share of a core that each server uses during the next `seconds`."""
    before, began = [server.cpu() for server in servers], time.monotonic()
    time.sleep(seconds)
    return [(it.cpu() - cpu) / (time.monotonic() - began) for it, cpu in zip(servers, before, strict=True)]


def settle(servers: list[Server]) -> None:
    """Waits up to five seconds for the servers to finish deferred work."""
    for _ in range(50):
        if max(rates(servers, 0.1)) < 0.02:
            return
