"""queen status. The rules of each problem are tested in test/t/166_problems.pl."""
# tier: more
import os
import tempfile

from harness import Pooler, Postgres, contains, equal, main, test, until

server = Postgres()
os.environ["PGPORT"] = str(server.port)

ATTENTION = 4
OTHER = "00000000-0000-0000-0000-000000000001"


def with_problems(db):
    db.sql("SELECT queen.enqueue(q, '1') FROM unnest('{held,lost,mail,fine}'::text[]) q")
    db.sql("SELECT queen.pause('held'), queen.fail(message_id, receipt) FROM queen.dequeue('mail')")
    db.sql("UPDATE queen.messages SET enqueued_at = now() - interval '3 h' "
           "WHERE log_id = (SELECT log_id FROM queen.queues WHERE name = 'lost')")
    db.sql("SELECT queen.collect()")
    assert until(lambda: db.value("SELECT count(*) FROM queen.list_problems()") == 3)


def codes(db, *arguments, status=ATTENTION, **environment):
    return [row["code"] for row in db.rows("status", *arguments, status=status, **environment)]


@test
def healthy(db):
    """a healthy database prints no row, and succeeds"""
    db.sql("SELECT queen.enqueue('mail', '1')")
    assert until(lambda: db.value("SELECT ready FROM queen.sum_queue_stats()") == 1)
    equal(db.rows("status"), [])
    equal(db.queen("status", "--format", "table").stdout, b"Nothing needs attention.\n")


@test
def worst_first(db):
    """problems come worst first, with what, why and what to do"""
    with_problems(db)
    rows = db.rows("status", status=ATTENTION)
    equal([(row["severity"], row["code"], row["queue"]) for row in rows],
          [("critical", "no_consumer", "lost"), ("warning", "new_dead_letters", "mail"), ("notice", "paused", "held")])
    equal(list(rows[0]), "severity code tenant queue consumer_group since message detail hint".split())
    done = db.queen("status", "--format", "table", "-n", "1", status=ATTENTION)
    equal(done.stdout.decode().splitlines(), ['critical  Queue "lost" has no consumer',
                                              "          1 job has waited for 3 hours.",
                                              "          Start its workers, and check that they ask for this name.",
                                              "          See: queen workers lost"])
    contains(done.stderr.decode(), "2 more problems")


@test
def exit_status(db):
    """the exit status follows the chosen queues and severity"""
    with_problems(db)
    equal(codes(db, "fine", status=0), [])
    equal(codes(db, "held", status=0), ["paused"])
    equal(codes(db, "held", "--fail-on", "notice"), ["paused"])
    equal(codes(db, "held", "mail", "mail"), ["new_dead_letters", "paused"])
    equal(codes(db, "mail", "--fail-on", "critical", status=0), ["new_dead_letters"])
    equal(len(codes(db, "--fail-on", "never", status=0)), 3)
    contains(db.error("status", "--fail-on", "error", status=2), "critical")
    contains(db.error("status", "mial"), '"mial" does not exist')


@test
def dismissed(db):
    """dismissed problems are counted, listed and restored, and take away the good verdict"""
    with_problems(db)
    contains(db.queen("dismiss", "lost", "no_consumer", "--dry-run", "--format", "table").stdout.decode(),
             'Queue "lost" has no consumer', "1 job has waited")
    db.queen("dismiss", "lost", "no_consumer")
    db.queen("dismiss", "mail", "unseen_dead_letters")
    equal(codes(db, status=0), ["paused"])
    equal(codes(db, "--dismissed", status=0), ["no_consumer", "new_dead_letters"])
    done = db.queen("status", "lost", "mail", "--format", "table")
    equal(done.stdout, b"There are only dismissed problems.\n")
    contains(done.stderr.decode(), "2 dismissed problems")
    db.queen("dismiss", "lost", "no_consumer", "--restore")
    equal(codes(db), ["no_consumer", "paused"])
    contains(db.error("dismiss", "lost", "no_consumer", "--restore"), "no such dismissed problem")


@test
def cron_rule(db):
    """a rule's failure leads to its job, and is dismissed; a rule is paused and resumed, and has its runs"""
    db.sql("SELECT queen.declare_queue('mail', 'work'), queen.declare_cron('mail', 'digest', '@every 24h', '1')")
    db.queen("run", "mail", "--cron", "digest")
    until(lambda: db.value("SELECT count(queen.fail(message_id, receipt, 'no disk')) FROM queen.dequeue('mail')") == 1)
    run = db.rows("show", "mail", "--cron", "digest")[0]
    equal((run["outcome"], run["error"]), ("dead", "no disk"))
    contains(db.queen("status", "--format", "table", status=ATTENTION).stdout.decode(),
             "See: queen show mail " + run["message_id"])
    db.queen("dismiss", "mail", "cron_run_failed", "--subject", "digest")
    contains(db.error("dismiss", "mail", "cron_run_failed"), "no such problem")
    for _ in range(2):
        db.queen("pause", "mail", "--cron", "digest")
    contains(db.error("run", "mail", "--cron", "digest"), "paused")
    contains(db.queen("status", "--format", "table", "--fail-on", "never").stdout.decode(),
             "See: queen resume mail --cron digest")
    db.queen("resume", "mail", "--cron", "digest")
    equal([code for code in codes(db, "--fail-on", "never", status=0) if code.startswith("cron")], [])
    contains(db.error("pause", "mail", "--cron", "none"), "no cron rule")


@test
def database_once(db):
    """a problem of the database is shown once for several queues"""
    with_problems(db)
    db.sql("ALTER TABLE queen.log_starts ADD note text")
    equal(codes(db, "fine", "mail"), ["new_dead_letters", "altered_tables"])


@test
def rights(db):
    """a role sees its own queues and tenant, or learns which right it lacks"""
    with_problems(db)
    db.sql(f"SET queen.tenant = '{OTHER}'; SELECT queen.enqueue(U&'\\202e', '1'), queen.pause(U&'\\202e')")
    db.sql("SELECT queen.collect()")
    db.sql("CREATE ROLE clerk LOGIN; CREATE ROLE app LOGIN; CREATE ROLE monitor LOGIN IN ROLE pg_monitor;"
           "SELECT queen.grant_admin('clerk', 'mail'), queen.grant_consumer('app')")
    equal(codes(db, PGUSER="clerk"), ["new_dead_letters"])
    db.sql("CREATE ROLE other LOGIN; SELECT queen.grant_admin('other', 'elsewhere')")
    equal(db.queen("status", "--format", "table", PGUSER="other").stdout,
          b"Nothing needs attention in the queues that this role may see.\n")
    contains(db.error("status", PGUSER="app"), "permission denied", "pg_monitor")
    text = db.queen("status", "--format", "table", status=ATTENTION, PGUSER="monitor").stdout.decode()
    contains(text, f"is paused (tenant {OTHER})\n", '"held" is paused\n')
    assert "\u202e" not in text


@test
def not_preloaded(db):
    """without preloading it collects by itself, also through a pooler"""
    with_problems(db)
    db.sql("CREATE ROLE boss LOGIN; SELECT queen.grant_admin('boss')")
    # the last test, since this stays
    db.sql("ALTER SYSTEM SET shared_preload_libraries = plpgsql")
    server.stop()
    server.start()
    with tempfile.TemporaryDirectory() as directory:
        pooler = Pooler(directory, server)
        try:
            equal(codes(db, "mail", PGHOST="127.0.0.1", PGPORT=str(pooler.port)), ["not_preloaded", "new_dead_letters"])
        finally:
            pooler.stop()
    contains(db.error("status", status=ATTENTION, PGUSER="boss"), "were not examined")


main()
