"""queen work with a program."""
# tier: more
import contextlib
import json
import os
import pty
import signal
import subprocess
import tempfile
from pathlib import Path

import psycopg2

from harness import PATIENCE, contains, equal, main, test
from workers import (HELD, TRACEPARENT, TRACESTATE, Worker, children_named, content_key, create, dead, end_sessions,
                     is_running, is_waiting, lines, next_attempts, send, wait)

BOTH = ["jobs", "log"]
EXIT = ["sh", "-c", 'read status; exit "$status"']
RECORD = ["sh", "-c", """cat >$QUEEN_QUEUE.input; env -0 >$QUEEN_QUEUE.env
    cat ${QUEEN_HEADERS_FILE:-/dev/null} >headers"""]


def variables(worker, queue):
    pairs = (pair.partition("=") for pair in (worker.directory / f"{queue}.env").read_text().split("\0"))
    return {name: value for name, _, value in pairs if name not in os.environ and name.startswith(("QUEEN_", "TRACE"))}


def drain(db, *arguments, **options):
    return db.rows("work", "--until-empty", *arguments, **options)


@test
def inputs(db):
    """a program gets the message on standard input, and the rest in variables"""
    message = '{"n": 12345678901234567890.10, "text": "$(touch hacked) `touch hacked` é"}'
    headers = json.dumps({"tracestate": TRACESTATE, "traceparent": TRACEPARENT})
    job = db.value("SELECT queen.enqueue('jobs', %s, key => 'a b', headers => %s)", message, '{"queen_type": "$(a)"}')
    pushed = db.value("SELECT queen.push_bytes('log', %s, 'p; é', %s)", bytes(range(256)), headers)
    with Worker(db, *BOTH, "-g", "billing", "-n", "2", "--", *RECORD,
                QUEEN_PARTITION="old", QUEEN_TYPE="old", TRACEPARENT="old") as worker:
        worker.end()
        equal((worker.directory / "jobs.input").read_text(), message + "\n")
        equal((worker.directory / "log.input").read_bytes(), bytes(range(256)))
        equal(variables(worker, "jobs"), {
            "QUEEN_QUEUE": "jobs", "QUEEN_MESSAGE_ID": job, "QUEEN_ATTEMPT": "1",
            "QUEEN_IDEMPOTENCY_KEY": content_key(job, message.encode()),
            "QUEEN_CONTENT_TYPE": "application/json", "QUEEN_KEY": "a b", "QUEEN_TYPE": "$(a)",
            "QUEEN_HEADERS": '{"queen_key": "a b", "queen_type": "$(a)"}'})
        contains([row["type"] for row in worker.log()], "$(a)")
        equal(variables(worker, "log"), {
            "QUEEN_QUEUE": "log", "QUEEN_MESSAGE_ID": pushed, "QUEEN_ATTEMPT": "1",
            "QUEEN_IDEMPOTENCY_KEY": content_key(pushed, bytes(range(256))),
            "QUEEN_CONTENT_TYPE": "application/octet-stream", "QUEEN_GROUP": "billing", "QUEEN_PARTITION": "p; é",
            "QUEEN_OFFSET": "0", "QUEEN_HEADERS": headers, "QUEEN_TRACEPARENT": TRACEPARENT, "TRACEPARENT": TRACEPARENT,
            "QUEEN_TRACESTATE": TRACESTATE, "TRACESTATE": TRACESTATE})
        row = next(row for row in worker.log() if row["queue"] == "log")
        assert row.pop("duration") > 0 and db.value("SELECT isfinite(%s::timestamptz)", row.pop("time"))
        equal(row, {"queue": "log", "message_id": pushed, "key": None, "consumer_group": "billing", "partition": "p; é",
                    "msg_offset": 0, "attempt": 1, "outcome": "completed", "error": None, "type": None})


@test
def odd_headers(db):
    """headers that no variable could hold do not make a message fail"""
    headers = {"large": "x" * 3_000_000, "traceparent": "y" * 200_000, "tracestate": "a\nb",
               "queen_type": "z" * 200_000}
    create(db)
    send(db, None, headers=headers)
    with Worker(db, *BOTH, "-n", "2", "--", *RECORD) as worker:
        worker.end()
        equal(worker.outcomes(), [("jobs", 1, "completed"), ("log", 1, "completed")])
        equal(json.loads((worker.directory / "headers").read_text()), headers)
        equal((worker.directory / "log.input").read_text(), "null\n")
        equal([name for name in variables(worker, "log") if "TRACE" in name or "HEADERS" in name],
              ["QUEEN_HEADERS_FILE"])


@test
def statuses(db):
    """status 0 completes, 65 is dead at once, and others are retried with the end of standard error"""
    create(db, attempts=2)
    send(db, 1, 65, 9, 0)
    rows = drain(db, *BOTH, "--", "sh", "-c",
                 r"""read n; echo out; seq 5000 >&2; printf "no \377\0\033[31m amount\n" >&2
                 [ $n != 9 ] || kill -9 $$; exit $n""")
    equal([(row["attempt"], row["outcome"]) for row in rows if row["queue"] == "log"],
          [(1, "failed"), (2, "dead"), (1, "dead"), (1, "failed"), (2, "dead"), (1, "completed")])
    equal(sorted(row["outcome"] for row in rows if row["queue"] == "jobs"),
          ["completed"] + ["dead"] * 3 + ["failed"] * 2)
    equal([(queue, message, attempts, error.split(":")[0]) for queue, message, attempts, error in dead(db)],
          [(queue, *rest) for queue in BOTH for rest in
           [(1, 2, "exit status 1"), (9, 2, "terminated by signal 9 (Killed)"), (65, 1, "exit status 65")]])
    assert all(error.endswith("\n5000\nno \\xff\\x00\\x1b[31m amount") and len(error) < 2100 for *_, error in dead(db))


@test
def backoff(db):
    """a failure waits for the queue's retry_delay, and its partition with it"""
    create(db, retry_delay="1 hour")
    send(db, 1, 0, queues=["log"])
    send(db, 1, queues=["jobs"])
    equal([row["outcome"] for row in db.rows("work", *BOTH, "-c", "4", "-n", "2", "--", *EXIT)], ["failed"] * 2)
    equal(next_attempts(db), [])


@test
def other_encoding(db):
    """an error is stored in a database whose encoding lacks its characters"""
    db.sql("CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0")
    db.sql("CREATE EXTENSION queen; SELECT queen.enqueue('jobs', '\"é\"')", dbname="latin")
    drain(db, "jobs", "-d", "latin", "--", "sh", "-c", '[ "$(cat)" = \'"é"\' ] && echo 5€ >&2; exit 65')
    equal(db.value("SELECT error FROM queen.search_dead('jobs')", dbname="latin"), "exit status 65: 5???")
    db.sql("DROP DATABASE latin WITH (FORCE)")


@test
def unruly(db):
    """a program may ignore a large input, flood its output and leave children behind"""
    db.sql("SELECT queen.enqueue_bytes('jobs', repeat('x', 5000000)::bytea)")
    program = r'printf "\033]0;title\a"; sleep 600 & echo $! >child; yes >&2 & head -c 50000000 /dev/zero | tr "\0" a'
    with Worker(db, "jobs", "--", "sh", "-c", program) as worker:
        equal(worker.outcomes(1), [("jobs", 1, "completed")])
        wait(lambda: not is_running(lines(worker.directory / "child")[0]))
        notes = worker.notes()
        assert len(notes) < 22_000_000 and "\033" not in notes
        contains(notes, "\\x1b]0;title", "the rest of this program's output is left out")


@test
def clean_start(db):
    """a program inherits no descriptor, and no blocked or ignored signal"""
    db.sql("SELECT queen.enqueue('jobs', '1'), queen.enqueue('jobs', '2')")
    equal(db.queen("work", "jobs", "-n", "1", "--", "ls", "/proc/self/fd").stderr.split(), [b"0", b"1", b"2", b"3"])
    masks = db.queen("work", "jobs", "-n", "1", "--", "grep", "-E", "Sig(Blk|Ign)", "/proc/self/status").stderr.split()
    equal((int(masks[1], 16), int(masks[3], 16) & 1 << signal.SIGPIPE - 1), (0, 0))


@test
def cannot_start(db):
    """a program that cannot be started stops the worker, and costs no attempt"""
    create(db)
    send(db, 1)
    contains(db.error("work", *BOTH, "--", "echo hello"), "no such program in PATH", "sh -c")
    with tempfile.TemporaryDirectory() as directory:
        contains(db.error("work", *BOTH, "--", directory), "Is a directory")
        script = Path(directory, "script-of-ours")
        for text, mode, cause in [("#!/bin/sh\n", 0o644, "Permission denied"), ("exit 0\n", 0o755, "begins with #!"),
                                  ("#!/no/python\n", 0o755, "interpreter"),
                                  ("#!/usr/bin/env no-python\n", 0o755, "exit status 127")]:
            script.write_text(text)
            script.chmod(mode)
            contains(db.error("work", *BOTH, "-c", "2", "--", str(script)), "could not start", cause)
        with contextlib.chdir(directory):
            contains(db.error("work", *BOTH, "--", "script-of-ours"), "./script-of-ours")
    equal(next_attempts(db), [("jobs", 1), ("log", 1)])


@test
def missing_command(db):
    """once the program has run, status 127 is an ordinary failure"""
    create(db, attempts=1)
    send(db, 0, 127, 0)
    equal([row["outcome"] for row in drain(db, "log", "--", *EXIT)], ["completed", "dead", "completed"])


@test
def missing_first(db):
    """a job that ends with status 127 before any other has run fails alone"""
    create(db, attempts=1)
    send(db, 127, 127, 0, queues=["jobs"])
    equal(sorted(row["outcome"] for row in drain(db, "jobs", "--", *EXIT)), ["completed", "dead", "dead"])
    send(db, *[127] * 100, 0, queues=["jobs"])
    contains(db.error("work", "jobs", "--", *EXIT), "could not start")
    equal(db.sql("SELECT attempts, last_error FROM queen.list_jobs('jobs', 'scheduled')"),
          [(0, "postponed: exit status 127")] * 100)
    equal(db.rows("work", "jobs", "-n", "1", "--", *EXIT)[0]["outcome"], "completed")


@test
def timeout(db):
    """a timeout ends the program's group, even if it ignores SIGTERM or then exits with 0"""
    create(db, attempts=1)
    send(db, 1)
    program = """if [ $QUEEN_QUEUE = log ]; then trap '' TERM; else trap 'exit 0' TERM; fi
        sleep 600 & echo "m $$ $!" >>started; wait"""
    with Worker(db, *BOTH, "-c", "2", "--timeout", "500ms", "--", "sh", "-c", program) as worker:
        equal(worker.outcomes(2), [("jobs", 1, "dead"), ("log", 1, "dead")])
        wait(lambda: not any(map(is_running, worker.started(0))))
    equal([error for *_, error in dead(db)], ["timed out after 500 ms"] * 2)


@test
def killed(db):
    """the programs of a killed worker die with it, children included"""
    create(db)
    send(db, 1)
    with Worker(db, *BOTH, "-c", "2", "--", *HELD) as worker:
        pids = worker.started(2)
        worker.process.kill()
        wait(lambda: not any(map(is_running, pids)))


@test
def guard_killed(db):
    """without its guard, the worker starts no program, and one that runs still dies with it"""
    create(db)
    send(db, 1, queues=["log"])
    with Worker(db, *BOTH, "-c", "2", "--", *HELD) as worker:
        program, child = worker.started(1)
        [guard] = children_named("queen guard", worker.process.pid)
        os.kill(guard, signal.SIGKILL)
        os.kill(child, signal.SIGKILL)
        wait(lambda: not is_running(guard))
        send(db, 2, queues=["jobs"])
        contains(worker.log(1)[0]["error"], '"queen guard" has been killed')
        worker.process.kill()
        wait(lambda: not is_running(program))


@test
def concurrency(db):
    """one or two connections serve many programs, one for each partition"""
    create(db)
    for partition in "abc":
        send(db, 1, 2, 3, 4, 5, partition=partition)
    with Worker(db, *BOTH, "-c", "30", "--", *HELD) as worker:
        worker.started(18)
        worker.wait(lambda: is_waiting(db))
        equal(len(worker.started(18)), 2 * 18)
        contains([1, 2], db.value("""SELECT count(*) FROM pg_stat_activity
            WHERE application_name = 'queen' AND datname = %s""", db.name))
        worker.let_go()
        rows = worker.log(30)
        for partition in "abc":
            equal([row["msg_offset"] for row in rows if row["partition"] == partition], list(range(5)))


@test
def shares(db):
    """queues take turns, and one with slow messages gets no more than its share of the slots"""
    create(db)
    send(db, *range(20))
    db.sql("SELECT queen.enqueue_batch('more', '[1, 2, 3]')")
    turns = [row["queue"] for row in db.rows("work", *BOTH, "more", "jobs", "-n", "6", "--", "true")]
    equal((sorted(turns[:3]), turns[3:]), ([*BOTH, "more"], turns[:3]))
    with Worker(db, *BOTH, "-c", "2", "--", "sh", "-c", '[ $QUEEN_QUEUE = log ] || exec sleep 600') as worker:
        equal(worker.outcomes(18), [("log", 1, "completed")] * 18)


@test
def late_queue(db):
    """a queue that is created later, or anew as the other kind, is served beside one that is never empty"""
    db.sql("SELECT queen.create_queue('busy', 'work', '{\"retry_delay\": 0, \"max_delivery_attempts\": 32767}')")
    db.sql("SELECT queen.enqueue_batch('busy', '[1, 1, 1, 1, 1, 1]')")
    with Worker(db, "busy", "late", "--", *EXIT) as worker:
        worker.log(3)
        contains(worker.notes(), 'queue "late" does not exist yet')
        for call in ("push", "enqueue"):
            sent = db.value(f"SELECT queen.{call}('late', '0')")
            worker.wait(lambda: sent in (row["message_id"] for row in worker.log()))
            db.sql("SELECT queen.drop_queue('late')")


@test
def graceful(db):
    """after SIGTERM, SIGINT or SIGHUP the worker finishes what runs, and takes no more"""
    create(db)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)    # in case the tests run under nohup
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        db.sql("SELECT queen.purge_queue('jobs'), queen.purge_queue('log')")
        send(db, 1, 2)
        with Worker(db, *BOTH, "-c", "2", "--stop-timeout", "1h", "--", *HELD) as worker:
            worker.started(2)
            worker.process.send_signal(number)
            worker.wait(lambda: "waiting up to" in worker.notes())
            worker.let_go()
            worker.end()
            equal(worker.outcomes(), [("jobs", 1, "completed"), ("log", 1, "completed")])
        equal(next_attempts(db), [("jobs", 1), ("log", 1)])


@test
def stop_timeout(db):
    """work that outlasts --stop-timeout is ended and given back, which costs no attempt"""
    create(db)
    send(db, 1)
    with Worker(db, *BOTH, "-c", "2", "--stop-timeout", "100ms", "--", *HELD) as worker:
        pids = worker.started(2)
        worker.stop()
        equal(worker.outcomes(), [("jobs", 1, "returned"), ("log", 1, "returned")])
        wait(lambda: not any(map(is_running, pids)))
    equal(next_attempts(db), [("jobs", 1), ("log", 1)])


@test
def idle(db):
    """an idle worker waits in one call, wakes for a message, and leaves no session behind"""
    def is_quiet():
        return db.sql("""SELECT 1 FROM pg_stat_activity WHERE application_name = 'queen' AND datname = %s
            HAVING count(*) = 1 AND max(query_start) < now() - interval '1.5 s'""", db.name)

    create(db)
    with Worker(db, *BOTH, "--", "true") as worker:
        worker.wait(is_quiet)
        send(db, 1)
        equal(worker.outcomes(2), [("jobs", 1, "completed"), ("log", 1, "completed")])
        worker.wait(lambda: is_waiting(db))
        worker.stop()
        equal(worker.notes(), "")
    wait(lambda: not is_waiting(db))


@test
def lost_connection(db):
    """a verdict is recorded after the connection was lost"""
    create(db)
    send(db, 1)
    with Worker(db, *BOTH, "-c", "3", "--", *HELD) as worker:
        worker.started(2)
        end_sessions(db)
        worker.let_go()
        equal(worker.outcomes(2), [("jobs", 1, "completed"), ("log", 1, "completed")])
        send(db, 2)
        equal(len(worker.log(4)), 4)


@test
def taken_away(db):
    """work is stopped when its job is cancelled or its lease is lost"""
    create(db, lease=3, attempts=1000)
    send(db, 1)
    with Worker(db, *BOTH, "-c", "2", "--", *HELD) as worker:
        pids = worker.started(2)
        db.sql("SELECT queen.cancel_jobs('jobs', 'running, ready'), queen.skip('log', 'default', 'p')")
        worker.wait(lambda: {row["queue"] for row in worker.log() if row["outcome"] == "lost"} == set(BOTH))
        wait(lambda: not any(map(is_running, pids)))
        contains([row["error"] for row in worker.log()],
                 "the lease was lost", "the job was cancelled, or its delivery has ended")
    equal(next_attempts(db), [])


@test
def dropped(db):
    """the verdicts for a queue that has been dropped hold up no others"""
    create(db)
    for status in (0, 1, 65):
        send(db, status, partition=str(status))
    with Worker(db, *BOTH, "other", "-c", "6", "--", "sh", "-c", HELD[2] + '; exit "$m"') as worker:
        worker.started(6)
        db.sql("SELECT queen.drop_queue('jobs'), queen.drop_queue('log')")
        worker.let_go()
        equal([row["outcome"] for row in worker.log(6)], ["lost"] * 6)
        db.sql("SELECT queen.enqueue('other', '0')")
        equal(worker.log(7)[6]["outcome"], "completed")


@test
def refused_verdict(db):
    """a verdict that the server keeps refusing holds up no others"""
    create(db)
    db.sql("ALTER TABLE queen.dead_letters ADD CONSTRAINT refusing CHECK (false)")
    send(db, 65, queues=["log"], partition="refused")
    with Worker(db, *BOTH, "--", *EXIT) as worker:
        worker.wait(lambda: "refusing" in worker.notes())
        send(db, 0)
        equal(worker.outcomes(2), [("jobs", 1, "completed"), ("log", 1, "completed")])
        db.sql("ALTER TABLE queen.dead_letters DROP CONSTRAINT refusing")
        equal(worker.log(3)[2]["outcome"], "dead")


@test
def locked(db):
    """a delivery that an open transaction has locked holds up no others"""
    create(db)
    send(db, 1)
    admin = psycopg2.connect(dbname=db.name)
    with Worker(db, *BOTH, "-c", "2", "--", *HELD) as worker, contextlib.closing(admin):
        worker.started(2)
        admin.cursor().execute("SELECT queen.cancel_jobs('jobs', 'running', force => true)")
        admin.cursor().execute("SELECT queen.skip('log', 'default', 'p')")
        worker.let_go()
        send(db, 2, partition="other")
        equal(worker.outcomes(2), [("jobs", 1, "completed"), ("log", 1, "completed")])
        admin.rollback()
        equal([row["outcome"] for row in worker.log(4)], ["completed"] * 4)


@test
def until_empty(db):
    """--until-empty waits for retries, postponed jobs and other workers, but not for scheduled jobs"""
    create(db, retry_delay="300 ms")
    send(db, 1)
    db.sql("SELECT queen.enqueue('jobs', '0', delay => '1 hour')")
    equal([row["outcome"] for row in drain(db, *BOTH, "absent", "--", *EXIT)].count("dead"), 2)
    send(db, 0)
    [(job, receipt)] = db.sql("SELECT message_id, receipt FROM queen.dequeue('jobs')")
    with Worker(db, *BOTH, "--until-empty", "--", "true") as worker:
        worker.log(1)
        worker.wait(lambda: is_waiting(db))
        db.sql("SELECT queen.complete(%s, %s)", job, receipt)
        worker.end()
    # it is due after the scheduled job, whose state it shares
    send(db, 0, queues=["jobs"])
    [(job, _)] = db.sql("SELECT message_id, queen.postpone(message_id, receipt, '2 hours') FROM queen.dequeue('jobs')")
    with Worker(db, "jobs", "--until-empty", "--", "true") as worker:
        worker.wait(lambda: is_waiting(db))
        db.sql("SELECT queen.run_job('jobs', %s)", job)
        worker.end()
        equal(worker.outcomes(), [("jobs", 1, "completed")])


@test
def same_key(db):
    """the idempotency key stays through retries, also those of dead letters"""
    create(db, attempts=2)
    send(db, 1)
    keys = set()
    for _ in range(2):
        keys |= {row["error"] for row in drain(db, *BOTH, "--", "sh", "-c", "echo $QUEEN_IDEMPOTENCY_KEY >&2; exit 1")}
        equal(db.sql("SELECT queen.retry_dead(q, before => 'infinity') FROM unnest(%s) q", BOTH), [(1,), (1,)])
    equal(len(keys), 2)


@test
def rights(db):
    """the consumer right is enough, in one tenant, and its lack stops the worker"""
    shop = "00000000-0000-0000-0000-000000000007"
    role = {"PGUSER": "billing", "PGOPTIONS": "-c statement_timeout=1s"}
    db.sql("""CREATE ROLE billing LOGIN; ALTER ROLE billing SET queen.tenant = %s;
        SELECT queen.grant_consumer('billing', 'jobs'), queen.grant_consumer('billing', 'log', 'billing'),
            queen.enqueue('jobs', '0'), queen.push('log', '0')""", shop)
    db.sql("SELECT queen.enqueue_batch('jobs', '[0, 65]'), queen.push_batch('log', '[0, 65]')",
           options=f"-c queen.tenant={shop}")
    equal(sorted(row["outcome"] for row in drain(db, *BOTH, "-g", "billing", "--", *EXIT, **role)),
          ["completed"] * 2 + ["dead"] * 2)
    contains(db.error("work", "log", "-g", "default", "--", "true", **role), "permission denied")
    with Worker(db, "jobs", "--", "true", **role) as worker:
        worker.wait(lambda: is_waiting(db))
        db.sql("SELECT queen.revoke_consumer('billing', 'jobs')")
        worker.end(1)
        contains(worker.notes(), "permission denied")


@test
def output(db):
    """a terminal gets lines of safe text, and a closed pipe stops the worker"""
    create(db)
    send(db, 65, 0, 0)
    terminal, other_side = pty.openpty()
    subprocess.run(["queen", "work", "log", "-n", "1", "--", "sh", "-c", r'printf "a\nb\033[2J" >&2; exit 65'],
                   check=True, stdout=other_side, stderr=subprocess.DEVNULL, env=db.environment, timeout=PATIENCE)
    os.close(other_side)
    contains(os.read(terminal, 1000).decode(), "dead", "  log  ", "  p@0  ", "exit status 65: b\\x1b[2J\r\n")
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run(["queen", "work", "log", "--", "true"], stdout=writer, stderr=subprocess.PIPE,
                          env=db.environment, timeout=PATIENCE)
    equal((done.returncode, done.stderr), (0, b""))
    equal(db.sql("SELECT msg_offset, attempt FROM queen.pop('log')"), [(2, 1)])


@test
def usage(db):
    """a wrong command line takes nothing"""
    create(db)
    send(db, 1)
    for arguments, cause in [(["jobs"], "neither a program nor a URL"), (["jobs", "true"], "QUEUE -- PROGRAM"),
                             (["--", "true"], "too few"), (["jobs", "-c", "0", "--", "true"], "--concurrency"),
                             (["jobs", "--url", "http://127.0.0.1:1", "--", "true"], "together"),
                             (["jobs", "-H", "A: b", "--", "true"], "needs --url"),
                             (["jobs", "-g", "billing", "--", "true"], "is a work queue")]:
        contains(db.error("work", *arguments, status=2), cause)
    contains(db.error("work", "log", "-g", "", "--", "true"), "empty")
    contains(db.error("work", "log", "", "--", "true"), "empty")
    db.error("work", "jobs", "-p", "1", "--", "true", status=3)
    equal(next_attempts(db), [("jobs", 1), ("log", 1)])


main()
