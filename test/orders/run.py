#!/usr/bin/python3 -B
"""Takes the order from the guide's pages on steps, and runs it through faults. README.md says what must hold.
Inside tools/with_server.sh; prints "ok …" and "not ok …".
"""
import argparse
import contextlib
import os
import signal
import sys
import tempfile
from pathlib import Path

sys.path += [str(Path(__file__).absolute().parents[1] / folder) for folder in ("conformance", "docs")]
from day import Day  # noqa: E402
from languages import LANGUAGES, ROLE  # noqa: E402
from plans import draw  # noqa: E402
from servers import Pooler, Postgres  # noqa: E402
from subjects import available  # noqa: E402
from trial import Failure  # noqa: E402

ORDERS = 500


def passes(day: Day) -> bool:
    with contextlib.closing(day):
        try:
            day.open()
            day.live()
            findings = day.findings()
        except Failure as failure:
            findings = {"all orders end": [f"{failure}{day.app.last_words()}"]}
    for promise, found in findings.items():
        print(f"{'not ok' if found else 'ok'} {day.app.name}: {promise}", *found[:3],
              *[f"and {len(found) - 3} more"] * (len(found) > 3), sep="\n    ", flush=True)
    return not any(findings.values())


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", default=os.environ.get("SEED") or "1", help="decides failures and cancellations")
    parser.add_argument("--pooled", action="store_true", help="through pgbouncer in transaction mode")
    parser.add_argument("languages", nargs="*", help=f"of {', '.join(LANGUAGES)}")
    arguments = parser.parse_args()
    if unknown := {*arguments.languages} - {*LANGUAGES}:
        parser.error(f"unknown: {' '.join(unknown)}")
    if "QUEEN_SERVER_DATA" not in os.environ:
        parser.error("it crashes its server: run it inside tools/with_server.sh")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("interrupted"))
    print(f"# SEED={arguments.seed}", flush=True)
    server = Postgres()
    server.create_roles([ROLE])
    with tempfile.TemporaryDirectory(prefix="queen.") as directory, contextlib.ExitStack() as cleanup:
        port = server.port
        if arguments.pooled:
            pooler = Pooler(directory, server, [ROLE], size=60)
            cleanup.callback(pooler.stop)
            port = pooler.port
        results = [passes(Day(app, draw(ORDERS, arguments.seed), server, port))
                   for app in map(LANGUAGES.get, arguments.languages or LANGUAGES) if available([app.like.name])]
    sys.exit(not all(results))


main()
