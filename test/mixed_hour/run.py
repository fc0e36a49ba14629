#!/usr/bin/python3 -B
"""Most of an hour of mixed load on stock settings, as a DBA would watch it. MINUTES (50) changes that. Prints TAP.

Database app is busy, and gets a backlog every tenth of the run. Database quiet sleeps between its timers.
Meanwhile pgaudit logs, parallel reports want every worker slot, the owner dumps, and a standby is read, also by
a transaction that stays open.
"""
import os
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from servers import Server, Session, Site, check, open_site, results, until  # noqa: E402

SECONDS = 60 * int(os.environ.get("MINUTES", 50))
SETTINGS = """
shared_preload_libraries = 'queen, pgaudit'
pgaudit.log = 'ddl, role'
hot_standby_feedback = on
# what the cluster's tests have changed
fsync = on
shared_buffers = 128MB
max_worker_processes = 8
queen.hotlist_size = -1
queen.databases = ''
"""
HANDLER = """
    CREATE TABLE lateness (seconds float8); GRANT SELECT ON lateness TO PUBLIC;
    CREATE FUNCTION note(due jsonb) RETURNS void LANGUAGE sql
        AS $$INSERT INTO lateness VALUES (extract(epoch FROM clock_timestamp()) - due::float8)$$;
    SELECT queen.declare_handler('timed', 'note(jsonb)')"""
APP = """
    SELECT queen.create_queue('events', 'log', '{"retention": "30s"}'), queen.subscribe('events', 'g'),
        queen.create_queue('jobs', 'work', '{"keep_finished": "30s"}'), queen.create_queue('bulk', 'work'),
        queen.configure('jobs', '{"dead_retention": "30s"}')"""
REPORTS = """
    CREATE TABLE sales WITH (parallel_workers = 2) AS SELECT generate_series(1, 30000) i; ANALYZE sales;
    CREATE FUNCTION slow(int) RETURNS int PARALLEL SAFE COST 10000 LANGUAGE plpgsql
        AS 'BEGIN IF $1 % 100 = 0 THEN PERFORM pg_sleep(0.25); END IF; RETURN 1; END'"""
TIMER = """SELECT queen.enqueue('timed', to_jsonb(extract(epoch FROM at)), deliver_at => at)
    FROM (SELECT now() + %s::interval) t (at)"""
SIZE = """SELECT sum(pg_total_relation_size(oid))::bigint FROM pg_class
    WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r'"""
done = threading.Event()
errors: list[str] = []
rounds: dict[str, int] = {}
threads: list[threading.Thread] = []


def repeat(name: str, pause: float, step: Callable[[], object]) -> None:
    def loop() -> None:
        while not done.is_set():
            try:
                step()
                rounds[name] = rounds.get(name, 0) + 1
            except Exception as error:
                errors.append(f"{name}: {error}")
                return
            done.wait(pause)

    threads.append(threading.Thread(target=loop, daemon=True))
    threads[-1].start()


def repeat_sql(name: str, pause: float, session: Session, query: str, *arguments: object) -> None:
    repeat(name, pause, lambda: session.rows(query, *arguments))


def backlog(session: Session) -> None:
    for _ in range(30):
        session.rows("SELECT FROM queen.enqueue_array('bulk', ARRAY(SELECT to_json(string_agg(md5(random()::text), ''))"
                     "::text FROM generate_series(1, 30000) i GROUP BY i % 1000))")
    while session.rows("SELECT queen.complete(message_id, receipt) FROM queen.dequeue('bulk', 500)"):
        pass


def open_transaction(session: Session) -> None:
    session.rows("BEGIN; SELECT FROM queen.list_jobs('jobs', max_rows => 100), "
                 "queen.search_dead('jobs', max_rows => 100), queen.list_messages('events', max_rows => 100)")
    done.wait(90)
    session.rows("COMMIT")


def start_load(site: Site, primary: Server, standby: Server) -> None:
    def app() -> Session:
        return primary.session("app")

    bulk, idler = app(), standby.session("app")
    repeat_sql("producer", 0.05, app(), "SELECT queen.push('events', '1', 'p' || (random() * 500)::int), "
               "queen.enqueue('jobs', to_jsonb(random()), key => 'k' || (random() * 50)::int)")
    repeat_sql("consumer", 0, app(), "SELECT queen.ack(lease) FROM queen.pop('events', 'g', 1, wait => '1s')")
    repeat_sql("worker", 0, app(), "SELECT CASE WHEN message::float8 < 0.02 THEN queen.fail(message_id, receipt)::text "
               "ELSE queen.complete(message_id, receipt)::text END FROM queen.dequeue('jobs', 10, wait => '1s')")
    repeat_sql("timers", 0.5, app(), TIMER, "2s")
    # so far ahead that the database falls asleep in between
    repeat_sql("quiet timers", 150, primary.session(database="quiet"), TIMER, "100s")
    repeat("backlog", SECONDS / 10, lambda: backlog(bulk))
    for number in range(4):
        repeat_sql(f"report {number}", 0, primary.session(database="postgres"), "SELECT sum(slow(i)) FROM sales")
    repeat("dump", 120, lambda: site.run("pg_dump", "-d", primary.dsn, "-U", "app", "-f", "/dev/null"))
    repeat_sql("standby's query", 1, standby.session("app"), "SELECT pg_sleep(2), queen.count_jobs('bulk')")
    repeat("standby's transaction", 0, lambda: open_transaction(idler))


def private_memory(session: Session) -> int:
    """Of the processes that stay, in kB."""
    pids = session.column("SELECT pid FROM pg_stat_activity WHERE backend_type = 'queen launcher' "
                          "OR backend_type = 'queen keeper' AND datname = 'app'")
    try:
        return sum(int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0]) for pid in pids)
    except (OSError, IndexError):
        return 0


def test(site: Site) -> None:
    primary = site.server(SETTINGS, "queen")
    admin, reports = primary.session(), primary.session(database="postgres")
    admin.rows("CREATE EXTENSION pgaudit; CREATE ROLE app LOGIN; ALTER DATABASE app OWNER TO app")
    admin.rows("SELECT queen.grant_admin('app'), queen.grant_backup('app');" + APP + ";" + HANDLER)
    admin.rows("CREATE DATABASE quiet")
    quiet = primary.session(database="quiet")
    quiet.rows("CREATE EXTENSION queen;" + HANDLER)
    reports.rows(REPORTS)
    standby = primary.backup(standby=True)
    standby.start()
    start_load(site, primary, standby)

    samples = []
    for _ in range(SECONDS // 5):
        time.sleep(5)
        samples.append((admin.value(SIZE) // 1024, private_memory(admin), reports.value(
            "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'parallel worker'")))
    done.set()
    for thread in threads:
        thread.join()
    until("the last timers", lambda: not any(each.rows("TABLE queen.log_timers") for each in (admin, quiet)))

    print(f"# rounds: {rounds}")
    check("no call, report, dump or query of the standby has failed", (errors, len(rounds)), ([], len(threads)))
    check("the standby has cancelled nothing", standby.session().value(
        "SELECT sum(confl_lock + confl_snapshot + confl_deadlock)::int FROM pg_stat_database_conflicts"), 0)
    check("the reports had fewer workers than they wanted", 3 <= max(sample[2] for sample in samples) < 8)
    for name, session, sent in ("app", admin, rounds["timers"]), ("quiet", quiet, rounds["quiet timers"]):
        until("the handler", lambda: session.value("SELECT count(*) FROM lateness") >= sent)
        count, worst = session.rows("SELECT count(*), max(seconds) FROM lateness")[0]
        check(f"{name}: each of {sent} timers has reached its handler once, at most {worst:.2f} s late",
              (count, worst <= 2), (sent, True))
    third = len(samples) // 3
    for column, name in enumerate(("the tables", "the memory of launcher and keeper")):
        before, after = (max(sample[column] for sample in part) for part in (samples[third:-third], samples[-third:]))
        check(f"{name}: {before} kB in the second third, {after} kB in the last", after <= 1.15 * before)
    check("the log has no error", [line for line in primary.log().splitlines() if " ERROR: " in line], [])
    check("the tables are consistent", admin.rows("SELECT * FROM queen.verify()"), [])


with open_site() as opened:
    test(opened)
print(f"1..{len(results)}")
sys.exit(not all(results))
