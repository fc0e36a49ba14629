"""queen send with a server: what arrives, what does not, and what it says."""
# tier: more
import bz2
import gzip
import json
import lzma
import os
import random
import resource
import signal
import subprocess
import tempfile
import types
import uuid
from pathlib import Path

from harness import PATIENCE, Pooler, contains, equal, main, test, until

KINDS = ("log", "work")
MANY = 12000  # more than two batches


def numbered(count, bad=None):
    return "".join((bad or {}).get(n, f'{{"user": {{"id": "u{n % 7}"}}, "n": {n}}}') + "\n" for n in range(1,
                                                                                                           count + 1))


def arrived(db, kind, columns="(message ->> 'n')::int", queue=None):
    """In the order of each partition, or of the work queue."""
    group = uuid.uuid4().hex
    if kind == "log":
        db.sql("SELECT queen.subscribe(%s, %s)", queue or kind, group)
    source = (f"queen.pop(%s, '{group}', 100000, max_partitions => 100)" if kind == "log" else
              "(SELECT message_id, CASE WHEN payload IS NULL THEN "
              "coalesce(message, (to_jsonb(m) ->> 'message_text')::jsonb) "
              "END AS message, payload, headers FROM queen.messages m JOIN queen.queues q USING (log_id) "
              "WHERE name = %s ORDER BY enqueue_order) jobs")
    return [row[0] if len(row) == 1 else row for row in db.sql(f"SELECT {columns} FROM {source}", queue or kind)]


def create(db):
    for kind in KINDS:
        db.sql("SELECT queen.create_queue(%s, %s)", kind, kind)


def route(kind):
    return "--partition" if kind == "log" else "--key"


def start(db, *arguments):
    return subprocess.Popen(["queen", "send", *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                            stderr=subprocess.PIPE, env=db.environment, bufsize=0)


def sends_everything(db, **environment):
    for kind in KINDS:
        result, = db.rows("send", kind, "--create", kind, route(kind) + "-from", "user.id", input=numbered(MANY),
                          **environment)
        equal(result,
              {"queue": kind, "sent": MANY, "duplicates": 0, "skipped": 0, "resume_after": MANY, "message_id": None})
        got = arrived(db, kind,
                      ("partition" if kind == "log" else "headers ->> 'queen_key'") + ", (message ->> 'n')::int")
        equal(sorted(got, key=lambda row: row[0]), sorted((f"u{n % 7}", n) for n in range(1, MANY + 1)))
        db.queen("send", "h" + kind, "--create", kind, "--headers", '{"h": 1}', input=numbered(2), **environment)
        equal(arrived(db, kind, "headers", "h" + kind), [{"h": 1}, {"h": 1}])
        contains(db.error("send", kind, input=numbered(9, {5: "{\"n\": 1e999999}"}), **environment), "line 5: ")


@test
def order(db):
    """a file arrives whole, in its order for each partition or key"""
    sends_everything(db)


@test
def pooled(db):
    """through a pooler"""
    with tempfile.TemporaryDirectory() as directory:
        pooler = Pooler(directory, types.SimpleNamespace(port=db.value("SHOW port")))
        try:
            sends_everything(db, PGHOST="127.0.0.1", PGPORT=str(pooler.port))
        finally:
            pooler.stop()


@test
def one_message(db):
    """one message, as JSON or as bytes, with its id"""
    create(db)
    for kind in KINDS:
        result, = db.rows("send", kind, "-m", '"hello"')
        equal(arrived(db, kind, "message_id::text, message"), [(result["message_id"], "hello")])
        db.queen("send", kind, "-m", "null")
        db.queen("send", kind, "-m", "hello", "--input", "bytes")
        db.queen("send", kind, "--input", "bytes", input=bytes(range(256)))
        db.queen("send", kind, "--input", "bytes")
        db.queen("send", kind, input=b"a\xff\nb \\\n")
        equal(arrived(db, kind, "message::text, encode(payload, 'hex')")[1:],
              [("null", None), (None, b"hello".hex()), (None, bytes(range(256)).hex()), (None, ""), (None, "61ff"),
               (None, "62205c")])
        contains(db.queen("send", kind, "-m", "1", "--format", "table").stdout.decode(), f"sent 1 message to {kind}: ")
    db.queen("send", "work", "--input", "bytes", "--max-attempts", "2", input=bytes(2 << 20))
    equal(arrived(db, "work", "length(payload), headers")[-1], (2 << 20, {"queen_max_attempts": 2}))
    with open("/dev/full", "w") as full, \
            subprocess.Popen(["queen", "send", "log", "-m", "1"], stdout=full, stderr=subprocess.PIPE,
                             env=db.environment, text=True) as process:
        contains(process.stderr.read(), "No space left", "The messages were sent.")
    contains(db.error("send", "log", "-m", "hello"), "invalid JSON", "--input bytes")
    contains(db.error("send", "log", '{"a": 1}', status=2), "--message")


@test
def job_types(db):
    """jobs get a type from an option or a field, beside their other headers"""
    text = 'id,task\n1,Invoice\n2,\n3,"A ""B"" \\"\n'
    for n, options in enumerate(([], ["--headers", "{}"], ["--headers", '{"h": 1}', "--key-from", "id"],
                                 ["--headers", '{"h": 1}', "--key-from", "id", "--dedup-key-from", "id"])):
        db.queen("send", f"q{n}", "--create=work", "--type-from=task", "--type=Mail", *options, input=text)
        equal(db.sql("SELECT headers ->> 'queen_type', headers ? 'h' FROM queen.dequeue(%s, 9) "
                     "ORDER BY message -> 'id'", f"q{n}"),
              [(name, n > 1) for name in ("Invoice", "Mail", 'A "B" \\')])
    create(db)
    db.queen("send", "work", "--input=bytes", "--type=Photo", "--dedup-key=k", input=bytes(2 << 20))
    equal(arrived(db, "work", "headers ->> 'queen_type'"), ["Photo"])
    row, = db.rows("send", "q", "--dry-run", "--key-from=a", "--dedup-key-from=b", "--type-from=c.d",
                   input='{"a": 1, "b": 2, "c": {"d": "T"}}')
    equal((row["key"], row["dedup_key"], row["type"]), ("1", "2", "T"))
    contains(db.error("send", "work", "--type-from=task", input=text), "line 3", "--type names a type")
    contains(db.error("send", "work", "--type-from=tsak", "--type=T", input=numbered(2)), "no message has")
    contains(db.error("send", "log", "-m1", "--type=T", status=2), "--type", "log queue")
    contains(db.error("send", "work", "-m1", "--type=T", '--headers={"queen_type": "U"}', status=2), "queen_type")


@test
def packed_pipe(db):
    """with --commit-every, what has been unpacked is committed while the pipe stays open"""
    text = "".join(json.dumps({"n": n, "pad": random.Random(n).randbytes(500).hex()}) + "\n" for n in range(2000))
    for name, pack in (("gz", gzip.compress), ("bz2", bz2.compress), ("xz", lzma.compress)):
        with start(db, name, "--create=work", "--commit-every=100000") as process:
            process.stdin.write(pack(text.encode()))
            assert until(lambda: len(arrived(db, "work", "1", name)) > 1000)
            process.communicate(b"", PATIENCE)
            equal((process.returncode, len(arrived(db, "work", "1", name))), (0, 2000))


@test
def listings(db):
    """the rows of queen's own lists are not taken for messages"""
    for message in ('{"order": 1}', "[1, 2]"):
        db.sql("SELECT queen.enqueue('mail', %s)", message)
    db.sql("SELECT queen.enqueue_bytes('mail', 'x'), queen.push('log', '{}')")
    lists = [db.queen("ls", queue).stdout for queue in ("log", "mail")]
    db.sql("SELECT queen.fail(message_id, receipt, 'bad') FROM queen.dequeue('mail', 3)")
    dead = db.queen("dead", "mail", "--list").stdout
    for text in (*lists, dead, db.queen("dead", "mail", "--list", "--format=csv").stdout,
                 json.dumps(db.rows("dead", "mail", "--list"), indent=1)):
        contains(db.error("send", "mail", input=text), "standard input, line ", "--root message", "Nothing was sent")
    contains(db.error("send", "mail", "--root=message", input=dead), "bytes", "--skip-bad")
    db.queen("send", "mail", "--root=message", "--skip-bad", input=dead)
    equal(sorted(arrived(db, "work", "message::text", "mail")), ["[1, 2]", '{"order": 1}'])
    equal(db.rows("send", "log", "--root=.", input=dead)[0]["sent"], 3)


@test
def lack_of_memory(db):
    """lack of memory is an error with a line, which --skip-bad does not pass over"""
    if "sanitized" in os.environ["QUEEN_PROGRAM"]:  # a sanitizer cannot start under a limit
        return
    create(db)
    large = "x" * (12 << 20)
    for text in ("id,text\n1,a\n2," + large + "\n", '{"a": 1}\n{"a": 2}\n{"a": "%s"}\n' % large):
        for megabytes in (14, 26, 38, 50):
            with start(db, "work", "--skip-bad") as process:
                resource.prlimit(process.pid, resource.RLIMIT_DATA, (megabytes << 20,) * 2)
                errors = process.communicate(text.encode(), PATIENCE)[1].decode()
            contains(errors, "standard input, line ", "out of memory", "Nothing was sent")
            equal(process.returncode, 1)
    equal(arrived(db, "work"), [])


@test
def unchanged(db):
    """numbers and text arrive unchanged"""
    create(db)
    texts = ['{"long": 12345678901234567890.10, "b": 1e300 , "a": "é\\"\\\\\\n😀\\ud83d\\ude00", '
             '"b": [1.0, {"z": 1, "y": 2}]\t}',
             '{"\\u0061": 1, "a": 2, "": 3}', "{}", '{ "a" : "}" }']
    for kind in KINDS:
        db.queen("send", kind, input="\n".join(texts))
        db.queen("send", kind, "-m", texts[0])
        db.queen("send", kind, "--input", "csv", "--accept=short-rows",
                 input='zip;n;"a ""b"""\n007;1,50;"x\r\n\\y"\n1\n')
        expected = [*texts, texts[0], json.dumps({"zip": "007", "n": "1,50", 'a "b"': "x\r\n\\y"}), '{"zip": "1"}']
        equal(arrived(db, kind, "message::text"), [db.value("SELECT %s::jsonb::text", text) for text in expected])


@test
def as_text(db):
    """JSON is not converted on its way"""
    create(db)
    for kind, query in zip(KINDS, ("SELECT unnest(messages)::text FROM queen.pop_many('log')",
                                   "SELECT message::text FROM queen.dequeue_many('work')")):
        db.queen("send", kind, input='{"bb":1e2,  "a":1}\n{"a":[ ]}\n')
        db.queen("send", kind, "--input", "csv", "--headers", '{"h": 1}', input="zip,n\n1,2\n")
        # a job is stored without white space
        equal([text.replace(" ", "") for text, in db.sql(query)],
              ['{"bb":1e2,"a":1}', '{"a":[]}', '{"zip":"1","n":"2"}'])


@test
def options(db):
    """priority, ttl, attempts, delay and headers"""
    create(db)
    db.queen("send", "work", "--priority", "high", "--ttl", "1h", "--key", "k", input=numbered(2))
    db.queen("send", "work", "--priority", "low", "--ttl", "1h", "--max-attempts", "3", "--headers", '{"a": 1}',
             input=numbered(2))
    equal(db.sql("SELECT priority, key, max_attempts = 3, headers -> 'a', expires_at - enqueued_at = '1h' "
                 "FROM queen.list_jobs('work')"),
          2 * [("high", "k", False, None, True)] + 2 * [("low", None, True, 1, True)])
    for kind in KINDS:
        db.queen("send", "later" + kind, "--create", kind, "--delay", "1h", input=numbered(2))
        db.queen("send", "later" + kind, "--create", kind, "--deliver-at", "2100-01-01", input=numbered(1))
        equal(db.value("SELECT count(*) FROM queen.list_timers(%s)", "later" + kind), 3)
    db.queen("send", "log", "--delay", "1ms", input=numbered(2500))
    assert until(lambda: len(arrived(db, "log")) == 2500)
    equal(arrived(db, "log"), list(range(1, 2501)))


@test
def bad_options(db):
    """a bad option is not blamed on a line, and not skipped"""
    create(db)
    for arguments, part in ((["work", "--priority", "urgent"], "invalid priority"),
                            (["log", "--delay", "soon"], "interval"),
                            (["work", "--ttl", "x", "--delay", "1"], "ttl"), (["log", "--partition", "x" * 300], "255"),
                            (["log", "--headers", "[1]"], "--headers"), (["work", "--headers", '{}, "key": 1'],
                                                                         "--headers"),
                            (["log", "--key", "k"], "--partition"), (["work", "--partition-from", "n"], "--key-from"),
                            (["log", "--partition", ""], "empty"), (["log", "--dedup-key", "k"], "--dedup-key-from"),
                            (["log", "--input", "lines", "--root", "x"], "--root")):
        for more in ([], ["--skip-bad"]):
            error = db.error("send", *arguments, *more, input=numbered(3), status=2)
            contains(error, part)
            assert "line 1" not in error, error
    equal(arrived(db, "log") + arrived(db, "work"), [])


@test
def mistyped(db):
    """a queue is created only on request"""
    contains(db.error("send", "odrers", input=numbered(3)), '"odrers" does not exist', "--create")
    contains(db.error("send", "q", "--create", "work", input=numbered(3, {3: "x"})), "line 3")
    equal(db.sql("SELECT queue FROM queen.describe_queues()"), [])
    for kind in KINDS:
        for _ in range(2):
            db.queen("send", kind, "--create", kind, "-m", '{"n": 1}', PGOPTIONS="-c queen.auto_create=off")
        equal(arrived(db, kind), [1, 1])
        db.queen("send", "empty" + kind, "--create", kind)
        equal(db.value("SELECT kind FROM queen.describe_queues() WHERE queue = %s", "empty" + kind), kind)
    contains(db.error("send", "log", "--create", "work", "-m", "1"), "is a log queue")


@test
def few_rights(db):
    """a producer of one queue can send to it, and to no other"""
    create(db)
    for kind, other in (KINDS, KINDS[::-1]):
        db.sql(f"CREATE ROLE sends_{kind} LOGIN; SELECT queen.grant_producer('sends_{kind}', '{kind}')")
        db.queen("send", kind, input=numbered(2), PGUSER=f"sends_{kind}")
        contains(db.error("send", other, "--skip-bad", input=numbered(2), PGUSER=f"sends_{kind}"), "permission denied")
    equal([arrived(db, kind) for kind in KINDS], [[1, 2], [1, 2]])


@test
def all_or_nothing(db):
    """a bad line is named and nothing is sent, even if only the server refuses it"""
    create(db)
    for kind in KINDS:
        for line, bad in ((MANY, "{"), (7001, '{"user": {"id": "a"}, "n": 1e999999}'),
                          (6000, '{"user": {"id": "a\\tb"}}'),
                          (3, '{"user": {"id": "\\u0000"}}'), (9000, "{}")):
            contains(db.error("send", kind, route(kind) + "-from", "user.id", input=numbered(MANY, {line: bad})),
                     f"standard input, line {line}: ", "Nothing was sent.")
        equal(arrived(db, kind), [])


@test
def skipping(db):
    """--skip-bad sends each of the others once, in order"""
    create(db)
    bad = {1: '{"n": 1e999999}', 2: "x", 5001: '{"n": 1e999999}', 5002: '{"n": 1e999999}', MANY: '{"n": 1e999999}'}
    for kind in KINDS:
        done = db.queen("send", kind, "--skip-bad", input=numbered(MANY, bad))
        result = json.loads(done.stdout)
        equal((result["sent"], result["skipped"]), (MANY - len(bad), len(bad)))
        contains(done.stderr.decode(), *(f"skipped standard input, line {line}: " for line in bad))
        equal(arrived(db, kind), [n for n in range(1, MANY + 1) if n not in bad])


@test
def resuming(db):
    """--commit-every says where to go on, and --resume-after goes on there"""
    create(db)
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "a.ndjson")
        for kind, bad in zip(KINDS, ("{", '{"n": 1e999999}')):
            path.write_text(numbered(50, {27: bad}))
            done = db.queen("send", kind, path, "--commit-every", "10", status=1)
            contains(done.stderr.decode(), "line 27", "--resume-after 20")
            equal((json.loads(done.stdout)["resume_after"], arrived(db, kind)), (20, list(range(1, 21))))
            path.write_text(numbered(50))
            equal(db.rows("send", kind, path, "--resume-after", "20")[0]["sent"], 30)
            equal(arrived(db, kind), list(range(1, 51)))
        contains(db.error("send", "log", path, "--resume-after", "51"), "has only 50 messages")


@test
def duplicates(db):
    """dedup keys drop messages, or name the line"""
    create(db)
    for kind in KINDS:
        db.queen("send", kind, "--dedup-key-from", "n", input=numbered(3))
        result, = db.rows("send", kind, "--dedup-key-from", "n", input=numbered(5))
        equal((result["sent"], result["duplicates"]), (2, 3) if kind == "work" else (5, None))
        equal(arrived(db, kind), [1, 2, 3, 4, 5])
    db.sql("""SELECT queen.create_queue('strict', 'log', '{"dedup": "error"}')""")
    for arguments in (["strict"], ["new", "--create", "work", "--on-duplicate", "error"]):
        contains(db.error("send", *arguments, "--dedup-key-from", "n", input=numbered(5100, {5050: '{"n": 7}'})),
                 "line 5050: ")


@test
def resent(db):
    """a file with dedup keys adds nothing when it is sent again, whatever became of its messages"""
    def send(queue, *options):
        db.queen("send", queue, "--dedup-key-from", "n", *options, input=numbered(3))

    def finish():
        return db.value("SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('jobs', 10)")

    db.queen("configure", "events", "--create", "log", "dedup_window=1ms")
    db.queen("configure", "jobs", "--create", "work")
    for finished in 3, 0:
        send("events")
        send("jobs")
        equal((len(db.rows("ls", "events")), finish()), (3, finished))
    db.queen("drop", "jobs", "--yes")
    for options in [["--dedup-window", "queue"], ["--on-duplicate", "replace"]] * 2:
        send("jobs", "--create", "work", *options)
        equal(finish(), 3)
    db.queen("configure", "weekly", "--create", "log", "dedup_window=7d")
    send("weekly")
    db.sql("UPDATE queen.log_txns SET pushed_at = pushed_at - interval '2 days'")
    send("weekly")
    equal(len(db.rows("ls", "weekly")), 3)
    send("events")
    equal(len(db.rows("ls", "events")), 6)
    contains(db.error("send", "events", "-m", "1", "--dedup-window", "1h", status=2), "--dedup-key")
    contains(db.error("send", "events", "-m", "1", "--dedup-key=k", "--dedup-window", "40d"), "dedup_window")


@test
def slow_pipe(db):
    """with --commit-every, messages from a slow pipe get out while it is open"""
    create(db)
    for kind, lines in (("log", [b'{"n": 1, "a": [{}]}\n', b'{"n": 2}\n{"n"', b": 3}\n"]),
                        ("work", [b"n,m\n1,x\n", b"2,x\n3", b",x\n"])):
        with start(db, kind, "--commit-every", "1000") as process:
            for count, line in enumerate(lines, 1):
                process.stdin.write(line)
                assert until(lambda: len(arrived(db, kind)) == count), line
            process.send_signal(signal.SIGINT)
            equal(process.wait(PATIENCE), 130)
        equal(arrived(db, kind), [1, 2, 3])


@test
def cut_short(db):
    """Ctrl-C or a lost connection sends nothing"""
    create(db)
    backend = "FROM pg_stat_activity WHERE application_name = 'queen' AND datname = current_database()"
    for status in (130, 3):
        with start(db, "work") as process:
            process.stdin.write(numbered(MANY).encode())
            assert until(lambda: db.value(f"SELECT count(backend_xid) {backend}"))
            if status == 130:
                process.send_signal(signal.SIGINT)
            else:
                db.sql(f"SELECT pg_terminate_backend(pid, 60000) {backend}")
                process.stdin.close()
            equal(process.wait(PATIENCE), status)
            contains(process.stderr.read().decode(), "Nothing was sent.")
        assert until(lambda: not db.value(f"SELECT count(*) {backend}"))
        equal(arrived(db, "work"), [])


main()
