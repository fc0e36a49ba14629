"""One subject's application: its producer, and workers that an orchestrator restarts and replaces."""
import contextlib
import itertools
import json
import os
import signal
import threading
import time
from pathlib import Path

import jobs
from database import Database
from journal import Death, Journal
from processes import Process
from servers import PATIENCE, until
from service import Delivery
from subjects import Settings, Subject, succeeds
from trial import NAME, Failure, Trial
from versions import CURRENT, Version

RESTART_DELAY = 5
WITH_FLOWS = ("python", "django", "node", "activejob", "activejob_13", "go")  # to the others, a flow is a plain job
HELD_JOBS = """SELECT coalesce(message::text, encode(payload, 'escape')),
        extract(epoch FROM statement_timestamp() - job.started_at)::float8
    FROM queen.pg_stat_queen_app_workers worker, jsonb_array_elements(holds) hold,
        queen.get_job(hold->>'queue', (hold->>'message_id')::uuid) job
    WHERE worker.pid = %s AND job.state = 'running'"""


class Fleet:
    """Its workers are named REPLICA.START. Those of odd replicas connect through the pooler."""

    def __init__(self, subject: Subject, version: Version, database: Database, directory: Path) -> None:
        self.version, self.database = version, database
        self.has_flows = subject.name in WITH_FLOWS and version is CURRENT
        self.journal = Journal(self.crash)
        self.t = Trial(subject, directory, database.primary.port, database.pooler.port, self.journal)
        # six slots are enough for the day's work, and these have one each by default
        self.replicas = range(6 if subject.name == "program" or not subject.has("concurrency") else 3)
        self.starts = itertools.count(1)
        self.processes: dict[str, Process] = {}
        self.current: dict[int, str] = {}   # by replica
        self.mishaps: list[str] = []
        self.sent: list[str] = []
        self.orchestrating, self.sending = threading.RLock(), threading.RLock()
        self.over = threading.Event()

    def open(self) -> None:
        self.t.prepare()
        for queue, options in jobs.OPTIONS.items():
            self.t.sql("SELECT queen.declare_queue(%s, 'work', %s)", queue, json.dumps(options))
        self.t.disconnect()
        self.send([])
        for replica in self.replicas:
            self.start(replica)

    def close(self) -> None:
        with self.orchestrating:
            self.over.set()
            for process in self.processes.values():
                process.kill()
        self.t.interrupted = True
        self.t.close()

    def start(self, replica: int) -> None:
        name = f"{replica}.{next(self.starts)}"
        route = {} if replica % 2 else self.database.direct(self.t.subject)
        flows = {"FLOWS": "1"} if self.has_flows else {}
        settings = Settings(extra_queue=jobs.LIMITED, version=self.version, untuned=True)
        with self.orchestrating:
            if not self.over.is_set():
                self.processes[name] = self.t.spawn(settings, route | flows | {"WORK_URL": self.journal.url + name})
                self.current[replica] = name

    def supervise(self) -> None:
        """A worker that cannot connect when it starts may exit. One that has worked must not."""
        while not self.over.wait(RESTART_DELAY):
            for death in self.journal.deaths:
                if death.held is None and not death.pid:
                    death.held = self.held_by(death.worker)
            with self.orchestrating:
                for replica, name in list(self.current.items()):
                    if (status := self.processes[name].poll()) is None or self.over.is_set():
                        continue
                    if not self.has_died(name) and self.has_worked(name):
                        self.mishaps.append(f"worker {name} has ended by itself, with status {status}")
                        self.journal.deaths.append(Death(name, None))
                    self.start(replica)

    def held_by(self, name: str) -> dict[str, float] | None:
        """A killed worker's leases last another 30 seconds. None if the database is away, or may still be taking."""
        import psycopg2     # not at the top, for the same reason as in Trial.connect
        process = self.processes[name]
        if not 0 < process.killed_at < time.monotonic() - 1:
            return None
        with contextlib.suppress(psycopg2.Error), \
                contextlib.closing(self.t.connect(port=self.database.primary.port, connect_timeout=5)) as conn:
            cursor, dead_for = conn.cursor(), time.monotonic() - process.killed_at
            cursor.execute(HELD_JOBS, [process.pid])
            return {found[0]: age - dead_for for content, age in cursor if (found := NAME.search(content))}
        return None

    def has_died(self, name: str) -> bool:
        return any(death.worker == name and not death.pid for death in self.journal.deaths)

    def has_worked(self, name: str) -> bool:
        return name in self.journal.workers

    def crash(self, run: Delivery) -> None:
        """A deadly job kills the process that it runs in, and the others their whole container."""
        with self.orchestrating:
            process = self.processes[run.worker]
            in_pool = "-deadly" in run.name and run.pid != process.pid and run.pid in process.family()
            self.journal.deaths.append(Death(run.worker, run.pid if in_pool else None))
            if in_pool:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(run.pid, signal.SIGKILL)
            else:
                process.kill()

    def kill_some(self) -> None:
        """The containers of a direct and a pooled worker run out of memory."""
        with self.orchestrating:
            for name in (self.current[0], self.current[1]):
                self.journal.deaths.append(Death(name, None))
                self.processes[name].kill()

    def deploy(self, quietly: bool = False) -> None:
        """As Kubernetes does it: an old worker gets SIGTERM when its successor is up, and the next does not wait."""
        def status(name: str) -> int | None:
            with self.orchestrating:
                return self.processes[name].poll()

        old = []
        for replica in self.replicas:
            with self.orchestrating:
                old.append(self.current[replica])
                if quietly and self.t.subject.has("being quiet") and self.has_worked(old[-1]):
                    self.processes[old[-1]].send_signal(signal.SIGTSTP)
                self.start(replica)
            until(lambda: self.has_worked(self.current[replica]), 15 / len(self.replicas), pause=1)
            with self.orchestrating:
                self.journal.stops[old[-1]] = time.monotonic()
                self.processes[old[-1]].send_signal(signal.SIGTERM)
        until(lambda: None not in map(status, old), PATIENCE, pause=0.5)
        for name in old:
            if status(name) != 0 and not self.has_died(name) and self.has_worked(name):
                self.mishaps.append(f"after SIGTERM, worker {name} has the status {status(name)}")
                self.journal.deaths.append(Death(name, None))
            with self.orchestrating:
                self.processes[name].kill()

    def await_pooler(self) -> None:
        """For a moment after an outage, it refuses the clients of a pool whose last login has failed."""
        self.t.wait_for("the pooler serves the producer", lambda: succeeds(
            "psql", "-X", "-h", "127.0.0.1", "-p", str(self.t.port), "-c", "SELECT", self.t.subject.name, "producer"))

    def send(self, names: list[str]) -> None:
        with self.sending:
            try:
                self.t.send(names, key=jobs.key_of, version=self.version)
            except Failure as failure:
                raise Failure(f"{self.t.subject.name}: {failure}{self.t.last_words()}") from None
            self.sent += names

    def check_progress(self, name: str, after: str) -> None:
        """Stalled workers would otherwise go unnoticed, since their successors drain the backlog."""
        self.send([name])
        self.t.wait_for(f"a new job succeeds after: {after}", lambda: name in self.journal.succeeded)

    def produce(self, names: list[str], seconds: float) -> None:
        """Evenly over that time. What could not be sent during an event follows as a backlog."""
        began = time.monotonic()
        for first in range(0, len(names), 50):
            if self.over.wait(max(0.05, began + seconds * first / len(names) - time.monotonic())):
                return
            self.send(names[first:first + 50])

    def flows(self) -> list[str]:
        return [name for name in self.sent if "-flow" in name and self.has_flows]

    def expected(self) -> list[str]:
        chains = [name for name in self.sent if "-chain" in name and self.t.subject.has("sending")]
        parts = [f"{name}-{part}" for name in self.flows() for part in jobs.FLOW_PARTS]
        return self.sent + parts + [f"{name}-next" for name in chains]

    def unfinished(self) -> int:
        states = "scheduled, ready, running, retrying" + (", waiting" if self.has_flows else "")
        return self.t.sql("""SELECT coalesce(sum(count), 0)
            FROM unnest(%s) queue, queen.count_jobs(queue, %s)""", list(jobs.OPTIONS), states)[0][0]
