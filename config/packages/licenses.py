#!/usr/bin/env python3
"""Prints the licences of the crates and system libraries from which the server is built."""

import json
import re
import subprocess
import sys
import textwrap
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LICENSE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
# A static binary contains these libraries. The paths are Debian's, below /usr/share.
SYSTEM_LIBRARIES = {
    "libc6": ("doc/libc6/copyright", "common-licenses/LGPL-2.1"),
    "libstdc++6": ("doc/libstdc++6/copyright", "common-licenses/GPL-3"),
}


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, encoding="utf-8").strip()


def crates() -> Iterator[tuple[str, list[Path]]]:
    """Yields the title and the licence files of each crate, including those of its C sources."""
    # Luau's source code arrives in a build dependency.
    tree = output("cargo", "tree", "--locked", "--package=crabcache", "--edges=no-dev", "--prefix=none")
    used = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    host = output("rustc", "--print", "host-tuple")
    metadata = output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host)
    for crate in json.loads(metadata)["packages"]:
        if crate["source"] and (crate["name"], crate["version"]) in used:
            paths = Path(crate["manifest_path"]).parent.rglob("*")
            files = sorted(path for path in paths if LICENSE_FILE.match(path.name) and path.is_file())
            title = f"{crate['name']} {crate['version']} ({crate['license']})"
            yield (title if files else f"{title} by {', '.join(crate['authors'])}"), files


def libraries() -> Iterator[tuple[str, list[Path]]]:
    """Yields the title and the licence files of each library that comes with the compilers."""
    yield "The Rust standard library (MIT OR Apache-2.0) by the Rust Project Developers", []
    architecture = output("dpkg", "--print-architecture")
    for package, files in SYSTEM_LIBRARIES.items():
        title = output("dpkg-query", "--show", f"{package}:{architecture}")
        yield title.replace("\t", " "), [Path("/usr/share", file) for file in files]


def main() -> None:
    titles_by_text: dict[str, set[str]] = defaultdict(set)
    for title, files in (*crates(), *libraries()):
        texts = [file.read_text("utf-8", "replace") for file in files]
        for text in texts or ["The standard texts of the named licences apply."]:
            titles_by_text[textwrap.dedent(text).strip("\n")].add(title)
    lines = ["CrabCache is built from the following third-party software."]
    for text, titles in titles_by_text.items():
        lines += ["", "=" * 80, *sorted(titles), "=" * 80, text]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()
