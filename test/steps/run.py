#!/usr/bin/python3 -B
"""Plays each slip that ordinary code makes with steps, in each language.
Inside tools/with_server.sh; prints "ok …" and "not ok …". README.md says how it works.

run.py [--only SCENARIO,…] [LANGUAGE…]
"""
import argparse
import contextlib
import os
import signal
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).absolute().parents[1] / "conformance"))
from languages import LANGUAGES  # noqa: E402
from servers import Postgres  # noqa: E402
from shop import Shop  # noqa: E402
from slips import SCENARIOS  # noqa: E402
from subjects import available  # noqa: E402
from trial import ROLES  # noqa: E402


def play(shop: Shop, names: list[str]) -> None:
    if not shop.run(Shop.prepare):
        return
    for name, scenario in SCENARIOS.items():
        if name in names and all(map(shop.subject.has, getattr(scenario, "needs", ()))):
            shop.run(lambda t: (t.enter(name), scenario(t)))


def parse_arguments() -> argparse.Namespace:
    usage = f"{__doc__}\nlanguages: {' '.join(LANGUAGES)}\nscenarios: {' '.join(SCENARIOS)}"
    parser = argparse.ArgumentParser(usage=usage)
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(SCENARIOS))
    parser.add_argument("languages", nargs="*", default=list(LANGUAGES))
    arguments = parser.parse_args()
    if unknown := {*arguments.only} - {*SCENARIOS} | {*arguments.languages} - {*LANGUAGES}:
        parser.error(f"unknown: {' '.join(unknown)}")
    if "QUEEN_SERVER_DATA" not in os.environ:
        parser.error("it needs a server of its own")
    return arguments


def main() -> None:
    def interrupt(*_: object) -> None:
        for shop in shops:
            shop.interrupted = True
        sys.exit("interrupted")

    arguments = parse_arguments()
    shops: list[Shop] = []
    for number in (signal.SIGINT, signal.SIGTERM):  # the workers have sessions of their own, and get no Ctrl-C
        signal.signal(number, interrupt)
    with tempfile.TemporaryDirectory(prefix="queen.") as directory, contextlib.ExitStack() as cleanup:
        # Each database needs its background processes. One scenario counts the calls of functions.
        server = Postgres(f"max_worker_processes={16 + 2 * len(LANGUAGES)}", "queen.flush_timeout=10min",
                          "track_functions=all")
        server.create_roles(ROLES)
        for language in available(arguments.languages, LANGUAGES):
            shops.append(Shop(language, Path(directory), server.port, server.port))
            shops[-1].declare_lacks()
            cleanup.callback(shops[-1].close)
        with ThreadPoolExecutor(len(LANGUAGES)) as threads:
            list(threads.map(lambda shop: play(shop, arguments.only), shops))
    sys.exit(any(shop.failures for shop in shops))


main()
