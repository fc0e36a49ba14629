"""The command pg-queen."""

from __future__ import annotations

import argparse
import importlib
import logging
import os
import re
import sys
from collections.abc import Sequence

from . import App, CannotConnect, Error, Worker, __version__
from ._threads import exit_soon

_CONTROL_CHARACTERS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


class EscapingFormatter(logging.Formatter):
    """An error may quote a message, which must neither pass for a line of the log nor steer the terminal."""

    def format(self, record: logging.LogRecord) -> str:
        text = _CONTROL_CHARACTERS.sub(lambda found: f"\\x{ord(found[0]):02x}", super().format(record))
        return text.replace("\n", "\n    ")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="pg-queen", description="Jobs and ordered logs in PostgreSQL.")
    parser.add_argument("--version", action="version", version=f"pg-queen {__version__}")
    work = parser.add_subparsers(dest="command", required=True).add_parser(
        "work", help="run the handlers of an app", description="Runs the handlers of an app until SIGTERM or Ctrl-C."
    )
    add = work.add_argument
    add("app", metavar="MODULE[:NAME]", help="the pg_queen.App, or a function that returns it; NAME defaults to app")
    add("-d", "--dbname", metavar="CONNINFO", help="a connection string, URL or database name, instead of the app's")
    add("-q", "--queue", action="append", help="work only on this queue; can be repeated")
    add("-c", "--concurrency", metavar="N", type=int, default=10, help="handler calls in progress at once (10)")
    add("--prefetch", metavar="N", type=int, default=0, help="messages to take ahead of free handlers (0)")
    add("--stop-timeout", metavar="SECONDS", type=float, default=25, help="time to finish after SIGTERM (25)")
    add("--burst", action="store_true", help="stop when nothing is ready or in progress")
    add("--cluster", action="store_true", help="connect to a proxy, and work on all of its nodes")
    add("--log-level", choices=["debug", "info", "warning", "error"], type=str.lower, help="(info)")
    return parser


def _load(parser: argparse.ArgumentParser, spec: str) -> App:
    module_name, _, name = spec.partition(":")
    if not all(part.isidentifier() for part in module_name.split(".")) or module_name.endswith(".py"):
        parser.error(f"expected a module such as shop.jobs:app, not {spec!r}")
    sys.path.insert(0, os.getcwd())
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if not f"{module_name}.".startswith(f"{error.name}."):
            raise  # one of the module's own imports has failed, and the stack shows which
        parser.error(f"there is no module {module_name!r} in the current directory or on Python's path")
    app = getattr(module, name or "app", None)
    if name and callable(app) and not hasattr(app, "wsgi_app"):  # a factory, and not Flask's application
        app = app()
    if not isinstance(app, App):
        parser.error(f"module {module_name!r} has no pg_queen.App named {name or 'app'!r}")
    return app


def _set_up_logging(level: str | None) -> None:
    """What the application has configured stays."""
    handler = logging.StreamHandler()
    handler.setFormatter(EscapingFormatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    if level:
        logging.getLogger("pg_queen").setLevel(level.upper())


def run(argv: Sequence[str]) -> int:
    parser = _parser()
    args = parser.parse_args(argv)
    app = _load(parser, args.app)
    _set_up_logging(args.log_level)
    conninfo = args.dbname
    if conninfo and re.fullmatch(r"[\w.-]+", conninfo):
        conninfo = f"dbname={conninfo}"
    try:
        worker = Worker(
            app,
            conninfo,
            queues=args.queue,
            concurrency=args.concurrency,
            prefetch=args.prefetch,
            stop_timeout=args.stop_timeout,
            burst=args.burst,
            cluster=args.cluster,
            name=args.app,
        )
    except ValueError as error:
        parser.error(str(error))
    try:
        worker.run()
    except Error as error:
        print(f"pg-queen: {error}", file=sys.stderr)
        return 3 if isinstance(error, CannotConnect) else 1
    return 0


def main() -> int:
    status = run(sys.argv[1:])
    exit_soon(status)
    sys.stdout.flush()
    return status
