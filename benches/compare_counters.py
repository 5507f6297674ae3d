"""Counts what running processes do, from outside: CPU time, wake-ups, system calls and allocations."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path

SYSTEM_CALLS = "raw_syscalls:sys_enter"
# The functions through which Rust allocates from mimalloc, which is linked statically.
ALLOCATOR_FUNCTIONS = ("mi_malloc", "mi_malloc_aligned", "mi_zalloc_aligned", "mi_realloc_aligned")
IDLE_SECONDS = 0.5
PERF_SECONDS_MAX = 60
probe_groups = (f"crabcache_{os.getpid()}_{number}" for number in count())


@dataclass
class Thread:
    pid: int
    name: str
    cpu_micros: float
    wake_ups: int


def threads(pids: list[int]) -> dict[str, Thread]:
    """The totals of all threads, by thread ID."""
    found = {}
    for pid in pids:
        for task in Path(f"/proc/{pid}/task").iterdir():
            # The thread may have ended meanwhile.
            with suppress(FileNotFoundError, ProcessLookupError):
                status = dict(line.split(":", 1) for line in (task / "status").read_text().splitlines())
                micros = int((task / "schedstat").read_text().split()[0]) / 1000
                found[task.name] = Thread(pid, status["Name"].strip(), micros, int(status["voluntary_ctxt_switches"]))
    return found


def threads_since(pids: list[int], before: dict[str, Thread]) -> list[Thread]:
    after = threads(pids)
    for task in after.keys() & before.keys():
        after[task].cpu_micros -= before[task].cpu_micros
        after[task].wake_ups -= before[task].wake_ups
    return list(after.values())


def perf(purpose: str, *words: str) -> bool:
    """Runs `perf`, and prints the reason if that fails."""
    reason = "perf is not installed"
    if shutil.which("perf"):
        done = subprocess.run(["perf", *words], check=False, capture_output=True, text=True, timeout=PERF_SECONDS_MAX)
        if done.returncode == 0:
            return True
        reason = done.stderr.strip()
    print(f"cannot {purpose}: {reason}", file=sys.stderr)
    return False


def system_call_event() -> str | None:
    return SYSTEM_CALLS if perf("count system calls", "stat", "-e", SYSTEM_CALLS, "true") else None


def allocation_event(stack: ExitStack, program: str) -> str | None:
    """Defines uprobes on the allocator, until the stack ends. They cost nothing while they are not counted."""
    group = next(probe_groups)
    probes = [f"--add={group}:{function}={function}" for function in ALLOCATOR_FUNCTIONS]
    if not perf("count allocations", "probe", "--no-demangle", "--force", "-x", program, *probes):
        return None
    stack.callback(perf, "remove the probes", "probe", f"--del={group}:*")
    return f"{group}:*"


def events_per_request(event: str, pids: list[int], load: Callable[[], int]) -> float:
    """Counts the events that `load` adds to those of the idle processes. It returns its number of requests."""

    def rest() -> int:
        time.sleep(IDLE_SECONDS)
        return 0

    # Work that an earlier load has left must not count as idle work.
    rest()
    idle, _ = rates(event, pids, rest)
    loaded, requests = rates(event, pids, load)
    return max(loaded - idle, 0) / requests


def rates(event: str, pids: list[int], load: Callable[[], int]) -> tuple[float, float]:
    """Events and requests per second during `load`."""
    # perf counts while its command runs. Once `cat` echoes a line, counting has begun.
    words = ["perf", "stat", "-x,", "-e", event, "-p", ",".join(map(str, pids)), "--", "cat"]
    pipe = subprocess.PIPE
    with subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
        assert process.stdin and process.stdout
        print(file=process.stdin, flush=True)
        process.stdout.readline()
        began, requests = time.monotonic(), load()
        seconds = time.monotonic() - began
        report = process.communicate(timeout=PERF_SECONDS_MAX)[1]
    totals = [int(first) for line in report.splitlines() if (first := line.split(",")[0]).isdigit()]
    if not totals:
        raise SystemExit(f"perf did not count {event}: {report}")
    return sum(totals) / seconds, requests / seconds
