"""Describes the data and the requests of a case of commands.py, and generates their bytes. No I/O."""

import random
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Literal, TypeAlias

from commands_client import PING, encode, encode_all

PIPELINE = 32
BATCHES = 128
BATCH_BYTES_MAX = 16 << 20

# How much of the replies must agree between servers.
Agreement: TypeAlias = Literal["exact", "unordered", "length", "none"]


def member(number: int) -> str:
    """16 bytes, in an order that is unrelated to that of the numbers."""
    return f"m{number * 2654435761 % 2**32:015}"


def place(number: int) -> str:
    """One of many points in an area of about 70 by 110 km."""
    return f"{13 + number * 7919 % 100003 / 100003:.6f} {52 + number * 104729 % 99991 / 99991:.6f}"


# For each kind of data, the command that fills a key, and the words of an element.
KINDS: dict[str, tuple[str, Callable[[int], str]]] = {
    "none": ("", str),
    "string": ("SET #", lambda _: "@100"),
    "hash": ("HSET #", lambda i: f"{member(i)} value-{i:010}"),
    "hash with TTLs": ("HSETEX # EX 86400 FIELDS %", lambda i: f"{member(i)} value-{i:010}"),
    "hash of 200 B": ("HSET #", lambda i: f"{member(i)} @200"),
    "hash of counters": ("HSET #", lambda i: f"{i} {i * 37}"),
    "list": ("RPUSH #", member),
    "list of 200 B": ("RPUSH #", lambda _: "@200"),
    "list of integers": ("RPUSH #", lambda i: str(i * 37)),
    "set": ("SADD #", member),
    "set of integers": ("SADD #", lambda i: str(i * 7919 % 1000003)),
    "zset": ("ZADD #", lambda i: f"{i} {member(i)}"),
    "zset of integers": ("ZADD #", lambda i: f"{1700000000 + i} {i * 7919 % 1000003}"),
    "lexical": ("ZADD #", lambda i: f"0 {member(i)}"),
    "stream": ("XADD #", lambda i: f"{i + 1}-0 sensor {i % 100} temperature 21.5 unit celsius"),
    "geo": ("GEOADD #", lambda i: f"{place(i)} {member(i)}"),
    "hll": ("PFADD #", member),
    "bitmap": ("SETRANGE #", lambda i: f"{i * 1024} @1024"),
}


@dataclass(frozen=True)
class Data:
    """The keys k:0, k:1 and so on. Two neighbouring keys have half of their elements in common if `overlap`."""

    kind: str
    keys: int = 1
    size: int = 1
    overlap: bool = False
    # Elements per command. All keys grow together.
    step: int = 500

    def commands(self) -> Iterator[bytes]:
        head, element = KINDS[self.kind]
        step = 1 if self.kind in ("stream", "bitmap") else self.step
        for start in range(0, self.size if head else 0, step):
            numbers = range(start, min(start + step, self.size))
            forms = []
            for shift in (0, self.size // 2) if self.overlap else (0,):
                text = " ".join([head.replace("%", str(len(numbers))), *(element(i + shift) for i in numbers)])
                forms.append(encode(text.split()).split(b"$1\r\n#\r\n"))
            for key in range(self.keys):
                name = b"k:%d" % key
                yield (b"$%d\r\n%b\r\n" % (len(name), name)).join(forms[key % len(forms)])


class Fields(dict[str, object]):
    """The placeholders of one request. Lower case is drawn once per request, upper case at each use.

    k, j: two neighbouring keys. i: an element's position, and e: its name. h10, h100: the end of a range from i.
    n: a number, and p: a point; these two differ when the request is repeated, so that a write changes something.
    """

    def __init__(self, data: Data, same: random.Random, other: random.Random) -> None:
        super().__init__()
        self.data, self.same, self.other = data, same, other

    def __missing__(self, name: str) -> object:
        keys, size = self.data.keys, self.data.size
        draws: dict[str, Callable[[], object]] = {
            "key": lambda: self.same.randrange(keys),
            "k": lambda: f"k:{self['key']}",
            "j": lambda: f"k:{(int(str(self['key'])) + 1) % keys}",
            "K": lambda: f"k:{self.same.randrange(keys)}",
            "i": lambda: self.same.randrange(size),
            "I": lambda: self.same.randrange(size),
            "h10": lambda: int(str(self["i"])) + 9,
            "h100": lambda: int(str(self["i"])) + 99,
            "e": lambda: member(int(str(self["i"]))),
            "E": lambda: member(self.same.randrange(size)),
            "n": lambda: self.other.randrange(max(size, 1000)),
            "N": lambda: self.other.randrange(10**9),
            "p": lambda: place(self.other.randrange(10**6)),
        }
        value = draws[name]()
        if name.islower():
            self[name] = value
        return value


@dataclass(frozen=True)
class Case:
    """`request` has commands separated by `;`, in which `[words]*3` repeats words. It must keep the data's size."""

    name: str
    data: Data
    request: str
    agreement: Agreement = "exact"
    pipeline: int = PIPELINE
    # Runs once for each key.
    before: str = ""
    # What each of `listeners` further connections sends first, and again after each batch.
    listeners: int = 0
    listen: str = ""
    again: str = ""
    # For a new connection per request: "plain" or "tls".
    connects: str = ""
    # Whether `again` blocks until the batch has run.
    blocks: bool = False
    # Seconds after each request, which is then sent without a PING. Its reply must end in a value.
    pause: float = 0

    def batches(self) -> list[bytes]:
        template = re.sub(r"\[([^]]*)]\*(\d+)", lambda it: " ".join([it[1]] * int(it[2])), self.request)
        other, batches = random.Random(1), list[bytes]()
        count = BATCHES // 2
        for _ in range(2):
            same, done, total = random.Random(2), 0, 0
            while done < count and total < BATCH_BYTES_MAX // 2:
                texts = (template.format_map(Fields(self.data, same, other)) for _ in range(self.pipeline))
                batches.append(b"".join(map(encode_all, texts)) + PING)
                done, total = done + 1, total + len(batches[-1])
            count = done
        return batches
