"""queen metrics. test/monitoring/live.py has a real Prometheus scrape it."""
# tier: more
import contextlib
import os
import pty
import re
import subprocess

from harness import PATIENCE, Database, contains, equal, main, test, until
from scrapes import get, running_exporter, series

ODD = 'a "quoted" \\ né'


def fill(db):
    db.sql("SELECT queen.enqueue('mail', '1') FROM generate_series(1, 3)")
    db.sql("SELECT queen.push(%s, '1'), queen.subscribe(%s, 'billing')", ODD, ODD)
    db.sql("SELECT queen.collect()")
    db.sql("DO $$ BEGIN CREATE ROLE watcher LOGIN IN ROLE pg_monitor; EXCEPTION WHEN duplicate_object THEN END $$")


@test
def as_exporter(db):
    """the series are those of the exporter, and so are the counts of the queues"""
    fill(db)

    def agree():
        nonlocal ours
        theirs = series(get(port)[1])
        ours = series(db.queen("metrics", "-U", "watcher").stdout.decode())
        equal(ours.pop(("queen_scrape_failed_queries", frozenset())), 0)
        counts = [key for key in ours if key[0].endswith("_messages")]
        return ours.keys() == theirs.keys() and all(ours[key] == theirs[key] for key in counts)

    ours = {}
    with running_exporter(f"host={os.environ['PGHOST']} user=watcher dbname={db.name} sslmode=disable") as port:
        assert until(agree)
        contains(get(port)[1], "\npg_exporter_last_scrape_error 0\n")
    labels = {("datname", db.name), ("queue", "mail"), ("priority", "medium")}
    equal(ours["queen_queue_ready_messages", frozenset(labels)], 3)
    labels = {("datname", db.name), ("queue", r'a \"quoted\" \\ né'), ("consumer_group", "billing")}
    equal(ours["queen_group_ready_messages", frozenset(labels)], 1)


@test
def listening(db):
    """a scrape fails while the database refuses, says nothing of the cause, and works again afterwards"""
    fill(db)
    server = subprocess.Popen(["queen", "metrics", "-U", "watcher", "--listen", "0"], env=db.environment,
                              stderr=subprocess.PIPE, text=True)
    try:
        port = int(re.search(r"127\.0\.0\.1:(\d+)/metrics", server.stderr.readline())[1])
        contains(get(port)[1], "# TYPE queen_queue_messages_added_total counter", 'queue="mail"')
        equal([get(port, "/")[0], get(port, Host="elsewhere.example")[0]], [404, 403])
        db.sql(f"REVOKE CONNECT ON DATABASE {db.name} FROM PUBLIC")
        status, text = get(port)
        assert status == 503 and db.name not in text, text
        contains(server.stderr.readline(), "permission denied")
        db.sql(f"GRANT CONNECT ON DATABASE {db.name} TO PUBLIC")
        equal(get(port)[0], 200)
        server.terminate()
        equal(server.wait(PATIENCE), 0)
    finally:
        server.kill()


@test
def terminal(db):
    """on a terminal, the name of a queue stays text"""
    db.sql("SELECT queen.enqueue(%s, '1')", "a\u202eb")
    db.sql("SELECT queen.collect()")
    ours, theirs = pty.openpty()
    with subprocess.Popen(["queen", "metrics"], env=db.environment, stdout=theirs):
        os.close(theirs)
        shown = b""
        with contextlib.suppress(OSError):  # which is how a terminal ends
            while chunk := os.read(ours, 65536):
                shown += chunk
    contains(shown.decode(), 'queue="a\\u202eb"')


@test
def few_rights(db):
    """a role without pg_monitor gets what it may see, and an error for the rest"""
    fill(db)
    db.sql("CREATE ROLE owner LOGIN; SELECT queen.grant_admin('owner')")
    done = db.queen("metrics", "-U", "owner", status=1)
    contains(done.stdout.decode(), 'queue="mail"')
    contains(done.stderr.decode(), "permission denied")
    assert series(done.stdout.decode())["queen_scrape_failed_queries", frozenset()] > 0


@test
def old_version(_):
    """version 1.1 has its metrics"""
    old = Database(version="1.1")
    fill(old)
    contains(old.queen("metrics", "-U", "watcher").stdout.decode(), 'queue="mail",priority="medium"} 3\n')


main()
