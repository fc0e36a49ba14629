"""One subject with its database, service and processes: what the scenarios are written with."""
import json
import os
import re
import signal
import subprocess
import traceback
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from processes import Process
from servers import PATIENCE, until
from service import Service
from subjects import LACKS, Settings, Subject

JOBS, EVENTS, GROUP = "jobs", "events", "billing"   # a work queue, a log, and the workers' consumer group
ROLES = ("producer", "consumer", "worker")          # the last has the rights of both others
HOUR = 3600
SESSIONS = "pg_stat_activity WHERE datname = current_database() AND usename IN ('worker', 'consumer')"
MOST_FAILURES = 3   # each may have cost all of our patience


class Failure(Exception):
    pass


class Trial:
    """A message is known by its name, which begins with that of its queue and a hyphen."""

    def __init__(self, subject: Subject, directory: Path, server_port: int, port: int) -> None:
        self.subject, self.server_port, self.port = subject, server_port, port
        self.directory = directory / subject.name
        self.directory.mkdir()
        self.queues = [JOBS, EVENTS] if subject.has("logs") else [JOBS]
        self.service = Service()
        self.failures = 0
        self.interrupted = False
        self.conn: Any = None
        self.producer: Process | None = None
        self.workers: list[Process] = []
        self.ending: list[Process] = []     # those that have got SIGTERM
        self.settings = Settings()          # of the workers
        self.leases_ended: set[str] = set()  # the messages that end_leases has made available again
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")},
            "PGHOST": "127.0.0.1", "PGPORT": str(port), "PGDATABASE": subject.name, "WORK_URL": self.service.url}

    # ---- verdicts ----

    def say(self, verdict: str, what: str) -> None:
        print(f"{verdict} {self.subject.name}: {what}\n", end="", flush=True)   # one write: threads share stdout

    def check(self, right: object, what: str, found: object = "") -> None:
        if not right:
            raise Failure(f"{what}\n    {str(found)[:2000]}")
        self.say("ok", what)

    def lacks(self, ability: str) -> bool:
        return not self.subject.has(ability)

    def declare_lacks(self) -> None:
        for ability, reasons in LACKS.items():
            if self.subject.name in reasons:
                self.say("#", f"without {ability}: {reasons[self.subject.name]}")

    def wait_for(self, what: str, condition: Callable[[], object], patience: float = PATIENCE) -> None:
        def reached() -> object:
            if self.interrupted:
                raise Failure(f"interrupted before {what}")
            for worker in self.workers:
                if worker.poll() is not None:
                    raise Failure(f"the worker ended with status {worker.returncode} before {what}")
            return condition()
        if not until(reached, patience, pause=0.04):
            raise Failure(f"waited in vain until {what}")

    def run(self, step: Callable[["Trial"], None]) -> bool:
        """Returns whether the step succeeded. If not, the next one starts afresh."""
        if self.failures >= MOST_FAILURES or self.interrupted:
            return False
        try:
            step(self)
            return True
        except Exception as e:
            self.failures += 1
            self.say("not ok", (str(e) if isinstance(e, Failure) else traceback.format_exc()) + self.last_words())
            self.close()
            self.service.reset()
            return False

    def last_words(self) -> str:
        """The ends of the logs, without the indented lines of stack traces."""
        words = ""
        for path in sorted(self.directory.glob("*.log")):
            lines = [line for line in path.read_text("utf-8", "replace").splitlines() if line[:1].strip()]
            words += "".join(f"\n    {path.stem}: {line[:300]}" for line in lines[-8:])
        return words

    # ---- the database, as its superuser ----

    def prepare(self) -> None:
        self.subject.build()
        subprocess.run(["createdb", "-p", str(self.server_port), "-T", "template0", self.subject.name], check=True)
        self.sql(Path(__file__).with_name("setup.sql").read_text("utf-8"))

    def sql(self, query: str, *arguments: object) -> list[Any]:
        import psycopg2     # not at the top: --has runs before it is installed
        if not self.conn:
            self.conn = psycopg2.connect(dbname=self.subject.name, port=self.server_port)
            self.conn.autocommit = True
        with self.conn.cursor() as cursor:
            cursor.execute(query, arguments or None)
            return list(cursor) if cursor.description else []

    def disconnect(self) -> None:
        if self.conn:
            self.conn.close()
            self.conn = None

    def configure(self, lease: int = HOUR, attempts: int = 20) -> None:
        """Leases last an hour, so that none is lost by chance on a slow machine."""
        both = {"worker_timeout": 0, "retry_delay": 0}
        self.sql("SELECT queen.configure(%s, %s), queen.configure(%s, %s)",
                 JOBS, json.dumps({"visibility_timeout": lease, "max_delivery_attempts": attempts, **both}),
                 EVENTS, json.dumps({"lease_time": lease, "max_deliveries": attempts, **both}))

    def clear(self) -> None:
        if self.failures:
            self.sql("SELECT queen.purge_queue(%s), queen.purge_queue(%s)", JOBS, EVENTS)
        self.sql("DELETE FROM queen.dead_letters")
        self.configure()

    def select_messages(self, columns: str, source: str, *arguments: object) -> dict[str, Any]:
        """By name, which is found in whatever format a framework has."""
        rows = self.sql(f"SELECT coalesce(message::text, encode(payload, 'escape')), {columns} FROM {source}",
                        *arguments)
        return {found[0] if (found := re.search(r"\b(jobs|events|defaults|undeclared)-[\w-]+", content)) else content:
                values[0] if len(values) == 1 else tuple(values) for content, *values in rows}

    def jobs(self, columns: str, queue: str = JOBS) -> dict[str, Any]:
        return self.select_messages(columns, "queen.list_jobs(%s, 'scheduled, ready, running, retrying', "
                                             "max_rows => 1000)", queue)

    def dead(self, columns: str = "error") -> dict[str, Any]:
        return self.select_messages(columns, "unnest(%s) queue, queen.list_dead(queue)", self.queues)

    def leased(self) -> dict[str, Any]:
        """The messages that workers hold, with the end of their lease."""
        return self.select_messages("until", """(
            SELECT coalesce(message, message_text::jsonb), payload, visible_at
                FROM queen.messages WHERE receipt IS NOT NULL
            UNION ALL SELECT m.message, m.payload, c.lease_until
                FROM queen.log_cursors c JOIN queen.log_partitions p USING (partition_id),
                    queen.peek(%s, p.name, committed + 1, (batch_end - committed)::int) m
                WHERE c.lease IS NOT NULL AND batch_end > committed) AS leased (message, payload, until)
            WHERE until > now()""", EVENTS)

    def end_leases(self) -> None:
        """As if an hour had passed without a heartbeat. A lease that a worker takes meanwhile stays."""
        [(leases,)] = self.sql("""SELECT array(SELECT lease::text FROM queen.log_cursors WHERE lease_until > now()
            UNION SELECT receipt::text FROM queen.messages WHERE receipt IS NOT NULL AND visible_at > now())""")
        self.leases_ended.update(self.leased())
        self.sql("""UPDATE queen.log_cursors SET lease_until = now() WHERE lease::text = ANY (%s);
            SELECT queen.change_visibility(message_id, receipt, '1 ms') FROM queen.messages
                WHERE receipt::text = ANY (%s) AND visible_at > now()""", leases, leases)
        self.sql("SELECT queen.hotlist_reseed(%s, %s)", EVENTS, GROUP)

    def end_sessions(self) -> None:
        """Those of workers that have ended, whose last statements could otherwise still take effect."""
        self.wait_for("the workers' sessions have ended",
                      lambda: not self.sql(f"SELECT pg_terminate_backend(pid) FROM {SESSIONS}"))

    def drained(self) -> bool:
        return not self.sql("""SELECT 1 FROM queen.list_groups(%s) WHERE lag > 0 UNION ALL
            SELECT 1 FROM queen.count_jobs(%s, 'scheduled, ready, running, retrying') WHERE count > 0""", EVENTS, JOBS)

    def drain(self) -> None:
        self.wait_for("the queues are empty", self.drained)

    # ---- the subject's processes ----

    def send(self, names: Iterable[str], partition: Callable[[str], str] = lambda name: "customer",
             commit: bool = True, headers: dict[str, str] | None = None) -> None:
        """In one transaction, with the subject's own producer."""
        rows = [{"queue": (queue := name.partition("-")[0]), "message": {"name": name}, "headers": headers or {},
                 "partition": partition(name) if queue == EVENTS else None} for name in names]
        if not self.producer:
            command, environment = self.subject.producer()
            self.producer = Process(command, self.environment | {"PGUSER": "producer"} | environment,
                                    self.directory / "producer.log", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            os.set_blocking(self.producer.stdout.fileno(), False)
        self.producer.stdin.write(json.dumps({"rows": rows, "commit": commit}).encode() + b"\n")
        self.producer.stdin.flush()
        self.wait_for("the producer answers", lambda: self.producer.stdout.read(1) or self.producer.poll() is not None,
                      PATIENCE + len(rows) / 20)
        if self.producer.poll() is not None:
            raise Failure(f"the producer ended with status {self.producer.returncode}")

    def work(self, processes: int = 1, **settings: Any) -> None:
        """Sees to it that such workers run. Starting one is slow, so those of the last scenario stay if they fit."""
        if Settings(**settings) != self.settings or len(self.workers) > processes:
            self.terminate()
            self.await_exit()
        self.settings = Settings(**settings)
        environment = self.environment | {"PGUSER": self.settings.role}
        while len(self.workers) < processes:
            command, more = self.subject.worker(self.settings, environment)
            self.workers.append(Process(command, environment | more, self.directory / "worker.log"))

    def log(self) -> str:
        return (self.directory / "worker.log").read_text("utf-8", "replace")

    def reach(self, *names: str) -> None:
        self.wait_for(f"the handler has {' and '.join(names)}", lambda: all(map(self.service.busy_with, names)))

    def begin(self, label: str) -> list[str]:
        """Sends a message of each kind, and holds up the handlers that get them."""
        names = [f"{queue}-{label}" for queue in self.queues]
        self.service.hold(*names)
        self.send(names)
        self.reach(*names)
        return names

    def counts(self, names: Iterable[str]) -> dict[str, int]:
        return {name: len(self.service.deliveries(name)) for name in names}

    def once(self, names: Iterable[str]) -> bool:
        return set(self.counts(names).values()) == {1}

    def terminate(self, number: int = signal.SIGTERM) -> None:
        self.ending, self.workers = self.ending + self.workers, []
        for worker in self.ending:
            worker.send_signal(number)

    def exited(self) -> bool:
        return all(worker.poll() is not None for worker in self.ending)

    def await_exit(self) -> None:
        self.wait_for("the worker exits after SIGTERM", self.exited)
        statuses, self.ending = [worker.returncode for worker in self.ending], []
        if any(statuses):
            raise Failure(f"the worker exits with 0 after SIGTERM\n    {statuses}")

    def kill(self) -> None:
        for worker in self.workers + self.ending:
            worker.kill()
        self.workers, self.ending = [], []

    def crash(self) -> None:
        """Kills all workers, and lets their leases end."""
        self.kill()
        self.wait_for("the handlers are dead", lambda: not self.service.in_progress)
        self.end_sessions()
        self.end_leases()

    def close(self) -> None:
        self.kill()
        if self.producer:
            self.producer.kill()
            self.producer = None
        self.disconnect()
