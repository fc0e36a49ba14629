"""queen ls, search, show, workers and throughput, and the three formats of all commands."""
# tier: more
import csv
import fcntl
import io
import json
import os
import pty
import re
import struct
import subprocess
import tempfile
import termios
import unicodedata

import psycopg2
from harness import PATIENCE, contains, equal, main, test, until

NASTY = "<b>\x1b[31m\x9b\u202e=1+1"
TENANT = "6f1c9a52-31c8-4f4e-9c1d-2b7a0e4f8d10"


def shop(db):
    """The queues of an incident. Returns the ids of the jobs by their orders."""
    db.sql("""SELECT queen.create_queue('mail', 'work', '{"keep_finished": "1 day", "max_in_flight_per_key": 1}'),
                     queen.create_queue('orders', 'log', '{"retry_delay": "10 minutes"}')""")
    db.sql("""SELECT queen.enqueue('mail', '{"order": 4711, "to": ["Ann@example.com"]}')""")
    db.sql("SELECT queen.fail(message_id, receipt, 'invalid address') FROM queen.dequeue('mail')")
    db.sql("""SELECT queen.enqueue_many('mail', '[{"message": {"order": 4714}, "key": "big-corp"},
              {"message": {"order": 4715}, "key": "big-corp"}, {"message": {"order": 47110}, "delay": "1 day"}]')""")
    db.sql("SELECT queen.dequeue('mail', visibility => '1 hour')")
    for order, customer in ("order-4711", "customer-7"), ("order-4712", "customer-8"), ("order-4713", "customer-7"):
        db.sql("SELECT queen.push('orders', %s, partition => %s)", json.dumps({"ref": order}), customer)
    db.sql("SELECT queen.nack(lease, error => 'no such product') "
           "FROM queen.pop('orders', 'billing', partition => 'customer-7', max_messages => 1)")
    return dict(db.sql("SELECT (message -> 'order')::int, message_id::text FROM queen.list_jobs('mail')"))


def on_terminal(db, *arguments, columns=100, **environment):
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("4H", 24, columns, 0, 0))
    usual = {name: value for name, value in db.environment.items() if name != "COLUMNS"}
    process = subprocess.Popen(["queen", *arguments], stdout=slave, stderr=slave,
                               env={**usual, "TERM": "xterm", "NO_COLOR": "1", **environment})
    os.close(slave)
    output = b""
    try:
        while True:
            output += os.read(master, 65536)
    except OSError:     # the program has ended
        os.close(master)
    assert process.wait(PATIENCE) == 0, output
    return output.decode().replace("\r\n", "\n")


def column(rows, name):
    return [row[name] for row in rows]


def values(rows):
    return [next(iter(row["message"].values())) if "order" not in row["message"] else row["message"]["order"]
            for row in rows]


def role(db, name, grant):
    name = f"{db.name}_{name}"
    db.sql(f"CREATE ROLE {name} LOGIN")
    db.sql(grant.format(name))
    return name


@test
def queues(db):
    """ls lists the queues, and counts jobs that the collector has not seen"""
    contains(on_terminal(db, "ls"), "There are no queues")
    shop(db)
    rows = db.rows("ls")
    equal([(row["queue"], row["kind"]) for row in rows], [("mail", "work"), ("orders", "log")])
    db.sql("SELECT queen.collect()")
    mail, orders = db.rows("ls")
    equal([mail[name] for name in ("ready", "running", "scheduled", "dead", "paused")], [1, 1, 1, 1, False])
    equal((orders["messages"], orders["partitions"]), (3, 2))
    db.sql("SELECT queen.enqueue('new', '1')")
    equal(db.rows("ls")[1]["ready"], 1)


@test
def jobs(db):
    """ls QUEUE lists jobs with why they wait, and every filter narrows the list"""
    ids = shop(db)
    equal([(row["message"], row["state"], row["wait_reason"])
           for row in db.rows("ls", "mail", "--state", "ready, retrying", "--state", "scheduled")],
          [({"order": 4715}, "ready", "max_in_flight_per_key"), ({"order": 47110}, "scheduled", "scheduled")])
    equal(list(db.rows("ls", "mail")[0]),
          [name for name, in db.sql("SELECT attname::text FROM pg_attribute WHERE attrelid = 'queen.job'::regclass "
                                    "AND attname <> 'resume_after' ORDER BY attnum")] + ["type", "arguments"])
    for options, orders in ((["--key", "big-corp"], [4715, 4714]), (["--error", "address"], [4711]),
                            (["--id", ids[4715]], [4715]), (["--containing", '{"order": 4714}'], [4714]),
                            (["--matching", "$.order > 5000"], [47110]), (["--priority", "high"], []),
                            (["--headers", '{"no": 1}'], []), (["-s", "4711"], [4711]), (["-n", "1"], [4715]),
                            (["--since", "2999-01-01"], []), (["--before", "2999-01-01", "-s", "4714"], [4714]),
                            (["--before", "3650d"], [])):
        equal((options, values(db.rows("ls", "mail", *options))), (options, orders))
    equal(values(db.rows("ls", "--state", "dead")), [4711])


@test
def logs(db):
    """ls lists a log's latest messages, its groups, partitions, timers and cron rules"""
    shop(db)
    equal(values(db.rows("ls", "orders", "-n", "2")), ["order-4713", "order-4712"])
    equal(column(db.rows("ls", "orders", "--partition", "customer-7", "--oldest-first"), "msg_offset"), [0, 1])
    equal(db.rows("ls", "orders", "--since", "2999-01-01"), [])
    equal([(row["consumer_group"], row["blocked"]) for row in db.rows("ls", "orders", "--groups")], [("billing", 1)])
    equal([(row["partition"], row["lag"], row["state"])
           for row in db.rows("ls", "orders", "--partitions", "--group", "billing")],
          [("customer-7", 2, "blocked"), ("customer-8", 1, "ready")])
    db.sql("""SELECT queen.schedule('orders', 'remind', '{"ref": "later"}', delay => '1 day'),
                     queen.declare_cron('orders', 'nightly', '0 3 * * *', '{}')""")
    equal([(row["timer_key"], row["message"]) for row in db.rows("ls", "orders", "--timers")],
          [("remind", {"ref": "later"})])
    equal(column(db.rows("ls", "orders", "--crons"), "cron"), ["0 3 * * *"])
    equal(column(db.rows("search", "later"), "state"), ["scheduled"])
    for flag in "--groups", "--partitions", "--timers", "--crons":
        assert len(on_terminal(db, "ls", "orders", flag).splitlines()) > 1


@test
def paging(db):
    """a pipe gets all rows of many pages once, and a terminal 100 and a note"""
    db.sql("SELECT queen.enqueue_batch('jobs', (SELECT jsonb_agg(n) FROM generate_series(1, 1400) n))")
    db.sql("SELECT queen.push('log', to_jsonb(n), partition => 'p' || n) FROM generate_series(1, 1400) n")
    for arguments in ["jobs"], ["log"], ["jobs", "--since", "2000-01-01"]:
        equal(sorted(column(db.rows("ls", *arguments), "message")), list(range(1, 1401)))
    equal(len({row["partition"] for row in db.rows("ls", "log", "--partitions")}), 1400)
    equal([len(db.rows("ls", *arguments, "-n", "1001")) for arguments in (["jobs"], ["log", "--partitions"])],
          [1001, 1001])
    # a table repeats its head when a column widens, as that of the age may
    shown = on_terminal(db, "ls", "jobs")
    equal(shown.count(" ready "), 100)
    equal(shown.splitlines()[-1], "Only the first 100 are shown; --limit or --all shows more.")
    equal(on_terminal(db, "ls", "jobs", "--all").count(" ready "), 1400)
    assert "Only" not in on_terminal(db, "ls", "jobs", "--matching", "$ <= 100")
    done = subprocess.run("queen ls jobs | head -1; exit ${PIPESTATUS[0]}", shell=True, executable="bash",
                          env=db.environment, capture_output=True)
    equal((done.returncode, done.stderr), (0, b""))


@test
def tasks(db):
    """a framework's job is listed with its name first, and found by the id that Django gives it"""
    jobs = [{"job_class": "ReceiptJob", "arguments": [1], "locale": "en"}, {"task": "shop.send", "args": []},
            {"task": "sweep"}, ["args"]]
    ids = [job for job, in db.sql("SELECT queen.enqueue_batch('default', %s)::text", json.dumps(jobs))]
    head, *lines = db.queen("ls", "default", "--format", "table").stdout.decode().splitlines()
    equal(sorted(line.split()[0] for line in lines),
          ["ReceiptJob", '["args"]', "shop.send", '{"task":'])
    equal([row["message"] for row in db.rows("search", f"default:{ids[1]}")], [jobs[1]])


@test
def search(db):
    """search finds words, numbers, JSON and ids in every state of all queues"""
    ids = shop(db)
    db.sql("SELECT queen.skip('orders', 'billing', 'customer-7')")
    rows = db.rows("search", "4711")
    equal([(row["queue"], row["state"], row["last_error"]) for row in rows][:2],
          [("mail", "dead", "invalid address"), ("orders", "retained", None)])
    equal([(row["state"], row["consumer_group"]) for row in rows[2:]], [("dead", "billing")])
    equal({tuple(row) for row in rows}, {tuple(rows[0])})
    head, *lines = db.queen("search", "4711", "--format", "table").stdout.decode().splitlines()
    equal([line.index(row["message_id"]) for line, row in zip(lines, rows)], [head.index("message_id")] * 3)
    other = "01a22986-7a10-7c42-8f6e-a3d9e1c24715"
    db.sql("SELECT queen.enqueue('mail', %s)", json.dumps({"text": f'a.b (c\\ "{other}" -1.5'}))
    for text, count in (("ann@EXAMPLE", 1), ("ann 4711", 1), ("ann 4712", 0), ('"ann 4711"', 0), ("471", 0),
                        ('{"order": 4711}', 1), ("$.order < 4715", 2), (ids[4715], 1), (other, 1), ("a.b", 1),
                        ("a.c", 0), ("a.m", 0), ("(c\\", 1), ('"a.b (c"', 1), ("007", 0), ("1.", 1), ("1.5", 0),
                        ('"-1.5"', 1)):
        equal((text, len(db.rows("search", text, "mail"))), (text, count))
    equal(len(db.rows("search", rows[1]["message_id"])), 2)
    contains(db.error("search", " ", status=2), "is empty")
    contains(db.error("search", "{no json"), "json")


@test
def show_job(db):
    """show finds a job without its queue, and says why it is not running and what to do"""
    ids = shop(db)
    contains(on_terminal(db, "show", ids[4715]), "Its key has reached the max_in_flight_per_key of 1.",
             "queen limit mail big-corp --max-in-flight N")
    contains(on_terminal(db, "show", "mail", ids[4711]), "a dead letter after 1 attempt.", "Attempts\n", "failed",
             "invalid address", f"queen run mail {ids[4711]}")
    db.sql("""SELECT queen.enqueue('mail', '1', key => '-k'),
                     queen.configure_key('mail', '-k', '{"max_in_flight_per_key": 0}')""")
    held, = db.rows("ls", "mail", "--key", "-k")
    contains(on_terminal(db, "show", held["message_id"]), "queen limit --max-in-flight N -- mail -k")
    equal(db.rows("show", ids[4711])[0]["attempt_history"][0]["error"], "invalid address")
    contains(db.error("show", "01a22986-7a10-7c42-8f6e-a3d9e1c24715"), "no message", "keep_finished")
    db.sql("SELECT queen.create_queue(%s)", ids[4711])
    equal(db.rows("show", ids[4711])[0]["kind"], "log")


@test
def show_log(db):
    """show says where each group stands with a message, and what holds up a queue"""
    shop(db)
    db.sql("SELECT queen.subscribe('orders', 'audit')")
    db.sql("SELECT queen.ack(lease) FROM queen.pop('orders', 'audit', partition => 'customer-7', max_messages => 1)")

    def standings(offset):
        message, = db.rows("show", "orders", "--partition", "customer-7", "--offset", offset)
        equal(db.rows("show", message["message_id"]), [message])
        return [(group["consumer_group"], group["state"], group["error"]) for group in message["groups"]]

    equal(standings("0"), [("audit", "done", None), ("billing", "retrying", "no such product")])
    equal(standings("1"), [("audit", "waiting", None), ("billing", "blocked", "no such product")])
    queue, = db.rows("show", "orders")
    equal((column(queue["groups"], "consumer_group"), column(queue["blocked_partitions"], "partition")),
          (["audit", "billing"], ["customer-7"]))
    contains(on_terminal(db, "show", "orders"), '"retry_delay": "00:10:00"', "Consumer groups", "no such product")
    for options in [], ["--partition", "customer-7", "--offset", "0"]:
        contains(on_terminal(db, "show", "orders", *options),
                 "queen skip orders --group billing --partition customer-7 --offset 0")
    db.sql("SELECT queen.skip('orders', 'billing', 'customer-7')")
    equal([standing[1] for standing in standings("0")], ["done", "dead"])
    db.sql("""SELECT queen.configure_key('mail', 'vip', '{"max_in_flight_per_key": 9}')""")
    equal(column(db.rows("show", "mail")[0]["key_limits"], "key"), ["vip"])


@test
def raw(db):
    """show --raw prints the very bytes, except on a terminal"""
    data = bytes(range(256))
    id_ = db.value("SELECT queen.enqueue_bytes('q', %s)::text", data)
    equal(db.queen("show", "q", id_, "--raw").stdout, data)
    contains(on_terminal(db, "show", "q", id_, "--raw"), r"\x1a\x1b")
    id_ = db.value("SELECT queen.enqueue('q', '[1.10, 12345678901234567890123]')::text")
    equal(db.queen("show", id_, "--raw").stdout, b"[1.10, 12345678901234567890123]\n")


@test
def settings(db):
    """NDJSON is the same whatever DateStyle, IntervalStyle and bytea_output are"""
    db.sql("""SELECT queen.create_queue('q', 'work', '{"keep_finished": "1 day"}')""")
    db.sql(r"SELECT queen.enqueue_bytes('q', '\x00ff5c41'), queen.enqueue('q', '[12345678901234567890.10]')")
    db.sql("SELECT queen.complete(message_id, receipt) FROM queen.dequeue('q', 2)")
    db.sql("UPDATE queen.finished_jobs SET started_at = finished_at - interval '76:05:06.5'")
    usual = db.queen("ls", "q", "--oldest-first", PGTZ="Asia/Kolkata").stdout
    contains(usual, rb'"payload":"\\x00ff5c41"', b'"message":[12345678901234567890.10]')
    job = json.loads(usual.splitlines()[0])
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT[\d:.]+\+05:30", job["finished_at"]), job
    assert db.value("SELECT finished_at = %s FROM queen.get_job('q', %s)", job["finished_at"], job["message_id"])
    equal(job["duration"], 273906.5)
    for dates, intervals in ("German", "iso_8601"), ("SQL,DMY", "sql_standard"), ("Postgres", "postgres_verbose"):
        options = f"-c DateStyle={dates} -c IntervalStyle={intervals} -c bytea_output=escape"
        equal(db.queen("ls", "q", "--oldest-first", PGTZ="Asia/Kolkata", PGOPTIONS=options).stdout, usual)


@test
def hostile(db):
    """escapes and formulas in names, messages and errors stay text on a terminal, in NDJSON and in CSV"""
    queue = "=cmd|<i>'\u202e"
    id_ = db.value("SELECT queen.enqueue(%s, %s, key => '@key')::text", queue, json.dumps(NASTY))
    db.sql("SELECT queen.fail(message_id, receipt, %s) FROM queen.dequeue(%s)", "-2+3\n" + NASTY, queue)
    db.sql("SELECT queen.enqueue(%s, '-5')", queue)
    for arguments in (["ls"], ["ls", queue], ["show", id_], ["show", queue], ["search", "<b>"], ["show", id_, "--raw"],
                      ["ls", queue, "--format", "csv"], ["ls", queue, "--format", "ndjson"]):
        shown = on_terminal(db, *arguments, columns=200)
        assert not re.search("[\x1b\x9b\u202e]", shown) and "\\u202e" in shown, (arguments, shown)
    equal(db.rows("show", id_)[0]["message"], NASTY)
    ready, dead = csv.DictReader(io.StringIO(db.queen("ls", queue, "--format", "csv").stdout.decode()))
    equal([dead[name] for name in ("queue", "key", "last_error")], ["'" + queue, "'@key", "'-2+3\n" + NASTY])
    equal((ready["message"], ready["key"]), ("-5", ""))


@test
def table(db):
    """a table fits the terminal, aligns wide characters, keeps ids whole, and has colours unless NO_COLOR is set"""
    def width(text):
        return sum(2 if unicodedata.east_asian_width(character) == "W" else 1 for character in text)

    ids = [db.value("SELECT queen.enqueue('q', %s)::text", json.dumps(text)) for text in ("日本語" * 90, "x" * 300, "é")]
    db.sql("SELECT queen.fail(message_id, receipt, 'boom') FROM queen.dequeue('q', 3)")
    for columns in 80, 81, 150:
        head, *lines = on_terminal(db, "ls", "q", "--oldest-first", columns=columns, LC_ALL="C").splitlines()
        equal(sorted(re.search("[-0-9a-f]{36}", line)[0] for line in lines), ids)
        equal({width(line) for line in lines}, {columns})
        equal(("…" in "".join(lines), "attempts" in head), (True, columns == 150))
    assert re.search(r"\x1b\[31mdead *\x1b\[0m", on_terminal(db, "ls", "q", NO_COLOR=""))
    contains(db.queen("ls", "q", "--format", "table", COLUMNS="").stdout.decode(), "x" * 300)


@test
def activity(db):
    """workers shows who holds what, and throughput what has happened"""
    db.sql("SELECT queen.enqueue_batch('q', '[1, 2, 3]'), queen.create_queue('idle')")
    worker = psycopg2.connect(dbname=db.name, application_name="mailer")
    worker.autocommit = True
    worker.cursor().execute("SELECT queen.dequeue('q', 2, visibility => '1 hour')")
    equal([(row["queue"], row["pid"], row["application_name"], row["state"], row["held"])
           for row in db.rows("workers")], [("q", worker.get_backend_pid(), "mailer", "working", 2)])
    contains(on_terminal(db, "workers", "q"), "mailer")
    contains(on_terminal(db, "workers", "idle"), "No workers")
    worker.close()

    def has_counted():
        db.sql("SELECT queen.enqueue('q', '4')")
        db.sql("SELECT queen.collect()")
        return any(column(db.rows("throughput", "q"), "added"))

    assert until(has_counted)
    equal([len(db.rows("throughput", *options)) for options in ([], ["--step", "1h"], ["--period", "1d"])], [12, 1, 24])
    contains(on_terminal(db, "throughput", "q"), " added, 0 completed")


@test
def mistakes(db):
    """a wrong command line is refused with its cause"""
    shop(db)
    for arguments, text in ((["ls", "mail", "--state", "reddy"], "Valid states are"),
                            (["ls", "mail", "--state", ""], "invalid state"),
                            (["ls", "mail", "--error", ""], "must not be empty"),
                            (["ls", "mail", "--partition", "p"], "only in log queues"),
                            (["ls", "orders", "--key", "k"], "no key"),
                            (["ls", "orders", "--state", "ready"], "retained, dead or scheduled"),
                            (["ls", "mail", "--since", "soon"], "--since"), (["ls", "--groups"], "needs a queue"),
                            (["ls", "orders", "--timers", "--key", "k"], "cannot be used together"),
                            (["ls", "--format", "xml"], "table, ndjson, csv"), (["show", "mail", "17"], "a UUID"),
                            (["show", "mail", "--raw"], "a message is needed"),
                            (["tail", "orders", "--state", "dead"], "queen dead"),
                            (["throughput", "--step", "90s"], "whole minutes")):
        contains(db.error(*arguments, status=2), text)
    for command in "ls", "show", "tail", "workers", "throughput":
        contains(db.error(command, "male"), 'queue "male" does not exist')


@test
def rights(db):
    """a role sees what it may, and is told which right it lacks"""
    ids = shop(db)
    consumer = role(db, "consumer", "SELECT queen.grant_consumer('{}', queue => 'orders')")
    producer = role(db, "producer", "SELECT queen.grant_producer('{}')")
    monitor = role(db, "monitor", "GRANT pg_monitor TO {}")
    admin = role(db, "admin", "SELECT queen.grant_admin('{0}', queue => 'mail'), queen.grant_consumer('{0}')")
    db.sql("SELECT queen.collect()")
    equal(column(db.rows("ls", PGUSER=consumer), "queue"), ["orders"])
    done = db.queen("search", "4711", PGUSER=consumer)
    found, = map(json.loads, done.stdout.splitlines())
    contains(done.stderr.decode(), "admin right")
    equal(db.rows("show", found["message_id"], PGUSER=consumer)[0]["groups"], None)
    equal(db.rows("show", found["message_id"], PGUSER=admin)[0]["groups"], None)
    for arguments in ["--groups"], ["--state", "dead"]:
        equal(len(db.rows("ls", "orders", *arguments, PGUSER=consumer)), len(db.rows("ls", "orders", *arguments)))
    contains(on_terminal(db, "show", "orders", PGUSER=consumer), "retry_delay", "This needs the admin right.")
    for arguments in ["workers"], ["throughput"], ["limit", "orders"]:
        contains(db.error(*arguments, PGUSER=consumer), "reader right")
    contains(db.error("ls", "mail", PGUSER=consumer), "permission denied")
    contains(db.error("ls", "mail", PGUSER=producer), "consumer right")
    equal(db.rows("show", "mail", ids[4711], PGUSER=producer)[0]["state"], "dead")
    for user in monitor, admin:
        equal(column(db.rows("ls", PGUSER=user), "queue"), ["mail", "orders"])
        equal(column(db.rows("workers", PGUSER=user), "state"), ["disconnected"])
        equal(db.rows("show", "mail", PGUSER=user)[0]["dead"], 1)


@test
def tenants(db):
    """a second tenant sees nothing of the first"""
    ids = shop(db)
    other = role(db, "other", f"SELECT queen.grant_admin('{{0}}'); ALTER ROLE {{0}} SET queen.tenant = '{TENANT}'")
    db.sql("SELECT queen.enqueue('mail', '4711')", user=other)
    db.sql("SELECT queen.collect()")
    for environment in {"PGUSER": other}, {"PGOPTIONS": f"-c queen.tenant={TENANT}"}:
        equal([(row["queue"], row["dead"]) for row in db.rows("ls", **environment)], [("mail", 0)])
        equal(column(db.rows("search", "4711", **environment), "message"), [4711])
        equal(db.rows("workers", **environment), [])
        contains(db.error("show", ids[4711], **environment), "no message")


@test
def service_file(db):
    """the program's timeouts yield to those of a service file"""
    services = tempfile.NamedTemporaryFile("w", buffering=1)
    # libpq names a value that it cannot parse, which proves that the value has reached it
    for keyword in "connect_timeout", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout":
        services.write(f"[{keyword}]\nhost=127.0.0.1\nport={db.value('SHOW port')}\n{keyword}=soon\n")
        contains(db.error("ls", status=3, PGSERVICEFILE=services.name, PGSERVICE=keyword), '"soon"')
        contains(db.error("ls", "-d", f"service={keyword}", status=3, PGSERVICEFILE=services.name), '"soon"')


main()
