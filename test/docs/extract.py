#!/usr/bin/python3 -B
"""extract.py DIRECTORY: writes the guide's Python and JavaScript there, for types.sh.

Each page gets a folder, with what stubs/PAGE declares of the application. Each line keeps its number in the page.
"""
import re
import shutil
import sys
from pathlib import Path

from blocks import blocks_of

HERE = Path(__file__).absolute().parent
ENDINGS = {"```python": ".py", "```javascript": ".mjs"}
# mypy checks no call on an argument without a type, so handlers get the one that a reader would write.
HANDLER = re.compile(r"(def \w+\()(job|event)(?=[,)])")
TYPES = {"job": "Job", "event": "Message"}


def write_blocks(page: Path, folder: Path) -> None:
    text = page.read_text("utf-8")
    for block in blocks_of(text):
        if ending := ENDINGS.get(text.split("\n")[block.line - 1]):
            file = folder / (block.path or f"line_{block.line}{ending}")
            file.parent.mkdir(parents=True, exist_ok=True)
            if file.exists() and block.name != "append":
                file.rename(file.with_stem(f"{file.stem}_before_{block.line}"))
            before = file.read_text("utf-8") if file.exists() else ""
            file.write_text(before + "\n" * (block.line - before.count("\n")) + block.text, "utf-8")


def make_package(folder: Path) -> None:
    """Several pages have a module "shop", and one run of mypy is much faster than one for each."""
    own = "|".join(path.stem for path in folder.iterdir())
    for file in folder.rglob("*.py"):
        code = re.sub(rf"^from ({own})\b", rf"from {folder.name}.\1", file.read_text("utf-8"), flags=re.MULTILINE)
        code, handlers = HANDLER.subn(lambda found: f'{found[0]}: "_queen.{TYPES[found[2]]}"', code)
        file.write_text(code + "import pg_queen as _queen\n" * bool(handlers), "utf-8")


def main() -> None:
    for page in sorted(HERE.parents[1].glob("docs/guide/*.md")):
        folder = Path(sys.argv[1], f"page_{page.stem.replace('-', '_')}")
        if (stubs := HERE / "stubs" / page.stem).exists():
            shutil.copytree(stubs, folder)
        write_blocks(page, folder)
        if folder.exists():
            make_package(folder)


main()
