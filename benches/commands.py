#!/usr/bin/env python3
"""CPU time, memory, stalls and restarts of CrabCache over many commands, beside Valkey and Redis.

Usage: commands.py CRABCACHE PEER [PEER ...] [--only REGEX] [--part PART] [--csv FILE]

Needs Linux, `openssl`, peers that were built with TLS, and an idle machine.
"""

import argparse
import signal
import sys
import tempfile
from pathlib import Path

import commands_cpu
import commands_memory
import commands_restart
import commands_stall
from commands_report import Report
from commands_servers import make_certificates
from compare_servers import find

PARTS = {
    "cpu": commands_cpu.run,
    "memory": commands_memory.run,
    "stall": commands_stall.run,
    "restart": commands_restart.run,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", type=find, help="CrabCache, then its peers")
    parser.add_argument("--only", default="", help="a regular expression for the names of cases")
    parser.add_argument("--part", choices=PARTS, action="append", help="may be repeated; the default is all")
    parser.add_argument("--csv", type=Path, help="saves the results in this file, for commands_chart.py")
    parser.add_argument("--rounds", type=int, default=5, help="rounds of each case in the part cpu")
    parser.add_argument("--long-rounds", type=int, default=1, help="the same in the parts stall and restart")
    parser.add_argument("--seconds", type=float, default=0.03, help="CPU time of an average sample in the part cpu")
    parser.add_argument("--scale", type=int, default=1, help="multiplies the larger sizes")
    options = parser.parse_args()
    if len(options.programs) < 2:
        parser.error("name at least one peer")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    report = Report()
    with tempfile.TemporaryDirectory() as name:
        make_certificates(Path(name))
        for part in options.part or PARTS:
            PARTS[part](options, Path(name), report)
            report.summarise(part)
            if options.csv:
                report.save(options.csv)
    sys.exit(1 if report.has_failures else 0)


if __name__ == "__main__":
    main()
