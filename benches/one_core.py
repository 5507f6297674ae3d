"""Measures how long a worker keeps a client waiting, in the worker's CPU time.

On one core a node has one worker, whose CPU time is exact whenever the client runs.
"""

import os
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path


def use_one_core(stack: ExitStack) -> None:
    """Keeps this process, and the servers that it starts from now on, on one core."""
    stack.callback(os.sched_setaffinity, 0, os.sched_getaffinity(0))
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})


def take_precedence(stack: ExitStack) -> None:
    """Lets this process interrupt the servers that it has started."""
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        stack.callback(os.sched_setscheduler, 0, os.SCHED_OTHER, os.sched_param(0))
    except PermissionError:
        print("Without real-time priority, delays include the probe's own wait for the core.", file=sys.stderr)


def worker_clock(pid: int) -> Callable[[], int]:
    """Reads the CPU time in nanoseconds of a node's only worker, or of another server's main thread."""
    threads = Path(f"/proc/{pid}/task")
    workers = (it for it in threads.iterdir() if (it / "comm").read_text().startswith("worker"))
    path = next(workers, threads / str(pid)) / "schedstat"
    return lambda: int(path.read_text().split()[0])
