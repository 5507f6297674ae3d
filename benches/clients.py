"""Compares the CPU time of operations among many clients with that of Redis and Valkey.

Usage: clients.py BINARY [PEER ...] [--baseline BINARY] [--clients 10,1000,8000] [--rounds 3]
                  [--cases WORD,...]

Prints the server's microseconds for each client that an operation affects, as the median of
alternating rounds, and the ratio to the better peer.
"""

import argparse
import resource
import statistics
from contextlib import ExitStack

from clients_cases import CASES, Case, Crowd
from compare_servers import OURS, OURS_BASELINE, Server, crabcache, redis


def measure(case: Case, server: Server, count: int) -> float:
    with ExitStack() as stack:
        crowd = Crowd(stack, server, count)
        case(crowd)
        return crowd.seconds / crowd.affected * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("peers", nargs="*")
    parser.add_argument("--baseline")
    parser.add_argument("--clients", default="10,1000,8000")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--cases", default="", help="only those whose names contain one of these")
    args = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with ExitStack() as stack:
        builds = [(args.binary, OURS), *([(args.baseline, OURS_BASELINE)] if args.baseline else [])]
        ours = [crabcache(stack, program, "memory.max_memory=1GiB", name=name) for program, name in builds]
        peers = [redis(stack, program, "--maxclients 10000") for program in args.peers]
        servers = ours + peers
        print(f"| operation | clients | {' | '.join(it.name for it in servers)} | ratio |")
        print("|---" * (len(servers) + 3) + "|")
        for name, case in CASES.items():
            if not any(word in name for word in args.cases.split(",")):
                continue
            for count in map(int, args.clients.split(",")):
                rounds = [[measure(case, server, count) for server in servers] for _ in range(args.rounds)]
                micros = [statistics.median(column) for column in zip(*rounds, strict=True)]
                ratio = f"{micros[0] / min(micros[len(ours) :]):.2f}" if peers else ""
                print(f"| {name} | {count} | {' | '.join(f'{it:.2f}' for it in micros)} | {ratio} |", flush=True)


if __name__ == "__main__":
    main()
