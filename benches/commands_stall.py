"""The part `stall` of commands.py: how long another client waits while a million members are stored or removed."""

import argparse
import re
import select
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from commands_client import PING, TIMEOUT, Client, Reply, encode_all
from commands_report import Report
from commands_servers import Server, load, settle, start
from commands_workload import Data

# These keys have the hash slots of the large ones, so that reading them needs the same locks.
PROBE = ("EXISTS", "{k:0}other", "{out}other")
PROBE_PAUSE_SECONDS = 0.001
# After the reply, probing continues until a server uses less than this share of a core for this long.
QUIET_SHARE, QUIET_SECONDS = 0.3, 0.1


@dataclass(frozen=True)
class Stall:
    name: str
    data: Data
    request: str
    # Runs before each round, and is not measured.
    before: str = "DEL out"


def stall_cases(scale: int) -> Iterator[Stall]:
    size, copy = 1_000_000 * scale, "COPY k:0 out REPLACE"
    # The union of two overlapping keys is half as large again as each.
    sets, zsets = (Data(kind, 2, size * 2 // 3, overlap=True) for kind in ("set", "zset"))
    yield Stall("SUNIONSTORE", sets, "SUNIONSTORE out k:0 k:1")
    yield Stall("ZUNIONSTORE", zsets, "ZUNIONSTORE out 2 k:0 k:1")
    zset, items = Data("zset", 1, size), Data("list", 1, size)
    yield Stall("ZRANGESTORE", zset, "ZRANGESTORE out k:0 0 -1")
    for name in ("ZREMRANGEBYRANK", "ZREMRANGEBYSCORE"):
        # A member's score equals its rank.
        yield Stall(f"{name}, all", zset, f"{name} out 0 {size}", copy)
        yield Stall(f"{name}, half", zset, f"{name} out {size // 4} {size * 3 // 4 - 1}", copy)
    yield Stall("LTRIM, all", items, "LTRIM out 1 0", copy)
    yield Stall("LTRIM, half", items, f"LTRIM out {size // 4} {size * 3 // 4 - 1}", copy)


def longest_probe(probe: Client, seconds: float) -> float:
    """Repeats the probe for so long, and returns its slowest round trip in seconds."""
    longest, end = 0.0, time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        probe.call(*PROBE)
        longest = max(longest, time.monotonic() - began)
        time.sleep(PROBE_PAUSE_SECONDS)
    return longest


def sample(server: Server, case: Stall) -> tuple[float, Reply]:
    """Returns the longest stall in ms, including those from deferred work, and the command's reply."""
    server.client.parse(encode_all(case.before) + PING)
    settle([server])
    with closing(Client(server.port)) as probe:
        probe.call(*PROBE)
        server.client.socket.sendall(encode_all(case.request))
        longest, deadline = 0.0, time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            has_replied, cpu = select.select([server.client.socket], [], [], 0)[0], server.cpu()
            longest = max(longest, longest_probe(probe, QUIET_SECONDS))
            if has_replied and server.cpu() - cpu < QUIET_SHARE * QUIET_SECONDS:
                return longest * 1000, server.client.read()
    raise SystemExit(f"{server.name} did not finish {case.name}")


def run(options: argparse.Namespace, certificates: Path, report: Report) -> None:
    with ExitStack() as stack:
        servers, loaded = [start(stack, program, certificates) for program in options.programs], None
        for case in (it for it in stall_cases(options.scale) if re.search(options.only, it.name)):
            report.begin("stall", "longest stall of another client, in ms", [it.name for it in servers], "range")
            if loaded != case.data:
                load(servers, [encode_all("FLUSHALL SYNC"), *case.data.commands()])
                settle(servers)
                loaded = case.data
            samples: list[list[float]] = [[] for _ in servers]
            replies = []
            for turn in range(options.long_rounds):
                for index in sorted(range(len(servers)), reverse=turn % 2 == 1):
                    millis, reply = sample(servers[index], case)
                    samples[index].append(millis)
                    replies.append(reply)
            if any(it != replies[0] for it in replies):
                report.fail(case.name, RuntimeError(f"replies differ: {replies}"))
            else:
                report.add_rounds(case.name, samples)
