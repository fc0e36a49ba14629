"""Finds the steps of a Markdown file: its fenced blocks, and the comments that say how to run them."""
import re
from collections.abc import Collection

LANGUAGES = ("python", "javascript", "ruby", "php", "java")
RUN = ("sql", "console", "sh client", "sh project", "sh background", *LANGUAGES,
       "file", "append", "env", "until", "stop")
COMMENT = re.compile(r"<!-- (role|suite|file|append|run|env|until|stop)(?:: (.+))? -->")


class Failure(Exception):
    pass


class Block:
    def __init__(self, fence: str, line: int, settings: dict[str, str]) -> None:
        self.name, _, self.framework = (fence, "", "") if fence in RUN else fence.partition(" ")
        self.line, self.role, self.suites = line, settings.get("role"), settings.get("suite", "docs").split()
        self.lines: list[str] = []
        self.path = ""  # of the file that the block goes to
        self.output: str | None = None

    @property
    def text(self) -> str:
        return "".join(line + "\n" for line in self.lines)


def blocks_of(text: str, first_line: int = 1, names: Collection[str] = RUN) -> list[Block]:
    """The blocks with one of these names, each program with what it prints."""
    found: list[Block] = []
    settings: dict[str, str] = {}
    block = target = None
    for number, line in enumerate(text.split("\n"), first_line):
        if block is not None and line.rstrip() == "```":
            if block.name == "text" and found and found[-1].name in (*LANGUAGES, "sh project"):
                found[-1].output = block.text
            found.append(block)
            block = None
        elif block is not None:
            block.lines.append(line)
        elif line.startswith("```"):
            block = Block(target[0] if target else line[3:].strip(), number, settings)
            block.path, target = target[1] if target else "", None
        elif comment := COMMENT.fullmatch(line):
            word, argument = comment.groups("")
            if word in ("role", "suite"):
                settings[word] = argument
            elif word in ("file", "append"):
                target = word, argument
            else:
                found.append(Block("sh project" if word == "run" else word, number, settings))
                found[-1].lines.append(argument)
    if block is not None:
        raise Failure(f"line {block.line}: the block does not end")
    return [b for b in found if b.name in names]
