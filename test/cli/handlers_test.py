"""Handlers in queen workers, queen status and the pages. proxy_test.py has those of a cluster."""
# tier: more
from harness import contains, equal, main, test, until
from site_harness import Site, address, locked

ODD = "<i>\x1b[2J"


def declare(db, queue, function="book"):
    db.sql(f'CREATE FUNCTION "{function}"() RETURNS void LANGUAGE sql AS $$ SELECT pg_advisory_xact_lock_shared(1) $$')
    db.sql("SELECT queen.declare_handler(%s, %s)", queue, f'"{function}"()')
    becomes(db, queue, "idle")
    db.sql("SELECT queen.collect()")


def becomes(db, queue, state):
    assert until(lambda: [row["state"] for row in db.rows("workers", "--handlers", queue)] == [state])


def table(db, *arguments, **options):
    done = db.queen(*arguments, "--format", "table", **options)
    return " ".join((done.stdout + done.stderr).decode().split())


def pages(db, queue, **environment):
    with Site(db, **environment) as site:
        found = [site.visitor().get(link) for link in ("/workers", address("/queue", name=queue))]
    equal([page.status for page in found], [200, 200])
    return found


@test
def as_worker(db):
    """a handler is a worker with and without a process, and the pages list it once"""
    declare(db, "mail")
    assert table(db, "workers").endswith("mail public.book() postgres idle 0 of 1")
    equal(db.rows("workers"), [])
    for page in pages(db, "mail"):
        assert "public.book()as postgres" in page.text and "No worker" not in page.text, page.text
    with locked(db, "SELECT pg_advisory_lock(1)"):
        db.sql("SELECT queen.enqueue('mail', '1')")
        # it counts as running before its take has committed
        assert until(lambda: db.sql("SELECT pid FROM pg_locks WHERE objsubid = 1 AND NOT granted"))
        becomes(db, "mail", "running")
        [session] = db.rows("workers")
        for page in pages(db, "mail"):
            equal(page.text.count(f"pid {session['pid']} "), 1)
    contains(db.error("workers", "--handlers", "mial"), "does not exist")
    contains(db.error("workers", "--handlers", "--processes", status=2), "together")


@test
def blocked(db):
    """a blocked handler comes first, with its reason and a remedy, and its names stay text"""
    declare(db, "0")
    db.sql("SELECT queen.create_queue('<i>', 'work')")
    declare(db, "<i>", ODD)
    db.sql(f'DROP FUNCTION "{ODD}"')
    job = db.value("SELECT queen.enqueue('<i>', '1')")
    equal([row["state"] for row in db.rows("workers", "--handlers")], ["blocked", "idle"])
    for text, step in [(table(db, "workers"), "blocked"), (table(db, "show", "<i>", job), "Repair that"),
                       (table(db, "status", status=4), "See: queen workers '<i>' --handlers")]:
        contains(text, "does not exist", step)
        assert "\x1b" not in text
    for page in pages(db, "<i>"):
        contains(page.text, 'blockedfunction public."<i>')
        assert "<i>" not in page.body
    contains(page.body, "Create it again", '#workers">Handler')


@test
def off(db):
    """the problem of all handlers leads to their list"""
    declare(db, "mail")
    try:
        db.sql("ALTER SYSTEM SET queen.handlers = off")
        db.sql("SELECT pg_reload_conf()")
        becomes(db, "mail", "off")
        contains(table(db, "status", status=4), "Set it to on", "See: queen workers --handlers")
        contains(pages(db, "mail")[1].body, 'href="/workers#handlers"')
    finally:
        db.sql("ALTER SYSTEM RESET queen.handlers")
        db.sql("SELECT pg_reload_conf()")


@test
def few_rights(db):
    """a reader sees the handlers of its queues, and a role that may see none still gets the other workers"""
    declare(db, "mail")
    declare(db, "other", "secret")
    db.sql("CREATE USER reader; SELECT queen.grant_reader('reader', 'mail')")
    for text in [page.text for page in pages(db, "mail", PGUSER="reader")] + [table(db, "workers", PGUSER="reader")]:
        assert "public.book()" in text and "secret" not in text, text
    db.sql("REVOKE ALL ON queen.pg_stat_queen_handlers FROM reader")
    with locked(db, "SET application_name = 'mailer'; SELECT queen.dequeue('mail')"):
        for page in pages(db, "mail", PGUSER="reader"):
            contains(page.text, "mailer", "may not see handlers")
        contains(table(db, "workers", PGUSER="reader"), "mailer", "may not see handlers")
    contains(db.error("workers", "--handlers", PGUSER="reader"), "permission denied")


main()
