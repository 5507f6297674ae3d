"""Two clusters for benchmarks, connected by relays with a round trip of 80 ms."""

import asyncio
import contextlib
import json
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

DELAY_SECONDS = 0.04
CHUNK_BYTES = 1 << 20
CHUNKS_IN_FLIGHT_MAX = 64
# Offsets from a cluster's base port; the node's number is added.
CLIENT, FORWARD, TLS, RELAY, CONTROL, DATA = range(0, 60, 10)


def until(what: str, holds: Callable[[], object], seconds: float = 300) -> None:
    deadline = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"never: {what}")
        time.sleep(0.2)


class Link:
    """Relays connections from the RELAY ports to the TLS ports."""

    def __init__(self, bases: list[int]) -> None:
        self.is_up = True
        ports = [base + node for base in bases for node in range(1, 10)]
        threading.Thread(target=asyncio.run, args=[self.serve(ports)], daemon=True).start()

    async def serve(self, ports: list[int]) -> None:
        servers = [await asyncio.start_server(self.relay, "127.0.0.1", port + RELAY) for port in ports]
        await asyncio.gather(*(server.serve_forever() for server in servers))

    async def relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        port = writer.get_extra_info("sockname")[1] - RELAY + TLS
        with contextlib.suppress(OSError), contextlib.closing(writer):
            back_reader, back_writer = await asyncio.open_connection("127.0.0.1", port, limit=CHUNK_BYTES)
            await asyncio.gather(self.carry(reader, back_writer), self.carry(back_reader, writer))

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_IN_FLIGHT_MAX)

        async def read() -> None:
            with contextlib.suppress(OSError):
                while chunk := await reader.read(CHUNK_BYTES):
                    await queue.put((time.monotonic() + DELAY_SECONDS, chunk))
            await queue.put((0, b""))

        reading = asyncio.create_task(read())
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while (item := await queue.get())[1] and self.is_up:
                await asyncio.sleep(item[0] - time.monotonic())
                writer.write(item[1])
                await writer.drain()
        reading.cancel()


class Cluster:
    """Nodes with default timeouts, an asynchronous log, and their own CAs."""

    def __init__(self, program: str, directory: Path, base: int, seeds: int) -> None:
        self.program, self.directory, self.base, self.seeds = program, directory, base, seeds
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.call(f"{program} cluster ca init --dir {directory}/ca")
        self.call(
            "openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1 "
            f"-addext basicConstraints=critical,CA:FALSE -keyout {directory}/tls.key -out {directory}/tls.crt"
        )

    @staticmethod
    def call(line: str, check: bool = True) -> "subprocess.CompletedProcess[str]":
        return subprocess.run(line.split(), check=check, capture_output=True, text=True, timeout=600)

    def run(self, line: str, check: bool = True) -> "subprocess.CompletedProcess[str]":
        return self.call(f"{self.program} {line} -a 127.0.0.1:{self.base + 1}", check)

    def json(self, line: str) -> Any:
        return json.loads(self.run(f"{line} --json", check=False).stdout or "{}")

    def start(self, node: int, peer: "Cluster | None" = None) -> None:
        own, port = self.directory / str(node), self.base + node
        self.call(f"{self.program} cluster ca issue --missing --dir {self.directory}/ca --node {node} --out {own}")
        settings = f"""
            server.port={port} server.forward_port={port + FORWARD} server.standalone_port=0 server.sentinel_port=0
            server.workers=1 server.validation=relaxed http.port=0
            memory.max_memory=1GiB data.dir={own}/data wal.policy=async
            tls.port={port + TLS} tls.advertise=127.0.0.1:{port + RELAY}
            tls.cert={self.directory}/tls.crt tls.key={self.directory}/tls.key
            cluster.enabled=true cluster.join=certificate cluster.port={port + CONTROL} cluster.data_port={port + DATA}
            cluster.ca={own}/ca.crt cluster.cert={own}/node.crt cluster.key={own}/node.key
            cluster.seeds={self.addresses(CONTROL)}"""
        if peer:
            settings += f" standby.peer={peer.addresses(RELAY)} standby.cacert={peer.directory}/tls.crt"
        with open(own / "log", "a") as log:
            words = [word for setting in settings.split() for word in ("--set", setting)]
            self.nodes[node] = subprocess.Popen([self.program, "server", *words], stdout=log, stderr=log)

    def addresses(self, offset: int) -> str:
        return ",".join(f"127.0.0.1:{self.base + offset + node}" for node in range(1, self.seeds + 1))

    def kill(self, node: int) -> None:
        process = self.nodes.pop(node)
        process.kill()
        process.wait()

    def is_settled(self) -> bool:
        status = self.json("cluster status")
        up = [node for node in status.get("nodes", []) if node["up"] and node["primaries"]]
        return len(up) == len(self.nodes) and not status["moves"] and not status["groups"]["under_replicated"]

    def resident_mib(self) -> int:
        """Anonymous resident memory of the largest node."""
        texts = (Path(f"/proc/{node.pid}/status").read_text() for node in self.nodes.values())
        return max(int(text.split("RssAnon:")[1].split()[0]) for text in texts) // 1024
