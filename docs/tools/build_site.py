#!/usr/bin/env python3
"""Builds the manual as a static site with search. It needs mdBook 0.5.

The table of contents comes from docs/README.md. Pages keep their paths in the repository, and the
files that they link to are copied too, so the same links work in both places.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

TOOLS = Path(__file__).resolve().parent
ROOT = TOOLS.parents[1]
HOME = ROOT / "README.md"
INDEX = ROOT / "docs/README.md"
CODE = re.compile(r"```.*?```|`[^`]*`", re.DOTALL)
RELATIVE_LINK = re.compile(r"\]\(([^):#\s]+)[)#]")
INDEX_ROW = re.compile(r"\| \[(.+?)\]\(([^)#]+\.md)\)")


def linked_files() -> list[Path]:
    """Returns every file that links lead to, starting at the README."""
    found, pending = {HOME}, [HOME]
    while pending:
        page = pending.pop()
        for link in RELATIVE_LINK.findall(CODE.sub("", page.read_text(encoding="utf-8"))):
            target = (page.parent / link).resolve()
            if not target.is_file() or not target.is_relative_to(ROOT):
                sys.exit(f"{page} links to {link}, which is not a file of the repository")
            if target not in found and target.suffix == ".md":
                pending.append(target)
            found.add(target)
    return sorted(found)


def entry(page: Path, title: str = "") -> str:
    title = title or page.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")
    return f"[{title}]({page.relative_to(ROOT)})"


def table_of_contents(pages: list[Path]) -> Iterator[str]:
    """Yields the lines of SUMMARY.md: the index's sections, and then all other pages."""
    yield from ("# Summary", "", entry(HOME), entry(INDEX, "All pages"))
    unlisted = set(pages) - {HOME, INDEX}
    for line in INDEX.read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            yield f"\n{line[1:]}\n"
        elif row := INDEX_ROW.match(line):
            page = (INDEX.parent / row[2]).resolve()
            unlisted.discard(page)
            yield f"- {entry(page, row[1])}"
            if page.name == "README.md":
                children = {other for other in unlisted if other.parent == page.parent}
                unlisted -= children
                yield from (f"  - {entry(child)}" for child in sorted(children))
    yield from (f"- {entry(page)}" for page in sorted(unlisted))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("output", nargs="?", type=Path, default=ROOT / "target/manual")
    output = parser.parse_args().output.resolve()
    if not shutil.which("mdbook"):
        sys.exit("mdbook is not on the PATH; install it with `cargo install --locked mdbook`")
    # mdBook empties its output directory.
    if any(output.glob("*")) and not (output / "toc.html").exists():
        sys.exit(f"{output} is neither empty nor an earlier build of the site")

    files = linked_files()
    with tempfile.TemporaryDirectory() as book:
        for name in ("book.toml", "site.css"):
            shutil.copy(TOOLS / name, book)
        for file in files:
            copy = Path(book, "src", file.relative_to(ROOT))
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)
        summary = table_of_contents([file for file in files if file.suffix == ".md"])
        Path(book, "src/SUMMARY.md").write_text("\n".join(summary) + "\n", encoding="utf-8")
        sys.exit(subprocess.call(["mdbook", "build", book, "--dest-dir", output]))


if __name__ == "__main__":
    main()
