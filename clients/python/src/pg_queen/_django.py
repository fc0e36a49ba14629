"""Runs a Call on Django's connections, of which each alias has its own transaction. Works with any Django."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, NamedTuple
from uuid import UUID, SafeUUID

from psycopg.pq import TransactionStatus

from ._calls import Call, Rows
from ._encoding import text_array
from ._psycopg import run_script
from ._transactions import Candidate, choose, examine, mark_joined
from .errors import Error

_QUOTED = re.compile(r"""'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/""", re.DOTALL)
# At the start of a statement, or in or after a WITH. Before a parenthesis, these words are functions.
_WRITE = re.compile(r"(?:^|[();])\s*(?:INSERT|UPDATE|DELETE|MERGE|REPLACE|TRUNCATE)\b(?!\s*\()", re.IGNORECASE)


def run(conn: Any, call: Call[Any]) -> Rows:
    if conn.vendor != "postgresql":
        raise TypeError(f"queen needs PostgreSQL, and this Django connection is to {conn.vendor}")
    if call.commits:  # the atomic block then finds nothing left to commit, and runs its hooks
        conn.validate_no_broken_transaction()
        with conn.wrap_database_errors:
            return run_script(conn.connection, call.sql)
    # Django has psycopg bind in the client, which escapes an array's texts at several times this cost.
    params = [text_array(it) if type(it) is list and str in map(type, it) else it for it in call.params]
    with conn.cursor() as cursor:
        cursor.execute(call.sql, params)
        return cursor.fetchall() if call.has_rows else []


class Destination(NamedTuple):
    """Where and when a message is sent."""

    conn: Any
    after: Sequence[Any] = ()
    """The connections whose transactions it cannot join, but follows."""

    def follow(self, send: Callable[[], object]) -> None:
        """Calls send once those have all committed, and not if one of them, or the connection's own, rolls back."""
        if not self.after:
            send()
            return
        waiting, own = {conn.alias for conn in self.after}, self.conn
        is_own_open = own.in_atomic_block and own.commit_on_exit

        def own_committed() -> None:
            nonlocal is_own_open
            is_own_open = False

        def committed(alias: str) -> None:
            waiting.remove(alias)
            # A rollback, also to a savepoint, removes its callbacks from this list.
            if not waiting and (not is_own_open or any(own_committed in it for it in own.run_on_commit)):
                send()

        for conn in self.after:
            if not (conn.in_atomic_block and conn.commit_on_exit):
                raise _split(own, conn, "Django does not tell of that commit without autocommit, so send after it")
        if is_own_open:
            own.on_commit(own_committed)
        for conn in self.after:
            conn.on_commit(partial(committed, conn.alias))


def destination(alias: str, *, only_looks: bool = False) -> Destination:
    """Chooses the connection whose transaction is open on the alias's database, or else the alias's own."""
    own = connection_named(alias)
    home, candidates = _examine(own)
    chosen = choose(home, candidates)
    if only_looks:
        return Destination(chosen.conn if chosen.is_joined else own)
    after = []
    for other in candidates:
        # ATOMIC_REQUESTS opens transactions on databases that a view never touches.
        may_get_the_data = not chosen.has_written and (other.database == home.database or chosen not in candidates)
        if other is not chosen and not other.is_read_only and (other.has_written or may_get_the_data):
            after.append(other.conn)
    if chosen is not home:
        mark_joined(chosen, run)
    return Destination(chosen.conn, after)


def destination_of(conn: Any) -> Destination:
    """connections[alias] is an explicit choice. Outside a transaction, it follows those of other databases."""
    if is_proxy(conn):
        return destination(conn.alias)
    if _is_in_transaction(conn):
        return Destination(conn)
    home, candidates = _examine(conn)
    return Destination(conn, [it.conn for it in candidates if it.database != home.database and not it.is_read_only])


def connection_for(alias: str, *, only_looks: bool = False) -> Any:
    """Like destination, for a call that has an answer, and so cannot wait for a commit."""
    conn, after = destination(alias, only_looks=only_looks)
    if after:
        raise _split(conn, after[0], f"make the call in transaction.on_commit(..., using={after[0].alias!r})")
    return conn


def _split(used: Any, missed: Any, advice: str) -> Error:
    text = f"this call to queen on the alias {used.alias!r} cannot commit with the transaction on {missed.alias!r}"
    return Error(f"{text}: {advice}")


def _examine(own: Any) -> tuple[Candidate, list[Candidate]]:
    """Returns the connection's state and all open transactions, or none if it has no rivals."""
    others = [conn for conn in _open_transactions() if conn is not own]
    if not others or own.vendor != "postgresql" or is_in_test_case(own):
        return Candidate(own), []
    home = examine(own, run)
    candidates = [examine(conn, run) if _can_ask(conn, own) else Candidate(conn) for conn in others]
    return home, [*candidates, home] if _is_in_transaction(own) else candidates


class PendingId(UUID):
    """The id of a message that waits for a commit. Any use before that raises, so no wrong id can be stored."""

    __slots__ = ()

    def __init__(self) -> None:
        object.__setattr__(self, "is_safe", SafeUUID.unknown)

    def __getattr__(self, name: str) -> Any:
        raise no_id_yet() if name == "int" else AttributeError(name)

    def __repr__(self) -> str:
        with suppress(Error):
            return repr(UUID(int=self.int))
        return "<an id that waits for a commit>"

    def fill(self, actual: UUID | None) -> None:
        if actual:
            object.__setattr__(self, "int", actual.int)


def no_id_yet() -> Error:
    return Error(
        "the job has no id, since it is sent to another database only after the transaction has committed:"
        " read the id in transaction.on_commit, or find the job by a dedup key"
    )


def send_later(where: Destination, call: Call[Any], execute: Callable[[Any, Call[Any]], Any]) -> Any:
    """Returns the ids in advance."""
    is_one = call.ids == "one"
    ids = [PendingId() for _ in range(call.ids if isinstance(call.ids, int) else 1)]

    def send() -> None:
        result = execute(where.conn, call)
        for pending, actual in zip(ids, [result] if is_one else result, strict=True):
            pending.fill(actual)

    where.follow(send)
    return ids[0] if is_one else list(ids)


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


def has_one_alias() -> bool:
    return len(sys.modules["django.db"].connections.settings) == 1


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
    return sys.modules["django.db"].connections[alias]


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
