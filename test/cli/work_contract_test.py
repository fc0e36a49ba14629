"""queen work and the server: what it declares, what it leaves to the server, and what it does when told."""
# tier: more
import fcntl
import graphlib
import os
import re
import socket
import subprocess
from pathlib import Path

from harness import PATIENCE, Database, contains, equal, main, test
from workers import HELD, Endpoint, Worker, create, dead, is_running, is_waiting, lines, send, wait

BOTH = ["jobs", "log"]


def end_leases(db: Database) -> None:
    """As if the jobs' worker had died."""
    db.sql("SELECT queen.change_visibility(message_id, receipt, '1 ms') FROM queen.messages WHERE receipt IS NOT NULL")


@test
def identity(db: Database) -> None:
    """a full worker waits too, and is listed with what it holds until it has stopped"""
    create(db)
    send(db, 1, 2)
    with Worker(db, *BOTH, "-c", "2", "--", *HELD, PGAPPNAME="mailer") as worker:
        worker.started(2)
        worker.wait(lambda: is_waiting(db))
        [row] = db.rows("workers", "log", "--processes")
        equal([row[name] for name in ("name", "host", "pid", "library", "queues", "slots", "held", "pooled")],
              ["mailer", socket.gethostname(), worker.process.pid, "queen work", BOTH, 2, 2, False])
        equal(db.rows("workers", "other", "--processes"), [])
        worker.let_go()
        worker.stop()
    equal(db.rows("workers", "--processes"), [])


def statements_of_backlog(db: Database, jobs: int, **environment: str) -> list[str]:
    """What the server logs while a worker completes so many jobs."""
    log = Path(os.environ["QUEEN_SERVER_LOG"])
    before = len(lines(log))
    send(db, *range(jobs), queues=["jobs"])
    with Worker(db, "jobs", "-c", "1", "--", "true", PGOPTIONS="-c log_statement=all", **environment) as worker:
        equal(worker.outcomes(jobs), [("jobs", 1, "completed")] * jobs)
        worker.stop()
        assert "warning" not in worker.notes()
    return "\n".join(lines(log)[before:]).split("LOG:  execute ")[1:]


@test
def one_statement(db: Database) -> None:
    """a prepared wait completes a short job and takes the next"""
    calls = [text for text in statements_of_backlog(db, 100) if "queen.worker_" in text]
    equal([text for text in calls if not text.startswith("queen_")], [])
    assert any(all("worker_wait" in text and '"complete"' in text for text in pair) for pair in zip(calls, calls[1:]))


@test
def pace(db: Database) -> None:
    """QUEEN_PACE reaches the server, as does the time that a job has run; a bad value is an error"""
    calls = "".join(statements_of_backlog(db, 1, QUEEN_PACE="100"))
    contains(calls, '"pace_ms": 100', '"ran_us":')
    assert "may_block" not in calls
    for value in "-1", "1001", "25ms", "fast":
        contains(db.error("work", "jobs", "--", "true", status=2, QUEEN_PACE=value), "QUEEN_PACE", "0 to 1000")


@test
def lost_statements(db: Database) -> None:
    """a session that loses its prepared statements goes on without them"""
    db.sql("""CREATE FUNCTION forget() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN DEALLOCATE ALL; RETURN NULL; END';
        CREATE TRIGGER forget AFTER INSERT ON queen.dead_letters FOR EACH ROW EXECUTE FUNCTION forget()""")
    send(db, *range(5), queues=["jobs"])
    with Worker(db, "jobs", "-c", "1", "--", "sh", "-c", "exit 65") as worker:
        equal(worker.outcomes(5), [("jobs", 1, "dead")] * 5)
        assert "warning" not in worker.notes()
    contains(Path(os.environ["QUEEN_SERVER_LOG"]).read_text(errors="replace"), 'prepared statement "queen_')


@test
def one_line(db: Database) -> None:
    """JSON that is stored as its sender wrote it arrives as jsonb prints it, whatever its depth and numbers"""
    messages = ['{"b":1,\n"a":"\\u00e9\\n"}', "[" * 2000 + "1e400" + "]" * 2000, '"text"', "null", " 1.50 ", "{ }",
                '{"é":[ ],"ab":{"y":[1 ,-0.10,false],"x":{}},"z":1,"z":true,"":"\\/\\"\\\\\\b\\t\\f\\r\\u001F"}',
                '["\\ud83d\\ude00",123456789012345678901234567890]', "[-0]", '{"z":1,"\\u007a":2}',
                '{"a":-0.00}', "[1E2]", "1.5e-3"]
    db.sql("SELECT queen.enqueue_array('jobs', %s)", messages)
    equal(db.queen("work", "jobs", "--until-empty", "--", "cat").stderr.decode().splitlines(),
          [db.value("SELECT %s::jsonb::text", message) for message in messages])


@test
def standard_retries(db: Database) -> None:
    """the worker changes no retries, and an admin's survive export and import"""
    send(db, 1)
    db.sql("SELECT queen.subscribe('log', 'other')")
    db.queen("configure", "jobs", "retry_delay_max=1min", "worker_timeout=2min", "time_limit=1h")
    contains(db.error("work", *BOTH, "--until-empty", "--", "true", status=2), "--group default")
    db.queen("work", *BOTH, "--group", "default", "--until-empty", "--", "true")
    for queue in BOTH:
        db.queen("import", "--queue", f"{queue}2", input=db.queen("export", queue).stdout)
    options = {row["option"]: (row["value"], row["source"]) for row in db.rows("configure", "jobs2")}
    equal([options[name] for name in ("max_delivery_attempts", "retry_delay_max", "worker_timeout", "time_limit")],
          [(25, "server"), ("00:01:00", "admin"), ("00:02:00", "admin"), ("01:00:00", "admin")])
    equal(db.rows("configure", "jobs2"), db.rows("configure", "jobs"))
    equal(db.sql("""SELECT value, source FROM unnest('{default,other}'::text[]) g, queen.list_options('log2', g)
        WHERE name = 'max_deliveries'"""), [("unlimited", "server")] * 2)


@test
def unlimited(db: Database) -> None:
    """--retries unlimited holds for the worker's group, and --start latest leaves out the backlog"""
    db.sql("SELECT queen.push('events', '1')")
    equal(db.rows("work", "events", "-g", "g", "--until-empty", "--retries=unlimited", "--start=latest",
                  "--", "false"), [])
    equal(db.value("SELECT value FROM queen.list_options('events', 'g') WHERE name = 'max_deliveries'"), "unlimited")
    contains(db.error("work", "events", "--start=now", "--", "true", status=2), "earliest", "latest")


@test
def time_limit(db: Database) -> None:
    """the queue's time_limit ends the work, unless --timeout is given"""
    create(db, attempts=1, time_limit="1 s")
    for options, limit in ([], 1000), (["--timeout", "1100ms"], 1100):
        send(db, 1)
        equal([row["error"] for row in db.rows("work", *BOTH, "-c", "2", "-n", "2", *options, "--", "sleep", "600")],
              [f"timed out after {limit} ms"] * 2)


@test
def single_attempt(db: Database) -> None:
    """work with a single attempt that a stop has ended is not repeated"""
    create(db, attempts=1)
    send(db, 1)
    with Worker(db, *BOTH, "-c", "2", "--stop-timeout", "0", "--", *HELD) as worker:
        worker.started(2)
        worker.stop()
    equal(dead(db), [(queue, 1, 1, "the worker was stopped") for queue in BOTH])


@test
def beside_itself(db: Database) -> None:
    """a job that comes again while it runs starts only when its first run has been killed"""
    create(db)
    send(db, 1, queues=["jobs"])
    with Worker(db, "jobs", "-c", "2", "--", "sh", "-c", "trap '' TERM; " + HELD[2]) as worker:
        first = worker.started(1)[0]
        end_leases(db)
        worker.started(2)
        assert not is_running(first)
        worker.let_go()
        equal(worker.outcomes(2), [("jobs", 1, "lost"), ("jobs", 2, "completed")])


@test
def alone(db: Database) -> None:
    """a last attempt after a crash waits for the work in progress, and then has the worker to itself"""
    create(db, attempts=2)
    send(db, 1)
    with Worker(db, "jobs", "--", *HELD) as crashing:
        crashing.started(1)
    program = "echo start $QUEEN_QUEUE >>order; " + HELD[2] + "; echo end >>order"
    with Worker(db, *BOTH, "-c", "4", "--", "sh", "-c", program) as worker:
        worker.started(1)
        end_leases(db)
        worker.wait(lambda: db.value("SELECT attempts FROM queen.list_jobs('jobs')") == 2)
        send(db, 2, queues=["log"], partition="other")
        worker.let_go()
        worker.log(3)
        equal(lines(worker.directory / "order"), ["start log", "end", "start jobs", "end", "start log", "end"])


@test
def unread_log(db: Database) -> None:
    """output that nobody reads holds up no time limit and no verdict"""
    create(db)
    send(db, 1)
    command = ["queen", "work", *BOTH, "-c", "2", "--timeout", "1s", "-n", "2", "--", "yes"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=db.environment) as worker:
        try:
            wait(lambda: db.value("SELECT last_error FROM queen.list_jobs('jobs')"))
            contains(worker.communicate(timeout=PATIENCE)[0], b"timed out")
        finally:
            worker.kill()


@test
def unread_lines(db: Database) -> None:
    """unread standard output does not hold up a program that writes"""
    create(db)
    send(db, 1, 2, queues=["jobs"])
    reader, writer = os.pipe()
    os.write(writer, bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)))
    with subprocess.Popen(["queen", "work", "jobs", "--", "seq", "300000"], stdout=writer, stderr=subprocess.DEVNULL,
                          env=db.environment) as worker:
        try:
            wait(lambda: not db.sql("SELECT 1 FROM queen.list_jobs('jobs')"))
        finally:
            worker.kill()
            os.close(reader)
            os.close(writer)


@test
def one_right(db: Database) -> None:
    """a right that is revoked stops only its own queue"""
    create(db)
    db.sql("CREATE ROLE mailer LOGIN; SELECT queen.grant_consumer('mailer', q) FROM unnest(%s) q", BOTH)
    with Worker(db, *BOTH,  "--", "true", PGUSER="mailer") as worker:
        worker.wait(lambda: is_waiting(db))
        db.sql("SELECT queen.revoke_consumer('mailer', 'jobs')")
        send(db, 1)
        worker.wait(lambda: "permission denied" in worker.notes())
        send(db, 2)
        equal(worker.outcomes(2), [("log", 1, "completed")] * 2)
        worker.stop()


@test
def health_address(db: Database) -> None:
    """an address for the health check that is invalid or in use is an error"""
    with Endpoint() as other:
        for address, status in ("yes", 2), ("127.0.0.1:99999", 2), (f"127.0.0.1:{other.server_port}", 1):
            contains(db.error("work", "jobs", "--", "true", status=status, QUEEN_HEALTH=address), "QUEEN_HEALTH")


@test
def no_cycles(_: Database) -> None:
    """the worker's parts depend on each other in one direction"""
    parts: graphlib.TopologicalSorter[str] = graphlib.TopologicalSorter()
    for file in (Path(__file__).parents[2] / "cli/src/worker").iterdir():
        parts.add(file.stem, *set(re.findall(r'#include "worker/(\w+)', file.read_text())) - {file.stem})
    parts.prepare()


main()
