"""The part `memory` of commands.py: growth of anonymous resident memory per element."""

import argparse
import re
import time
from contextlib import ExitStack
from pathlib import Path

from commands_cases import memory_cases
from commands_client import encode
from commands_report import Report, figure
from commands_servers import load, settle, start


def run(options: argparse.Namespace, certificates: Path, report: Report) -> None:
    """Each row has new processes, which first store other data. Huge pages blur the result by about 3 B."""
    for name, data in (it for it in memory_cases(options.scale) if re.search(options.only, it[0])):
        with ExitStack() as stack:
            servers = [start(stack, program, certificates) for program in options.programs]
            report.begin("memory", "resident bytes per element, with keys", [it.name for it in servers], "reported")
            load(servers, (encode(["SET", f"other:{i}", "@1000"]) for i in range(10_000)))
            settle(servers)
            before, used = [it.resident() for it in servers], servers[0].client.number("memory", "used_memory")
            load(servers, data.commands())
            time.sleep(0.5)
            settle(servers)
            count = data.keys * data.size
            sizes = [(it.resident() - old) / count for it, old in zip(servers, before, strict=True)]
            used = servers[0].client.number("memory", "used_memory") - used
            report.add(name, sizes, sizes[0] / min(sizes[1:]), figure(used / count))
