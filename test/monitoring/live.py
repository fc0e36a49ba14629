#!/usr/bin/python3
"""A real Prometheus scrapes "queen metrics", evaluates the alerts and answers the dashboard's queries: first while
queues are busy and healthy, then with dead consumers, a misspelt group, a poisoned partition and an open transaction.
Inside tools/with_server.sh; prints "ok …" and "not ok …".
"""
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg2

TOP = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
BIN = os.path.join(TOP, "build", "unpacked", "usr", "bin")
MONITORING = os.path.join(TOP, "monitoring")
PATIENCE = int(os.environ.get("PG_TEST_TIMEOUT_DEFAULT", 180))   # seconds; only a failure takes that long
# Seconds in place of minutes, and fewer transactions. alerts.yaml tests the real thresholds.
QUICKER = {r"for: \d+m": "for: 1s", r"> 600\b": "> 3", r"> 1e6": "> 100", r"\[1[05]m\]": "[6s]"}
# all that may fire once things are broken, by name and subject
ALERTS = {
    "QueenConsumersAreBehind orders/shipping", "QueenNothingIsCompleted orders/shipping",
    "QueenConsumersAreBehind mails", "QueenNothingIsCompleted mails", "QueenConsumersLoseMessages mails",
    "QueenGroupIsUnused orders/biling",
    "QueenPartitionIsBlocked orders/audit",
    "QueenMessagesDie jobs",
    "QueenHorizonIsHeld backend",
}
# by the metric in a query of the dashboard: whose lines are above zero then
QUEUES = {"orders", "jobs", "mails"}
PANELS = {
    "queen_queue_ready_messages": {"orders", "mails"},
    "queen_group_ready_messages": {"orders/shipping", "orders/biling"},
    "queen_group_oldest_ready_age_seconds": {"orders/shipping", "orders/biling"},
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
}
Sql = Callable[[str], None]
failed = 0


def check(right: object, what: str) -> None:
    global failed
    failed += not right
    print("ok" if right else "not ok", what, flush=True)


def free_port() -> int:
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return int(s.getsockname()[1])


def connect() -> Any:
    conn = psycopg2.connect(dbname="postgres")
    conn.autocommit = True
    return conn


def start(directory: str, exporter_port: int, port: int) -> Iterator[subprocess.Popen[bytes]]:
    source = f"host={os.environ['PGHOST']} port={os.environ['PGPORT']} user=watcher dbname=postgres"
    alerts = Path(MONITORING, "queen_alerts.yaml").read_text("utf-8")
    for slow, quick in QUICKER.items():
        alerts = re.sub(slow, quick, alerts)
    Path(directory, "alerts.yaml").write_text(alerts, "utf-8")
    config = os.path.join(directory, "prometheus.yml")
    with open(config, "w", encoding="utf-8") as f:
        intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        json.dump({"global": intervals, "rule_files": ["alerts.yaml"], "scrape_configs": [
            {"job_name": "queen", "static_configs": [{"targets": [f"127.0.0.1:{exporter_port}"]}]}]}, f)  # is YAML
    log = open(os.path.join(directory, "log"), "w", encoding="utf-8")
    yield subprocess.Popen(["queen", "metrics", "-d", source, "--listen", str(exporter_port)], stdout=log, stderr=log)
    yield subprocess.Popen(
        [os.path.join(BIN, "prometheus"), f"--config.file={config}", f"--storage.tsdb.path={directory}/data",
         f"--web.listen-address=127.0.0.1:{port}"], stdout=log, stderr=log)


def ask(port: int, query: str) -> Any:
    """The series that a query returns."""
    address = f"http://127.0.0.1:{port}/api/v1/query?" + urllib.parse.urlencode({"query": query})
    with urllib.request.urlopen(address, timeout=PATIENCE) as answer:
        return json.load(answer)["data"]["result"]


def subject(series: Any) -> str:
    labels = series["metric"]
    return "/".join(labels[name] for name in ("queue", "consumer_group", "worker", "holder") if name in labels)


def above_zero(port: int, query: str) -> set[str]:
    return {subject(series) for series in ask(port, f"({query}) > 0")}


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
    sql("CREATE ROLE watcher LOGIN IN ROLE pg_monitor")
    sql("""SELECT queen.create_queue('orders'),
        queen.create_queue('jobs', 'work', '{"retry_delay": 0, "max_delivery_attempts": 2}')""")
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
        sql(f"SELECT queen.acknowledge(message_id, receipt) FROM queen.dequeue('{queue}', 100)")
    if broken:
        sql("SELECT queen.enqueue('jobs', '\"poison\"')")
        for _ in range(2):
            sql("SELECT queen.reject(message_id, receipt) FROM queen.dequeue('jobs')")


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
            try:
                found = look()
            except OSError as e:    # Prometheus is starting
                found = e
            if found == expected or time.monotonic() > end:
                return check(found == expected, what if found == expected else f"{what}: found {found}")
            work(sql, broken)
            time.sleep(0.25)

    broken = False
    expect("Prometheus has scraped the exporter for longer than an alert needs",
           lambda: above_zero(port, "count_over_time(queen_queue_ready_messages[5m]) > 7"), QUEUES)
    expect("healthy: no alert fires", lambda: firing(port), set())
    for title, metric, query in dashboard():
        expect(f"healthy: {title}: {metric} has data", lambda: bool(ask(port, query)), True)
    break_things(sql, other_session)
    broken = True
    expect("broken: each fault sets off its own alerts, and no others", lambda: firing(port), ALERTS)
    for title, metric, query in dashboard():
        expect(f"broken: {title}: {metric} shows {sorted(PANELS[metric])}",
               lambda: above_zero(port, query), PANELS[metric])


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        sql, other_session = connect().cursor().execute, connect().cursor().execute
        prepare(sql)
        exporter_port, port = free_port(), free_port()
        processes = list(start(directory, exporter_port, port))
        try:
            watch(port, sql, other_session)
        finally:
            for process in processes:
                process.terminate()
                process.wait()
        if failed:
            with open(os.path.join(directory, "log"), encoding="utf-8") as f:
                print(f.read()[-3000:])
    sys.exit(failed > 0)


main()
