"""Answers an orchestrator's GET /live and /ready, at the address in QUEEN_HEALTH."""

from __future__ import annotations

import io
import os
import re
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler
from typing import Any, TypeAlias

from .._threads import start_thread
from ..errors import Error
from .connection import close_after_fork

# Returns what is wrong, or None. It is called in another thread, and must not block.
Check: TypeAlias = Callable[[], str | None]

_REQUEST_TIMEOUT = 5.0
_LONGEST_REQUEST = 16384

# libpq gives no SQLSTATE for a login, and the server may speak another language.
_REFUSAL = re.compile("authentication failed|no password supplied|auth?entifi|autentica|подлинност|認証|认证", re.I)


class Logins:
    """A worker whose password is outdated needs a restart, since it has read its settings only once."""

    def __init__(self) -> None:
        self._refused_at: float | None = None

    def note(self, error: Exception | None) -> None:
        self._refused_at = (self._refused_at or time.monotonic()) if _REFUSAL.search(str(error)) else None

    def why_not_live(self, holds_messages: bool) -> str | None:
        """A restart would lose the outcomes of those, so they get as long as their leases last by default."""
        since = self._refused_at
        is_lasting = since is not None and time.monotonic() > since + (300 if holds_messages else 60)
        return "the database refuses the worker's login" if is_lasting else None


class _Request(io.RawIOBase):
    """Limits the time and size of the whole request. http.server limits only those of each line."""

    def __init__(self, client: socket.socket) -> None:
        self._client, self._deadline, self._size = client, time.monotonic() + _REQUEST_TIMEOUT, 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self._size > _LONGEST_REQUEST:
            raise ConnectionAbortedError
        self._client.settimeout(max(self._deadline - time.monotonic(), 0.001))
        size = self._client.recv_into(buffer)
        self._size += size
        return size


class _Probe(BaseHTTPRequestHandler):
    server: Any

    def setup(self) -> None:
        self.rfile, self.wfile = io.BufferedReader(_Request(self.request), 4096), self.request.makefile("wb")

    def do_GET(self) -> None:
        status, text = self.server.verdict(self.path.partition("?")[0])
        body = f"{text}\n".encode(errors="replace")
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body if self.command == "GET" else b"")

    do_HEAD = do_GET

    def log_message(self, *_: Any) -> None:
        """Probes would fill the log."""


class _Server:
    """Answers for all workers of the process. An HTTPServer would spin while descriptors are short."""

    def __init__(self, host: str, port: int) -> None:
        both = not host and socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if both or ":" in host else socket.AF_INET
        self._socket = socket.create_server((host, port), family=family, dualstack_ipv6=both)
        self.workers: list[tuple[Check, Check]] = []
        close_after_fork(self)

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)  # ends accept, which closing does not
        self._socket.close()

    def serve(self) -> None:
        while self.workers:
            try:
                start_thread("probe", partial(self._answer, *self._socket.accept()))
            except (OSError, EOFError, RuntimeError):  # closed, or out of descriptors or threads
                if self.workers:
                    time.sleep(0.1)

    def _answer(self, client: socket.socket, address: Any) -> None:
        with client, suppress(OSError):
            _Probe(client, address, self)  # type: ignore[arg-type]

    def verdict(self, path: str) -> tuple[int, str]:
        if path not in ("/live", "/ready"):
            return 404, "use GET /live or GET /ready"
        for live, ready in list(self.workers):
            if reason := live() or (path == "/ready" and ready()):
                return 503, reason
        return 200, "ok"


_servers: dict[tuple[int, str], _Server] = {}
_lock = threading.Lock()


def serve(live: Check, ready: Check) -> Callable[[], None]:
    """Starts to answer, if QUEEN_HEALTH is set. Returns the function that ends it."""
    address = os.environ.get("QUEEN_HEALTH", "")
    if not address:
        return lambda: None
    host, _, port = address.rpartition(":")
    if not (re.fullmatch("[0-9]{1,5}", port) and 0 < int(port) < 65536):
        raise Error(f"QUEEN_HEALTH must be PORT or HOST:PORT, not {address!r}")
    key, checks = (os.getpid(), address), (live, ready)
    with _lock:
        try:
            server = _servers[key] = _servers.get(key) or _Server(host.strip("[]"), int(port))
        except OSError as error:
            raise Error(f"cannot listen on {address!r}, the address in QUEEN_HEALTH: {error}") from None
        server.workers.append(checks)
        if len(server.workers) == 1:
            start_thread("health", server.serve)

    def end() -> None:
        with _lock:
            if checks in server.workers:
                server.workers.remove(checks)
                if not server.workers:
                    _servers.pop(key).close()

    return end
