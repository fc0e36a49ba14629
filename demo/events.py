"""The input of the demo: a stream of events, as "queen send --dry-run" reads them from a file."""

import codecs
import json
import os
import re
import subprocess
import tempfile
from typing import Iterator, List, NamedTuple, Optional

NO_KEY = "(none)"

# the variables of make, and the options of queen send that they stand for
OPTIONS = {"KEY": "--key-from", "ENCODING": "--encoding", "SEPARATOR": "--separator", "HEADER": "--header-line",
           "EVENTS": "--root", "SHEET": "--sheet"}
FOR_TABLES = {"SEPARATOR", "HEADER"}
ACCEPT_ALL = "--accept=short-rows,long-rows,multiline-cells,cell-errors,hidden-rows,rounded-numbers,totals"
ICONV_NAMES = {"mac-roman": "macintosh", "utf-8-sig": "utf-8", "euc_jp": "euc-jp", "euc_kr": "euc-kr",
               "utf-16-le": "utf-16le", "utf-16-be": "utf-16be",
               "mac-latin2": "mac-centraleurope", "mac-iceland": "mac-is"}


class InputError(Exception):
    """The input or an option cannot be used; the message is for the user."""


class Event(NamedTuple):
    """One event of the input."""

    number: int  # its place in the input, from 1
    line: int  # of the user's file, where it begins
    key: str
    message: Optional[str]  # JSON text, or None ...
    payload: Optional[bytes]  # ... and then these bytes


def in_terms_of_make(text: str) -> str:
    """What the program says, with variables for its options, and without advice that no variable can follow."""
    text = re.sub(r"--input bytes to .*, or (?=--input lines)", "", text).replace("--input lines", "SEPARATOR=none")
    text = re.sub(r"(?<=[.:] )[A-Z][^.\n]*--(accept|input|no-quotes|skip-bad|resume-after).*", "", text)
    for variable, option in OPTIONS.items():
        text = re.sub(rf"(?:options? |(?<=[A-Z] and )){option}\b", variable, text)
        text = text.replace(f"{option} ", f"{variable}=").replace(option, variable)
    return "\n".join(line for line in re.sub(r"(?m)^queen: \w+: ", "", text).splitlines() if line.strip())


def dry_run(path: str, options: List[str]) -> List[str]:
    """The command that reads a file."""
    return ["queen", "send", "--dry-run", ACCEPT_ALL, *options, "--", "events", path]


def likely_answers(path: str, options: List[str]) -> List[str]:
    """The option that settles a lesser doubt of the program. Nothing is at stake here, so the demo goes on."""
    def ask(*more: str) -> str:
        done = subprocess.run(dry_run(path, ["--format=table", *options, *more]), capture_output=True, encoding="utf-8")
        return done.stderr if done.returncode else ""

    question = ask()
    found = re.search(r"(?m)^queen: hint: .*?(--input lines|--header-line [1-9]\d*(?= (to send|if it is|if these)))",
                      question)
    if not found:
        return []
    answer = found[1].replace(" ", "=")
    if ask(answer):
        return []
    print(f"{in_terms_of_make(question).splitlines()[0]}\n  going on with {in_terms_of_make(found[1])}")
    return [answer]


class Source:
    """Events that can be read any number of times. The last reading sets kind, fields and notes."""

    def __init__(self, files: List[str], options: List[str], key_name: str):
        self.files, self.options, self.key_name = files, options, key_name
        self.kind = ""
        self.fields = "the number of a column between white space"
        self.notes: List[str] = []

    def events(self) -> Iterator[Event]:
        """All events in the order of the input."""
        number = 0
        for path in self.files:
            for row in self.read(path):
                number += 1
                # the message stays text, because Python's numbers would change it
                head, _, rest = row.partition(',"message":')
                message, _, payload = rest.rpartition(',"payload":')
                place, hexed = json.loads(head + "}"), json.JSONDecoder().raw_decode(payload)[0]
                yield Event(number, place["line"], place["key"] or NO_KEY, None if hexed else message,
                            bytes.fromhex(hexed[2:]) if hexed else None)
        if not number:
            raise InputError(f"INPUT={self.files[0]} has no events")

    def read(self, path: str) -> Iterator[str]:
        """The lines that the program prints for a file."""
        command = dry_run(path, ["--format=ndjson", *self.options])
        with tempfile.TemporaryFile("w+", encoding="utf-8") as remarks:
            with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=remarks, encoding="utf-8") as program:
                yield from program.stdout or ()
            remarks.seek(0)
            said = in_terms_of_make(remarks.read())
        if program.returncode:
            raise InputError(said)
        self.notes = []
        for line in said.splitlines():
            if line.startswith("read as "):
                self.kind = line.removeprefix("read as ")
            elif line.startswith("fields: "):
                self.fields = line.removeprefix("fields: ")
            elif not re.match(r"would send|read \d|each line is|.* without a value for", line):
                self.notes.append(line)

    @staticmethod
    def excerpt(text: str) -> str:
        """An event on one short line."""
        line = "".join(c if c.isprintable() else " " for c in text[:91])
        return line if len(line) <= 90 else line[:87] + "..."


def file_source(path: str) -> Source:
    """The file that INPUT names, read as the other variables say."""
    path = os.path.expanduser(path)  # not every shell does it in INPUT=~/file
    if not os.path.isfile(path):
        raise InputError(f"INPUT={path} is not a file" if os.path.exists(path) else f"INPUT={path} does not exist")
    given = {variable: os.environ[variable] for variable in OPTIONS if os.environ.get(variable)}
    options = [f"--key={NO_KEY}"] if "KEY" in given else []
    if given.get("SEPARATOR") == "none":
        options.append("--input=lines")
        del given["SEPARATOR"]
    try:
        encoding = codecs.lookup(given["ENCODING"]).name  # Python has more aliases than iconv
        given["ENCODING"] = ICONV_NAMES.get(encoding, encoding)
    except LookupError:
        pass
    if "EVENTS" in given and given.keys() & FOR_TABLES:  # the program refuses what does not apply to the file
        as_json = [f"{OPTIONS[name]}={given[name]}" for name in given.keys() & {"ENCODING", "EVENTS"}]
        trial = subprocess.run(dry_run(path, as_json), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        given = {name: given[name] for name in given.keys() - (FOR_TABLES if trial.returncode == 0 else {"EVENTS"})}
    options += [f"{OPTIONS[name]}={value}" for name, value in given.items()]
    return Source([path], options + likely_answers(path, options), given.get("KEY", ""))
