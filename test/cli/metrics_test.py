"""queen metrics. test/monitoring/live.py has a real Prometheus scrape it."""
# tier: more
import contextlib
import json
import os
import pty
import re
import subprocess

from harness import PATIENCE, contains, equal, main, test, until
from scrapes import TOP, get, running_exporter, series

ODD = 'a "quoted" \\ né'
ODD_TYPES = ["<script>alert(1)</script>", 'a"} 1\nqueen_forged{a="', "\\n\\", "\x1b[2J\r", "=1+1", "other", "€" * 100]


def attempt(db, queue, types, error=None):
    """A job of each type is completed, or dies of the error."""
    jobs = [{"message": 1, "headers": {"queen_type": name}} for name in types]
    db.sql("SELECT count(*) FROM queen.enqueue_many(%s, %s::jsonb)", queue, json.dumps(jobs))
    end = "fail(message_id, receipt, %s)" if error else "complete(message_id, receipt, %s)"
    while db.sql(f"SELECT queen.{end} FROM queen.dequeue(%s, 100)", error, queue):
        pass


def expose(db, queue):
    db.queen("configure", queue, "--create", "work", "expose_errors=true")


def scrape(db, *options):
    """The series, of a text in which promtool finds no fault."""
    text = db.queen("metrics", *options, PGOPTIONS="-c queen.failing_after=0").stdout
    check = subprocess.run([TOP / "build/unpacked/usr/bin/promtool", "check", "metrics"], input=text,
                           capture_output=True)
    equal((check.returncode, check.stderr), (0, b""))
    found = series(text.decode())
    equal(len(found), text.count(b"\nqueen_"))
    return found


def labels_of(found, metric, *names):
    def unescaped(value):
        return re.sub(r"\\(.)", lambda escape: escape[1].replace("n", "\n"), value)
    return sorted(tuple(unescaped(dict(labels).get(it, "")) for it in names)
                  for name, labels in found if name == metric)


def fill(db):
    db.sql("SELECT queen.enqueue('mail', '1') FROM generate_series(1, 3)")
    db.sql("SELECT queen.push(%s, '1'), queen.subscribe(%s, 'billing')", ODD, ODD)
    db.sql("SELECT queen.collect()")
    db.sql("DO $$ BEGIN CREATE ROLE watcher LOGIN IN ROLE pg_monitor; EXCEPTION WHEN duplicate_object THEN END $$")


@test
def as_exporter(db):
    """the series are those of the exporter, and so are the counts of the queues and types"""
    attempt(db, "typed", [None, "welcome"])
    attempt(db, "typed", ODD_TYPES * 5, ODD)
    attempt(db, "spread", "abcdefghijkl", ODD)
    db.sql(f"ALTER DATABASE {db.name} SET queen.failing_after = 0")
    fill(db)

    def agree():
        nonlocal ours
        theirs = series(get(port)[1])
        ours = series(db.queen("metrics", "-U", "watcher").stdout.decode())
        equal(ours.pop(("queen_scrape_failed_queries", frozenset())), 0)
        counts = [key for key in ours if re.search("_messages$|^queen_job_.*_(total|bucket|sum|count)$", key[0])]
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
def histograms(db):
    """a type has its counters and histograms, also in a queue that was created again"""
    attempt(db, "mail", ["welcome"])
    db.sql("SELECT queen.drop_queue('mail')")
    attempt(db, "mail", ["welcome"] * 3)
    attempt(db, "mail", ["welcome"], "secret")
    found, labels = scrape(db), frozenset({("datname", db.name), ("queue", "mail"), ("type", "welcome")})
    equal([found[f"queen_job_type_{it}_total", labels] for it in ("completed", "failed", "dead", "postponed")],
          [3, 1, 1, 0])
    for what in ("wait", "run"):
        [(bounds, counts, total)] = db.sql(f"SELECT bucket_bounds, {what}_buckets, {what}_total"
                                           " FROM queen.pg_stat_queen_job_types")
        name = f"queen_job_{what}_seconds"
        equal({float(dict(key[1])["le"]): count for key, count in found.items() if key[0] == f"{name}_bucket"},
              dict(zip(bounds, counts)))
        equal((found[f"{name}_count", labels], found[f"{name}_sum", labels]), (4, total))
    assert "secret" not in str(found)


@test
def odd_types(db):
    """types and causes with HTML, quotes, line breaks, escapes or formulas stay text, and causes can be left out"""
    expose(db, "mail")
    attempt(db, "mail", ODD_TYPES * 5, '=<b>order 4711</b> \\ of "ann"\n  at line 1')
    found, cause = scrape(db), '=<b>order ?</b> \\ of "?"'
    equal(labels_of(found, "queen_job_type_trouble_seconds", "type", "state", "cause"),
          sorted((name[:66], "failing", cause) for name in ODD_TYPES))
    found = scrape(db, "--no-causes")
    equal(labels_of(found, "queen_job_type_trouble_seconds", "cause"), [("",)] * len(ODD_TYPES))
    assert "order" not in str(found)


@test
def only_class(db):
    """a label has only the class of an error, even for a superuser"""
    attempt(db, "single", "a" * 12, "LookupError: no patient Smithers")
    attempt(db, "spread", "abcdefghijkl", "no patient Smithers")
    equal(labels_of(scrape(db), "queen_job_type_trouble_seconds", "cause"), [("LookupError",)])
    text = db.queen("metrics", PGOPTIONS="-c queen.failing_after=0").stdout.decode()
    contains(text, 'cause="LookupError"', "queen_queue_trouble_failures{")
    assert "Smithers" not in text


@test
def spread_failures(db):
    """a queue whose failures are spread over its types is in trouble once the server says so"""
    expose(db, "spread")
    attempt(db, "spread", "abcdefghijkl", "no stock")
    attempt(db, "single", "a" * 12, "no stock")
    equal(labels_of(scrape(db), "queen_queue_trouble_failures", "queue", "cause"), [("spread", "no stock")])
    assert b"trouble" not in db.queen("metrics", PGOPTIONS="-c queen.failing_after=1h").stdout
    attempt(db, "spread", "z" * 12, "no stock")
    equal(labels_of(scrape(db), "queen_queue_trouble_failures", "queue"), [("spread",)])


@test
def many_types(db):
    """the series of types are bounded, and a queue with many failing ones hides no other"""
    for queue in ("a", "b"):
        attempt(db, queue, map(str, range(520)))
    attempt(db, "a", [f"bad{n}" for n in range(30)] * 5, "broken")
    attempt(db, "c", ["late"] * 5, "broken")
    found = scrape(db)
    equal(found["queen_counted_job_types", frozenset({("datname", db.name)})], 1071)
    for metric, most in [("type_failed_total", 1000), ("run_seconds_count", 200), ("type_trouble_seconds", 21)]:
        shown = labels_of(found, f"queen_job_{metric}", "queue", "type")
        equal((len(shown), shown[-1]), (most, ("c", "late")))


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


main()
