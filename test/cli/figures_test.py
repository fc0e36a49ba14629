"""The overview and a queue's page where statistics are old, partial or missing."""
# tier: more
import contextlib
import os
import re
import shlex
import tempfile
from pathlib import Path

from harness import Pooler, Postgres, contains, equal, main, test
from site_harness import Site, address

server = Postgres()
os.environ["PGPORT"] = str(server.port)


def fill(db):
    db.sql("""SELECT queen.create_queue('orders', 'log', '{"retry_delay": "1 hour"}')""")
    db.sql("SELECT queen.enqueue_batch('mail', '[1, 2]')")
    db.sql("SELECT queen.push_batch('orders', '[1, 2, 3]')")
    db.sql("SELECT queen.nack(lease, error => 'no such product') FROM queen.pop('orders', 'billing', 1)")


def fill_unrecorded(db):
    """If a minute ended before the restart, its history would be shown afterwards."""
    db.sql("ALTER SYSTEM SET queen.history_days = 0")
    db.sql("SELECT pg_reload_conf()")
    fill(db)


def words(visitor, target):
    """The text of a page, none of whose parts may have failed."""
    answer = visitor.get(target)
    assert answer.status == 200 and "notice warning" not in answer.body, answer.text
    return " ".join(re.sub(r"<[^>]*>", " ", answer.body).split())


@contextlib.contextmanager
def restarted(db, setting=None, standby=False):
    signal = Path(os.environ["QUEEN_SERVER_DATA"], "standby.signal")
    if setting:
        db.sql(f"ALTER SYSTEM SET {setting}")
    server.stop()
    if standby:
        signal.touch()
    server.start()
    try:
        yield
    finally:
        server.stop()
        signal.unlink(missing_ok=True)
        signal.with_name("postgresql.auto.conf").write_bytes(b"")
        server.start()


def check_counting(db, reason):
    with Site(db) as site:
        visitor = site.visitor()
        contains(words(visitor, "/"), reason, "mail work", "orders log", "have not been counted")
        contains(words(visitor, "/queue?name=mail"), reason, "Ready 2 ", "Workers are known only", "No history")
        contains(words(visitor, "/queue?name=orders"), "billing 3 ", "no such product")


@test
def not_preloaded(db):
    """without preloading, the pages say so and a queue's page counts by itself"""
    fill_unrecorded(db)
    with restarted(db, "shared_preload_libraries = 'plpgsql'"):
        check_counting(db, "queen is not preloaded")


@test
def on_standby(db):
    """so it is on a standby"""
    fill_unrecorded(db)
    with restarted(db, standby=True):
        check_counting(db, "This server is a standby")


@test
def paused_group(db):
    """a group's pause shows before the next collection, and its button is gone while the queue is paused"""
    fill(db)
    with restarted(db, "queen.collect_interval = '1h'"), Site(db) as site:
        visitor = site.visitor()
        db.sql("SELECT queen.collect()")
        db.sql("SELECT queen.pause('orders', 'billing')")
        contains(visitor.get("/queue?name=orders").body, "do=resume&amp;queue=orders&amp;group=billing")
        db.sql("SELECT queen.pause('orders')")
        equal(re.findall(r"do=(?:pause|resume)[^\"]*group=", visitor.get("/queue?name=orders").body), [])


@test
def after_a_change(db):
    """until the next collection, the pages say that their counts are from before the visitor's change"""
    fill(db)
    with restarted(db, "queen.collect_interval = '1h'"), Site(db) as site:
        def marks():
            return [("before your change" in words(visitor, target)) for target in ("/", "/queue?name=orders")]

        visitor = site.visitor()
        db.sql("SELECT queen.collect()")
        contains(words(visitor, "/queues"), "orders log blocked")
        equal(marks(), [False, False])
        visitor.confirm(address("/action", do="skip", queue="orders", group="billing", partition="Default"))
        equal(marks(), [True, True])
        db.sql("SELECT queen.collect()")
        equal(marks(), [False, False])
        assert "blocked" not in words(visitor, "/queues")


@test
def some_queues(db):
    """an admin of one queue sees only that on the overview, and the counts of one that it consumes from"""
    fill(db)
    db.sql("CREATE ROLE limited LOGIN")
    db.sql("SELECT queen.grant_admin('limited', queue => 'orders'), queen.grant_consumer('limited', queue => 'mail')")
    db.sql("SELECT queen.enqueue('secret', '1')")
    db.sql("SELECT queen.collect()")
    with Site(db, PGUSER="limited") as site:
        visitor = site.visitor()
        contains(words(visitor, "/"), "1 queue ", "blocked partition")
        contains(words(visitor, "/queue?name=orders"), "no such product")
        contains(words(visitor, "/queue?name=mail"), "Ready 2 ", "admin right")
        assert visitor.get(address("/queue", name="secret")).status in (403, 404)


@test
def limits_of_monitor(db):
    """a monitor sees which key is at its limit, and that key is not taken for one with limits of its own"""
    db.sql("""SELECT queen.create_queue('mail', 'work', '{"max_in_flight_per_key": 1}')""")
    db.sql("SELECT queen.enqueue('mail', '1', key => 'big') FROM generate_series(1, 2)")
    db.sql("SELECT queen.dequeue('mail', 2, '1 hour')")
    db.sql("CREATE ROLE watcher LOGIN IN ROLE pg_monitor")
    db.sql("SELECT queen.collect()")
    with Site(db, PGUSER="watcher") as site:
        page = site.visitor().get("/queue?name=mail")
    contains(page.text, "big", "max_in_flight_per_key", "list_key_limits")
    assert "Its own limits" not in page.text


@test
def like_an_option(db):
    """in the commands to copy, a name is not taken for an option"""
    db.sql("SELECT queen.enqueue('-d other', '4711')")
    with Site(db) as site:
        page = site.visitor().get(address("/queue", name="-d other"))
    commands = re.findall(r"queen (\w+) (.*d other')", page.text)
    equal(commands, [(name, "-- '-d other'") for name in ("tail", "send", "export")])
    contains(db.queen("export", *shlex.split(commands[-1][1])).stdout, b"4711")


@test
def pooled(db):
    """the pages are complete through a pooler in transaction mode, and read-only"""
    fill(db)
    db.sql("SELECT queen.collect()")
    with tempfile.TemporaryDirectory() as directory:
        bouncer = Pooler(directory, server)
        try:
            with Site(db, "--read-only", PGHOST="127.0.0.1", PGPORT=str(bouncer.port)) as site:
                contains(words(site.visitor(), "/"), "Ready 2 ", "blocked partition")
                contains(words(site.visitor(), "/queue?name=orders"), "no such product")
        finally:
            bouncer.stop()


main()
