"""`queen work`: with one message at a time, as by default, and with ten, as the libraries and the loop by hand take.

By hand, a loop in Python posts to the same URL over a connection that it keeps, or starts the same program. The URL's
receiver counts on neither side. The program is dd, and counts on both, since most of its time is its start.
"""
import sys
from functools import cache, partial

from ..applications import PROGRAMS
from ..servers import TOP, output
from .features import Interface


@cache
def optimised() -> dict[str, str]:
    path = output("env", "CLI_CXXFLAGS=-O2", f"{TOP}/tools/with_program.sh", "printenv", "QUEEN_PROGRAM")
    return {"QUEEN_PROGRAM": path}


def command(*arguments: str) -> list[str]:
    return [sys.executable, str(PROGRAMS / "queen_work.py"), *arguments]


FEATURES = ["work", "events", "flows"]
INTERFACES = [
    Interface("queen work, program", FEATURES, partial(command, "program", "1"), optimised),
    Interface("queen work, URL", FEATURES, partial(command, "url", "1"), optimised),
    Interface("queen work -c 10, URL", FEATURES, partial(command, "url", "10"), optimised),
]
