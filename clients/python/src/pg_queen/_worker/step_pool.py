"""The connections on which handlers save and await steps. Those calls can wait for locks, which the loop must not."""

from __future__ import annotations

import asyncio
import threading
from functools import lru_cache
from queue import SimpleQueue
from typing import Any

import psycopg

from .._app import Conninfo
from .._calls import Call
from .._retries import backoff
from .._threads import LazyEvent
from ..errors import CannotConnect, translate
from .connection import Connection, NoAnswer

_SIZE = 4
# A call that stays unanswered on connections that open well is slow or blocked, and each try leaves a backend behind.
_MAX_SILENCES = 3


@lru_cache(maxsize=100)
def _without_text(sql: str) -> str:
    """These connections have no adapters to avoid, so the server can read each parameter as its type at once."""
    return Call(sql.replace("::text::", "::"), ()).numbered_sql()


class StepPool:
    """Connects on demand. Any thread may use it."""

    def __init__(self, conninfo: Conninfo, proxy: StepPool | None = None) -> None:
        self._conninfo = conninfo
        self._proxy = proxy
        self._turns: SimpleQueue[None] = SimpleQueue()  # a Semaphore is much slower
        for _ in range(_SIZE):
            self._turns.put(None)
        self._lock = threading.Lock()
        self._idle: list[Connection] = []

    async def run(self, cancelled: LazyEvent, call: Call[Any], is_async: bool) -> Any:
        """Outlasts an outage for as long as the lease does, or a step's work would be done again."""
        if self._proxy and call.route[0] == "flow":  # it creates the children's queues on all nodes
            return await self._proxy.run(cancelled, call.on_proxy(), is_async)
        failures = silences = 0
        while True:
            try:
                return await asyncio.to_thread(self._run, call) if is_async else self._run(call)
            except (CannotConnect, NoAnswer) as error:
                failures += 1
                silences += isinstance(error, NoAnswer)
                if cancelled.is_set() or silences == _MAX_SILENCES:
                    raise
            if is_async:
                await asyncio.sleep(backoff(failures, 1))
            else:
                cancelled.event().wait(backoff(failures, 1))

    def disconnect(self) -> None:
        with self._lock:
            idle, self._idle = self._idle, []
        for conn in idle:
            conn.close()

    def _run(self, call: Call[Any]) -> Any:
        params: Any = call.params
        self._turns.get()
        with self._lock:
            home = self._idle
            conn = home.pop() if home else Connection(self._conninfo)
        has_opened = False
        try:
            conn.open()
            has_opened = True
            return call.parse([[conn.run(_without_text(call.sql), params)]])
        except psycopg.Error as error:
            # QN005 also refuses a child whose key belongs to another node.
            if not (conn.is_open or (has_opened and isinstance(error, NoAnswer)) or error.sqlstate == "QN005"):
                raise CannotConnect(str(error)) from error
            if better := translate(error):
                raise better from error
            raise
        finally:
            with self._lock:
                if home is self._idle:
                    home.append(conn)
                else:
                    conn.close()
            self._turns.put(None)
