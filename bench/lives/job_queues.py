"""Job queues through SQL. All use prepared statements, and complete one batch in the statement that takes the next."""
import os
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Any

from psycopg.types.json import set_json_loads

from .servers import Postgres

HAS_PGMQ = bool(os.environ.get("PGMQ"))
# A queue that was empty at its last vacuum misleads the planner, which makes a batch up to twenty times as costly.
INDEX_SCANS = ("SET enable_seqscan = off", "SET enable_bitmapscan = off")
Jobs = Sequence[Sequence[Any]]


class JobQueue:
    adding: str
    taking: str
    failing: str
    table: str
    id_columns = 1

    def __init__(self, server: Postgres, *setup: str) -> None:
        self.server = server
        server.execute(*setup)
        set_json_loads(len, server.db)  # the client receives each message, but need not parse it

    def _ids(self, jobs: Jobs) -> list[list[Any]]:
        return [[job[column] for job in jobs] for column in range(self.id_columns)]

    def add(self, messages: list[str], delay: int = 0) -> None:
        self.server.call(self.adding.format(delay=delay), messages)

    def take(self, count: int, done: Jobs) -> Jobs:
        return self.server.call(self.taking.format(count=count), *self._ids(done)).fetchall()

    def fail(self, jobs: Jobs) -> None:
        self.server.call(self.failing, *self._ids(jobs))


class Queen(JobQueue):
    adding = "SELECT queen.enqueue_array('q', %b::text[], delay => nullif(interval '{delay} s', '0'))"
    taking = ("SELECT message_id, receipt, message"
              " FROM queen.dequeue_many('q', {count}, message_ids => %b::uuid[], receipts => %b::uuid[])")
    failing = "SELECT queen.retry(id, receipt, '0', 'timeout') FROM unnest(%b::uuid[], %b::uuid[]) job (id, receipt)"
    table = "queen.messages"
    id_columns = 2

    def __init__(self, stack: ExitStack) -> None:
        super().__init__(Postgres(stack), "SELECT queen.create_queue('q', 'work')")


class Table(JobQueue):
    """What one would write by hand: no receipts, priorities or dead letters."""

    adding = "INSERT INTO q (due, message) SELECT now() + '{delay} s', unnest(%b::text[])::json RETURNING id"
    taking = """WITH done AS (DELETE FROM q WHERE id = ANY (%b::bigint[]))
        UPDATE q SET due = now() + '30 s', attempts = attempts + 1
        WHERE id = ANY (ARRAY(SELECT id FROM q WHERE due <= now() ORDER BY due LIMIT {count} FOR UPDATE SKIP LOCKED))
        RETURNING id, message"""
    failing = "UPDATE q SET due = now() WHERE id = ANY (%b::bigint[])"
    table = "q"

    def __init__(self, stack: ExitStack, compression: str = "lz4") -> None:
        super().__init__(
            Postgres(stack, f"default_toast_compression = {compression}", queen=False),
            "CREATE TABLE q (id bigserial PRIMARY KEY, due timestamptz, attempts int DEFAULT 0, message json)",
            "CREATE INDEX ON q (due)",
            *INDEX_SCANS, "SET plan_cache_mode = force_generic_plan")


class Pgmq(JobQueue):
    adding = "SELECT array_agg(id) FROM pgmq.send_batch('q', %b::text[]::jsonb[], {delay}) id"
    taking = ("SELECT msg_id, message FROM pgmq.read('q', 30, {count})"
              " WHERE (SELECT count(*) FROM pgmq.delete('q', %b::bigint[])) >= 0")
    failing = "SELECT count(*) FROM pgmq.set_vt('q', %b::bigint[], 0)"
    table = "pgmq.q_q"

    def __init__(self, stack: ExitStack) -> None:
        super().__init__(Postgres(stack, "default_toast_compression = lz4", queen=False),
                         "CREATE EXTENSION pgmq", "SELECT pgmq.create('q')", *INDEX_SCANS)
        if not self.server.value("SELECT to_regprocedure('pgmq.set_vt(text, bigint[], int)') IS NOT NULL"):
            self.failing = "SELECT count(*) FROM unnest(%b::bigint[]) id, pgmq.set_vt('q', id, 0)"
