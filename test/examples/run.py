#!/usr/bin/python3 -B
"""Runs the programs of examples/ as they are. In the middle of a message, workers are killed, lose the server and the
pooler, outlast their lease and get SIGTERM. Inside tools/with_server.sh; prints "ok …" and "not ok …".

run.py [--pooled] [LANGUAGE...]   --pooled: through pgbouncer in transaction mode. All installed languages by default
run.py --has NAME                 whether a language and its driver, node-otel or go-otel are installed
PAYMENTS=100                      how many the producer makes; at least 100

The languages take each step together, in a database each, so that they share the restarts and the waiting.
"""
import contextlib
import itertools
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import languages
import servers
from languages import TOP
from servers import Pooler, Postgres, Service, until

PAYMENTS = int(os.environ.get("PAYMENTS", 100))
PATIENCE = servers.PATIENCE + PAYMENTS / 20
HOUR = 3600
CUSTOMERS, POISON = 10, 7       # as in the producers
# the payments that workers are busy with when things happen: one customer's, so they come in this order
AT_KILL, AT_RESTART, AT_POOLER_RESTART = (PAYMENTS // 4 // CUSTOMERS * CUSTOMERS * n for n in (1, 2, 3))
KINDS = ("worker", "job_worker")
OTHER_SESSIONS = """SELECT 1 FROM pg_stat_activity
    WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"""
TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
TRACESTATE = "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE"


class Failure(Exception):
    pass


class Trial:
    """One language, with its database, HTTP service and processes."""

    def __init__(self, language: str, directory: str, server: Postgres, port: int) -> None:
        self.language, self.directory, self.server = language, directory, server
        self.failed = False
        self.conn: Any = None
        self.processes: list[subprocess.Popen[bytes]] = []
        self.workers: list[tuple[str, subprocess.Popen[bytes]]] = []
        self.service = Service()
        self.extra_payments = itertools.count(PAYMENTS)
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")},
            "PGHOST": "127.0.0.1", "PGPORT": str(port), "PGDATABASE": language,
            "JDBC_URL": f"jdbc:postgresql://127.0.0.1:{port}/{language}?user={os.environ['PGUSER']}&prepareThreshold=0",
            "MAIL_URL": self.service.url, "NODE_PATH": languages.NODE_PATH}

    def say(self, verdict: str, what: str) -> None:
        print(f"{verdict} {self.language}: {what}\n", end="", flush=True)   # one write, because threads share stdout

    def check(self, right: object, what: str, found: object = "") -> None:
        if not right:
            raise Failure(f"{what}\n    {str(found)[:2000]}")
        self.say("ok", what)

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        def reached() -> object:
            for kind, worker in self.workers:
                if worker.poll() is not None:
                    raise Failure(f"{kind} ended with status {worker.returncode} before {what}")
            return condition()
        if not until(reached, PATIENCE):
            raise Failure(f"waited in vain until {what}")

    def take(self, step: Callable[["Trial"], None]) -> None:
        """After a failure, the language takes no more steps."""
        try:
            if not self.failed:
                step(self)
        except Exception as e:
            self.failed = True
            logs = "".join(f"\n    {name}: {line}" for name in ("producer", "tracing", *KINDS)
                           for line in self.log(name).splitlines()[-5:])
            self.say("not ok", (str(e) if isinstance(e, Failure) else traceback.format_exc()) + logs)
            self.kill()

    def connect(self) -> None:
        import psycopg2     # not at the top: --has runs before it is installed
        self.conn = psycopg2.connect(dbname=self.language, port=self.server.port)
        self.conn.autocommit = True

    def sql(self, query: str, *arguments: object) -> list[Any]:
        with self.conn.cursor() as cursor:
            cursor.execute(query, arguments or None)
            return list(cursor) if cursor.description else []

    def log(self, name: str) -> str:
        path = Path(self.directory, f"{self.language}.{name}")
        return path.read_text("utf-8", "replace") if path.exists() else ""

    def start(self, name: str, *arguments: str, **environment: str) -> subprocess.Popen[bytes]:
        with open(f"{self.directory}/{self.language}.{name}", "ab") as log:
            self.processes.append(subprocess.Popen([*languages.command(self.language, name), *arguments],
                                                   env=self.environment | environment, stdout=log, stderr=log))
        return self.processes[-1]

    def start_workers(self, each: int) -> None:
        self.workers = [(kind, self.start(kind)) for kind in KINDS * each]

    def kill(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def set_lease(self, seconds: int) -> None:
        self.sql("SELECT queen.configure('mails', %s)", json.dumps({"visibility_timeout": seconds}))

    def expire_leases(self) -> None:
        """Leases last an hour, so that none is lost by chance. This ends those that a disruption has left behind."""
        self.sql("UPDATE queen.messages SET visible_at = delivered_at WHERE receipt IS NOT NULL")

    def hold(self, payment: int) -> None:
        self.sql("INSERT INTO held VALUES (%s)", payment)
        self.service.gates[payment] = threading.Event()

    def reach(self, payment: int) -> None:
        self.wait_for(f"each kind of worker is busy with payment {payment}",
                      lambda: self.service.requests[payment] and (payment,) in self.sql("TABLE holding"))

    def let_go(self, payment: int) -> None:
        self.sql("DELETE FROM held WHERE payment = %s", payment)
        self.answer(payment)

    def answer(self, payment: int) -> None:
        self.service.gates[payment].set()

    def begin_long_work(self, lease: int) -> int:
        """Makes one more payment, without a traceparent, and holds up the workers that take it."""
        payment = next(self.extra_payments)
        message = json.dumps({"id": payment, "amount": 1})
        self.set_lease(lease)
        self.hold(payment)
        self.sql("SELECT queen.push('payments', %s, partition => %s), queen.enqueue('mails', %s)",
                 message, str(payment), message)
        self.reach(payment)
        return payment

    def drain(self) -> None:
        self.wait_for("the queues are empty", lambda: not self.sql("""
            SELECT 1 FROM queen.list_groups('payments') WHERE lag > 0
            UNION ALL SELECT 1 FROM queen.count_messages('mails') WHERE ready + in_flight + exhausted > 0"""))

    def effects(self, kind: str) -> list[tuple[int, str | None]]:
        if kind == "job_worker":
            return self.service.effects()
        return self.sql("SELECT payment, traceparent FROM bookings ORDER BY position")

    # ---- the steps ----

    def prepare(self) -> None:
        languages.build(self.language)
        subprocess.run(["createdb", "-p", str(self.server.port), "-T", "template0", self.language], check=True)
        self.connect()
        self.sql("CREATE EXTENSION queen")
        for name in ("examples/schema.sql", "test/examples/setup.sql"):
            self.sql(Path(TOP, name).read_text("utf-8"))
        self.sql("""SELECT queen.create_queue('payments', options => '{"retry_delay": 0, "max_deliveries": 10}')""")

    def produce(self) -> None:
        self.sql("SELECT queen.create_queue('mails', 'log')")   # of the wrong kind, so the last statement fails
        self.check(self.start("producer", "1").wait(PATIENCE) != 0 and '"mails"' in self.log("producer")
                   and not self.sql("SELECT 1 FROM payments UNION ALL SELECT 1 FROM queen.pop('payments', 'billing')"),
                   "a producer that fails leaves neither payment nor message")
        self.sql("SELECT queen.drop_queue('mails')")
        self.sql("""SELECT queen.create_queue('mails', 'work', '{"retry_delay": 0, "max_delivery_attempts": 10}')""")
        self.set_lease(HOUR)
        for payment in (AT_KILL, AT_RESTART, AT_POOLER_RESTART):
            self.hold(payment)
        self.start_workers(1)
        producer = self.start("producer", str(PAYMENTS), TRACEPARENT=TRACEPARENT, TRACESTATE=TRACESTATE)
        self.check(producer.wait(PATIENCE) == 0, f"the producer makes {PAYMENTS} payments")

    def replace_workers(self) -> None:
        self.reach(AT_KILL)
        self.kill()
        self.let_go(AT_KILL)
        self.expire_leases()
        self.start_workers(2)
        self.reach(AT_RESTART)

    def notice_outage(self, payment: int) -> None:
        """The outage lasts until workers have failed to connect, too."""
        before = {kind: self.log(kind).count("will be retried") for kind in KINDS}
        self.answer(payment)
        self.wait_for("workers log the outage",
                      lambda: all(self.log(kind).count("will be retried") > before[kind] + 2 for kind in KINDS))

    def resume(self) -> None:
        self.connect()
        self.expire_leases()
        self.let_go(AT_RESTART)
        self.reach(AT_POOLER_RESTART)

    def lose_pooler(self) -> None:
        self.let_go(AT_POOLER_RESTART)
        self.wait_for("the pooler's sessions have ended", lambda: not self.sql(OTHER_SESSIONS))
        self.expire_leases()

    def compare(self) -> None:
        self.let_go(AT_POOLER_RESTART)
        self.drain()
        expected = [n for n in range(PAYMENTS) if n != POISON]
        for kind in KINDS:
            done, traces = zip(*self.effects(kind))
            self.check(sorted(done) == expected, f"{kind}: after kill and restart, each payment took effect once", done)
            if kind != "job_worker":
                self.check(sorted(done, key=lambda n: n % CUSTOMERS) == sorted(expected, key=lambda n: n % CUSTOMERS),
                           f"{kind}: each customer's in order", done)
            self.check(set(traces) == {TRACEPARENT}, f"{kind}: with the producer's traceparent", set(traces))
        self.check(self.service.tracestates == {TRACESTATE}, "job_worker: and its tracestate", self.service.tracestates)
        self.check(self.service.requests[AT_KILL] > 1, "the requests of killed workers were repeated")
        dead = self.sql("SELECT q, message -> 'id' FROM unnest('{mails,payments}'::text[]) q, queen.list_dead(q)")
        self.check(sorted(dead) == [("mails", POISON), ("payments", POISON)],
                   "only the payment that always fails is a dead letter", dead)
        errors = self.sql("SELECT error FROM queen.list_dead('mails')")
        self.check(all(error and "422" in error for error, in errors),
                   "with the worker's error, whatever bytes it has", errors)
        self.check('"amount"' in self.log("worker")
                   and any("422" in line.partition("failed:")[2] for line in self.log("job_worker").splitlines()),
                   "the logs say why it failed")

    def redrive(self) -> None:
        for _ in range(2):
            self.sql("SELECT queen.redrive('mails')")
            self.wait_for("the redriven job has failed again",
                          lambda: self.sql("SELECT 1 FROM queen.list_dead('mails')"))
        self.check(len(self.service.keys[POISON]) == 1, "job_worker: the idempotency key stays through redrives",
                   self.service.keys[POISON])

    def take_other_job(self) -> None:
        """Only handle may know what a job contains."""
        self.sql("""SELECT queen.enqueue('mails', '{"id": "of another kind", "amount": 1}')""")
        self.drain()
        self.check(self.service.requests["of another kind"] == 1,
                   "job_worker: a job that is no payment is done once")

    def idle(self) -> None:
        self.wait_for("all workers wait", lambda: len(self.workers) == len(self.sql("""
            SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND state = 'active'
                AND query LIKE 'CALL queen.wait%' AND query_start < now() - interval '1.5 s'""")))
        self.say("ok", "all workers have reconnected, and wait without polling")

    def outlast_lease(self) -> None:
        """A stall may cost a worker its lease whatever it does, so one round must succeed, each with a longer lease."""
        lease = 1
        while not self.keeps_lease(lease):
            lease *= 2
            if lease > PATIENCE:
                raise Failure("work that takes longer than its lease is repeated")
        self.say("ok", "work that takes longer than its lease is done once")

    def keeps_lease(self, lease: int) -> bool:
        def repeated() -> bool:
            return self.service.requests[payment] > 1

        payment = self.begin_long_work(lease)
        [(goal,)] = self.sql("SELECT now() + make_interval(secs => %s)", 2 * lease)
        self.wait_for("the lease is extended after its first end, or lost", lambda: repeated() or self.sql(
            "SELECT 1 FROM queen.messages WHERE visible_at > %s AND receipt IS NOT NULL", goal))
        self.let_go(payment)
        self.drain()
        return not repeated() and all(self.effects(kind).count((payment, None)) == 1 for kind in KINDS)

    def terminate(self) -> None:
        workers, self.workers = self.workers, []
        for _, worker in workers:
            worker.terminate()
        for kind, worker in workers:
            if worker.wait(PATIENCE) not in (0, -signal.SIGTERM, 128 + signal.SIGTERM):     # the last is Java's
                raise Failure(f"{kind} ended with status {worker.returncode}")

    def stop(self) -> None:
        """A worker that stalls may end before it has given its message back, so each kind must do that in one round."""
        given_back: set[str] = set()

        def one_round() -> bool:
            if not self.workers:
                self.start_workers(1)
            payment = self.begin_long_work(HOUR)
            self.terminate()
            self.let_go(payment)
            self.wait_for("the workers' statements have ended",
                          lambda: not self.sql(OTHER_SESSIONS + " AND state <> 'idle'"))
            for kind, call in zip(KINDS, (f"pop('payments', 'billing', partition => '{payment}')",
                                          "dequeue('mails', 100) WHERE attempt = 1")):
                if (payment,) in self.sql(f"SELECT message -> 'id' FROM queen.{call}"):
                    given_back.add(kind)
            return given_back == set(KINDS)

        until(one_round)
        for kind in KINDS:
            self.check(kind in given_back, f"{kind}: ends after SIGTERM, and gives unfinished work back")

    def trace(self) -> None:
        library = f"{self.language}-otel"
        if library not in languages.NEEDED:
            return
        if not languages.installed(library):
            return self.say("ok", f"tracing # SKIP not available: {library}")
        status = self.start("tracing").wait(PATIENCE)
        producer, consumer = (dict(zip(words[1::2], words[2::2])) for line in self.log("tracing").splitlines()
                              if (words := line.split())[1:2] == ["trace"])
        self.check(status == 0 and (consumer["trace"], consumer["parent"]) == (producer["trace"], producer["span"])
                   and consumer["span"] != producer["span"],
                   "with OpenTelemetry, the consumer's span is a child of the producer's")


def run(trials: list[Trial], server: Postgres, pooler: Pooler | None) -> None:
    def together(*steps: Callable[[Trial], None]) -> None:
        def take(trial: Trial) -> None:
            for step in steps:
                trial.take(step)
        with ThreadPoolExecutor(len(languages.LANGUAGES)) as threads:
            list(threads.map(take, trials))

    together(Trial.prepare, Trial.trace, Trial.produce, Trial.replace_workers)
    server.stop()
    if not pooler:  # which would let its clients wait
        together(lambda trial: trial.notice_outage(AT_RESTART))
    server.start()
    together(Trial.resume)
    if pooler:
        pooler.stop()
        together(lambda trial: trial.notice_outage(AT_POOLER_RESTART), Trial.lose_pooler)
        pooler.start()
    together(Trial.compare, Trial.redrive, Trial.take_other_job, Trial.idle, Trial.outlast_lease, Trial.stop)


def main() -> None:
    if sys.argv[1:2] == ["--has"]:
        sys.exit(not languages.installed(sys.argv[2]))
    pooled = sys.argv[1:2] == ["--pooled"]
    chosen = sys.argv[1 + pooled:] or languages.LANGUAGES
    if "QUEEN_SERVER_DATA" not in os.environ or not set(chosen) <= set(languages.LANGUAGES) or PAYMENTS < 100:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory(prefix="queen.") as directory, contextlib.ExitStack() as cleanup:
        server = Postgres()
        pooler = Pooler(directory, server) if pooled else None
        if pooler:
            cleanup.callback(pooler.stop)
        trials = []
        for language in chosen:
            # CI has all of its own Debian's drivers, but may be unable to reach the release that has pgx 5
            if (os.environ.get("CI") and language != "go") or languages.installed(language):
                trials.append(Trial(language, directory, server, (pooler or server).port))
                cleanup.callback(trials[-1].kill)
            else:
                print(f"ok {language} # SKIP not available: {language} or its driver")
        run(trials, server, pooler)
    sys.exit(any(trial.failed for trial in trials))


main()
