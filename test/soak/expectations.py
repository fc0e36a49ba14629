"""What the self-tests of the models share. They fail unless each "raise Violation" of a model is reached."""

import os
import sys
import traceback

from model import Violation

failures = []
reached = set()  # (file, line)


def report(well: bool, what: str):
    print(f"{'ok' if well else 'not ok'} model: {what}")
    if not well:
        failures.append(what)


def expect(invariant: str | None, what: str, act):
    """act() must break this invariant, or none."""
    seen = None
    try:
        act()
    except Violation as violation:
        seen = violation.invariant
        frame = traceback.extract_tb(violation.__traceback__)[-1]
        reached.add((os.path.basename(frame.filename), frame.lineno))
    report(seen == invariant, what if seen == invariant else f"{what}: {seen} instead of {invariant}")


def finish(*models: str):
    for model in models:
        with open(os.path.join(os.path.dirname(os.path.abspath(__file__)), model), encoding="utf-8") as file:
            missed = [number for number, line in enumerate(file, 1)
                      if "raise Violation" in line and (model, number) not in reached]
        report(not missed, f"each check of {model} has a case" + (f", except in lines {missed}" if missed else ""))
    sys.exit(bool(failures))
