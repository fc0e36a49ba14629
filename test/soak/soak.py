"""The soak: see README.md. Runs in tools/with_server.sh, through tools/soak.sh."""

import json
import math
import multiprocessing
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import dataclass

import psycopg2

import server
from admins import ARE_PAUSED, Configurer, Dropper, Pauser, Redriver
from checker import REST, STRUCTURE, Checker
from client import PATIENCE, WITHOUT_HOTLIST, Stop, until
from consumers import (DELIVERED, AckConsumer, AutoConsumer, Latecomer, LossyConsumer, NackConsumer, SeekConsumer,
                       Seeker, Steady)
from disturbers import Ballast, Interrupter, Keeper, Maintenance, Snapshot, Walker
from falsify import check_the_checks
from handlers import NEEDED_OF_HANDLERS, Feeder, HandlerInterrupter
from jobs import JOB_INVARIANTS
from model import INVARIANTS, Cursor, Violation
from pushers import KeyedPusher, Preparer, Pusher
from queues import FOLLOWED, PRELOADED, QUEUES, WORK_QUEUES
from timekeepers import FIRED, RULE, Timekeeper
from watchers import COLLECTED, COLLECTED_NAMES, LOOK_NAMES, LOOKS, Collector, Owner, Watcher
from workers import (AnyWorker, Canceller, Enqueuer, Finisher, Procrastinator, Soloist, Steerer,
                     Tuner, Worker)

HERE = os.path.dirname(os.path.abspath(__file__))
EVIDENCE = os.path.join(server.TOP, "build/soak")
ACTORS = multiprocessing.get_context("fork")
BAD_LOG = re.compile(
    r"PANIC|terminated by signal (?:6|11)\b|TRAP:|ERROR: .*(?:unexpected|could not read|duplicate key|"
    r"attempted to (?:update|delete|lock) invisible|tuple concurrently|invalid memory|deadlock detected|corrupt)|"
    r"the hot-list had lost|WARNING: .*(?:leak|snapshot|still active|you don't own)|"
    r"handler .* failed: (?!planned failure|canceling statement due to user)")


# Every actor of the soak and how many of it there are. ONLY_JOBS leaves out the first part.
LOG_CAST = (
    (Pusher, 5),
    (KeyedPusher, 2),
    (Preparer, 1),
    (AutoConsumer, 3),
    (Steady, 1),
    (AckConsumer, 3),
    (NackConsumer, 2),
    (LossyConsumer, 2),
    (SeekConsumer, 2),
    (Seeker, 1),
    (Latecomer, 1),
    (Configurer, 1),
    (Pauser, 1),
    (Redriver, 2),
    (Dropper, 1),
    (Timekeeper, 3),
    (Watcher, 1),
    (Walker, 1),
)
JOB_CAST = (
    (Enqueuer, 4),
    (Worker, 5),
    (AnyWorker, 1),
    (Soloist, 1),
    (Procrastinator, 1),
    (Steerer, 2),
    (Tuner, 1),
    (Canceller, 1),
    (Owner, 1),
    (Collector, 1),
    (Keeper, 2),
    (Maintenance, 1),
    (Snapshot, 1),
    (Interrupter, 1),
    (Feeder, 2 if PRELOADED else 0),
    (HandlerInterrupter, 1 if PRELOADED else 0),
)


@dataclass
class Settings:
    seed: str
    seconds: float
    kill_every: float
    check_every: float
    push_pause: float
    hotlist: str  # do consumers use it: mixed, on, off
    small_pool: bool  # and is it full?
    only_jobs: bool
    client_logs: str
    stop: Stop
    pass_began = ACTORS.RawValue("d", math.inf)  # shared by all processes; infinite between the checker's passes

    @property
    def checker_lags(self) -> bool:
        """A pass checks what happened during the one before, so on a busy machine they could grow without end."""
        return time.monotonic() - self.pass_began.value > self.seconds

    @property
    def least_crashes(self) -> int:
        return min(2, int(self.seconds // self.kill_every))


class Company:
    """The actors' processes: started, killed, replaced."""

    def __init__(self, settings: Settings, rng: random.Random):
        self.settings = settings
        self.rng = rng
        self.numbers = 0  # of sessions, never used again
        cast = [*(() if settings.only_jobs else LOG_CAST), *JOB_CAST, (Ballast, int(settings.small_pool))]
        self.places = [[kind, index, None] for kind, count in cast for index in range(count)]
        self.killed = 0

    def fill(self):
        """Put somebody into every empty place."""
        for place in self.places:
            kind, index, process = place
            if process is None or not process.is_alive():
                if process is not None and process.exitcode not in (0, -signal.SIGKILL):
                    raise Violation("unexpected", f"actor {kind.role} ended with {process.exitcode}")
                self.numbers += 1
                place[2] = ACTORS.Process(target=self.play, args=(kind, self.numbers, index), daemon=True)
                place[2].start()

    def play(self, kind, number: int, index: int):
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        kind(self.settings, number, index).run()

    def kill_one(self):
        kind, _, process = self.rng.choice(self.places)
        if kind.victim:
            os.kill(process.pid, signal.SIGKILL)
            process.join()
            self.killed += 1

    def dismiss(self):
        self.settings.stop.set()

        def remaining() -> list[str]:
            commit_prepared()  # what is prepared keeps REINDEX CONCURRENTLY waiting; its own session may be at it
            return [kind.role for kind, _, process in self.places if process is not None and process.is_alive()]

        if not until(lambda: not remaining()):
            raise Violation("unexpected", f"actors {remaining()} do not end: something waits for ever")


def sql(query: str, *args) -> list:
    conn = psycopg2.connect(application_name="soak-quiet-main")
    conn.autocommit = True
    with conn.cursor() as cursor:
        cursor.execute(query, args or None)
        rows = cursor.fetchall() if cursor.description is not None else []  # () is a result of no columns
    conn.close()
    return rows


def set_up():
    Cursor.exact = not PRELOADED
    for script in ("schema.sql", "handlers.sql") if PRELOADED else ("schema.sql",):
        with open(os.path.join(HERE, script), encoding="utf-8") as file:
            sql(file.read())
    # a commit that waits for ever is reported as stuck
    sql(f"ALTER DATABASE {os.environ['PGDATABASE']} SET queen.flush_timeout = 0")
    for name, queue in QUEUES.items():
        sql("SELECT queen.create_queue(%s, options => %s)", name, json.dumps(queue.options))
        for group in queue.groups:
            sql("SELECT queen.subscribe(%s, %s)", name, group)
        if queue.trimmed:
            keep_partitions(name, queue.partitions)
    for name, work_queue in WORK_QUEUES.items():
        sql("SELECT queen.create_queue(%s, 'work', %s)", name, json.dumps(work_queue.options))
    sql("SELECT queen.create_queue('timed'), queen.create_queue(%s)", RULE[0])
    sql("SELECT queen.declare_cron(%s, %s, '@every 1s', '\"tick\"')", *RULE)


def keep_partitions(queue: str, count: int):
    """A partition with a dedup_key does not expire, so its offsets go on."""
    sql("""
        INSERT INTO soak.sent (tx, seq, queue, part, message_id)
        SELECT 0, n, %s, 'p' || n,
            queen.push(%s, jsonb_build_object('t', 0, 's', n), partition => 'p' || n, dedup_key => 'keep')
        FROM generate_series(1, %s) n;
        INSERT INTO soak.transactions VALUES (0, 'main')""", queue, queue, count)


def check_until_stopped(settings: Settings, enough: Stop):
    """The checker's process: its violation is its exit. It sets enough when the load has met all that it must."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    checker = Checker(settings)
    demand = Demand(settings)
    while not settings.stop.wait(settings.check_every):
        settings.pass_began.value = time.monotonic()
        try:
            checker.run()
            tell(checker)
            if not enough.is_set() and demand.is_met(
                    checker.figures() | counted() | {"duplicates dropped": checker.count_dropped()}):
                enough.set()
        except psycopg2.Error as error:
            if error.pgcode is not None and not error.pgcode.startswith(("57P", "08")):
                report(Violation("unexpected", f"{error.pgcode} {error} in the checker"))
                sys.exit(1)
            checker.conn = None
        except Violation as violation:
            report(violation)
            sys.exit(1)
        settings.pass_began.value = math.inf


def tell(checker: Checker):
    growth = checker.rows("""
        SELECT pg_size_pretty(pg_relation_size('queen.log_cursors')),
            pg_size_pretty(pg_indexes_size('queen.log_cursors')),
            pg_size_pretty(pg_database_size(current_database()))""")[0]
    print("  " + ", ".join(f"{n} {what}" for what, n in checker.figures().items()) +
          f"; log_cursors {growth[0]} + {growth[1]}, database {growth[2]}", flush=True)


def report(violation: Violation):
    with open(os.path.join(EVIDENCE, "violations"), "a", encoding="utf-8") as file:
        file.write(f"{violation}\n")
    print(f"VIOLATION {violation}", flush=True)


RUNNING_SINCE = """
    SELECT FROM pg_stat_activity WHERE state = 'active' AND query_start < %s
        AND application_name LIKE 'soak-%%' AND application_name NOT LIKE 'soak-quiet-%%'"""


def run_load(settings: Settings, rng: random.Random) -> dict:
    company = Company(settings, rng)
    enough = Stop()
    checker = ACTORS.Process(target=check_until_stopped, args=(settings, enough), daemon=True)
    checker.start()
    crashes = []
    end = time.monotonic() + settings.seconds
    next_crash = time.monotonic() + settings.kill_every
    crash_wanted = None  # since when, by the server's clock

    # The load runs on until enough has happened. Crashes do not, or no pass of the checker might reach its end.
    def may_crash() -> bool:
        return time.monotonic() < end or len(crashes) < settings.least_crashes

    try:
        while checker.is_alive() and (may_crash() or not enough.is_set() or company.killed < KILLS * settings.seconds):
            company.fill()
            time.sleep(0.2 + rng.random() * 0.4)
            company.kill_one()
            if crash_wanted is None and next_crash < time.monotonic() and may_crash():
                ((crash_wanted,),) = sql("SELECT now()")
            # a crash must not rescue a statement that hangs
            if crash_wanted is not None and not sql(RUNNING_SINCE, crash_wanted):
                crash_wanted = None
                kinds = ("power cut", "power cut", "backend", "immediate")
                how = rng.choice(kinds) if len(crashes) > 1 else "power cut"
                crashes.append(how)
                sql("INSERT INTO soak.crashes DEFAULT VALUES")
                {"power cut": server.power_cut, "immediate": server.immediate,
                 "backend": lambda: server.backend_killed(rng)}[how]()
                server.wait_until_up()
                sql("UPDATE soak.crashes SET after = clock_timestamp() WHERE after = 'infinity'")
                next_crash = time.monotonic() + settings.kill_every
        company.dismiss()
    finally:
        settings.stop.set()
        checker.join()
        company.settings.stop.set()
        for _, _, process in company.places:
            if process is not None and process.is_alive():
                process.kill()
    if checker.exitcode != 0:
        raise Violation("", "") from None  # it has reported
    return {"clients killed": company.killed, "sessions": company.numbers, "crashes": len(crashes)}


def commit_prepared():
    for (name,) in sql("SELECT gid FROM pg_prepared_xacts WHERE prepared < now() - interval '1 s'"):
        try:
            sql(f"COMMIT PREPARED '{name}'")
        except psycopg2.Error as error:
            if error.pgcode not in ("42704", "55000"):  # its session was faster
                raise


# Rings that owe nothing, and hold fewer partitions than have a lag.
LACKING = """
    SELECT queue, consumer_group, n, ready + parked + checked_out
    FROM queen.pg_stat_queen_hotlist h,
        LATERAL (SELECT count(*) AS n FROM queen.lag(h.queue, h.consumer_group) WHERE lag > 0) l
    WHERE owes IN ('nothing', 'floor') AND n > ready + parked + checked_out"""


def leave_hotlist_alone(settings: Settings):
    """From now on no walk finds what it has lost: what it does not know is not drained."""
    if settings.small_pool:
        sql("SELECT queen.drop_queue('ballast')")
    for queue, group, pending, held in sql(LACKING):
        raise Violation("hot-list",
                        f"group {group} of {queue} has {pending} pending partitions, "
                        f"its ring holds {held} and owes nothing")
    sql("ALTER SYSTEM SET queen.hotlist_reseed_interval = 0")
    sql("SELECT pg_reload_conf()")
    if not until(lambda: sql("SHOW queen.hotlist_reseed_interval") == [("0",)]):
        raise Violation("unexpected", "the server does not reload its settings")


def drain(settings: Settings):
    """Whatever is prepared commits; what is paused goes on; what is left is consumed."""
    # what clients that were killed have left running has messages in its hands
    if not until(lambda: not sql("""
            SELECT FROM pg_stat_activity
            WHERE backend_type = 'client backend' AND xact_start IS NOT NULL AND pid <> pg_backend_pid()""")):
        raise Violation("stuck", "a transaction of a client that is gone does not end")
    while sql("SELECT FROM pg_prepared_xacts"):
        commit_prepared()
    if PRELOADED and not until(lambda: sql("SELECT handled.pending()") == [(0,)]):
        raise Violation("drained", "handlers leave messages in their queues")
    finisher = Finisher(settings)
    finisher.cancel_distant()
    fire_all()
    finisher.work_off()
    leave_hotlist_alone(settings)
    for queue, group in sql(ARE_PAUSED):
        sql("INSERT INTO soak.pauses VALUES (%s, %s, false); SELECT queen.resume(%s, queen.optional(%s::text))",
            queue, group, queue, group)
    conn = psycopg2.connect(application_name="soak-quiet-drain",
                            options=WITHOUT_HOTLIST if settings.hotlist == "off" else "")
    conn.autocommit = True
    with conn.cursor() as cursor:
        groups = sql("SELECT q.name, g.name FROM queen.queues q JOIN queen.log_groups g USING (queue_id)")
        # a drop took the group along, and maybe nobody has popped since
        for queue, group in sorted({*groups, *((name, "auto") for name in FOLLOWED)}):
            drain_group(cursor, queue, group)
        # nothing that is left is known to a running statement any more
        cursor.execute("CALL queen.maintain()")
    conn.close()


def fire_all():
    """The rule ends, and what is still a timer enters its queue; by hand where no worker does it."""
    sql("SELECT queen.unschedule_cron(%s, %s)", *RULE)

    def fired() -> bool:
        if Cursor.exact:
            sql("SELECT queen.fire_timers()")
        return not sql("SELECT FROM queen.log_timers")

    if not until(fired):
        raise Violation("drained", "timers are not fired")


def drain_group(cursor, queue: str, group: str):
    def deliver() -> bool:
        cursor.execute(DELIVERED, (0, "auto", queue, group, 1000, 100, True))
        return bool(cursor.rowcount > 0)

    def left() -> int:
        # nothing now: a lease runs, a nacked head waits, or the call moved a message to the dead letters
        cursor.execute("""
            SELECT count(*) FROM queen.queues q JOIN queen.log_partitions p USING (log_id)
                JOIN queen.log_groups g USING (queue_id) LEFT JOIN queen.log_cursors c USING (partition_id, group_id)
            WHERE q.name = %s AND g.name = %s AND coalesce(c.committed, -1) <
                (SELECT max(end_offset) FROM queen.log_segments s WHERE s.partition_id = p.partition_id)""",
                       (queue, group))
        return int(cursor.fetchone()[0])

    while deliver() or left() > 0:
        if not until(lambda: deliver() or left() == 0):
            raise Violation("drained",
                            f"group {group} of {queue} gets nothing, and is not at the end of {left()} partitions")


def check_log():
    with open(server.LOG, encoding="utf-8", errors="replace") as file:
        for line in file:
            if BAD_LOG.search(line):
                raise Violation("server log", line.strip())


def check_indexes():
    sql("""SELECT bt_index_check(indexrelid, true) FROM pg_index JOIN pg_class t ON t.oid = indrelid
        WHERE relnamespace IN ('queen'::regnamespace, 'soak'::regnamespace) AND indisvalid""")


def check_at_rest(settings: Settings) -> dict:
    """Everything from the beginning, with a model that knows nothing yet."""
    checker = Checker(settings)
    checker.run(final=True)
    try:
        check_indexes()
    except psycopg2.Error as error:
        raise Violation("indexes", str(error)) from None
    check_log()
    figures = checker.figures()
    if not settings.only_jobs:
        check_the_checks(settings)
        print("ok each query fails on falsified tables")
    return figures


# What a soak must have met, or it has shown nothing: least counts for every second that was asked for.
NEEDED_OF_LOGS = {
    "messages": 20, "completed": 20, "deleted": 1, "duplicates dropped": 0.2, "holes": 0.05, "redelivered": 0.2,
    "dead": 0.05, "lost leases": 0.05, "seeks": 0.1, "redriven": 0.05, "pauses": 0.2, "drops": 0.1, "purges": 0.1,
    "razed delivered": 1, "razed gone": 1, "mayfly delivered": 1, "aged gone": 0.5, "partitions expired": 0.2,
    "timers fired": 5, "ticks": 0.2, "looks at views": 3}
NEEDED = {
    "commits": 20, "failures": 1, "enqueued": 10, "dequeued again": 0.5,
    "jobs completed": 5, "jobs dead": 0.05, "jobs dead by ttl": 0.05, "late receipts": 0.03, "jobs expired": 0.05,
    "jobs cancelled": 0.1, "jobs replaced": 0.2, "jobs refused": 0.1, "jobs chained": 0.05,
    "jobs in order": 1, "jobs dropped until done": 0.1, "jobs dropped until delivered": 0.1,
    "jobs dropped until window": 0.1, "jobs postponed": 0.2, "jobs failed": 0.05, "jobs revived": 0.05,
    "jobs cancelled while held": 0.03, "jobs in the history": 1, "by enqueue_many": 1, "by complete": 1,
    "by retry": 0.2, "by dequeue_any": 1, "by wait_any": 0.1, "by cancel_job": 0.2, "by run_job": 0.2,
    "by retry_dead": 0.05, "by get_job": 1, "by list_jobs": 1, "leads of retries used up": 0.1,
    "dedup keys taken back": 0.02}
KILLS = 0.2  # of clients, likewise
KEY_MEMORY = """
    SELECT count(*), (SELECT count(*) FROM queen.status() WHERE item = 'dedup') FROM soak.key_runs WHERE found"""


def counted() -> dict[str, int]:
    figures: dict[str, int] = {}
    for names, query in ((("timers fired", "ticks"), FIRED), (LOOK_NAMES, LOOKS), (COLLECTED_NAMES, COLLECTED),
                         (("runs of keys", "memory of keys full"), KEY_MEMORY)):
        figures |= dict(zip(names, sql(query)[0]))
    if PRELOADED:
        figures |= dict(zip(NEEDED_OF_HANDLERS, sql("TABLE handled.figures")[0]))
    return figures


class Demand:
    """What the load has yet to meet. It may take any time for that, as long as it gets closer."""

    def __init__(self, settings: Settings) -> None:
        needed = NEEDED if settings.only_jobs else NEEDED | NEEDED_OF_LOGS
        self.lacking = {what: rate * settings.seconds for what, rate in needed.items()}
        if settings.hotlist != "off" and PRELOADED and not settings.only_jobs:
            self.lacking |= dict.fromkeys(("marks", "candidates", "cleared", "walks"), 1)
        if PRELOADED:
            self.lacking |= dict.fromkeys(("in-flight limits reached", "rates reached", "limits of keys used"), 1)
            self.lacking["collections since the last crash"] = 0.1 * settings.seconds
            self.lacking |= {what: rate * settings.seconds for what, rate in NEEDED_OF_HANDLERS.items()}
        if PRELOADED and not settings.only_jobs and "DEDUP_SIZE" not in os.environ:
            self.lacking |= dict.fromkeys(("runs of keys", "memory of keys full"), 1)
        if settings.small_pool:
            self.lacking["not fitting"] = 1
        self.most = dict.fromkeys(self.lacking, 0)  # crashes reset some figures
        self.progress = time.monotonic()

    def is_met(self, figures: dict[str, int]) -> bool:
        for what in self.lacking:
            if figures.get(what, 0) > self.most[what]:
                self.most[what], self.progress = figures[what], time.monotonic()
        self.lacking = {what: least for what, least in self.lacking.items() if self.most[what] < least}
        if self.lacking and time.monotonic() > self.progress + PATIENCE:
            raise Violation("load", "no more than " + ", ".join(f"{self.most[what]} {what}" for what in self.lacking))
        return not self.lacking


def keep_evidence():
    """What is needed to find out: the server's log, all tables."""
    shutil.copy(server.LOG, os.path.join(EVIDENCE, "server.log"))
    try:
        server.wait_until_up()
        subprocess.run(["pg_dump", "-Fc", "-f", os.path.join(EVIDENCE, "database.dump")], timeout=PATIENCE)
    except subprocess.TimeoutExpired:
        pass
    print(f"evidence: {EVIDENCE}: violations, server.log, database.dump, clients/")


def main() -> int:
    seconds = float(os.environ.get("SOAK_SECONDS") or float(os.environ.get("MINUTES") or 5) * 60)
    settings = Settings(
        seed=os.environ.get("SEED") or "1",
        seconds=seconds,
        kill_every=float(os.environ.get("KILL_EVERY") or min(60, seconds / 4)),
        check_every=float(os.environ.get("CHECK_EVERY") or min(10, max(2, seconds / 20))),
        push_pause=float(os.environ.get("PUSH_PAUSE") or 0.02),
        hotlist=os.environ.get("HOTLIST") or "mixed",
        small_pool=bool(os.environ.get("SMALL_POOL")),
        only_jobs=bool(os.environ.get("ONLY_JOBS")),
        client_logs=os.path.join(EVIDENCE, "clients"),
        stop=Stop())
    shutil.rmtree(EVIDENCE, ignore_errors=True)
    os.makedirs(settings.client_logs)
    switches = "".join(f"{name}={os.environ[name]!r} " for name in ("SMALL_POOL", "ONLY_JOBS", "PRELOAD")
                       if os.environ.get(name))
    again = (f"{switches}HOTLIST={settings.hotlist} SEED={settings.seed} "
             f"SECONDS={seconds:g} KILL_EVERY={settings.kill_every:g} make soak")
    print(f"soak: {again}", flush=True)
    set_up()
    begin = time.monotonic()
    try:
        counts = run_load(settings, random.Random(f"{settings.seed}/company"))
        server.wait_until_up()
        last = Checker(settings)
        last.connect()
        last.hotlist_figures()
        drain(settings)
        figures = check_at_rest(settings) | counts | last.hotlist_figures() | counted()
    except Violation as violation:
        if violation.invariant:
            report(violation)
        with open(os.path.join(EVIDENCE, "violations"), encoding="utf-8") as file:
            for line in file:
                print(f"not ok {line.strip()}")
        print(f"after {time.monotonic() - begin:.0f} s; again with: {again}")
        keep_evidence()
        return 1
    print("soak: " + ", ".join(f"{n} {what}" for what, n in figures.items()) + f", {time.monotonic() - begin:.0f} s")
    for what in (*INVARIANTS.values(), *JOB_INVARIANTS.values(), *STRUCTURE, *REST,
                 "queen.verify() finds nothing, whatever runs",
                 "everything is drained", "nothing waits for ever", "the indexes are whole",
                 "the server log tells of no fault", "a backend's memory does not grow",
                 "there was load of every kind"):
        print(f"ok {what}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
