"""What the Python applications share. mod.rs describes their environment."""

import contextlib
import os
import subprocess
import sys
import time
from pathlib import Path

PORT = os.environ.get("PORT")
URL = f"redis://127.0.0.1:{PORT}/{os.environ.get('DATABASE', '0')}"
SENTINEL_PORTS = os.environ.get("SENTINEL_PORTS", "").split()
SECONDS_MAX = 60


def dawdle() -> None:
    if not Path(os.environ["JOBS_DIR"], "hurry").exists():
        time.sleep(0.05)


def record(number):
    """The job of the failover test. It does not use the server that is being tested."""
    until("the end of the hold", lambda: not Path(os.environ["JOBS_DIR"], "hold").exists())
    dawdle()
    with open(Path(os.environ["JOBS_DIR"], "done"), "a") as done:
        done.write(f"{number} {time.time()}\n")


def numbers(first, count):
    return range(int(first), int(first) + int(count))


def until(what, condition):
    deadline = time.monotonic() + SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline, f"never: {what}"
        time.sleep(0.05)


@contextlib.contextmanager
def worker(*words):
    """Runs a Python module as a worker in the background."""
    process = subprocess.Popen([sys.executable, "-m", *words], stdout=sys.stderr)
    try:
        yield
        assert process.poll() is None, "the worker has exited"
    finally:
        process.terminate()
        # A worker can miss the signal between two jobs.
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(timeout=2)
        process.kill()
