#!/usr/bin/python3
"""leave_out.py TREE: disables the tests that left_out.txt names, in a copy of a release."""
import re
import sys
from pathlib import Path

# How a test begins, and what keeps it from running.
BEGINNINGS = {".py": (r"(?:@test\n)?def {}\(", "def left_out("),
              ".js": (r"\btest\((?=.{}.,)", "void ("),
              ".rb": (r'\btest "{}" do', "proc do")}


def leave_out(tree: Path, pattern: str, test: str, reason: str) -> None:
    if not (files := list(tree.glob(pattern))) or not reason:
        sys.exit(f"left_out.txt: {pattern} names no file, or lacks a reason")
    for file in files:
        if test == "*":
            file.unlink()
            continue
        beginning, disabled = BEGINNINGS[file.suffix]
        text, count = re.subn(beginning.format(re.escape(test)), disabled, file.read_text("utf-8"))
        if count != 1:
            sys.exit(f"left_out.txt: {pattern} has {count} tests named {test}")
        file.write_text(text, "utf-8")
    print(f"# left out: {pattern} {test}: {reason}")


for line in Path(__file__).with_name("left_out.txt").read_text("utf-8").splitlines():
    if line and not line.startswith("#"):
        leave_out(Path(sys.argv[1]), *map(str.strip, line.split("|")))
