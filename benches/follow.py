#!/usr/bin/env python3
"""Measures the cutover time of `crabcache migrate --follow` after 10,000 mixed writes a second.

follow.py PROGRAM SOURCE_PROGRAM...
"""

import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack
from typing import BinaryIO

import compare_servers as start
from demo_cluster import BASE, demo

TARGET_PORT = BASE + 201
SECONDS, STEPS_PER_SECOND = 10, 100
# Ten writes, of which the last two span slots.
WRITES = (
    "SET s{a} {i} EX 9000|INCR n{a}|HSET h{a} {b} {i}|RPUSH l{a} {i} {a}|SADD set{a} {i}|"
    "ZINCRBY z{a} 1.5 {b}|XADD x{a} MAXLEN 9 * f {i}|DEL s{b}|MSET m{a} {i} o{b} {i}|"
    "LMOVE l{a} done{b} LEFT RIGHT"
)


def write(port: int) -> float:
    """Writes at a fixed rate, and returns when the last write was acknowledged."""
    with socket.create_connection(("127.0.0.1", port), 10) as connection:
        replies: BinaryIO = connection.makefile("rb")
        began = time.monotonic()
        for step in range(SECONDS * STEPS_PER_SECOND):
            time.sleep(max(0.0, began + step / STEPS_PER_SECOND - time.monotonic()))
            numbers = range(step * 10, step * 10 + 10)
            lines = "|".join(WRITES.format(i=i, a=i % 500, b=i * 7 % 500) for i in numbers)
            connection.sendall(f"{lines}|PING|".replace("|", "\r\n").encode())
            while (reply := replies.readline()) != b"+PONG\r\n":
                if not reply or reply.startswith(b"-"):
                    raise SystemExit(f"the source replied {reply!r}")
        return time.monotonic()


def measure(program: str, source_port: int) -> float:
    """Seconds from the last write until `migrate` has confirmed that the target has them all."""
    addresses = f"--from 127.0.0.1:{source_port} --to 127.0.0.1:{TARGET_PORT}".split()
    with subprocess.Popen([program, "migrate", "--follow", "--replace", "--quiet", *addresses]) as follow:
        try:
            time.sleep(2)
            ended = write(source_port)
        finally:
            follow.send_signal(signal.SIGINT)
        if follow.wait(120) != 0:
            raise SystemExit("the target does not have all writes")
        return time.monotonic() - ended


def main(program: str, *source_programs: str) -> None:
    for source_program in source_programs:
        with demo(program), ExitStack() as stack:
            seconds = measure(program, start.redis(stack, source_program, "--repl-diskless-sync-delay 0").port)
        print(f"{source_program}: finished {seconds * 1000:.0f} ms after the last write")


if __name__ == "__main__":
    main(*sys.argv[1:])
