"""A blocking RESP client for commands.py, which either parses replies or skips them."""

import re
import socket
import ssl
import struct
from collections.abc import Iterable
from typing import TypeAlias

import compare_load
from commands_scripts import WORDS

TIMEOUT = 120
# Every batch ends with a PING, so that the client need not parse replies to find their end.
PING, PONG = b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"
SCRATCH = bytearray(1 << 20)

Reply: TypeAlias = "bytes | int | list[Reply] | None"


def encode(words: Iterable[object]) -> bytes:
    """A word such as `@100` stands for a value of that length, and one such as `$job` for its entry in `WORDS`."""
    texts = ("v" * int(it[1:]) if it.startswith("@") else WORDS.get(it, it) for it in map(str, words))
    return compare_load.encode(*texts)


def encode_all(text: str) -> bytes:
    """Encodes commands that are separated by `;`."""
    return b"".join(encode(it.split()) for it in text.split(";") if it.strip())


class Client:
    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Closing sends a reset, so that no port is left in TIME_WAIT.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.file = self.socket.makefile("rb")

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def read(self) -> Reply:
        line = self.file.readline()
        kind, rest = line[:1], line[1:-2]
        if kind in (b"-", b""):
            raise RuntimeError(f"the server replied {line!r}")
        if kind == b"_" or (kind in b"$*" and rest == b"-1"):
            return None
        if kind in b"$=":
            return self.file.read(int(rest) + 2)[:-2]
        if kind in b"*~>%":
            return [self.read() for _ in range(int(rest) * (2 if kind == b"%" else 1))]
        return int(rest) if kind == b":" else rest

    def call(self, *words: object) -> Reply:
        self.socket.sendall(encode(words))
        return self.read()

    def parse(self, batch: bytes) -> list[Reply]:
        self.socket.sendall(batch)
        return list(iter(self.read, b"PONG"))

    def skip(self, batch: bytes, end: bytes = PONG) -> None:
        """Sends a batch and discards its replies."""
        self.socket.sendall(batch)
        tail = b""
        while end not in tail:
            count = self.socket.recv_into(SCRATCH)
            if not count:
                raise RuntimeError("the server closed the connection")
            # Pushed messages may follow the end.
            tail = tail[-32:] + SCRATCH[max(0, count - 2048) : count]

    def number(self, section: str, name: str) -> int:
        found = re.search(rf"\b{name}:(\d+)", str(self.call("INFO", section)).replace("\\n", " "))
        if not found:
            raise RuntimeError(f"INFO has no {name}")
        return int(found[1])
