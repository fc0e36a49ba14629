"""The input where the user names none: the log of Debian's package manager."""

import bz2
import glob
import gzip
import json
import lzma
import os
import re
import zlib
from typing import Any, Dict, Iterator, List

from events import OPTIONS, Event, InputError, Source

DPKG_LOG = "/var/log/dpkg.log"
OPENERS: Dict[str, Any] = {".gz": gzip.open, ".bz2": bz2.open, ".xz": lzma.open}


class DpkgLog(Source):
    """dpkg.log with its rotated predecessors, oldest first, as JSON; the key is package:architecture."""

    def __init__(self) -> None:
        def age(path: str) -> int:
            number = re.search(r"\.(\d+)(\.gz)?$", path)
            return int(number.group(1)) if number else 0

        given = ", ".join(f"{name}={os.environ[name]}" for name in OPTIONS if os.environ.get(name))
        if given:
            raise InputError(f"{given} needs INPUT=file; the default input has its own key")
        files = sorted({*glob.glob(DPKG_LOG + "*")} - {*glob.glob(DPKG_LOG + "*.zst")}, key=age, reverse=True)
        super().__init__([path for path in files if os.path.getsize(path)], [], "package:architecture")
        if not self.files:
            raise InputError(f"there is no {DPKG_LOG} here, or it is empty: name a file, as in\n"
                             "  make demo INPUT=events.ndjson KEY=user.id\n  make demo INPUT=access.log KEY=1")

    def events(self) -> Iterator[Event]:
        """Read here, so that the plain demo need not compile the program."""
        number = 0
        for path in self.files:
            for line, text in enumerate(self.read(path), 1):
                if words := text.replace("\0", "\ufffd").split():
                    number, entry = number + 1, self.parse(words)
                    yield Event(number, line, entry.get("package", "dpkg"), json.dumps(entry, ensure_ascii=False), None)
        if not number:
            raise InputError(f"{DPKG_LOG} has no events: name a file with INPUT")
        self.kind = "log of the package manager"

    def read(self, path: str) -> Iterator[str]:
        try:
            with OPENERS.get(os.path.splitext(path)[1], open)(path, "rt", encoding="utf-8", errors="replace") as file:
                yield from file
        except (OSError, EOFError, lzma.LZMAError, zlib.error) as error:
            raise InputError(f"could not read {path}: {error}") from None

    @staticmethod
    def parse(word: List[str]) -> Dict[str, str]:
        """date time status STATE PACKAGE VERSION, date time ACTION PACKAGE OLD NEW, or what concerns no package."""
        event = {"time": " ".join(word[:2]), "action": " ".join(word[2:3])}
        if event["action"] == "status" and len(word) >= 6:
            event.update(state=word[3], package=word[4], version=word[5])
        elif len(word) >= 6 and ":" in word[3]:
            event.update(package=word[3], old=word[4], new=word[5])
        else:
            event.update(rest=" ".join(word[3:]))
        return event

    @staticmethod
    def excerpt(text: str) -> str:
        event = json.loads(text)
        if "state" in event:
            what = f"-> {event['state']:<16} {event['version']}"
        elif "package" in event:
            what = f"{event['action']} {event['old']} {event['new']}"
        else:
            what = f"{event['action']} {event['rest']}"
        return f"{event['time']}  {what}"
