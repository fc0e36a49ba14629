"""What the commands say before they destroy something, against what then happens."""
# tier: quick
from harness import ask, contains, equal, main, test


def push(db, first, last):
    db.sql("SELECT queen.push('orders', to_jsonb(n), partition => (n %% 3)::text) FROM generate_series(%s, %s) n",
           first, last)


def log(db, count):
    db.sql("SELECT queen.create_queue('orders'), queen.subscribe('orders', 'billing')")
    push(db, 1, count)


def unread(db):
    rows = db.sql("SELECT message FROM queen.pop('orders', 'billing', 100, max_partitions => 10)")
    return sorted(row[0] for row in rows)


@test
def retention(db):
    """a shorter retention counts what it deletes, and is refused if that has grown"""
    log(db, 50)
    status, seen = ask(db, "queen configure orders 'Retention = 0'", answer=b"y\n", meanwhile=lambda: push(db, 51, 80))
    contains(seen, "50 messages", "yet to complete 50 of", "unread", "cannot be undone", "more than was shown")
    equal((status, len(unread(db))), (1, 80))
    contains(db.error("configure", "orders", "retention=1 Day", status=2), "0 messages", "New retention: 1 day")


@test
def seek(db):
    """a move to the end, or into the future, skips only what it has shown"""
    log(db, 30)
    for position, last, count in ("--end", 33, 30), ("--time 2999-01-01", 35, 3):
        status, seen = ask(db, "queen seek orders -g billing " + position, answer=b"y\n",
                           meanwhile=lambda last=last: push(db, 31 if last == 33 else 34, last))
        contains(seen, f"({count} skipped, 0 delivered again)")
        equal((status, "in the future" in seen), (0, position != "--end"))
    equal(unread(db), [34, 35])


@test
def times(db):
    """times are read in the session's zone, with spaces and in any case"""
    log(db, 1)
    seek = ("seek", "orders", "-g", "billing", "--dry-run", "--format", "table", "--time")
    for typed, understood in (("2026-01-31 09:00 ", "2026-01-31 09:00:00+01"),
                              ("2026-07-31T09:00Z", "2026-07-31 11:00:00+02"),
                              ("31 Jan 2026", "2026-01-31 00:00:00+01"), ("1 Hour AGO", "1h ago"), ("2D", "2d ago"),
                              ("0:00", " 00:00:00+0"), ("20260131T090000Z", "10:00:00+01"),
                              ("31 Jan 2026 UTC", "01:00:00+01"), ("1H 30M", "1h ago")):
        contains(db.queen(*seek, typed, PGTZ="Europe/Berlin").stdout.decode(), understood)
    for typed in "30", "soon", "in 2h", "ago", "25:00":
        contains(db.error(*seek, typed, status=2), f'invalid value "{typed}" for option --time')
    for words in (*seek, "3M"), (*seek, "3 M ago"), ("configure", "orders", "retention=1M", "--yes"):
        contains(db.error(*words, status=2), "could mean minutes or months")


@test
def cancel(db):
    """cancel names flows and cron rules, and leaves the jobs that came after its question"""
    db.sql("""SELECT queen.declare_cron('mail', 'nightly', '@every 24h', '0'), count(*) FROM queen.enqueue_flow('[
        {"queue": "mail", "name": "a", "message": 1},
        {"queue": "books", "message": 2, "needs": ["a"], "headers": {"queen_type": "Bind"}}]')""")
    job = db.value("SELECT message_id::text FROM queen.list_jobs('mail', 'ready')")
    status, seen = ask(db, "queen cancel mail " + job, answer=b"n\n")
    contains(seen, "1 other job will die", "Bind", "nothing was changed")
    status, seen = ask(db, "queen cancel mail --all", answer=b"y\n",
                       meanwhile=lambda: db.sql("SELECT queen.enqueue('mail', '3')"))
    contains(seen, "1 other job will die", 'skips the next run of 1 cron rule: "nightly"', "Cancelled 2 jobs.")
    equal((status, db.sql("SELECT state, message FROM queen.list_jobs('mail')")), (0, [("ready", 3), ("scheduled", 0)]))

    # a script that names a job is told, but not stopped
    run = db.value("SELECT message_id::text FROM queen.list_cron_rules('mail')")
    contains(db.error("cancel", "mail", run, status=0), "each repeat skips another")


main()
