#!/usr/bin/env python3
"""load.py DATABASE: pushes and consumes until the file /tmp/stop is there, then consumes what is left and compares.

Each producer numbers the messages of its own partition and notes them in the transaction that pushes them; each
consumer notes what it got in the transaction that acknowledges it. So a lost connection leaves no doubt about what was
committed, and every message must have been taken once, in its order. Any other error is a failure and is printed.
Each message also has a job, some of them delayed, which must be done once. All calls are those of version 1.0.
No lease runs out, however slow the machine: a consumer that loses its connection acknowledges on the next one.
"""
import os
import random
import sys
import threading
import time

import psycopg2
from psycopg2.extras import Json

PRODUCERS = 4
GROUPS = {"leases": 2, "at once": 2, "jobs": 2}  # consumers of each
DSN = f"dbname={sys.argv[1]} application_name=load"
HAS_TIMERS = sys.argv[1] == "preloaded"
PATIENCE = 600  # seconds until missing messages count as lost

failures = []
lost = 0
done = threading.Event()  # the producers have ended, and the groups have caught up


def stopped():
    return failures or os.path.exists("/tmp/stop")


def connection_lost(error):
    """57P01 to 57P03: the server goes down, or is not up yet; without a code: it is away."""
    lost = isinstance(error, psycopg2.OperationalError | psycopg2.InterfaceError)
    return lost and (error.pgcode or "57P01") in ("57P01", "57P02", "57P03")


def worker(name, ended, work):
    """Calls work(connection) until ended(connection's last answer); a new connection now and then, as poolers do."""
    global lost
    conn, calls = None, 0
    while True:
        try:
            if conn is None or calls == 0:
                if conn:
                    conn.close()
                conn, calls = psycopg2.connect(DSN), random.randint(20, 200)
            calls -= 1
            with conn, conn.cursor() as cur:
                found = work(cur)
            if ended(found):
                return
        except psycopg2.Error as e:
            conn = None
            if connection_lost(e):
                lost += 1
            else:
                failures.append(f"{name}: {e.pgcode} {e}")
                return
            time.sleep(0.2)


def producer(partition):
    def work(cur):
        cur.execute("SELECT coalesce(max(n), 0) FROM sent WHERE partition = %s", [partition])
        n = cur.fetchone()[0]
        for n in range(n + 1, n + random.randint(2, 5)):
            cur.execute("INSERT INTO sent VALUES (%s, %s)", [partition, n])
            cur.execute("SELECT queen.push('load', %s::jsonb, partition => %s)", [Json(n), partition])
            cur.execute("SELECT queen.enqueue('jobs', %s::jsonb, delay => %s)",
                        [Json([partition, n]), "1 s" if n % 5 == 0 and HAS_TIMERS else None])
        time.sleep(0.005)

    worker(partition, lambda _: stopped(), work)


def note(cur, group, rows):
    for partition, n in rows:
        cur.execute("INSERT INTO received (consumer_group, partition, n) VALUES (%s, %s, %s)", [group, partition, n])


def consumer(group):
    def at_once(cur):
        cur.execute("SELECT partition, message FROM queen.pop('load', %s, max_messages => 20, auto_ack => true)",
                    [group])
        rows = cur.fetchall()
        note(cur, group, rows)
        return rows

    held = []

    def leases(cur):
        nonlocal held
        in_doubt = bool(held)  # the connection was lost: the pop, or the acknowledgement, may have committed or not
        if not in_doubt:
            cur.execute("SELECT partition, message, lease "
                        "FROM queen.pop('load', %s, max_messages => 20, lease_time => '1 h')", [group])
            held = cur.fetchall()
            cur.connection.commit()
        try:
            if held:
                cur.execute("SELECT queen.ack(%s)", [held[0][2]])
                if cur.fetchone()[0]:
                    note(cur, group, [row[:2] for row in held])
                cur.connection.commit()
        except psycopg2.Error as e:
            if not (in_doubt and e.pgcode == "QN001"):
                raise
            cur.connection.rollback()
        rows, held = held, []
        return rows

    def jobs(cur):
        cur.execute("SELECT message, queen.complete(message_id, receipt) FROM queen.dequeue('jobs', 20, '1 h')")
        rows = [message for message, is_done in cur.fetchall() if is_done]
        note(cur, group, rows)
        return rows

    def ended(rows):
        if not rows:
            time.sleep(0.02)
        return done.is_set() and not rows

    worker(group, ended, {"leases": leases, "at once": at_once, "jobs": jobs}[group])


def main():
    conn = psycopg2.connect(DSN)
    with conn, conn.cursor() as cur:
        cur.execute("""
            SELECT queen.create_queue('jobs', 'work');
            SELECT queen.subscribe('load', 'leases'), queen.subscribe('load', 'at once');
            CREATE TABLE sent (partition text, n int, PRIMARY KEY (partition, n));
            CREATE TABLE received (id bigserial PRIMARY KEY, consumer_group text, partition text, n int)""")
    conn.close()
    producers = [threading.Thread(target=producer, args=[f"p{i}"]) for i in range(PRODUCERS)]
    consumers = [threading.Thread(target=consumer, args=[g]) for g, count in GROUPS.items() for _ in range(count)]
    for t in producers + consumers:
        t.start()
    for t in producers:
        t.join()

    conn = psycopg2.connect(DSN)
    conn.autocommit = True
    with conn.cursor() as cur:
        cur.execute("SELECT count(*) FROM sent")
        sent = cur.fetchone()[0]
        deadline = time.monotonic() + PATIENCE
        while not failures and time.monotonic() < deadline:
            cur.execute("SELECT count(*) FROM received")
            if cur.fetchone()[0] >= sent * len(GROUPS):
                break
            time.sleep(0.1)
        done.set()
        for t in consumers:
            t.join()
        print(f"{sent} messages, {lost} connections lost, {len(failures)} transactions failed")
        for group in GROUPS:
            order = "n" if group == "jobs" else "id"
            cur.execute(f"""
                SELECT count(*), count(*) FILTER (WHERE n <> expected)
                FROM (SELECT n, row_number() OVER (PARTITION BY partition ORDER BY {order}) AS expected
                      FROM received WHERE consumer_group = %s) r""", [group])
            count, wrong = cur.fetchone()
            if count != sent or wrong:
                failures.append(f"group {group}: {count} received, {wrong} of them not in their place")
    for failure in failures[:20]:
        print(failure)
    return 1 if failures or not sent else 0


sys.exit(main())
