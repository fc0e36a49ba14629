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
from pathlib import Path

import psycopg

from .._drivers import keywords_of
from .._threads import start_thread
from ..errors import Error
from .connection import Connection, close_after_fork

_RESTART_INTERVAL = 60.0
_PROGRAM = f"import sys; sys.path[:] = sys.argv[1:]; from {__name__} import testify; testify()"


class Witness:
    def __init__(self, worker: str) -> None:
        self._worker = worker
        self._process: subprocess.Popen[bytes] | None = None
        self._start_at = 0.0

    def fileno(self) -> int:
        pipe = self._process and self._process.stdin
        return pipe.fileno() if pipe and not pipe.closed else -1

    def start(self, conn: psycopg.Connection[object]) -> None:
        """Replaces the earlier one. Without one, the worker's death may only show later."""
        # In a frozen program or an application server, the executable would start the application again.
        is_python = Path(sys.executable or "").name.startswith(("python", "pypy"))
        if time.monotonic() < self._start_at or not is_python or os.environ.get("QUEEN_WITNESS") == "off":
            return
        self.close()
        self._start_at = time.monotonic() + _RESTART_INTERVAL
        command = [sys.executable, "-BSc", _PROGRAM, *map(str, sys.path), str(Path(__file__).parents[2])]
        with suppress(OSError):
            self._process = subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
                                             stderr=subprocess.DEVNULL, start_new_session=True)
            close_after_fork(self)
            os.write(self.fileno(), json.dumps([self._worker, keywords_of(conn)]).encode() + b"\n")

    def close(self) -> None:
        process, self._process, self._start_at = self._process, None, 0.0
        if process:
            with process:
                process.kill()


def testify() -> None:
    """Its standard input ends when the worker's process does."""
    def watch() -> None:
        sys.stdin.read()
        time.sleep(0.25)  # the worker's last call comes first
        has_died.set()

    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    worker, keywords = json.loads(sys.stdin.readline())
    conn, has_died, word = Connection("", **keywords), threading.Event(), "alive"
    start_thread("watch", watch)
    while True:
        with suppress(Error, psycopg.Error):
            conn.run("SELECT queen.worker_report($1, NULL, $2)", [worker, json.dumps({"witness": word})])
        if word == "gone":
            return conn.close()
        word = "gone" if has_died.wait(1) else "alive"
