#!/usr/bin/python3 -B
"""Checks that the links of Markdown files lead to a file that exists, and to a heading of it if they name one.

links.py [FILE...]      by default all Markdown files of the project. Prints "ok …" or "not ok …"
"""
import functools
import os
import re
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote

TOP = Path(__file__).resolve().parents[2]
LINK = re.compile(r"\]\(([^)\s]+)[^)]*\)")


def prose(file: Path) -> Iterator[tuple[int, str]]:
    """The lines outside fenced blocks."""
    fenced = False
    for number, line in enumerate(file.read_text("utf-8").split("\n"), 1):
        if line.lstrip().startswith("```"):
            fenced = not fenced
        elif not fenced:
            yield number, line


@functools.cache
def anchors(file: Path) -> set[str]:
    """As GitHub makes them of the headings: the second of two equal ones ends with -1."""
    seen: Counter[str] = Counter()
    for _, line in prose(file):
        if heading := re.match(r"#+ +(.*\S)", line):
            seen[re.sub(r"[^\w -]", "", LINK.sub("", heading[1]).lower()).replace(" ", "-")] += 1
    return {f"{anchor}-{n}" if n else anchor for anchor, count in seen.items() for n in range(count)}


def broken(file: Path) -> Iterator[str]:
    for number, line in prose(file):
        for link in LINK.findall(re.sub(r"`[^`]*`", "", line)):
            if re.match(r"[a-z]+:", link):
                continue
            path, _, anchor = unquote(link).partition("#")
            target = (file.parent / path).resolve() if path else file
            if not target.exists():
                yield f"{os.path.relpath(file)}:{number}: {link}: no such file"
            elif anchor and target.suffix == ".md" and anchor not in anchors(target):
                yield f"{os.path.relpath(file)}:{number}: {link}: no such heading"


def documents() -> Iterator[Path]:
    for directory, folders, files in os.walk(TOP):
        folders[:] = sorted(name for name in folders if name not in ("build", "node_modules") and name[0] != ".")
        if directory != str(TOP / "debian"):  # a build of the packages copies documents into its folders
            yield from (Path(directory, name) for name in sorted(files) if name.endswith(".md"))
        else:
            folders.clear()


def main() -> None:
    files = [Path(name) for name in sys.argv[1:]] or [f for f in documents() if f != TOP / "test/docs/wrong.md"]
    faults = [fault for file in files for fault in broken(file)]
    print(f"{'not ok' if faults else 'ok'} links between documents lead to a file and a heading", *faults, sep="\n    ")
    sys.exit(bool(faults))


if __name__ == "__main__":
    main()
