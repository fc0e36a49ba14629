"""One language with its database and worker: what the scenarios are written with."""
import contextlib
import dataclasses
import itertools
import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from languages import HANDLERS, LACKS, PIECES, PROGRAMS
from trial import EVENTS, HOUR, Failure, Trial

ATTEMPTS = 3
# Nothing runs again until the scenario says so.
RETRIES = {"retry_delay": "exponential", "retry_delay_base": HOUR, "retry_delay_max": 12 * HOUR, "retry_jitter": 0}
JOB_OPTIONS = {**RETRIES, "max_delivery_attempts": ATTEMPTS, "visibility_timeout": HOUR, "worker_timeout": 0,
               "keep_finished": HOUR}


def server_log(pattern: str) -> list[str]:
    return re.findall(pattern, Path(os.environ["QUEEN_SERVER_LOG"]).read_text("utf-8", "replace"))


@dataclasses.dataclass
class Job:
    queue: str
    id: str
    order: str  # by which bookings and calls are found


class Shop(Trial):
    numbers = itertools.count(1001)     # for all languages, which share the server's log

    def declare_lacks(self) -> None:
        for ability, reasons in LACKS.items():
            if self.subject.name in reasons:
                self.say("#", f"without {ability}: {reasons[self.subject.name]}")

    def prepare(self) -> None:
        super().prepare()
        self.sql("SELECT queen.create_queue(name, 'work', %s) FROM unnest(%s) name", json.dumps(JOB_OPTIONS),
                 [*HANDLERS, PIECES])
        self.sql("SELECT queen.configure(%s, %s)", EVENTS,
                 json.dumps({"retry_delay": 0, "max_deliveries": ATTEMPTS, "lease_time": HOUR, "worker_timeout": 0}))
        self.sql(Path(__file__).with_name("shop.sql").read_text("utf-8"))
        if self.lacks("a worker"):
            for name in "handlers.sql", "interpreter.sql":
                self.sql(Path(PROGRAMS, name).read_text("utf-8"))

    def enter(self, scenario: str) -> None:
        self.scenario = scenario
        self.logged += len(self.log())
        if self.failures:
            self.sql("SELECT queen.purge_queue(name) FROM unnest(%s) name", [EVENTS, *HANDLERS])
        if not self.lacks("a worker"):
            self.work()

    def value(self, query: str, *arguments: object) -> Any:
        [(value,)] = self.sql(query, *arguments)
        return value

    def log(self) -> str:
        if self.lacks("a worker"):
            return "".join(server_log(r" queen handler (WARNING: .*\n)"))[self.logged:]
        return super().log()

    # ---- the application ----

    def new_order(self) -> str:
        return f"order-{next(self.numbers)}"

    def bookings(self, order: str) -> list[str]:
        return self.value('SELECT array(SELECT what FROM bookings WHERE "order" = %s ORDER BY id)', order)

    def calls(self, order: str, service: str) -> list[str | None]:
        """The detail of each."""
        calls = map(json.loads, server_log(rf'LOG:  service call (\["{order}", .*)\n'))
        return [detail for _, called, detail in calls if called == service]

    def outages(self, order: str, *services: str) -> None:
        """From now on, these services fail for that order, and no others."""
        self.sql('DELETE FROM outages WHERE "order" = %s; INSERT INTO outages SELECT %s, unnest(%s::text[])',
                 order, order, list(services))

    @contextlib.contextmanager
    def holding(self, order: str, service: str) -> Iterator[None]:
        with self.uncommitted("SELECT pg_advisory_xact_lock(hashtext(%s), hashtext(%s))", order, service):
            yield

    def reach_service(self, order: str, service: str) -> None:
        self.wait_for(f"the handler calls {service}", lambda: self.calls(order, service))

    # ---- jobs ----

    def enqueue(self, handler: str, argument: object) -> str:
        return self.value("SELECT queen.enqueue(%s, %s)::text", handler,
                          json.dumps(self.subject.message(handler, argument)))

    def start(self, handler: str, order: str | None = None, failing: tuple[str, ...] = ()) -> Job:
        order = order or self.new_order()
        self.outages(order, *failing)
        return Job(handler, self.enqueue(handler, order), order)

    def find(self, queue: str, order: str) -> list[Job]:
        """The jobs that a handler has enqueued."""
        rows = self.sql("""SELECT message_id::text FROM queen.list_jobs(%s,
            'ready, running, retrying, waiting, dead, completed') WHERE strpos(message::text, %s) > 0""", queue, order)
        return [Job(queue, job_id, order) for job_id, in rows]

    def ask(self, handler: str, argument: object) -> Any:
        """Has the program send something, as its web server would, and returns the answer."""
        return self.reaches(Job(handler, self.enqueue(handler, argument), ""), "completed")["result"]

    def signal(self, job: Job, name: str, value: object = None, **options: object) -> str:
        """With the option key, that finds the job. The answer is "refused" after the library's error for no job."""
        return self.ask("webhook", {"queue": job.queue, "id": job.id, "name": name, "value": value, "key": None,
                                    "keep": False, "missing_ok": False, **options})

    def row(self, job: Job) -> dict[str, Any]:
        return self.value("SELECT to_jsonb(it) FROM queen.get_job(%s, %s) it", job.queue, job.id)

    def open_waits(self, job: Job) -> set[str]:
        rows = self.sql("SELECT step FROM queen.list_steps(%s, %s) WHERE state IN ('waiting', 'pending')",
                        job.queue, job.id)
        return {step for step, in rows}

    def reaches(self, job: Job, state: str, *waits: str) -> dict[str, Any]:
        """Returns the job once it is in that state, with those waits open. It fails as soon as the job is past hope."""
        row: dict[str, Any] = {}

        def is_there() -> bool:
            is_open = not waits or self.open_waits(job) == set(waits)
            row.update(self.row(job))
            if row["state"] != state and row["state"] in ("retrying", "dead", "completed", "cancelled"):
                raise Failure(f"{job.queue} is {row['state']} instead of {state}")
            return is_open and row["state"] == state
        try:
            self.wait_for(f"{job.queue} is {state} {' '.join(waits)}".strip(), is_there, pause=0.02)
        except Failure as failure:
            raise Failure(f"{failure}\n    it is {row.get('state')}; waits: {self.open_waits(job)}; bookings: "
                          f"{self.bookings(job.order)}; error: {row.get('last_error')!s:.600}") from None
        return row

    def run_now(self, job: Job) -> None:
        """Ends its wait or its retry's delay, or retries its dead letter."""
        self.sql("SELECT queen.run_job(%s, %s)", job.queue, job.id)

    def cancel(self, job: Job, force: bool = False) -> str:
        return self.value("SELECT queen.cancel_job(%s, %s, %s)", job.queue, job.id, force)

    def finishes(self, job: Job, bookings: list[str], what: str, state: str = "completed") -> None:
        self.reaches(job, state)
        self.check(self.bookings(job.order) == bookings, what, self.bookings(job.order))

    def is_refused(self, job: Job, what: str) -> None:
        row = self.reaches(job, "dead")
        self.check(row["attempts"] == 1 and not self.bookings(job.order), what,
                   f"attempts: {row['attempts']}; bookings: {self.bookings(job.order)}; error: {row['last_error']}")
