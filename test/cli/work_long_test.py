"""queen work while things go wrong: kills, restarts, crashes and long work. SEED=N repeats or varies the mix."""
# tier: more
import collections
import contextlib
import json
import os
import random
import signal
import tempfile
import threading
from pathlib import Path

from harness import Pooler, Postgres, contains, equal, main, test
from workers import (ANY_PORT, HELD, TRACEPARENT, Endpoint, Worker, children_named, create, dead, end_sessions,
                     is_running, is_waiting, lines, next_attempts, send, wait)

BOTH = ["jobs", "log"]
DONE = [("jobs", 1, "completed"), ("log", 1, "completed")]
SEED = int(os.environ.get("SEED", 1))
server = Postgres()
os.environ["PGPORT"] = str(server.port)


def crash():
    server.pg_ctl("-m", "immediate", "stop")


@contextlib.contextmanager
def pooler():
    with tempfile.TemporaryDirectory(prefix="queen.") as directory:
        bouncer = Pooler(directory, server)
        try:
            yield bouncer, ["-h", "127.0.0.1", "-p", str(bouncer.port)]
        finally:
            bouncer.stop()


@test
def outlasting(db):
    """work that outlasts its lease is done once"""
    def outlasts(lease):
        """A stall may cost a worker its lease whatever it does, so the next round has a longer one."""
        db.sql("SELECT queen.drop_queue(queue) FROM queen.describe_queues()")
        create(db, lease=lease, worker_timeout=0)
        send(db, 1)
        with Endpoint(lambda request: answer.wait() and 204) as endpoint, \
                Worker(db, *BOTH, "-g", "default", "-c", "4", "--", *HELD) as programs, \
                Worker(db, "log", "-g", "hooks", "-c", "2", "--url", endpoint.url) as requests:
            answer.clear()
            programs.started(2)
            requests.wait(lambda: endpoint.requests)
            goal = db.value("SELECT now() + make_interval(secs => %s)", 3 * lease)
            programs.wait(lambda: programs.log() or db.value(
                "SELECT visible_until > %s FROM queen.list_jobs('jobs')", goal))
            programs.let_go()
            answer.set()
            return programs.outcomes(2) == DONE and requests.outcomes(1) == DONE[1:]

    answer = threading.Event()
    assert any(outlasts(lease) for lease in (1, 4, 16))


@test
def suspended(db):
    """the programs of a suspended worker are killed before another worker gets their messages"""
    create(db, lease=2, attempts=1000, worker_timeout=0)
    send(db, 1)
    with Worker(db, *BOTH, "-c", "2", "--", *HELD) as first:
        pids = first.started(2)
        first.process.send_signal(signal.SIGSTOP)
        wait(lambda: not any(map(is_running, pids)))
        equal(len(db.rows("work", *BOTH, "--until-empty", "--", "true")), 2)
        first.process.send_signal(signal.SIGCONT)
        equal([(row["outcome"], row["error"]) for row in first.log(2)[-2:]],
              [("lost", "the lease could not be extended in time")] * 2)


@test
def suspended_at_start(db):
    """a worker that is suspended as it starts a program does not run it after the lease"""
    create(db, lease=2, attempts=1000, worker_timeout=0)
    with Worker(db, "log", "--", "touch", "ran") as first, contextlib.ExitStack() as stack:
        first.wait(lambda: children_named("queen guard", first.process.pid))
        [guard] = children_named("queen guard", first.process.pid)
        wait(lambda: os.listdir(f"/proc/{guard}/fd") == ["0"])
        os.kill(guard, signal.SIGSTOP)
        stack.callback(os.kill, guard, signal.SIGCONT)
        # the new process reports to the guard first, so a full pipe holds it back
        orders = stack.enter_context(open(f"/proc/{guard}/fd/0", "r+b", buffering=0))
        os.set_blocking(orders.fileno(), False)
        while orders.write(bytes(4096)):
            pass
        send(db, 1, queues=["log"])
        first.wait(lambda: children_named("queen", first.process.pid))
        [child] = children_named("queen", first.process.pid)
        first.process.send_signal(signal.SIGSTOP)
        equal(len(db.rows("work", "log", "--until-empty", "--", "true")), 1)
        orders.read(4096)
        wait(lambda: not is_running(child))
        assert not (first.directory / "ran").exists(), "the program has run"
        first.process.send_signal(signal.SIGCONT)
        first.wait(lambda: ("lost", "the lease could not be extended in time") in
                   [(row["outcome"], row["error"]) for row in first.log()])


@test
def lost_in_batch(db):
    """a lease that was lost unnoticed does not keep others from being completed"""
    create(db)
    for partition in "abc":
        send(db, 1, queues=["log"], partition=partition)
    with Worker(db, "log", "-c", "3", "--", *HELD) as worker:
        pids = worker.started(3)
        db.sql("SELECT queen.skip('log', 'default', 'b')")
        # the outage brings the verdicts together
        server.stop()
        worker.let_go()
        wait(lambda: not any(map(is_running, pids)))
        server.start()
        equal(sorted((row["partition"], row["outcome"] == "completed") for row in worker.log(3)),
              [("a", True), ("b", False), ("c", True)])


@test
def restarts(db):
    """verdicts are recorded after a restart, a crash, and the loss of the pooler"""
    create(db)
    with pooler() as (bouncer, pooled):
        for stop, start, through in [(server.stop, server.start, []), (crash, server.start, []),
                                     (server.stop, server.start, pooled), (bouncer.stop, bouncer.start, pooled)]:
            send(db, 1)
            with Worker(db, *BOTH, *through, "-c", "3", "--", *HELD) as worker:
                pids = worker.started(2)
                stop()
                try:
                    worker.let_go()
                    wait(lambda: not any(map(is_running, pids)))
                    worker.wait(lambda: "trying again" in worker.notes())
                finally:
                    start()
                equal(worker.outcomes(2), DONE)
                worker.wait(lambda: is_waiting(db))
                send(db, 2)
                equal(worker.outcomes(4), sorted(DONE * 2))
                worker.stop()


@test
def serializable(db):
    """the worker uses READ COMMITTED whatever the default is, but leaves a pooler's sessions as they are"""
    create(db)
    db.sql(f"ALTER DATABASE {db.name} SET default_transaction_isolation = serializable")
    with Worker(db, *BOTH, "--", "true") as worker:
        worker.wait(lambda: is_waiting(db))
        send(db, 1)
        equal(worker.outcomes(2), DONE)
        worker.stop()
    with pooler() as (_, pooled):
        contains(db.error("work", *BOTH, *pooled, "--", "true"), "ALTER ROLE")


@test
def long_outage(db):
    """work is ended when its lease cannot be extended, and a stop does not wait for the server"""
    create(db, lease=2, attempts=1000, worker_timeout=0)
    send(db, 1)
    with Endpoint(lambda request: threading.Event().wait()) as endpoint, \
            Worker(db, *BOTH, "-g", "default", "-c", "2", "--stop-timeout", "0", "--", *HELD) as programs, \
            Worker(db, "log", "-g", "hooks", "--timeout", "0", "--url", endpoint.url) as requests:
        pids = programs.started(2)
        requests.wait(lambda: endpoint.requests)
        server.stop()
        try:
            wait(lambda: not any(map(is_running, pids)))
            programs.process.terminate()
            programs.end(3)
            contains(programs.notes(), "could not record the outcome")
        finally:
            server.start()
        equal(requests.log(1)[0]["error"], "the lease could not be extended in time")


@test
def stop_in_outage(db):
    """in an outage the worker is live but not ready, and if it is stopped it still records its verdicts afterwards"""
    create(db)
    send(db, 1)
    with Worker(db, *BOTH, "-c", "2", "--stop-timeout", "1h", "--", *HELD, QUEEN_HEALTH=ANY_PORT) as worker:
        pids = worker.started(2)
        server.stop()
        try:
            worker.wait(lambda: worker.probe("/ready") == (503, "the database does not answer"))
            worker.process.terminate()
            worker.let_go()
            worker.wait(lambda: worker.probe("/ready") == (503, "the worker is stopping"))
            wait(lambda: not any(map(is_running, pids)))
            equal(worker.probe("/live"), (200, "ok"))
        finally:
            server.start()
        worker.end()
        equal(worker.outcomes(), DONE)


@test
def unanswered(db):
    """a take that commits after its connection has broken uses no attempt"""
    create(db, attempts=1)
    send(db, 1, queues=["jobs"])
    db.sql("ALTER SYSTEM SET synchronous_standby_names = away")
    db.sql("ALTER SYSTEM SET synchronous_commit = local")
    server.stop()
    server.start()
    with Worker(db, "jobs", "--", "true", PGOPTIONS="-c synchronous_commit=on") as worker:
        try:
            worker.wait(lambda: db.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
                                       " AND query ~ 'worker_wait'"))
            end_sessions(db)
        finally:
            db.sql("ALTER SYSTEM RESET ALL")
            db.sql("SELECT pg_reload_conf()")
        equal(worker.outcomes(1), DONE[:1])


@test
def not_preloaded(db):
    """it works without preloading"""
    server.stop()
    server.pg_ctl("-l", os.environ["QUEEN_SERVER_LOG"], "-o", f"-p {server.port} -c shared_preload_libraries=", "start")
    try:
        create(db)
        with Worker(db, *BOTH, "-c", "2", "--", "sh", "-c", 'read status; exit "$status"') as worker:
            worker.wait(lambda: is_waiting(db))
            send(db, 0, 65)
            equal(worker.outcomes(4), sorted(DONE + [("jobs", 1, "dead"), ("log", 1, "dead")]))
            worker.stop()
        send(db, 0)
        equal(len(db.rows("work", *BOTH, "--until-empty", "--", "true")), 2)
        equal(next_attempts(db), [])
    finally:
        server.stop()
        server.start()


# Every tenth message fails at first, one in 50 is poison, and one in 100 outlasts its lease.
MIXED = """read n; note() { echo "$1 $QUEEN_QUEUE ${QUEEN_PARTITION:--} $n $$" >>"$EVENTS"; }
    note start
    case $n-$QUEEN_ATTEMPT in 7-* | *[05]7-*) exit 65;; *3-1) exit 1;; *42-1) sleep 2.5;; *) sleep 0.02;; esac
    note end"""


@test
def mix(db):
    """a seeded mix of all mishaps with several workers loses nothing, and keeps each partition in order"""
    def answer(request):
        n = int(request.body)
        if n % 50 == 7 or (n % 10 == 3 and request.headers["Queen-Attempt"] == "1"):
            return 422 if n % 50 == 7 else 500
        effects.setdefault(request.headers["Idempotency-Key"], (n, request.headers["traceparent"]))
        return 204

    def start(i):
        work = ["-g", "hooks", "--url", endpoint.url] if i >= 3 else ["jobs", "--", "sh", "-c", MIXED]
        worker = stack.enter_context(Worker(db, "log", "absent", "-c", "3", "--stop-timeout", "300ms",
                                            *(pooled if i % 2 else []), *work, EVENTS=str(events)))
        # this warning comes once it is connected; until then, an outage would end it
        worker.wait(lambda: '"absent" does not exist' in worker.notes())
        return worker

    def replace(i, number):
        workers[i].process.send_signal(number)
        assert workers[i].process.wait() in (0, -signal.SIGKILL), workers[i].notes()
        workers[i] = start(i)

    def kill_program(i):
        for pid in children_named("sh", workers[i % 3].process.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def suspend(i):
        workers[i].process.send_signal(signal.SIGSTOP)
        wait(is_drained)
        workers[i].process.send_signal(signal.SIGCONT)

    def is_drained():
        return not db.sql("""SELECT 1 FROM queen.list_groups('log') WHERE lag > 0
            UNION ALL SELECT 1 FROM queen.count_jobs('jobs', 'ready, running, retrying, scheduled') WHERE count > 0""")

    chance, effects, total, partitions = random.Random(SEED), {}, 0, 6
    create(db, lease=2, attempts=1000, worker_timeout=0)
    db.sql("SELECT queen.subscribe('log', 'default'), queen.subscribe('log', 'hooks')")
    with contextlib.ExitStack() as stack:
        events = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="queen.")), "events")
        bouncer, pooled = stack.enter_context(pooler())
        endpoint = stack.enter_context(Endpoint(answer))
        workers = [start(i) for i in range(5)]
        mishaps = [lambda i: replace(i, signal.SIGKILL), lambda i: replace(i, signal.SIGTERM), kill_program] * 3 + [
            lambda i: end_sessions(db), lambda i: end_sessions(db), lambda i: suspend(i % 3),
            lambda i: (server.stop(), server.start()), lambda i: (crash(), server.start()),
            lambda i: (bouncer.stop(), bouncer.start())]
        chance.shuffle(mishaps)
        for mishap in mishaps:
            seen = len(lines(events))
            db.sql("""SELECT queen.enqueue('jobs', to_jsonb(n)), queen.push('log', to_jsonb(n), (n %% %s)::text, %s)
                FROM generate_series(%s, %s) n""",
                   partitions, json.dumps({"traceparent": TRACEPARENT}), total, total + 29)
            total += 30
            goal = seen + chance.randrange(1, 40)
            wait(lambda: len(lines(events)) >= goal)
            mishap(chance.randrange(len(workers)))
        wait(is_drained)
        equal([worker.process.poll() for worker in workers], [None] * len(workers))
        history = [line.split() for line in lines(events)]

    poison = [n for n in range(total) if n % 50 == 7]
    good = [n for n in range(total) if n % 50 != 7]
    equal(sorted(message for _, message, *_ in dead(db)), sorted(poison * 3))
    for queue in BOTH:
        equal(sorted({int(n) for what, of, _, n, _ in history if (what, of) == ("end", queue)}), good)
    last = collections.defaultdict(lambda: (-1, None))
    for what, _, partition, n, pid in (event for event in history if event[1] == "log"):
        assert int(n) >= last[partition][0], f"SEED={SEED}: {n} after {last[partition][0]}"
        assert what == "start" or pid == last[partition][1], f"SEED={SEED}: two programs ran in partition {partition}"
        last[partition] = int(n), pid
    equal(sorted(effects.values(), key=lambda effect: effect[0] % partitions),
          [(n, TRACEPARENT) for n in sorted(good, key=lambda n: n % partitions)])


main()
