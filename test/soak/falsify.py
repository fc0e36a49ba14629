"""The self-test of the checks that read the database. When a run has passed, each must fail on a falsified copy of its
end: a transaction changes the tables, runs the check, and rolls back."""

import psycopg2

from checker import REST, STRUCTURE, Checker
from model import Violation


def update_one(table: str, change: str, where: str = "true") -> str:
    return f"UPDATE {table} SET {change} WHERE ctid = (SELECT min(ctid) FROM {table} WHERE {where})"


def delete_one(table: str, where: str) -> str:
    return f"DELETE FROM {table} WHERE ctid = (SELECT min(ctid) FROM {table} WHERE {where})"


def shown(view: str, columns: str) -> tuple:
    """SQL cannot change what a view of shared memory shows, so the query is given this row instead."""
    return view, f"(SELECT {columns}) shown"


JOB = """
    INSERT INTO queen.messages (message_id, log_id, enqueue_order, enqueued_at, expires_at, priority, shard,
        delivery_attempts, state, message)
    SELECT gen_random_uuid(), log_id, 1, now(), now() + '1 h', 1, 0, 0, 'READY', '1' FROM queen.queues
    WHERE name = 'work'"""

# For each query of STRUCTURE and REST: a statement, or what to replace in the query.
FALSIFIED = {
    "segments neither overlap nor step back in time": "UPDATE queen.log_segments SET end_offset = end_offset + 1000",
    "names are unique, no segment is an orphan": update_one("queen.log_segments", "partition_id = 1 << 30"),
    "one live state row for each cursor, in its era": update_one("queen.log_cursors", "changes = changes + 16"),
    "no walk finds what the hot-list has lost": shown("queen.pg_stat_queen_hotlist", "1 AS reseed_repairs"),
    "a dead letter is redriven or purged once": update_one("soak.redrives", "answer = answer + 1"),
    "counts of work queues agree with their messages":
        update_one("queen.queue_priority_state_shard", "in_flight_count = in_flight_count + 1"),
    "nothing is under a lease": update_one("queen.log_cursors", "lease = gen_random_uuid()"),
    "nothing is blocked": shown("queen.pg_stat_queen_blocked", "1"),
    "no group has a lag": "UPDATE queen.log_cursors SET committed = -1",
    "nothing stays prepared": shown("pg_prepared_xacts", "1"),
    "nothing is paused": update_one("queen.log_groups", "paused = true"),
    "no dropped log is left": "INSERT INTO queen.log_dropped (dropped_id, log_id, dropped_at) VALUES (0, 0, now())",
    "no temporary file is left": """
        SET LOCAL work_mem = '64kB';
        DECLARE spilled CURSOR FOR SELECT * FROM generate_series(1, 100000);
        MOVE spilled""",
    "nothing is checked out of the hot-list": shown("queen.pg_stat_queen_hotlist", "1 AS checked_out"),
    "no job is left": JOB,
    "no timer is left": "SELECT queen.schedule('timed', 'left', '1', delay => '1 h')",
    "a timer's message comes once, unless it was cancelled or replaced":
        "INSERT INTO soak.timers (tx, key, verdict, message_id) VALUES (0, 'lost', 'scheduled', gen_random_uuid())",
    "a rule's messages are a chain": shown(
        "queen.peek('ticks', max_messages => 100000)",
        """generate_series(1, 2) AS msg_offset, '{"queen_cron": {"at": 1, "next": 2}}'::jsonb AS headers"""),
    "no partition lock is left": "SELECT pg_advisory_xact_lock(1)",
    "the collected state is what there is": shown("queen.log_timers", "1"),
    "a handler gets only what was sent": delete_one("handled.sent", "true"),
    "no effect of a handler is lost": delete_one("handled.effects", "true"),
    "no effect of a handler is doubled": "INSERT INTO handled.effects TABLE handled.effects LIMIT 1",
    "a handler's effects keep the order of their key or partition": """
        WITH pair AS (SELECT id FROM handled.effects WHERE grp = 'single'
            ORDER BY count(*) OVER (PARTITION BY key) DESC, key, id LIMIT 2)
        UPDATE handled.effects SET id = (SELECT sum(id) FROM pair) - id WHERE id IN (TABLE pair)""",
    "a handler's dead letter has used its attempts, and has no other message's error":
        update_one("queen.dead_letters", "error = 'planned failure of k1/0.'", "queue LIKE 'handled %'"),
}

KEPT = "queue = 'hot'"
COMPLETED = "kind = 'acknowledge' AND done AND queue = 'ordered'"

# The invariant that the rest of the checker must then name.
FALSE_HISTORIES = (
    ("invented", delete_one("soak.sent", KEPT), Checker.read_log),
    ("content", update_one("soak.sent", "message_id = gen_random_uuid()", KEPT), Checker.read_log),
    ("redrive", "DELETE FROM soak.redrives", Checker.read_log),
    ("invented", "DELETE FROM soak.sent WHERE queue = 'mayfly'", lambda checker: checker.follow(True)),
    ("content", "UPDATE soak.sent SET part = 'other' WHERE queue = 'mayfly'", lambda checker: checker.follow(True)),
    ("lost", """INSERT INTO soak.sent (tx, seq, queue, part, message_id) VALUES (0, 0, 'hot', 'p1', gen_random_uuid())
        """, lambda checker: (checker.read_log(), checker.check_seen(checker.count_sent(), True))),
    ("outcome", "DELETE FROM soak.transactions",
     lambda checker: (checker.read_client_logs(), checker.check_outcomes())),
    ("outcome", "SELECT", lambda checker: (checker.take_note("", [0, "failed"]), checker.check_outcomes())),
    ("verify", update_one("queen.log_segments", "partition_id = 1 << 30"), lambda checker: checker.verify(True)),
    ("job vanished", delete_one("soak.jobs", COMPLETED), lambda checker: checker.check_jobs(True)),
    ("job invented", JOB, lambda checker: checker.check_jobs(True)),
    *((invariant, change, lambda checker: checker.check_jobs(True)) for invariant, change in (
        ("history", update_one("queen.finished_jobs", "result = '0'", "state = 'completed'")),
        ("history", "DELETE FROM queen.job_attempts"),
        ("job seen", update_one("soak.jobs", "state = 'ready and dead'", "kind = 'look'")))),
)


def check_the_checks(settings):
    queries = STRUCTURE | REST
    for what, query in queries.items():
        if what not in FALSIFIED:
            raise Violation("self-test", f'"{what}" has no case in falsify.py')
        change = FALSIFIED[what]
        if isinstance(change, tuple):
            change, query = "SELECT", query.replace(*change)
        expect(settings, "structure", change, lambda c, w=what, q=query: c.check_zero([(w, c.rows(q)[0][0])]))
    for invariant, change, check in FALSE_HISTORIES:
        expect(settings, invariant, change, check)


def expect(settings, invariant: str, change: str, check):
    checker = Checker(settings)
    checker.connect()
    seen = None
    try:
        checker.conn.cursor().execute(f"BEGIN; SET LOCAL session_replication_role = replica; {change}")
        check(checker)
    except Violation as violation:
        seen = violation.invariant
    except psycopg2.Error as error:
        seen = error
    finally:
        checker.conn.close()
    if seen != invariant:
        raise Violation("self-test", f"{seen} instead of {invariant} after: {' '.join(change.split())}")
