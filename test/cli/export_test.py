"""queen export and queen import: what arrives is what was there."""
# tier: more
import json
import os
import subprocess
import threading

from exports import RandomQueue, Session, another, consumed, stored
from harness import PATIENCE, contains, equal, main, test, until

SEEDS = range(int(os.environ.get("SEED", 1)), int(os.environ.get("SEED", 1)) + int(os.environ.get("SEEDS", 4)))


def lasting(export):
    """The lines as bytes, without what is new in each export."""
    first, *rest = export.splitlines()
    return [{k: v for k, v in json.loads(first).items() if k not in ("export_id", "exported_at", "created_at")}, *rest]


def same(got, expected, what):
    equal(sorted(got, key=repr), sorted(expected, key=repr))
    for part in expected:
        differ = [(a, b) for a, b in zip(got[part], expected[part]) if a != b]
        assert got[part] == expected[part], f"{what}, {part}: {len(got[part])}/{len(expected[part])}, {differ[:1]}"


def round_trip(database, kind):
    types = set()
    with another() as copy, another() as early_copy:
        source, target = Session(database), Session(copy)
        for seed in SEEDS:
            queue = RandomQueue(source, seed, kind)

            # while deliveries are open, the copy is what the original becomes when they are given back
            early_copy.queen("import", input=database.queen("export", queue.name).stdout)
            for call in queue.give_back:
                source.call(*call)

            export = database.queen("export", queue.name).stdout
            types |= {json.loads(line)["type"] for line in export.splitlines()}
            copy.queen("import", input=export)
            again = copy.queen("export", queue.name).stdout
            same({"export": lasting(again)}, {"export": lasting(export)}, f"seed {seed}")
            same(stored(target, queue.name), stored(source, queue.name), f"seed {seed}")
            expected = consumed(source, queue.name)
            assert expected
            same(consumed(target, queue.name), expected, f"seed {seed}")
            early = consumed(Session(early_copy), queue.name)
            same(*({part: sorted(rows, key=repr) if kind == "work" else rows for part, rows in each.items()}
                   for each in (early, expected)), f"seed {seed}, in flight")
        for each in copy, early_copy:
            equal(each.sql("SELECT * FROM queen.verify()"), [])
    return types - {"queue", "end"}


@test
def random_logs(database):
    """random logs arrive with the same rows, and their groups get the same messages in the same order"""
    equal(round_trip(database, "log"),
          {"group", "partition", "message", "position", "dedup_key", "timer", "cron", "dead_letter"})


@test
def random_work_queues(database):
    """random work queues arrive with the same rows, and workers get the same jobs in the same order"""
    equal(round_trip(database, "work"),
          {"key_limit", "job", "finished_job", "attempt", "dedup_key", "job_note", "timer", "cron", "dead_letter"})


@test
def last_attempt(database):
    """a job that is running its last attempt runs again, and one that was cancelled while it ran does not"""
    database.sql("""SELECT queen.create_queue('q', 'work', '{"max_delivery_attempts": 1}'),
                    queen.enqueue_batch('q', '["last", "cancelled"]')""")
    for _ in range(2):
        database.sql("""SELECT queen.cancel_job('q', message_id) FROM queen.dequeue('q', 1, '1 h')
                        WHERE message = '"cancelled"'""")
    equal([row["state"] for row in database.rows("export", "q") if row["type"] == "job"], ["running"] * 2)
    with another() as copy:
        # this session knows the queue before the import, as a waiting worker does
        worker = Session(copy)
        worker.call("create_queue", "q", "work")
        worker.call("dequeue", "q")
        copy.queen("import", input=database.queen("export", "q").stdout)
        equal(worker.call("dequeue", "q", 9, columns="message, attempt"), [("last", 1)])
        equal(worker.call("dequeue", "q", 9), [])


@test
def duplicates(database):
    """dedup keys go on rejecting duplicates"""
    send = "SELECT queen.push('log', '1', dedup_key => 'k'), queen.enqueue('work', '1', dedup_key => 'k')"
    ids = database.sql(send)
    with another() as copy:
        for queue in "log", "work":
            copy.queen("import", input=database.queen("export", queue).stdout)
        equal(copy.sql(send), ids)


@test
def offsets(database):
    """offsets stay after a purge, an erasure and a rollback, and new messages follow them"""
    session = Session(database)
    session.call("push_batch", "q", "[0, 1, 2]")
    session.call("purge_queue", "q")
    session.call("push", "q", '"first"')
    session.sql("BEGIN; SELECT queen.push('q', '0'); SELECT queen.pop('q', 'early'); ROLLBACK")
    session.call("push_batch", "q", '["kept", {"secret": 1}]')
    session.call("subscribe", "q", "g")
    session.call("pop", "q", "g", 9, auto_ack=True)
    session.sql("""CALL queen.erase('q', containing => '{"secret": 1}')""")
    export = database.queen("export", "q").stdout
    assert b"secret" not in export
    with another() as copy:
        copy.queen("import", input=export)
        for each in database, copy:
            each.sql("SELECT queen.push('q', '1'), queen.push('q', '2', 'new')")
            equal(sorted(each.sql("SELECT msg_offset, message FROM queen.pop('q', 'g', 9, max_partitions => 9)")),
                  [(3, 2), (6, 1)])
        equal(copy.sql("SELECT * FROM queen.verify()"), [])


@test
def only_timers(database):
    """timers are exported before their queue exists, and fire where they arrive"""
    database.sql("SELECT queen.schedule('q', 'k', '1', delay => '1 h')")
    contains(database.error("export", "other"), 'queue "other" does not exist')
    rows = database.rows("export", "q")
    rows[1]["deliver_at"] = "2020-01-01T00:00:00Z"
    with another() as copy:
        copy.queen("import", input="\n".join(map(json.dumps, rows)))
        assert until(lambda: copy.sql("SELECT message_id FROM queen.peek('q')") == [(rows[1]["message_id"],)])


@test
def dead_timers(database):
    """a timer that has failed arrives with its failures, and a dead one can be sent again"""
    database.sql("""SELECT queen.schedule('q', k, '1', delay => '1 h', partition => 'p') FROM unnest('{a,b}'::text[]) k;
                    SELECT queen.create_queue('q', 'work');
                    UPDATE queen.log_timers SET attempts = 4, last_error = 'earlier', deliver_at = '2020-01-01',
                        retry_at = CASE timer_key WHEN 'a' THEN now() ELSE '2999-01-01' END""")
    assert until(lambda: database.sql("SELECT queen.fire_timers()") and database.sql("TABLE queen.dead_letters"))
    with another() as copy:
        copy.queen("import", input=database.queen("export", "q").stdout)
        same(stored(Session(copy), "q"), stored(Session(database), "q"), "rows")
        equal(copy.value("SELECT queen.retry_dead('q', before => 'infinity')"), 1)


@test
def one_snapshot(database):
    """an export is of one moment, and blocks nobody while its reader waits"""
    session = Session(database, options="-c lock_timeout=1")
    for kind, add, take in (("log", "push", "ack(lease) FROM queen.pop('log', 'g', 999)"),
                            ("work", "enqueue", "fail(message_id, receipt) FROM queen.dequeue('work', 999)")):
        session.sql(f"SELECT queen.{add}(%s, to_jsonb(repeat('x', 1000))) FROM generate_series(1, 8000)", kind)
        before = database.queen("export", kind).stdout
        with subprocess.Popen(["queen", "export", kind], stdout=subprocess.PIPE, env=database.environment) as export:
            first = export.stdout.readline()
            equal(database.value("SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query LIKE "
                                 "'SELECT queen.export%'"), 1)
            session.sql(f"SELECT queen.{take}")
            session.call(add, kind, "1", delay="1 h")
            session.call("configure", kind, '{"notify": true}')
            session.call("drop_queue", kind)
            session.sql("CALL queen.maintain()")
            # it may have to wait for autovacuum, whereas the export would hold a lock until it is read
            Session(database, options=f"-c lock_timeout={PATIENCE}s").sql("VACUUM queen.messages, queen.log_segments")
            equal(lasting(first + export.stdout.read()), lasting(before))
        equal(export.returncode, 0)


@test
def under_load(database):
    """beside producers and workers, every job is in the export exactly once, in whatever state"""
    database.sql("""SELECT queen.create_queue('q', 'work', '{"keep_finished": "1 day", "max_delivery_attempts": 2}');
                    CREATE SEQUENCE n""")
    stop = threading.Event()

    def repeat(query):
        session = Session(database)
        while not stop.is_set():
            session.sql(query)

    threads = [threading.Thread(target=repeat, args=(query,)) for query in (
        "SELECT queen.enqueue('q', to_jsonb(nextval('n')), delay => n * interval '1 ms') FROM generate_series(0, 3) n",
        """SELECT CASE WHEN random() < 0.5 THEN queen.complete(message_id, receipt)::text
           ELSE queen.retry(message_id, receipt, '0')::text END FROM queen.dequeue('q', 5, wait => '10 ms')""")]
    for thread in threads:
        thread.start()
    try:
        assert until(lambda: database.value("SELECT count(*) FROM queen.dead_letters") > 20)
        exports = [database.queen("export", "q").stdout for _ in range(3)]
    finally:
        stop.set()
        for thread in threads:
            thread.join(PATIENCE)
    for export in exports:
        numbers = sorted(row["message"] for row in map(json.loads, export.splitlines()) if "message" in row)
        equal(numbers, list(range(1, len(numbers) + 1)))
    database.queen("import", "--queue", "copy", input=exports[-1])
    equal(database.sql("SELECT * FROM queen.verify()"), [])


@test
def wakes(database):
    """an import wakes waiting consumers, and is counted"""
    database.sql("SELECT queen.push('log', '1'), queen.enqueue('work', '1')")
    with another() as copy:
        copy.sql("SELECT queen.subscribe('log', 'g'), queen.create_queue('work', 'work')")
        for queue, take in ("log", "pop('log', 'g', wait => '1 h')"), ("work", "dequeue('work', wait => '1 h')"):
            got = []
            waiter = threading.Thread(daemon=True, target=lambda: got.extend(
                copy.sql(f"SELECT message FROM queen.{take}", options="-c queen.wait_poll_interval=1h")))
            waiter.start()
            assert until(lambda: copy.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Extension' "
                                          "AND query LIKE 'SELECT message%'"))
            copy.queen("import", input=database.queen("export", queue).stdout)
            waiter.join(PATIENCE)
            equal(got, [(1,)])
        assert until(lambda: copy.sql("SELECT messages FROM queen.describe_queues()") == [(1,), (1,)])


@test
def settings(database):
    """the session's settings change nothing, and databases of other encodings get the same text"""
    session = Session(database)
    session.call("create_queue", "größe", "work", '{"message_ttl": "1 day 2 h"}')
    session.call("enqueue", "größe", '"café"', key="é")
    session.call("enqueue_bytes", "größe", bytes(range(256)), deliver_at="2999-03-04 05:06:07.8+00")
    plain = database.queen("export", "größe").stdout
    odd = {"PGTZ": "Asia/Kathmandu", "PGDATESTYLE": "SQL, DMY", "PGCLIENTENCODING": "SJIS",
           "PGOPTIONS": "-c IntervalStyle=sql_standard -c bytea_output=escape -c search_path= -c statement_timeout=1h "
                        "-c default_transaction_isolation=serializable"}
    if int(database.value("SHOW server_version_num")) < 190000:
        odd["PGOPTIONS"] += " -c standard_conforming_strings=off"
    equal(lasting(database.queen("export", "größe", **odd).stdout), lasting(plain))
    for encoding in "LATIN1", "SQL_ASCII":
        with another(encoding) as copy:
            copy.queen("import", input=plain, **odd)
            equal(lasting(copy.queen("export", "größe").stdout), lasting(plain))
            if encoding == "LATIN1":
                contains(copy.error("import", input=plain.replace("café".encode(), "😀".encode())), "lines 1 to 4")


@test
def as_text(db):
    """JSON that is stored as text stays text, without its line breaks"""
    db.sql("SELECT queen.push_many('log', ARRAY[%s]), queen.enqueue_array('work', ARRAY[%s])",
           *['{"bb":1e2,\r\n"a":"\\n"}\n'] * 2)
    with another() as copy:
        for queue in ("log", "work"):
            copy.queen("import", input=db.queen("export", queue).stdout)
        equal(copy.sql("SELECT messages[1]::text, message::text "
                       "FROM queen.pop_many('log'), queen.dequeue_many('work')"),
              [('{"bb":1e2,  "a":"\\n"}', '{"bb":1e2,"a":"\\n"}')])  # a job keeps no white space


main()
