"""One subject with its database, service and processes: what the scenarios are written with."""
import contextlib
import json
import os
import re
import signal
import subprocess
import time
import traceback
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from processes import Process
from servers import PATIENCE, until
from service import Service
from subjects import LACKS, Settings, Subject
from versions import CURRENT, Version

JOBS, EVENTS, GROUP = "jobs", "events", "billing"   # a work queue, a log, and the workers' consumer group
ROLES = ("producer", "consumer", "worker")          # the last has the rights of both others
HOUR = 3600
NAME = re.compile(r"\b(jobs|events|defaults|undeclared|limited|idle\d+)-[\w-]+")
PROBE = "00000000-0000-0000-0000-000000000001"      # the harness's own id as a worker
SESSIONS = "pg_stat_activity WHERE datname = current_database() AND usename IN ('worker', 'consumer')"
WAITING = "state = 'active' AND query LIKE '%queen.worker_wait%'"
MOST_FAILURES = max(3, 600 // PATIENCE)   # each may have cost all of our patience


class Failure(Exception):
    pass


Step = Callable[["Trial"], None]
Each = Callable[[list["Trial"], Step], list["Trial"]]   # lets all take a step, and returns those that succeed


def needs(*abilities: str) -> Callable[[Step], Step]:
    """Marks a scenario that is not for the subjects that lack one of these."""
    def mark(scenario: Step) -> Step:
        scenario.needs = abilities
        return scenario
    return mark


class Trial:
    """A message is known by its name, which begins with that of its queue and a hyphen."""

    def __init__(self, subject: Subject, directory: Path, server_port: int, port: int,
                 service: Service | None = None) -> None:
        self.subject, self.server_port, self.port = subject, server_port, port
        self.directory = directory / subject.name
        self.directory.mkdir()
        (self.directory / "worker.log").touch()
        self.queues = [JOBS, EVENTS] if subject.has("logs") else [JOBS]
        self.service = service or Service()
        self.is_pooled = port != server_port
        self.scenario = ""
        self.logged = 0     # the length of the workers' log before the scenario
        self.failures = 0
        self.interrupted = False
        self.conn: Any = None
        self.producers: dict[Version, Process] = {}
        self.workers: list[Process] = []
        self.ending: list[Process] = []     # those that have got SIGTERM
        self.settings: Settings | None = Settings()     # of the workers, if they are all alike
        self.leases_ended: set[str] = set()  # the messages that end_leases has made available again
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")},
            "PGHOST": "127.0.0.1", "PGPORT": str(port), "PGDATABASE": subject.name, "WORK_URL": self.service.url,
            "SERVER_PORT": str(server_port)}

    # ---- verdicts ----

    def say(self, verdict: str, what: str) -> None:
        cell = f"{self.subject.name} {self.scenario}".strip()
        print(f"{verdict} {cell}: {what}\n", end="", flush=True)   # one write: threads share stdout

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

    def wait_for(self, what: str, condition: Callable[[], object], patience: float = PATIENCE,
                 pause: float = 0.04) -> None:
        def reached() -> object:
            if self.interrupted:
                raise Failure(f"interrupted before {what}")
            for worker in self.workers:
                if worker.poll() is not None:
                    raise Failure(f"the worker ended with status {worker.returncode} before {what}")
            return condition()
        if not until(reached, patience, pause):
            raise Failure(f"waited in vain until {what}")

    def run(self, step: Step) -> bool:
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
            text = self.log() if path.stem == "worker" else path.read_text("utf-8", "replace")
            lines = [line for line in text.splitlines() if line[:1].strip()]
            words += "".join(f"\n    {path.stem}: {line[:300]}" for line in lines[-8:])
        return words

    # ---- the database, as its superuser ----

    def prepare(self) -> None:
        subprocess.run(["createdb", "-p", str(self.server_port), "-T", "template0", self.subject.name], check=True)
        self.install()

    def install(self) -> None:
        self.sql("CREATE EXTENSION queen")
        self.sql(Path(__file__).with_name("setup.sql").read_text("utf-8"))

    def connect(self, **parameters: object) -> Any:
        import psycopg2     # not at the top: --has runs before it is installed
        return psycopg2.connect(**{"dbname": self.subject.name, "port": self.server_port, **parameters})

    @contextlib.contextmanager
    def uncommitted(self, query: str, *arguments: object) -> Iterator[None]:
        """Runs the query in a transaction that stays open meanwhile, and is then rolled back."""
        with contextlib.closing(self.connect()) as conn:
            conn.cursor().execute(query, arguments)
            yield

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Of this database alone, and for all but its superuser."""
        self.sql(f"ALTER DATABASE {self.subject.name} CONNECTION LIMIT 0")
        try:
            with contextlib.ExitStack() as meanwhile:   # so that a worker finds all of its sessions ended at once
                for worker in self.workers:
                    meanwhile.enter_context(worker.frozen())
                self.end_sessions()
            yield
        finally:
            self.sql(f"ALTER DATABASE {self.subject.name} CONNECTION LIMIT -1")

    def sql(self, query: str, *arguments: object) -> list[Any]:
        if not self.conn:
            self.conn = self.connect()
            self.conn.autocommit = True
        with self.conn.cursor() as cursor:
            cursor.execute(query, arguments or None)
            return list(cursor) if cursor.description else []

    def disconnect(self) -> None:
        if self.conn:
            self.conn.close()
            self.conn = None

    def configure(self, lease: int = HOUR, attempts: int = 20, **options: object) -> None:
        """Leases last an hour, so that none is lost by chance on a slow machine."""
        both = {"worker_timeout": 0, "time_limit": HOUR, "retry_delay": 0, **options}
        self.sql("SELECT queen.configure(%s, %s), queen.configure(%s, %s)",
                 JOBS, json.dumps({"visibility_timeout": lease, "max_delivery_attempts": attempts, **both}),
                 EVENTS, json.dumps({"lease_time": lease, "max_deliveries": attempts, **both}))

    def lease_as_by_default(self, lease: int = 1, **options: Any) -> None:
        """A lease is long while its worker lives, and is cut to so many seconds when that is gone."""
        def is_long() -> bool:
            [(_, taken)] = self.sql("SELECT queen.enqueue('probe', '0'), queen.worker_take(%s, '{probe}')", PROBE)
            return any(delivery["lease_ms"] > 30_000 for delivery in taken["deliveries"])

        self.wait_for("the database's keeper watches workers", is_long)
        self.sql("SELECT queen.purge_queue('probe')")
        self.configure(lease, worker_timeout=HOUR, **options)

    def let_pass(self, seconds: float) -> None:
        """For what has to last at least so long. More does no harm."""
        end = time.monotonic() + seconds
        self.wait_for(f"{seconds} s have passed", lambda: time.monotonic() > end, PATIENCE + seconds)

    def purge(self) -> None:
        self.sql("SELECT queen.purge_queue(%s), queen.purge_queue(%s)", JOBS, EVENTS)

    def enter(self, scenario: str) -> None:
        self.scenario = scenario
        self.logged += len(self.log())
        self.service.reset()
        if self.failures:
            self.purge()
        self.sql("SELECT queen.delete_dead(%s, before => 'infinity')", JOBS)
        self.sql("DELETE FROM queen.dead_letters")
        self.configure()

    def select_messages(self, columns: str, source: str, *arguments: object) -> dict[str, Any]:
        """By name, which is found in whatever format a framework has."""
        rows = self.sql(f"SELECT coalesce(message::text, encode(payload, 'escape')), {columns} FROM {source}",
                        *arguments)
        return {found[0] if (found := NAME.search(content)) else content:
                values[0] if len(values) == 1 else tuple(values) for content, *values in rows}

    def jobs(self, columns: str, queue: str = JOBS) -> dict[str, Any]:
        return self.select_messages(columns, "queen.list_jobs(%s, 'scheduled, ready, running, retrying', "
                                             "max_rows => 1000)", queue)

    def dead(self, columns: str = "error") -> dict[str, Any]:
        return self.select_messages(columns, "unnest(%s) queue, queen.search_dead(queue)", self.queues)

    def dead_jobs(self, queue: str = JOBS) -> dict[str, str | None]:
        """With their errors. One whose last attempt has timed out is dead before it has a dead letter."""
        return self.select_messages("last_error", "queen.list_jobs(%s, 'dead', max_rows => 10000)", queue)

    def leased(self) -> dict[str, Any]:
        """The messages that workers hold, with the end of their lease."""
        return self.select_messages("until", """(
            SELECT message, payload, visible_until FROM queen.list_jobs(%s, 'running', max_rows => 1000)
            UNION ALL SELECT m.message, m.payload, c.lease_until
                FROM queen.log_cursors c JOIN queen.log_partitions p USING (partition_id)
                    JOIN queen.queues q ON q.log_id = p.log_id AND q.name = %s,
                    queen.peek(q.name, p.name, committed + 1, (batch_end - committed)::int) m
                WHERE c.lease IS NOT NULL AND batch_end > committed) AS leased (message, payload, until)
            WHERE until > now()""", JOBS, EVENTS)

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
        try:
            self.wait_for("the queues are empty", self.drained)
        except Failure as failure:
            left = self.jobs("state, attempts")
            raise Failure(f"{failure}\n    left: {left!s:.1000}\n    runs: {self.counts(left)!s:.1000}") from None

    # ---- the subject's processes ----

    def send(self, names: Iterable[str], partition: Callable[[str], str] = lambda name: "customer",
             commit: bool = True, headers: dict[str, str] | None = None, key: Callable[[str], str] | None = None,
             version: Version = CURRENT, elsewhere: str | None = None) -> None:
        """In one transaction, with the subject's own producer. elsewhere is its work in another database."""
        def row(name: str) -> dict[str, object]:
            queue, options = name.partition("-")[0], {"headers": headers or {}}
            if key:
                options["key"] = key(name)
            if "-urgent" in name:
                options["priority"] = "high"
            if "-once" in name and queue != EVENTS:
                options["max_attempts"] = 1
            return {"queue": queue, "message": {"name": name}, "options": options,
                    "partition": partition(name) if queue == EVENTS else None}

        rows, producer = list(map(row, names)), self.producer(version)
        producer.stdin.write(json.dumps({"rows": rows, "commit": commit, "elsewhere": elsewhere}).encode() + b"\n")
        producer.stdin.flush()
        self.wait_for("the producer answers", lambda: producer.stdout.read(1) or producer.poll() is not None,
                      PATIENCE + len(rows) / 20)
        if producer.poll() is not None:
            raise Failure(f"the producer ended with status {producer.returncode}")

    def producer(self, version: Version) -> Process:
        if version not in self.producers:
            command, environment = self.subject.producer(version)
            process = Process(command, self.environment | {"PGUSER": "producer"} | environment,
                              self.directory / "producer.log", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            os.set_blocking(process.stdout.fileno(), False)
            self.producers[version] = process
        return self.producers[version]

    def end_producers(self) -> None:
        while self.producers:
            self.producers.popitem()[1].kill()

    def spawn(self, settings: Settings, variables: dict[str, str] | None = None, **streams: int) -> Process:
        environment = {**self.environment, **settings.variables(), "PGUSER": settings.role,
                       "PGPORT": str(settings.port or self.port), **(variables or {})}
        command, more = self.subject.worker(settings, environment)
        return Process(command, environment | more, self.directory / "worker.log", **streams)

    def work(self, processes: int = 1, **settings: Any) -> None:
        """Sees to it that such workers run. Starting one is slow, so those of the last scenario stay if they fit."""
        if Settings(**settings) != self.settings or len(self.workers) > processes:
            self.kill()
            self.end_sessions()
        self.settings = Settings(**settings)
        while len(self.workers) < processes:
            self.workers.append(self.spawn(self.settings))

    def work_on(self, messages: int, **settings: Any) -> None:
        """Sees to it that so many can be in progress at once."""
        self.work(messages if self.lacks("concurrency") else 1, **settings)

    def add_worker(self, settings: Settings = Settings(), variables: dict[str, str] | None = None,
                   **streams: int) -> Process:
        """One that the next scenario does not inherit."""
        self.settings = None
        self.workers.append(self.spawn(settings, variables, **streams))
        return self.workers[-1]

    def shown(self, worker: Process) -> dict[str, Any]:
        """Its row in the view of workers, if it has declared itself."""
        rows = self.sql("""SELECT to_jsonb(w) FROM queen.pg_stat_queen_app_workers w WHERE pid = %s
            ORDER BY last_call DESC""", worker.pid)
        return rows[0][0] if rows else {}

    def waits(self) -> int:
        return len(self.sql(f"SELECT 1 FROM {SESSIONS} AND {WAITING}"))

    def log(self) -> str:
        return (self.directory / "worker.log").read_text("utf-8", "replace")[self.logged:]

    def reach(self, *names: str) -> None:
        self.wait_for(f"the handler has {' and '.join(names)}", lambda: all(map(self.service.busy_with, names)))

    def begin(self, label: str) -> list[str]:
        """Sends a message of each kind, and holds up the handlers that get them."""
        names = [f"{queue}-{label}" for queue in self.queues]
        self.service.hold(*names)
        self.send(names)
        self.reach(*names)
        return names

    def occupy(self, *names: str) -> list[str]:
        """Gives each a handler of its own, which is held up. They are sent one by one, or they might form a batch."""
        self.service.hold(*names)
        for name in names:
            self.send([name])
            self.reach(name)
        return list(names)

    def attempts(self, names: Iterable[str]) -> dict[str, list[str | None]]:
        return {name: [delivery.attempt for delivery in self.service.deliveries(name)] for name in names}

    def finish_once(self, names: list[str], what: str) -> None:
        """Lets the handlers end. Each message must have been completed by its first attempt."""
        self.service.release(*names)
        self.drain()
        wrong = {name: attempts for name, attempts in self.attempts(names).items()
                 if attempts != ["1"] or name not in self.service.succeeded}
        self.check(not wrong and not self.dead_jobs(), what, f"attempts: {wrong}; dead: {self.dead_jobs()}")

    def counts(self, names: Iterable[str]) -> dict[str, int]:
        return {name: len(self.service.deliveries(name)) for name in names}

    def once(self, names: Iterable[str]) -> bool:
        return set(self.counts(names).values()) == {1}

    def terminate(self, number: int = signal.SIGTERM, only: Process | None = None) -> None:
        for worker in [only] if only else list(self.workers):
            self.workers.remove(worker)
            self.ending.append(worker)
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
        self.end_producers()
        self.disconnect()
