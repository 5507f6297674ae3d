"""The part `restart` of commands.py: CPU time per element to load a snapshot."""

import argparse
import re
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from commands_report import Report
from commands_servers import launch, load, settle
from commands_workload import Data

# For each kind of data, the command that counts the elements of a key.
COUNTS = {"hash": "HLEN", "zset": "ZCARD"}


def restart_cases(scale: int) -> Iterator[tuple[str, Data]]:
    for kind in COUNTS:
        for size in (100, 100_000):
            yield f"restart: {kind}, {size:,}", Data(kind, 500_000 * scale // size, size)


def restart(program: str, certificates: Path, directory: Path, data: Data) -> float:
    """Returns the CPU seconds of a new process until it has loaded `data` and is idle."""
    with ExitStack() as stack:
        server = launch(stack, program, certificates, directory)
        settle([server])
        seconds = server.cpu()
        if (server.client.call("DBSIZE"), server.client.call(COUNTS[data.kind], "k:0")) != (data.keys, data.size):
            raise SystemExit(f"{server.name} did not load its snapshot")
        return seconds


def run(options: argparse.Namespace, certificates: Path, report: Report) -> None:
    for name, data in (it for it in restart_cases(options.scale) if re.search(options.only, it[0])):
        with ExitStack() as outer:
            places = [(it, Path(outer.enter_context(tempfile.TemporaryDirectory()))) for it in options.programs]
            with ExitStack() as stack:
                servers = [launch(stack, program, certificates, directory) for program, directory in places]
                report.begin("restart", "ns of CPU per element to restart", [it.name for it in servers], "range")
                settle(servers)
                empty = [server.cpu() for server in servers]
                load(servers, data.commands())
                for server in servers:
                    server.client.call("SAVE")
            samples: list[list[float]] = [[] for _ in places]
            for turn in range(options.long_rounds):
                for index, (program, directory) in sorted(enumerate(places), reverse=turn % 2 == 1):
                    seconds = restart(program, certificates, directory, data) - empty[index]
                    samples[index].append(seconds * 1e9 / (data.keys * data.size))
            report.add_rounds(name, samples)
