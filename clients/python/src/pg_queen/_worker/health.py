"""Answers an orchestrator's GET /live and /ready, at the address in QUEEN_HEALTH."""

from __future__ import annotations

import os
import re
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TypeAlias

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


class _Server:
    """Answers for all workers of the process."""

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
                start_thread("probe", partial(self._answer, self._socket.accept()[0]))
            except (OSError, EOFError, RuntimeError):  # closed, or out of descriptors or threads
                if self.workers:
                    time.sleep(0.1)

    def _answer(self, client: socket.socket) -> None:
        with client, suppress(OSError):
            request, deadline = b"", time.monotonic() + _REQUEST_TIMEOUT
            while not re.search(rb"\n\r?\n", request):
                client.settimeout(max(deadline - time.monotonic(), 0.001))
                part = client.recv(4096)
                if not part or len(request) > _LONGEST_REQUEST:
                    return
                request += part
            status, text = self._verdict(request)
            body = f"{text}\n".encode(errors="replace")
            head = (
                f"HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\n"
                f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n"
            )
            client.sendall(head.encode() + (b"" if request.startswith(b"HEAD ") else body))

    def _verdict(self, request: bytes) -> tuple[str, str]:
        asked = re.match(rb"(?:GET|HEAD) /(live|ready)[ ?]", request)
        if not asked:
            return "404 Not Found", "use GET /live or GET /ready"
        for live, ready in list(self.workers):
            if reason := live() or (asked[1] == b"ready" and ready()):
                return "503 Service Unavailable", reason
        return "200 OK", "ok"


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
