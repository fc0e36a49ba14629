"""Runs a Call on Django's connections, of which each alias has its own transaction. Works with any Django."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from psycopg.pq import TransactionStatus

from ._calls import Call, Rows
from ._transactions import Candidate, choose, examine, mark_joined, warn_of_split

_QUOTED = re.compile(r"""'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/""", re.DOTALL)
# At the start of a statement, or in or after a WITH. Before a parenthesis, these words are functions.
_WRITE = re.compile(r"(?:^|[();])\s*(?:INSERT|UPDATE|DELETE|MERGE|REPLACE|TRUNCATE)\b(?!\s*\()", re.IGNORECASE)


def run(conn: Any, call: Call[Any]) -> Rows:
    if conn.vendor != "postgresql":
        raise TypeError(f"queen needs PostgreSQL, and this Django connection is to {conn.vendor}")
    with conn.cursor() as cursor:
        cursor.execute(call.sql, call.params)
        return cursor.fetchall() if call.has_rows else []


def connection_for(alias: str, *, only_looks: bool = False) -> Any:
    """Returns the connection whose transaction is open on the alias's database, or else the alias's own.

    Warns of a transaction that the caller may expect to commit with, but will not.
    """
    from django.db import connections

    own = connections[alias]
    others = [conn for conn in _open_transactions() if conn is not own]
    if not others or own.vendor != "postgresql" or is_in_test_case(own):
        return own
    home = examine(own, run)
    candidates = [examine(conn, run) if _can_ask(conn, own) else Candidate(conn) for conn in others]
    if _is_in_transaction(own):
        candidates.append(home)
    chosen = choose(home, candidates)
    if only_looks:
        return chosen.conn if chosen.is_joined else own
    for other in candidates:
        # ATOMIC_REQUESTS opens transactions on databases that a view never touches.
        may_get_the_data = not chosen.has_written and (other.database == home.database or chosen not in candidates)
        if other is not chosen and not other.is_read_only and (other.has_written or may_get_the_data):
            advice = f"Make the call in transaction.on_commit(..., using={other.conn.alias!r})"
            warn_of_split(f"the alias {chosen.conn.alias!r}", repr(other.conn.alias), advice)
    if chosen is not home:
        mark_joined(chosen, run)
    return chosen.conn


@contextmanager
def watch_writes(alias: str, notice: Callable[[Any], None]) -> Iterator[None]:
    """Calls notice with the connection before this thread writes on any other alias. Sees no writes of functions."""
    from django.core.exceptions import ImproperlyConfigured
    from django.db import connections

    def wrapper(execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:
        text = sql.as_string(context["cursor"].cursor) if hasattr(sql, "as_string") else sql
        if isinstance(text, str) and _WRITE.search(_QUOTED.sub(lambda it: " _" if it[0][0] in "'\"" else " ", text)):
            notice(context["connection"])
        return execute(sql, params, many, context)

    with ExitStack() as stack:
        for other in set(connections) - {alias}:
            with suppress(ImproperlyConfigured):  # it lacks its driver
                # execute_wrapper() would remove the last one, which a receiver of connection_created may have added.
                wrappers = connections[other].execute_wrappers
                wrappers.insert(0, wrapper)
                stack.callback(wrappers.remove, wrapper)
        yield


def is_same_database(conn: Any, own: Any) -> bool:
    if conn.vendor != "postgresql" or conn.connection.info.server_version != own.connection.info.server_version:
        return False
    return examine(conn, run).database == examine(own, run).database


def commits_at_once(conn: Any) -> bool:
    return not (_open_transactions() if is_proxy(conn) else _is_in_transaction(conn))


def atomic(conn: Any) -> Any:
    from django.db import transaction

    return transaction.atomic(conn.alias)


def connection_named(alias: str) -> Any:
    from django.db import connections

    return connections[alias]


def is_loaded() -> bool:
    return "django.db" in sys.modules


def close_connections() -> None:
    """Those of this thread, which would otherwise outlast it until a garbage collection."""
    if is_loaded():
        with suppress(Exception):  # such as for settings that are not configured
            sys.modules["django.db"].connections.close_all()


def is_proxy(conn: Any) -> bool:
    """django.db.connection stands for the current transaction; connections[alias] is an explicit choice."""
    return type(conn).__name__.endswith("ConnectionProxy")


def _open_transactions() -> list[Any]:
    from django import VERSION
    from django.db import connections

    # An alias that this process never uses may lack its driver.
    used = connections.all(initialized_only=True) if VERSION >= (4, 1) else connections.all()
    return list(filter(_is_in_transaction, used))


def _is_in_transaction(conn: Any) -> bool:
    return getattr(conn, "connection", None) is not None and (conn.in_atomic_block or not conn.autocommit)


def is_in_test_case(conn: Any) -> bool:
    """A TestCase never commits, so its assertions would not see a job on another alias."""
    return any(getattr(block, "_from_testcase", False) for block in getattr(conn, "atomic_blocks", ()))


def _can_ask(conn: Any, own: Any) -> bool:
    """Another version is another server, on which the query might fail and abort the transaction."""
    return (
        conn.vendor == "postgresql"
        and not conn.needs_rollback
        and conn.connection.info.transaction_status in (TransactionStatus.IDLE, TransactionStatus.INTRANS)
        and conn.connection.info.server_version == own.connection.info.server_version
    )
