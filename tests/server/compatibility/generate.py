"""Prints the commands and options of Redis and Valkey as tab-separated facts.

usage: generate.py REDIS_SERVER VALKEY_SERVER > commands.tsv

The arguments are the two executables. Each is started on a Unix socket in a temporary directory.
"""

import itertools
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

Doc = dict[str, Any]

# Run before each example, here and by the test. Keys are named after the group of their command.
SETUP = ["FLUSHALL", "XADD stream 1 1 1", "XGROUP CREATE stream 1 0", "SET generic 1"]
# These stop the server or its replies, reach other servers, or need files or earlier commands.
NO_EXAMPLES = (
    "acl", "bgsave", "client|caching", "client|reply", "cluster", "failover", "function|restore",
    "hotkeys", "migrate", "module", "replicaof", "restore", "script|debug", "shutdown", "slaveof",
)  # fmt: skip
# Values to try for an argument, by its name or else its type; the default is 1.
VALUES = {
    "id": ["1", "2"],
    "group": ["1", "2"],
    "encoding": ["u8"],
    "num-vertices": ["3"],
    "protover": ["2"],
    "username": ["default"],
    "destination-db": ["0"],
    "start": ["1", "-"],
    "stop": ["1", "+"],
    "min": ["1", "-"],
    "max": ["1", "+"],
    "ifdeq-digest": ["0" * 16],
    "ifdne-digest": ["0" * 16],
    "double": ["0.001"],
}


class Server:
    """A server that gets each command on a new connection."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def call(self, *words: str) -> Any:
        """The reply in RESP3; an error is returned as an exception."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(10)
            connection.connect(str(self.path))
            connection.sendall(f"HELLO 3\r\n{' '.join(words)}\r\n".encode())
            with connection.makefile("rb") as replies:
                read_reply(replies)
                return read_reply(replies)

    def accepts(self, words: list[str]) -> bool:
        for command in SETUP:
            self.call(command)
        return not isinstance(self.call(*words), Exception)


def read_reply(replies: Any) -> Any:
    line = replies.readline().decode().rstrip()
    kind, rest = line[:1], line[1:]
    if kind in ("$", "="):
        return replies.read(int(rest) + 2)[:-2].decode(errors="replace")
    if kind in ("*", "~"):
        return [read_reply(replies) for _ in range(int(rest))]
    if kind == "%":
        items = [read_reply(replies) for _ in range(2 * int(rest))]
        return dict(zip(items[::2], items[1::2], strict=True))
    return Exception(rest) if kind == "-" else rest


@contextmanager
def running(executable: str) -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "socket"
        command = [executable, "--port", "0", "--save", "", "--unixsocket", str(path)]
        with subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE) as process:
            try:
                next(line for line in process.stdout or [] if b"Ready to accept" in line)
                yield Server(path)
            finally:
                process.kill()


def descendants(doc: Doc) -> Iterator[Doc]:
    for argument in doc.get("arguments", []):
        yield argument
        yield from descendants(argument)


def is_wanted(argument: Doc, wanted: list[Doc]) -> bool:
    return any(one is other for one in [argument, *descendants(argument)] for other in wanted)


def spellings(argument: Doc, wanted: list[Doc], key: str) -> list[list[str]]:
    """Ways to write an argument with its required parts and the wanted ones."""
    if "optional" in argument.get("flags", []) and not is_wanted(argument, wanted):
        return [[]]
    token = [argument["token"]] if "token" in argument else []
    parts = argument.get("arguments", [])
    if argument["type"] == "oneof":
        chosen = [part for part in parts if is_wanted(part, wanted)] or parts
        rests = [words for part in chosen for words in spellings(part, wanted, key)]
    elif parts:
        product = itertools.product(*(spellings(part, wanted, key) for part in parts))
        rests = [list(itertools.chain(*words)) for words in product]
    elif argument["type"] == "pure-token":
        rests = [[]]
    elif argument["type"] == "key":
        rests = [[key], ["other"]]
    else:
        values = VALUES.get(argument["name"]) or VALUES.get(argument["type"]) or ["1"]
        rests = [[value] for value in values]
    if "multiple" in argument.get("flags", []):
        rests.append(rests[0] * 3)
    return [token + rest for rest in rests]


def example(server: Server, name: str, doc: Doc, option: Doc) -> str:
    """A short command with the option that the server accepts, or nothing."""
    if name.startswith(NO_EXAMPLES):
        return ""
    whole = {"type": "block", "arguments": doc["arguments"]}
    # Some options are valid only together with another one.
    for wanted in [[option], *([option, other] for other in descendants(doc))]:
        for arguments in spellings(whole, wanted, doc["group"]):
            words = name.upper().split("|") + arguments
            # CLIENT TRACKING OFF ignores its other options.
            is_ignored = "OFF" in arguments and len(arguments) > 1
            if option["token"] in arguments and not is_ignored and server.accepts(words):
                return " ".join(words)
    return ""


def commands(docs: dict[str, Doc]) -> Iterator[tuple[str, Doc]]:
    for name, doc in docs.items():
        if doc["group"] != "module":
            yield name, doc
            yield from commands(doc.get("subcommands", {}))


def main() -> None:
    facts: dict[tuple[str, str], tuple[str, str]] = {}
    for product, executable in zip(["redis", "valkey"], sys.argv[1:], strict=True):
        with running(executable) as server:
            info = dict(line.partition(":")[::2] for line in server.call("INFO server").split())
            print(f"# {product} {info[product + '_version']}")
            for name, doc in commands(server.call("COMMAND DOCS")):
                arity = server.call("COMMAND INFO", name)[0][1]
                facts.setdefault((name, ""), (f"{product} {doc['since']}", arity))
                for option in descendants(doc):
                    fact = (name, option.get("token", "").upper())
                    if fact[1] and not facts.get(fact, ("", ""))[1]:
                        since = f"{product} {option.get('since', doc['since'])}"
                        since = facts.get(fact, (since, ""))[0]
                        facts[fact] = (since, example(server, name, doc, option))
    print("# Written by generate.py. Columns: command, option, since, and arity or example.")
    print("# setup: " + "; ".join(SETUP))
    for (name, token), (since, detail) in sorted(facts.items()):
        print(f"{name}\t{token}\t{since}\t{detail}".rstrip())


if __name__ == "__main__":
    main()
