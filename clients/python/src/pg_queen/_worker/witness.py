"""A process that tells the server each second that a pooled worker lives, and at last that it has died.

A pooler hides the worker's socket. A thread would not do, since a handler may keep the interpreter lock.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO

import psycopg

from .._drivers import keywords_of
from .._threads import join_thread, start_thread
from ..errors import Error
from .connection import Connection, close_after_fork

_RESTART_INTERVAL = 60.0
# A job may kill its worker, so the first ones wait so long for the witness's first call.
_START_PATIENCE = 3.0

# A handler may wait for all of its process's children. Process 1 would inherit this one, and never reap it.
_PROGRAM = f"""import os, sys
if hasattr(os, "fork") and os.getppid() != 1 and os.fork(): os._exit(0)
sys.path[:] = sys.argv[1:]
from {__name__} import testify
testify()"""


class Witness:
    def __init__(self, worker: str) -> None:
        self._worker = worker
        self._orders: IO[bytes] | None = None
        self._start_at = 0.0

    def fileno(self) -> int:
        return self._orders.fileno() if self._orders else -1

    def start(self, conn: psycopg.Connection[object]) -> None:
        """Replaces the earlier one. Without one, the worker's death may only show later."""
        # In a frozen program or an application server, the executable would start the application again.
        is_python = Path(sys.executable or "").name.startswith(("python", "pypy"))
        if time.monotonic() < self._start_at or not is_python or os.environ.get("QUEEN_WITNESS") == "off":
            return
        self.close()
        patience = 0 if self._start_at else _START_PATIENCE
        self._start_at = time.monotonic() + _RESTART_INTERVAL
        if not (keywords := keywords_of(conn)):
            return
        command = [sys.executable, "-BSc", _PROGRAM, *map(str, sys.path), str(Path(__file__).parents[2])]
        with suppress(OSError, RuntimeError):
            process = subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                       stderr=subprocess.DEVNULL, start_new_session=True)
            self._orders = process.stdin
            close_after_fork(self)
            os.write(self.fileno(), json.dumps([self._worker, keywords]).encode() + b"\n")
            join_thread(start_thread("witness", partial(_await_first_call, process)), patience)
            start_thread("witness", process.wait)

    def close(self) -> None:
        orders, self._orders = self._orders, None
        if orders:
            with suppress(OSError), orders:
                orders.write(b"leave\n")


def _await_first_call(process: subprocess.Popen[bytes]) -> None:
    assert process.stdout
    with process.stdout:
        process.stdout.read()


def testify() -> None:
    """Its standard input ends when the worker's process does, and its output after its first call."""
    def watch() -> None:
        if sys.stdin.readline():
            os._exit(0)
        time.sleep(0.25)  # the worker's last call comes first
        has_died.set()

    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    worker, keywords = json.loads(sys.stdin.readline())
    conn, has_died, word = Connection("", **keywords), threading.Event(), "alive"
    start_thread("watch", watch)
    while True:
        with suppress(Error, psycopg.Error):
            conn.run("SELECT queen.worker_report($1, NULL, $2)", [worker, json.dumps({"witness": word})])
        os.dup2(2, 1)
        if word == "gone":
            return conn.close()
        word = "gone" if has_died.wait(1) else "alive"
