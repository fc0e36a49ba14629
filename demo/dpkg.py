"""The input where the user names none: the log of Debian's package manager."""

import glob
import json
import os
import re
from typing import Dict, Iterator, List

from events import OPTIONS, Event, InputError, Source

DPKG_LOG = "/var/log/dpkg.log"


class DpkgLog(Source):
    """dpkg.log with its rotated predecessors, oldest first, as JSON; the key is package:architecture."""

    def __init__(self) -> None:
        def age(path: str) -> int:
            number = re.search(r"\.(\d+)(\.gz)?$", path)
            return int(number.group(1)) if number else 0

        given = ", ".join(f"{name}={os.environ[name]}" for name in OPTIONS if os.environ.get(name))
        if given:
            raise InputError(f"{given} needs INPUT=file; the default input has its own key")
        files = sorted(glob.glob(DPKG_LOG + "*"), key=age, reverse=True)
        super().__init__([path for path in files if os.path.getsize(path)], ["--input=lines"], "package:architecture")
        if not self.files:
            raise InputError(f"there is no {DPKG_LOG} here, or it is empty: name a file, as in\n"
                             "  make demo INPUT=events.ndjson KEY=user.id\n  make demo INPUT=access.log KEY=1")

    def events(self) -> Iterator[Event]:
        for event in super().events():
            entry = self.parse((event.payload or b"").decode("utf-8", "replace").replace("\0", "\ufffd").split())
            yield event._replace(key=entry.get("package", "dpkg"), message=json.dumps(entry, ensure_ascii=False),
                                 payload=None)
        self.kind = "log of the package manager"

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
