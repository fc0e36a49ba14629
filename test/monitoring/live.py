#!/usr/bin/python3
"""A real Prometheus scrapes "queen metrics", evaluates the alerts and answers the dashboard's queries: first while
queues are busy and healthy, then with dead consumers, a misspelt group, a poisoned partition and an open transaction.
Inside tools/with_server.sh; prints "ok …" and "not ok …".
"""
import contextlib
import json
import re
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg2

from prometheus import MONITORING, PATIENCE, RULES, ask, running_prometheus
from harness import Database, until
from scrapes import series

# Seconds in place of minutes, and fewer transactions. alerts.yaml tests the real thresholds.
QUICKER = {r"for: \d+m": "for: 1s", r"> 600\b": "> 3", r"> 1e6": "> 100", r"\[1[05]m\]": "[6s]",
           r"interval: \d+s": "interval: 1s"}
# all that may fire once things are broken, by name and subject
ALERTS = {
    "QueenConsumersAreBehind orders/shipping", "QueenNothingIsCompleted orders/shipping",
    "QueenConsumersAreBehind mails", "QueenNothingIsCompleted mails", "QueenConsumersLoseMessages mails",
    "QueenGroupIsUnused orders/biling",
    "QueenPartitionIsBlocked orders/audit",
    "QueenMessagesDie jobs", "QueenJobsFail jobs",
    "QueenHorizonIsHeld backend",
}
# by the metric in a query of the dashboard: whose lines are above zero then
QUEUES = {"orders", "jobs", "mails"}
PANELS = {
    "queen_problem_open": {"jobs", "mails", "orders/audit"},
    "queen_queue_ready_messages": {"orders", "mails"},
    "queen_group_ready_messages": {"orders/shipping", "orders/biling"},
    "queen_group_oldest_ready_age_seconds": {"orders/shipping", "orders/biling", "orders/audit"},
    "queen_queue_oldest_ready_age_seconds": {"mails"},
    "queen_queue_messages_added_total": QUEUES,
    "queen_queue_messages_completed_total": QUEUES,
    "queen_queue_redeliveries_total": {"jobs"},
    "queen_queue_messages_dead_lettered_total": {"jobs"},
    "queen_queue_in_flight_messages": {"jobs"},
    "queen_queue_lapsed_messages": {"mails"},
    "queen_group_blocked_messages": {"orders/audit"},
    "queen_group_unused": {"orders/biling"},
    "queen_queue_timers": {"orders"},
    "queen_timer_failed_attempts_total": set(),
    "queen_worker_running": {"keeper", "pulse"},
    "queen_table_bytes": {""},
    "queen_table_dead_bytes": {""},
    "queen_horizon_age_transactions": {"backend"},
    # the session of the dead consumers lives on, and has asked less than five minutes ago
    "queen_consumer_sessions": {"jobs", "mails", "orders/billing", "orders/audit", "orders/shipping"},
    "queen_jobs_scheduled": set(),
    "queen_jobs_running": {"jobs"},
    "queen_jobs_retrying": set(),
    "queen_jobs_waiting": set(),
    "queen_job_type_trouble_seconds": {"jobs"},
    "queen_job_type_failed_total": {"jobs"},
    "queen_job_type_completed_total": {"jobs", "mails"},
    "queen_job_type_dead_total": {"jobs"},
    "queen_job_type_postponed_total": set(),
    "queen_job_wait_seconds_bucket": {"jobs", "mails"},
    "queen_job_run_seconds_bucket": {"jobs", "mails"},
}
Sql = Callable[[str], None]
failed = 0


def check(right: object, what: str) -> None:
    global failed
    failed += not right
    print("ok" if right else "not ok", what, flush=True)


def connect() -> Any:
    conn = psycopg2.connect(dbname="postgres")
    conn.autocommit = True
    return conn


def subject(found: Any) -> str:
    labels = found["metric"]
    return "/".join(labels[name] for name in ("queue", "consumer_group", "worker", "holder") if name in labels)


def above_zero(port: int, query: str) -> set[str]:
    return {subject(found) for found in ask(port, f"({query}) > 0")}


def firing(port: int) -> set[str]:
    return {f"{s['metric']['alertname']} {subject(s)}" for s in ask(port, 'ALERTS{alertstate="firing"}')}


def dashboard() -> Iterator[tuple[str, str, str]]:
    """Title, metric and text of each query."""
    for panel in json.loads(Path(MONITORING, "queen_dashboard.json").read_text("utf-8"))["panels"]:
        for target in panel["targets"]:
            query = re.sub(r"\$(database|queue)", ".*", target["expr"])
            yield panel["title"], re.findall(r"queen_\w+", query)[0], query


def prepare(sql: Sql) -> None:
    sql("CREATE EXTENSION IF NOT EXISTS queen")
    sql("CREATE ROLE watcher LOGIN IN ROLE pg_monitor; ALTER ROLE watcher SET queen.failing_after = 0")
    sql("""SELECT queen.create_queue('orders'),
        queen.create_queue('jobs', 'work', '{"retry_delay": 0, "max_delivery_attempts": 2}')""")
    sql("SELECT queen.subscribe('orders', name) FROM unnest('{billing,audit,shipping}'::text[]) name")
    sql("SELECT queen.schedule('orders', d, '1', delay => d::interval) FROM unnest('{0 s, 1 day}'::text[]) d")
    sql("SELECT queen.enqueue('jobs', '0')")
    sql("SELECT queen.dequeue('jobs', 1, '1 hour')")


def work(sql: Sql, broken: bool) -> None:
    """What producers and consumers do in a moment. Those of group shipping and of queue mails die."""
    sql("SELECT queen.push('orders', to_jsonb(n), partition => 'p' || n) FROM generate_series(1, 5) n")
    sql("SELECT queen.enqueue('jobs', '1'), queen.enqueue('mails', '1')")
    for group in ("billing", "audit") if broken else ("billing", "audit", "shipping"):
        sql(f"SELECT queen.pop('orders', '{group}', 100, max_partitions => 10, auto_ack => true)")
    for queue in ("jobs",) if broken else ("jobs", "mails"):
        sql(f"SELECT queen.complete(message_id, receipt) FROM queen.dequeue('{queue}', 100)")
    if broken:
        sql("SELECT queen.enqueue('jobs', '\"poison\"')")
        for _ in range(2):
            sql("SELECT queen.retry(message_id, receipt) FROM queen.dequeue('jobs')")


def break_things(sql: Sql, other_session: Sql) -> None:
    sql("SELECT queen.enqueue('mails', '1') FROM generate_series(1, 101)")
    sql("SELECT queen.dequeue('mails', 101, '1 s')")
    sql("SELECT queen.subscribe('orders', 'biling')")
    sql("SELECT queen.push('orders', '\"poison\"', partition => 'p1')")
    sql("SELECT queen.nack(lease, delay => '1 hour') FROM queen.pop('orders', 'audit', partition => 'p1')")
    other_session("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")


def watch(port: int, sql: Sql, other_session: Sql) -> None:
    def expect(what: str, look: Callable[[], object], expected: object) -> None:
        end = time.monotonic() + (3 if failed else PATIENCE)
        while True:
            found = look()
            if found == expected or time.monotonic() > end:
                return check(found == expected, what if found == expected else f"{what}: found {found}")
            work(sql, broken)
            time.sleep(0.25)

    broken = False
    expect("Prometheus has scraped the exporter for longer than an alert needs",
           lambda: above_zero(port, "count_over_time(queen_queue_ready_messages[5m]) > 7"), QUEUES)
    expect("healthy: no alert fires", lambda: firing(port), set())
    for title, metric, query in dashboard():
        has_data = not re.search("trouble|problem", metric)
        expect(f"healthy: {title}: {metric} has {'' if has_data else 'no '}data",
               lambda: bool(ask(port, query)), has_data)
    break_things(sql, other_session)
    broken = True
    expect("broken: each fault sets off its own alerts, and no others", lambda: firing(port), ALERTS)
    for title, metric, query in dashboard():
        expect(f"broken: {title}: {metric} shows {sorted(PANELS[metric])}",
               lambda: above_zero(port, query), PANELS[metric])


def scraped_problems(db: Database) -> dict[str, float]:
    """By code and subject. The scrape must succeed."""
    found = series(db.queen("metrics", "-U", "watcher").stdout.decode())
    return {"/".join(dict(labels).get(it, "") for it in ("code", "subject")): value
            for (name, labels), value in found.items() if name == "queen_problem_open"}


def check_problem_metric() -> None:
    db = Database()
    db.sql("SELECT queen.create_queue('reports', 'work'), queen.declare_cron('reports', 'nightly', '@every 1s', '1')")
    assert until(lambda: db.sql("SELECT queen.fail(message_id, receipt) FROM queen.dequeue('reports')"))
    check(until(lambda: scraped_problems(db).get("cron_run_failed/nightly") == 1), "a problem names its cron rule")
    db.sql("SELECT queen.dismiss_problem('reports', 'cron_run_failed')")
    check(until(lambda: scraped_problems(db).get("cron_run_failed/nightly") == 0), "a dismissed problem counts 0")
    with contextlib.closing(psycopg2.connect(dbname=db.name)) as locker:
        locker.cursor().execute("LOCK queen.queues")
        check(scraped_problems(db) == {}, "a scrape leaves the problems out instead of waiting for a lock")
    db.sql("SELECT queen.pause(n::text) FROM generate_series(1, 1100) n, queen.enqueue(n::text, '1')")
    check(until(lambda: db.queen("metrics").stdout.count(b"\nqueen_problem_open") == 1001)
          and scraped_problems(db).keys() >= {"/", "cron_run_failed/nightly"},
          "the series are bounded, and notices displace no warning")


def main() -> None:
    sql, other_session = connect().cursor().execute, connect().cursor().execute
    prepare(sql)
    rules = RULES
    for slow, quick in QUICKER.items():
        rules = re.sub(slow, quick, rules)
    with running_prometheus("user=watcher dbname=postgres", rules, "1s") as port:
        watch(port, sql, other_session)
    check_problem_metric()
    sys.exit(failed > 0)


main()
