"""queen export and queen import: files, damage, second runs, rights and poolers."""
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

import psycopg2
from exports import RandomQueue, Session, another
from harness import PATIENCE, Pooler, contains, equal, main, test, until

TENANT = "6f1c9a52-31c8-4f4e-9c1d-2b7a0e4f8d10"


def fill(database, **connection):
    database.sql("""SELECT queen.push_batch('log', '[1, 2, 3]'), queen.enqueue_batch('work', '[1, 2, 3]'),
                    queen.enqueue('work', '4', delay => '1 h', dedup_key => 'k')""", **connection)
    database.sql("""SELECT queen.nack(lease, dead => true) FROM queen.pop('log', 'g');
                    SELECT queen.fail(message_id, receipt) FROM queen.dequeue('work')""", **connection)


def contents(database, queue, **environment):
    return [row["message"] for row in database.rows("export", queue, **environment) if "message" in row]


def lines(rows):
    return "".join(json.dumps(row) + "\n" for row in rows)


@test
def first_version(database):
    """files of the first version of the format can be read, and give the same again"""
    for kind in "log", "work":
        path = os.path.join(os.path.dirname(__file__), f"exports/version_1_{kind}.ndjson")
        database.queen("import", path)
        with open(path, "rb") as file:
            # their jobs expire in 9999, which stands for never
            expected = file.read().replace(b'"ttl_chosen":true,', b"")
        equal(database.queen("export", kind).stdout.splitlines()[1:], expected.splitlines()[1:])


@test
def files(database):
    """a file is packed by its name, keeps the mode and the link of an earlier one, and is imported"""
    fill(database)
    with tempfile.TemporaryDirectory() as directory:
        for suffix, unpack in ("", bytes), (".gz", gzip.decompress), (".xz", lzma.decompress), \
                              (".bz2", bz2.decompress), (".zst", None):
            path = f"{directory}/log{suffix}"
            contains(database.queen("export", "log", "-o", path).stderr.decode(),
                     "3 messages, 1 partition, 1 group, 1 dead letter")
            with open(path, "rb") as file:
                assert unpack(file.read()).startswith(b'{"type"') if unpack else file.read(2) == b"\x28\xb5"
            contains(database.queen("import", path, "--queue", f"copy{suffix}").stderr.decode(), "imported 3 messages")
            contains(database.error("send", "log", path), "is the export of a queue", "queen import")
        contains(database.error("export", "log", path, status=2), "put -o before it")
        os.chmod(f"{directory}/log", 0o600)
        os.symlink("log", f"{directory}/link")
        database.queen("export", "work", "-o", f"{directory}/link")
        assert os.path.islink(f"{directory}/link")
        equal(os.stat(f"{directory}/log").st_mode & 0o777, 0o600)


@test
def no_half_file(database):
    """an export that fails leaves the earlier file and no other, and a full disk is an error"""
    database.sql("SELECT queen.push('q', to_jsonb(md5(n::text))) FROM generate_series(1, 9000) n")

    def little_room():
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (10000, 10000))

    for name in "old", "old.gz":
        with tempfile.TemporaryDirectory() as directory:
            with open(f"{directory}/{name}", "w") as file:
                file.write("earlier")
            database.error("export", "unknown", "-o", f"{directory}/{name}")
            done = subprocess.run(["queen", "export", "q", "-o", f"{directory}/{name}"], preexec_fn=little_room,
                                  env=database.environment, capture_output=True, timeout=PATIENCE)
            equal(done.returncode, 1)
            contains(done.stderr.decode(), "could not write file", "File too large")
            equal(os.listdir(directory), [name])
            equal(os.path.getsize(f"{directory}/{name}"), len("earlier"))
    with tempfile.TemporaryDirectory() as directory:
        done = subprocess.run([os.environ["QUEEN_PROGRAM"], "export", "q", "-o", f"{directory}/q.xz"],
                              env=database.environment | {"PATH": directory}, capture_output=True, timeout=PATIENCE)
        equal((done.returncode, os.listdir(directory)), (1, []))
        contains(done.stderr.decode(), "could not start xz")
    with open("/dev/full", "w") as full:
        done = subprocess.run(["queen", "export", "q"], stdout=full, stderr=subprocess.PIPE, env=database.environment)
    equal(done.returncode, 1)
    contains(done.stderr.decode(), "No space left on device")
    done = subprocess.run("set -o pipefail; queen export q | head -1", shell=True, executable="bash",
                          env=database.environment, capture_output=True, timeout=PATIENCE)
    equal((done.returncode, done.stderr), (0, b""))


@test
def damage(database):
    """a damaged file is refused with the number of its line, and leaves nothing"""
    fill(database)
    log, work = database.rows("export", "log"), database.rows("export", "work")
    text = lines(log).encode()

    def changed(rows, number, **fields):
        return lines(rows[:number - 1] + [rows[number - 1] | fields] + rows[number:])

    with another() as copy:
        for damaged, *expected in (
                ("", "standard input is empty"),
                ("a,b\n1,2\n", "line 1: not the first line of an export", "queen send"),
                (lines(log[1:]), "line 1: not the first line"),
                (lines(log[:-1]), "standard input, line 8: the export ends without its last line"),
                (text[:-5], "line 9: not a complete JSON object"),
                (gzip.compress(text)[:-30], "truncated"),
                (lines(log[:3] + log[4:]), "line 8: the counts do not match", '"message": 2'),
                (lines(log + log), "line 10: the export has already ended"),
                (lines(log[:4] + log), "line 5: another export begins"),
                (lines(log[:4] + log[3:]), "line 5: msg_offset 0 is out of order"),
                (lines(log[:2] + log[3:]), 'line 3: partition "Default" has not begun'),
                (lines(log[:1] + work[1:]), "line 2: this job is not for a log queue"),
                (lines(work[:2] + work[1:]), "line 3: queue \"work\" already has message"),
                (text.replace(b'"message": 2', b'"message": "\xff"'), "line 5: not text in UTF-8"),
                (text.replace(b'"message": 2', b'"message": "\0"'), "line 5: not text in UTF-8"),
                (text.replace(b'"message": 2', b'"message": tru'), 'line 5: invalid field "message"'),
                (text.replace(b'"message": 2', b'"message": ' + b"[" * 10**6 + b"]" * 10**6), "line 5:", "stack depth"),
                (changed(log, 1, version=2, new=1), "line 1: version 2 of the export format is not supported"),
                (changed(log, 1, options={"lease_time": 0}), 'line 1: option "lease_time"'),
                (changed(log, 4, type="other"), 'line 4: unknown type "other"'),
                (changed(log, 4, colour=1), 'line 4: unknown field "colour"'),
                (changed(log, 4, message_id=None), 'line 4: field "message_id" is missing'),
                (changed(log, 4, payload=""), "line 4: exactly one of"),
                (changed(log, 5, enqueued_at="2001-01-01T00:00Z"), "line 5: enqueued_at is before"),
                (changed(log, 7, committed=3), "line 7: the position is after the end"),
                (changed(log, 8, consumer_group=None), "line 8:", "do not fit"),
                (changed(work, 2, attempts=1), "line 2:", 'do not fit state "ready"'),
                (changed(work, 2, priority="urgent"), 'line 2: invalid field "priority"', "low, medium, high"),
                (changed(work, 2, expires_at="infinity"), "line 2:", "out of range")):
            contains(copy.error("import", input=damaged), *expected)
        equal(copy.sql("SELECT * FROM queen.describe_queues()"), [])
        copy.queen("import", input=b"\xef\xbb\xbf" + text.replace(b"\n", b"\r\n\n"))
        copy.queen("import", "--queue", "from_powershell", input=text.decode().encode("utf-16"))
        assert copy.value("SELECT queen.import_queue('by_sql', %s)", "\ufeff" + text.decode())


@test
def many_pieces(database):
    """a file of many pieces and a large message arrive, and damage at its end undoes all"""
    database.sql("""SELECT queen.push('q', to_jsonb(repeat(md5(n::text), 30))) FROM generate_series(1, 9000) n;
                    SELECT queen.push_bytes('q', decode(repeat('00ff', 3000000), 'hex'))""")
    export = database.queen("export", "q").stdout
    with another() as copy:
        contains(copy.error("import", input=export.replace(b'"msg_offset":9000', b'"msg_offset":1')), "line 9003:")
        equal(copy.value("SELECT count(*) FROM queen.log_segments"), 0)
        copy.queen("import", input=export)
        equal(copy.queen("export", "q").stdout.splitlines()[1:], export.splitlines()[1:])


@test
def any_value(database):
    """whatever a field holds, an import is refused or leaves sound tables that can be consumed"""
    odd = [None, -1, 0, 1, 4, 5, 32767, 2**31, 2**62, 2**63, 0.5, True, "", "x", "\x01", "work", "running", "retrying",
           "ready", "1970-01-01T00:00Z", "9999-12-31T00:00Z", "294276-12-31T00:00Z", "4000-01-01 BC", "-infinity",
           [], {}, {"queen_key": 1, "queen_redriven": {"consumer_groups": 1}},
           "00000000-0000-0000-0000-000000000000"]
    chance, session, imported = random.Random(1), Session(database), 0
    for kind, take in ("log", "pop(%s, 'g', 9, max_partitions => 9)"), ("work", "dequeue(%s, 9)"):
        with open(os.path.join(os.path.dirname(__file__), f"exports/version_1_{kind}.ndjson")) as file:
            rows = [json.loads(line) for line in file]
        for number, row in enumerate(rows):
            for field in row:
                for value in chance.sample(odd, int(os.environ.get("VALUES", 4))):
                    queue = f"q{imported}"
                    text = lines(rows[:number] + [row | {field: value}] + rows[number + 1:])
                    try:
                        session.call("import_queue", queue, text, new_ids=True)
                    except psycopg2.Error as error:
                        assert error.pgcode[:2] in ("22", "23", "42", "55", "0A"), (field, value, error)
                        contains(error.pgerror, "line ")
                        continue
                    imported += 1
                    session.sql(f"SELECT count(*) FROM queen.{take}", queue)
                    session.call("retry_dead", queue, since="1970-01-01", to_group_only=False, out_of_order=True)
                    session.sql("SELECT count(*) FROM queen.export_queue(%s)", queue)
    assert imported > 100
    session.call("fire_timers")
    session.sql("CALL queen.maintain()")
    equal(session.call("verify"), [])


@test
def twice(database):
    """a queue with content is refused, and no second run duplicates anything, even when all has been consumed"""
    fill(database)
    with another() as copy:
        for queue in "log", "work":
            export, later = database.queen("export", queue).stdout, database.queen("export", queue).stdout
            copy.queen("import", input=export)
            contains(copy.error("import", input=later), f'queue "{queue}" already has', "--append", "--queue")
            contains(copy.error("import", "--append", input=later), "already has message")
        copy.sql("""SELECT queen.cancel_jobs('work', 'ready, scheduled'),
                    queen.delete_dead('work', before => 'infinity')""")
        equal(contents(copy, "work"), [])
        for flags in [], ["--append"], ["--new-ids"]:
            contains(copy.error("import", *flags, input=export), "this export was already imported")
        contains(copy.error("import", "--queue", "log", input=later), "log", "another name")


@test
def restore(database):
    """after a purge or a drop, the same jobs come back with their ids"""
    fill(database)
    export = database.queen("export", "work").stdout
    for statement in ("drop_queue('work')", "purge_queue('work'), queen.delete_dead('work', before => 'infinity')",
                      "drop_queue('work')"):
        # so that the cleanup has had no chance
        Session(database).sql(f"SELECT queen.{statement}; SELECT queen.import_queue('work', %s)", export.decode())
        equal(database.queen("export", "work").stdout.splitlines()[1:], export.splitlines()[1:])
    database.sql("CALL queen.maintain()")
    equal(database.sql("SELECT * FROM queen.verify()"), [])
    equal(database.value("SELECT count FROM queen.count_jobs('work', 'ready')"), 2)


@test
def append(database):
    """with --append, messages follow those that are there, and the queue keeps its options and rules"""
    fill(database)
    database.sql("""SELECT queen.push('log', '9', 'other'), queen.configure('log', '{"max_deliveries": 7}'),
                    queen.declare_cron('work', 'k', '@yearly', '"theirs"')""")
    with another() as copy:
        copy.sql("""SELECT queen.push('log', '0'), queen.enqueue('work', '0'),
                    queen.declare_cron('work', 'k', '@yearly', '"ours"')""")
        for queue, warning in ("log", "1 of the positions"), ("work", "keeps its own cron rule"):
            export = database.queen("export", queue).stdout
            contains(copy.queen("import", "--append", input=export).stderr.decode(), warning)
        equal(contents(copy, "log"), [0, 1, 2, 3, 9, 1])
        equal(contents(copy, "work"), [0, 2, 3, 4, "ours", 1])
        equal(copy.rows("export", "log")[0]["options"], {})
        equal(copy.sql("SELECT * FROM queen.verify()"), [])


@test
def same_database(database):
    """a copy in the same database gets new ids, to which its keys and timers refer"""
    fill(database)
    export = database.queen("export", "work").stdout
    contains(database.queen("import", "--queue", "copy", input=export).stderr.decode(), "new ids")
    equal(contents(database, "copy"), contents(database, "work"))
    timer, = [row for row in database.rows("export", "copy") if row["type"] == "timer"]
    assert timer["message_id"].encode() not in export
    equal(database.value("SELECT queen.enqueue('copy', '5', dedup_key => 'k')"), timer["message_id"])
    with another() as copy:
        copy.queen("import", input=export)
        contains(copy.error("import", "--queue", "second", input=export), "in use in another queue", "--new-ids")
        copy.queen("import", "--queue", "second", "--new-ids", input=export)
    for queue in "work", "copy":
        equal(database.value("SELECT queen.retry_dead(%s, since => '1970-01-01')", queue), 1)
    equal(database.sql("SELECT * FROM queen.verify()"), [])


@test
def rights(database):
    """an admin of some queues moves those, in its own tenant; other roles are told what they lack"""
    fill(database)
    database.sql(f"""CREATE ROLE mover LOGIN; CREATE ROLE worker LOGIN; ALTER ROLE mover SET queen.tenant = '{TENANT}';
                     SELECT queen.grant_admin('mover', queue_prefix => 'w'), queen.grant_consumer('worker'),
                            queen.grant_producer('worker')""")
    export = database.queen("export", "work").stdout
    contains(database.error("export", "work", PGUSER="worker"), "permission denied")
    contains(database.error("import", "--queue", "w2", input=export, PGUSER="worker"), "permission denied")
    contains(database.error("export", "log", PGUSER="mover"), "permission denied")
    contains(database.error("import", "--queue", "other", input=export, PGUSER="mover"), "permission denied")
    contains(database.error("export", "work", PGUSER="mover"), "does not exist")
    database.queen("import", input=export, PGUSER="mover")
    equal(contents(database, "work", PGUSER="mover"), [2, 3, 4, 1])
    equal(database.queen("export", "work").stdout.splitlines()[1:], export.splitlines()[1:])


@test
def foreign_ids(database):
    """a dedup key or a note that names the job of another queue has no hold on it"""
    fill(database)
    rows = database.rows("export", "work")
    first, second = (row["message_id"] for row in rows if row["type"] == "job")
    key, = (row for row in rows if row["type"] == "dedup_key")
    database.queen("import", "--queue", "other", input=lines([
        rows[0] | {"created_at": None}, key | {"message_id": first},
        {"type": "job_note", "message_id": second, "note": "cancelled"},
        {"type": "end", "counts": {"dedup_key": 1, "job_note": 1}}]))
    database.sql("SELECT queen.enqueue('other', '5', dedup_key => 'k', on_duplicate => 'replace')")
    database.sql("CALL queen.maintain()")
    equal(contents(database, "work"), [2, 3, 4, 1])


@test
def interrupted(database):
    """an import that is interrupted leaves nothing, and nobody sees it before its end"""
    database.sql("SELECT queen.enqueue('q', to_jsonb(repeat('x', 1000))) FROM generate_series(1, 6000)")
    export = database.queen("export", "q").stdout
    with another() as copy, subprocess.Popen(["queen", "import"], stdin=subprocess.PIPE, stderr=subprocess.DEVNULL,
                                             env=copy.environment) as program:
        program.stdin.write(export[:-100])
        program.stdin.flush()
        assert until(lambda: copy.sql("SELECT 1 FROM pg_stat_activity WHERE backend_xid IS NOT NULL "
                                      "AND query ~ 'import_queue'"))
        equal(copy.sql("SELECT * FROM queen.describe_queues()"), [])
        program.send_signal(signal.SIGINT)
        equal(program.wait(PATIENCE), 130)
        equal(copy.value("SELECT count(*) FROM queen.messages"), 0)


@test
def pooled(database):
    """both work through a pooler in transaction mode"""
    queue = RandomQueue(Session(database), 1, "log", 40).name
    with tempfile.TemporaryDirectory() as directory, another() as copy:
        pooler = Pooler(directory, types.SimpleNamespace(port=database.value("SHOW port")))
        try:
            through = {"PGHOST": "127.0.0.1", "PGPORT": str(pooler.port)}
            export = database.queen("export", queue, **through).stdout
            copy.queen("import", input=export, **through)
            equal(copy.queen("export", queue, **through).stdout.splitlines()[1:], export.splitlines()[1:])
        finally:
            pooler.stop()


main()
