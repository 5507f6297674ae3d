"""Fails unless `.ci/run all` has executed every test of the workspace.

usage: all_tests_ran.py DIRECTORY [CARGO_OPTION...]

`.ci/isolate` leaves a file in DIRECTORY for each test executable, with the CPU time and name of
each test that it has run. The targets come from `cargo metadata`, so neither `test = false` nor a
filter hides a test.
"""

import json
import os
import subprocess
import sys
from pathlib import Path


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def target_options() -> list[str]:
    """The options of `cargo test` that select every target which can have tests."""
    packages = json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))["packages"]
    targets = [target for package in packages for target in package["targets"]]
    # `--tests` would override these names, and leave out the targets with `test = false`.
    named = {
        f"--{kind}={target['name']}"
        for target in targets
        for kind in target["kind"]
        if kind == "test" or kind in ("example", "bench") and target["test"]
    }
    return ["--lib", "--bins", *sorted(named)]


def executables(cargo_options: list[str]) -> dict[Path, str]:
    """Each test executable with the source file of its target."""
    command = ["cargo", "test", "--workspace", "--no-run", "--quiet", "--message-format=json"]
    messages = map(json.loads, output(*command, *cargo_options, *target_options()).splitlines())
    return {
        Path(message["executable"]): message["target"]["src_path"]
        for message in messages
        if message.get("executable") and message["profile"]["test"]
    }


def tests(listing: str) -> set[str]:
    return {line.removesuffix(": test") for line in listing.splitlines() if line.endswith(": test")}


def main() -> int:
    directory, cargo_options = Path(sys.argv[1]), sys.argv[2:]
    # The tests of a procedural macro load the standard library at run time.
    libraries = [output("rustc", "--print=target-libdir").strip(), os.environ.get("LD_LIBRARY_PATH")]
    os.environ["LD_LIBRARY_PATH"] = ":".join(filter(None, libraries))
    total = left_out = 0
    for executable, source in executables(cargo_options).items():
        record = directory / executable.name
        existing = tests(output(str(executable), "--list"))
        lines = record.read_text().splitlines() if record.exists() else []
        missing = sorted(existing - {line.split()[1] for line in lines})
        total, left_out = total + len(existing), left_out + len(missing)
        if missing:
            print(f"no stage has run {len(missing)} tests of {source}, such as {missing[0]}")
    print(f"the gate has run {total - left_out} of {total} tests")
    return 1 if left_out else 0


if __name__ == "__main__":
    sys.exit(main())
