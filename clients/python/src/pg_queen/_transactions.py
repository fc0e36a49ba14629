"""Chooses the transaction that a call joins, where a framework has several open at once."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from ._calls import Call, Rows

# Two connections with the same first column see the same queues, whatever poolers and host names are in between.
_STATE: Call[Any] = Call(
    "SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), current_database(),"
    " nullif(current_setting('queen.tenant', true), '')), current_user::text,"
    " EXISTS (SELECT FROM pg_proc WHERE proname = 'enqueue_array' AND has_function_privilege(oid, 'EXECUTE')),"
    " current_setting('transaction_read_only')::boolean, txid_current_if_assigned() IS NOT NULL,"
    " current_setting('pg_queen.joined', true) IS NOT DISTINCT FROM 'on'",
    [],
)
_MARK_JOINED: Call[Any] = Call("SELECT set_config('pg_queen.joined', 'on', true)", [])


@dataclass(eq=False)
class Candidate:
    """A connection and the state of its transaction. The defaults are for one that cannot be asked."""

    conn: Any
    database: str | None = None
    role: str | None = None
    may_send: bool = False
    is_read_only: bool = False
    has_written: bool = True
    is_joined: bool = False

    def can_replace(self, home: Candidate) -> bool:
        return self.database == home.database and not self.is_read_only and (self.may_send or self.role == home.role)


def examine(conn: Any, run: Callable[[Any, Call[Any]], Rows]) -> Candidate:
    return Candidate(conn, *run(conn, _STATE)[0])


def choose(home: Candidate, in_transaction: Sequence[Candidate]) -> Candidate:
    """Returns the transaction on home's database that has the caller's data, or else home.

    One that was joined before is kept: a second one could wait forever for a dedup key that the first holds.
    """
    usable = [it for it in in_transaction if it.can_replace(home)]
    return max(usable, key=lambda it: (it.is_joined, it.has_written, it is home), default=home)


def mark_joined(chosen: Candidate, run: Callable[[Any, Call[Any]], Rows]) -> None:
    if not chosen.is_joined:
        run(chosen.conn, _MARK_JOINED)
