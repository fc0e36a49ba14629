"""Those who use work queues. Each call writes itself into soak.jobs, which jobs.py replays."""

import json
import re
import time

import psycopg2

from client import LEASE_LOST, Actor, until
from model import Violation
from queues import PRIORITIES, TUNED, WORK_QUEUES

KEYS = ("big", "big", "big", "a", "b", "c", "d", "e")
DEDUP_KEYS = 12
DISTANT = 30 * 86400  # seconds: a delay that ends only if a duplicate shortens it
SHARED = {name: queue.weight for name, queue in WORK_QUEUES.items() if not queue.solo}
STEERED = [name for name, queue in WORK_QUEUES.items() if queue.steered]
NO_JOB = "00000000-0000-0000-0000-000000000000"
DELIVERY = "message_id, receipt, attempt, until, expires_at, content, priority, key"
DELIVERED = """message_id, receipt, attempt, visible_until, expires_at, message #>> '{}', priority,
    headers ->> 'queen_key'"""
# what queen has added by itself in this transaction
UNRECORDED = "queen.messages m WHERE NOT EXISTS (SELECT FROM soak.jobs j WHERE j.message_id = m.message_id)"
SECONDS = "make_interval(secs => %s)"
# The function for each kind of end in soak.jobs.
FUNCTIONS = {"acknowledge": "complete", "reject": "retry", "requeue": "requeue"}


class JobActor(Actor):
    """The operations on jobs. They run in a transaction, whose number they take."""

    def record(self, tx: int, kind: str, queue: str, columns: str, query: str, *args, **constants) -> list:
        """Make a call by a query that returns these columns of soak.jobs, and write a row for each of its rows.
        kind and queue are None if they are among the columns."""
        constants |= {name: value for name, value in (("tx", tx), ("kind", kind), ("queue", queue)) if value}
        return self.rows(f"""
            WITH call AS MATERIALIZED ({query})
            INSERT INTO soak.jobs ({columns}, {', '.join(constants)})
            SELECT *, {', '.join(['%s'] * len(constants))} FROM call
            RETURNING message_id, receipt""", *args, *constants.values())

    def transaction(self, *args, **options):
        return super().transaction(*args, **options, allowed=LEASE_LOST)

    def record_verdict(self, tx: int, kind: str, queue: str, query: str, *args, **constants):
        """A receipt that has ended raises. That fails the transaction, or in a savepoint, is recorded."""
        if self.rng.random() < 0.5:
            self.record(tx, kind, queue, "done", query, *args, **constants)
            return
        ((began, snapshot),) = self.rows("SAVEPOINT verdict; SELECT clock_timestamp(), pg_current_snapshot()")
        try:
            self.record(tx, kind, queue, "done", query, *args, **constants)
        except psycopg2.Error as error:
            if error.pgcode not in LEASE_LOST:
                raise
            self.do("ROLLBACK TO verdict")
            self.record(tx, kind, queue, "done", "SELECT false", began=began, snapshot=snapshot, **constants)

    def some_queue(self) -> str:
        return self.rng.choices(tuple(SHARED), tuple(SHARED.values()))[0]

    def some_end(self) -> str:
        return self.rng.choices(("commit", "rollback", "fail"), (12, 2, 1))[0]

    def some_isolation(self) -> str:
        return self.rng.choices(("READ COMMITTED", "REPEATABLE READ"), (3, 1))[0]

    def maybe_undone(self, act):
        """Some calls are made in a savepoint, which is released or rolled back."""
        end = self.rng.choices((None, "RELEASE call", "ROLLBACK TO call"), (8, 1, 1))[0]
        if end:
            self.do("SAVEPOINT call")
        result = act()
        if end:
            self.do(end)
        return None if end == "ROLLBACK TO call" else result

    def some_job(self, queue: str) -> dict:
        return {
            "content": f"{self.number}/{self.rng.getrandbits(48)}",
            "key": self.rng.choice(KEYS) if self.rng.random() < WORK_QUEUES[queue].keys else None,
            "dedup_key": f"d{self.rng.randrange(DEDUP_KEYS)}" if WORK_QUEUES[queue].dedup_until else None}

    def some_arguments(self, queue: str) -> dict:
        """Those that the jobs of a batch share."""
        return {
            "priority": self.rng.choice(PRIORITIES),
            "ttl": 1 if self.rng.random() < WORK_QUEUES[queue].ttls else None,
            "on_duplicate": self.rng.choice(("drop", "drop", "replace"))}

    def enqueue(self, tx: int, queue: str, job: dict):
        job = job | self.some_arguments(queue)
        job["delay"] = self.rng.choices((None, self.rng.random(), DISTANT), (15, 4, 1))[0]
        if job["dedup_key"] is None or self.rng.random() < 0.8:
            self.put(tx, queue, job)
            return
        ((began, snapshot),) = self.rows("SAVEPOINT refused; SELECT clock_timestamp(), pg_current_snapshot()")
        try:
            self.put(tx, queue, job | {"on_duplicate": "error"})
        except psycopg2.errors.UniqueViolation as error:
            self.do("ROLLBACK TO refused")
            holder = re.search(r"[0-9a-f-]{36}", error.diag.message_detail)[0]
            self.record(tx, "refuse", queue, "message_id", "SELECT %s::uuid", holder,
                        dedup_key=job["dedup_key"], began=began, snapshot=snapshot)

    def put(self, tx: int, queue: str, job: dict) -> list:
        return self.record(tx, "put", queue, "message_id", f"""
            SELECT queen.enqueue(%s, to_jsonb(%s::text), %s, {SECONDS}, delay => {SECONDS}, key => %s,
                dedup_key => %s, on_duplicate => %s)""",
                           queue, *(job[name] for name in ("content", "priority", "ttl", "delay", "key", "dedup_key",
                                                           "on_duplicate")), **job)

    def enqueue_batch(self, tx: int, queue: str):
        jobs = [self.some_job(queue) for _ in range(self.rng.randint(1, 15))]
        arrays = [json.dumps([job[name] for job in jobs]) for name in ("content", "key", "dedup_key")]
        shared = self.some_arguments(queue)
        self.record(tx, "put", queue, "message_id, content, key, dedup_key", f"""
            SELECT * FROM ROWS FROM (
                queen.enqueue_batch(%s, %s, %s, {SECONDS}, keys => %s, dedup_keys => %s, on_duplicate => %s),
                jsonb_array_elements_text(%s), jsonb_array_elements_text(%s), jsonb_array_elements_text(%s))""",
                    queue, arrays[0], shared["priority"], shared["ttl"], *arrays[1:], shared["on_duplicate"], *arrays,
                    **shared)

    def enqueue_many(self, tx: int, queue: str):
        jobs = [self.some_job(queue) | self.some_arguments(queue) for _ in range(self.rng.randint(1, 8))]
        for job in jobs:
            job["delay"] = self.rng.choices((None, self.rng.random()), (4, 1))[0]
            job["most"] = None if job["dedup_key"] else self.rng.choices((None, 1, 6), (4, 1, 1))[0]
        fields = {"content": "message", "most": "max_attempts"}
        given = json.dumps([{fields.get(name, name): value for name, value in job.items()} for job in jobs])
        columns = ", ".join(jobs[0])
        self.record(tx, "put", queue, f"message_id, {columns}", f"""
            SELECT added.message_id, {columns}
            FROM queen.enqueue_many(%s, %s) WITH ORDINALITY added
                JOIN jsonb_populate_recordset(NULL::soak.jobs, %s) WITH ORDINALITY j USING (ordinality)
            ORDER BY ordinality""", queue, given, json.dumps(jobs), via="enqueue_many")

    def enqueue_some(self, tx: int, queue: str):
        """Single calls take their dedup keys in order, as the manual says. A batch need not."""
        if self.rng.random() < 0.25:
            self.maybe_undone(lambda: self.rng.choice((self.enqueue_batch, self.enqueue_many))(tx, queue))
            return
        jobs = [self.some_job(queue) for _ in range(self.rng.randint(1, 2))]
        for job in sorted(jobs, key=lambda job: job["dedup_key"] or ""):
            self.maybe_undone(lambda job=job: self.enqueue(tx, queue, job))

    def take(self, tx: int, queue: str, most: int, wait: float = 0) -> list:
        # the order of a queue with one worker is checked for turns of one job
        function = self.rng.choice(("dequeue", "dequeue_many")) if most < 20 or queue in SHARED else "dequeue"
        return self.record(tx, "take", queue, DELIVERY, f"""
            SELECT {DELIVERED} FROM queen.{function}(%s, %s, wait => %s * interval '1 s')""", queue, most, wait)

    def take_any(self, tx: int, queues: list, finished: list) -> list:
        """Completes the finished deliveries in the same call, each with its receipt as the result."""
        ids, receipts = [d[0] for d in finished], [d[1] for d in finished]
        rows = self.record(tx, None, None, f"kind, queue, done, result, {DELIVERY}", f"""
            WITH taken AS MATERIALIZED (
                SELECT * FROM queen.dequeue_any(%s, %s, in_order => %s, message_ids => %s::uuid[],
                    receipts => %s::uuid[], results => %s::jsonb[]))
            SELECT 'acknowledge', (SELECT queue FROM soak.jobs j WHERE j.message_id = f.message_id LIMIT 1),
                message_id NOT IN (SELECT message_id FROM taken WHERE receipt IS NULL), receipt::text,
                message_id, receipt, NULL, NULL, NULL, NULL, NULL, NULL
            FROM unnest(%s::uuid[], %s::uuid[]) f (message_id, receipt)
            UNION ALL SELECT 'take', queue, true, NULL, {DELIVERED} FROM taken WHERE receipt IS NOT NULL""",
                           queues, self.rng.randint(1, 12), self.rng.random() < 0.2, ids, receipts,
                           [json.dumps(receipt) for receipt in receipts], ids, receipts, via="dequeue_any")
        return rows[len(finished):]

    def wait_any(self, queues: list, timeout: float) -> list:
        return self.rows(f"CALL queen.wait_any(%s, timeout => {SECONDS})", queues, timeout)[0][0]

    def give_verdict(self, tx: int, function: str, queue: str, message_id: str, receipt: str, delays=(0, 0.05, 0.3)):
        delay = self.rng.choice(delays)
        kind, argument, value, noted = {
            "complete": ("acknowledge", "to_jsonb(%s::text)", receipt, {"result": receipt}),
            "retry": ("reject", SECONDS, delay, {"delay": delay}),
            "postpone": ("postpone", SECONDS, delay, {"delay": delay}),
            "fail": ("fail", "%s", "given up", {})}[function]
        self.record_verdict(tx, kind, queue, f"SELECT queen.{function}(%s, %s, {argument})", message_id, receipt, value,
                            message_id=message_id, receipt=receipt, via=function, **noted)

    def end(self, tx: int, kind: str, queue: str, message_id: str, receipt: str):
        self.record_verdict(tx, kind, queue, f"SELECT queen.{FUNCTIONS[kind]}(%s, %s)", message_id, receipt,
                            message_id=message_id, receipt=receipt)

    def end_batch(self, tx: int, kind: str, queue: str, deliveries: list):
        arrays = [list(column) for column in zip(*deliveries)]
        self.record(tx, kind, queue, "message_id, receipt, done", f"""
            SELECT * FROM ROWS FROM (unnest(%s::uuid[]), unnest(%s::uuid[]),
                queen.{FUNCTIONS[kind]}_batch(%s::uuid[], %s::uuid[]))""", *arrays, *arrays)

    def change_visibility(self, tx: int, queue: str, message_id: str, receipt: str):
        self.record(tx, "change_visibility", queue, "until, done",
                    f"SELECT until, until IS NOT NULL FROM queen.change_visibility(%s, %s, {SECONDS}) until",
                    message_id, receipt, self.rng.choice((0, 0.1, 1.2)), message_id=message_id, receipt=receipt)

    def configure_key(self, tx: int, most: int | None):
        self.record(tx, "configure_key", TUNED, "key", "SELECT %s FROM queen.configure_key(%s, %s, %s)",
                    KEYS[0], TUNED, KEYS[0], json.dumps({"max_in_flight_per_key": most}),
                    message_id=NO_JOB, most=most)

    def cancel(self, tx: int, queue: str, message_id: str):
        self.record(tx, "cancel", queue, "done", "SELECT soak.cancel_timer(%s, %s)", queue, message_id,
                    message_id=message_id)


class Enqueuer(JobActor):
    role = "enqueuer"

    def step(self):
        self.transaction(self.produce, self.some_isolation(), self.some_end())
        self.pause(self.settings.push_pause)

    def produce(self, tx: int):
        for queue in sorted({self.some_queue() for _ in range(self.rng.randint(1, 3))}):
            self.enqueue_some(tx, queue)
        # a transaction that commits late is below the marks by then
        if self.rng.random() < 0.05:
            time.sleep(self.rng.random() * 0.3)


class Worker(JobActor):
    """Takes in one transaction and ends in another, or in the same one; forgets some."""

    role = "worker"
    ENDS = {"acknowledge": 14, "complete": 14, "reject": 3, "retry": 3, "postpone": 2, "fail": 1, "requeue": 2,
            "heartbeat": 3, "forget": 1}

    def step(self):
        queue = self.some_queue()

        def take(tx: int) -> list:
            wait = self.rng.choices((0, 0.03), (9, 1))[0]
            return self.maybe_undone(lambda: self.take(tx, queue, self.rng.randint(1, 20), wait)) or []

        if self.rng.random() < 0.3:
            self.transaction(lambda tx: self.finish(tx, queue, take(tx)), end=self.some_end())
            return
        deliveries = self.transaction(take)
        if not deliveries:
            self.pause(0.005)
        elif WORK_QUEUES[queue].dedup_until == "done" and self.rng.random() < 0.5:
            self.transaction(lambda tx: self.chain(tx, queue, *deliveries.pop()), end=self.some_end())
        while deliveries:
            if self.rng.random() < 0.03:
                self.pause(WORK_QUEUES[queue].visibility_timeout)  # too late, often
            deliveries = self.transaction(lambda tx, held=deliveries: self.finish(tx, queue, held),
                                          self.some_isolation(), self.some_end())

    def chain(self, tx: int, queue: str, message_id: str, receipt: str):
        """The job enqueues its own next run, which exists only once the job is acknowledged."""
        ((dedup_key, began),) = self.rows("""
            SELECT dedup_key, clock_timestamp() FROM soak.jobs WHERE message_id = %s ORDER BY id LIMIT 1""", message_id)
        job = self.some_job(queue) | self.some_arguments(queue) | {"dedup_key": dedup_key, "on_duplicate": "drop"}
        self.put(tx, queue, job | {"delay": None})
        self.end(tx, "acknowledge", queue, message_id, receipt)
        self.record(tx, "put", queue, "message_id", f"SELECT message_id FROM {UNRECORDED} AND message #>> '{{}}' = %s",
                    job["content"], began=began, **job)

    def finish(self, tx: int, queue: str, deliveries: list) -> list:
        """Returns those that it will come back to, some with a receipt that it has used."""
        if deliveries and self.rng.random() < 0.3:
            kind = self.rng.choices(("acknowledge", "requeue"), (6, 1))[0]
            self.maybe_undone(lambda: self.end_batch(tx, kind, queue, deliveries))
            return []
        kept = []
        for delivery in sorted(deliveries):
            kind = self.rng.choices(tuple(self.ENDS), tuple(self.ENDS.values()))[0]
            if kind == "heartbeat":
                self.maybe_undone(lambda d=delivery: self.change_visibility(tx, queue, *d))
            elif kind in ("complete", "retry", "postpone", "fail"):
                self.maybe_undone(lambda k=kind, d=delivery: self.give_verdict(tx, k, queue, *d))
            elif kind != "forget":
                self.maybe_undone(lambda k=kind, d=delivery: self.end(tx, k, queue, *d))
            if self.rng.random() < (0.8 if kind == "heartbeat" else 0.03):
                kept.append(delivery)
        return kept


class AnyWorker(JobActor):
    """Serves all queues on one connection, and completes each batch in the call that takes the next."""

    role = "any-worker"

    def step(self):
        queues, held = list(SHARED), []
        self.wait_any(queues, 0.05)
        while not self.settings.stop.is_set():
            held = self.transaction(lambda tx, h=held: self.take_any(tx, queues, h),
                                    end=self.some_end() if self.rng.random() < 0.3 else "commit")
            self.pause(0.03)
            if not held:
                return


class Soloist(JobActor):
    """Has a queue to itself, so that the order of its deliveries is known."""

    role = "soloist"
    queue = next(name for name, queue in WORK_QUEUES.items() if queue.solo)

    def connected(self):
        self.alone()

    def step(self):
        self.transaction(self.work, end=self.some_end())
        if self.rng.random() < 0.2:
            self.announce()
        self.pause(0.03)

    def announce(self):
        """The session remembers the queue as it last saw it, which is often empty."""
        job = self.some_job(self.queue) | self.some_arguments(self.queue) | {"delay": None}
        ((message_id, _),) = self.transaction(lambda tx: self.put(tx, self.queue, job))
        told = self.queue in self.wait_any([*SHARED, self.queue], 0)
        self.transaction(lambda tx: self.record(tx, "wait", self.queue, "done", "SELECT %s", told,
                                                message_id=message_id, via="wait_any"))

    def work(self, tx: int):
        for _ in range(self.rng.randint(1, 3)):
            if self.rng.random() < 0.5:
                self.enqueue_some(tx, self.queue)
            elif deliveries := self.take(tx, self.queue, self.rng.randint(1, 12)):
                self.end_batch(tx, "acknowledge", self.queue, deliveries)


class Procrastinator(JobActor):
    """Has queues to itself. It gives the first jobs of a backlog back at once, again and again."""

    role = "procrastinator"
    ROUNDS = 25

    def connected(self):
        self.alone()

    def step(self):
        self.transaction(self.work)
        self.pause(0.5)

    def work(self, tx: int):
        queue = self.rng.choice([name for name, queue in WORK_QUEUES.items() if queue.stubborn])
        keys = self.rng.choice(((None,), ("a",), (None, "a")))
        verdicts = self.rng.sample(("postpone", "retry", "requeue"), self.rng.randint(1, 3))
        shared = self.some_arguments(queue) | {"delay": None}
        ids = [self.put(tx, queue, self.some_job(queue) | shared | {"key": self.rng.choice(keys)})[0][0]
               for _ in range(18)]
        stubborn, most = ids[:self.rng.randint(1, 5)], self.rng.randint(1, 3)
        for _ in range(self.ROUNDS):
            for message_id, receipt in self.take(tx, queue, most):
                verdict = self.rng.choice(verdicts) if message_id in stubborn else "complete"
                if verdict == "requeue":
                    self.end(tx, verdict, queue, message_id, receipt)
                else:
                    self.give_verdict(tx, verdict, queue, message_id, receipt, delays=(0,))
        while deliveries := self.take(tx, queue, len(ids)):
            self.end_batch(tx, "acknowledge", queue, deliveries)


class Canceller(JobActor):
    """Cancels delayed jobs, some of them just as they enter their queue."""

    role = "canceller"

    def step(self):
        for queue, message_id in self.rows("""
                SELECT queue, message_id FROM queen.log_timers WHERE queue = ANY (%s)
                ORDER BY queue, CASE WHEN %s THEN deliver_at END, random() LIMIT 1""",
                                           [self.some_queue()], self.rng.random() < 0.3):
            self.transaction(lambda tx, q=queue, m=message_id: self.cancel(tx, q, m), self.some_isolation(),
                             self.some_end())
        self.pause(0.05)


class Steerer(JobActor):
    """Cancels, runs and looks at jobs to which something has just happened, and revives dead ones."""

    role = "steerer"

    def step(self):
        queue = self.rng.choice(STEERED)
        recent = [row[0] for row in self.rows("""
            SELECT message_id FROM soak.jobs WHERE queue = %s AND kind IN ('put', 'take', 'reject', 'postpone', 'fail')
            ORDER BY id DESC LIMIT 12""", queue)]
        if recent:
            act = self.rng.choices((self.cancel_job, self.run_job, self.retry_dead, self.get_job, self.list_jobs),
                                   (4, 4, 1, 2, 1))[0]
            self.transaction(lambda tx: self.linger(act(tx, queue, recent)), end=self.some_end())
        if WORK_QUEUES[queue].dedup_until and self.rng.random() < 0.2:
            self.kill_and_revive(queue)
        self.pause(0.02)

    def kill_and_revive(self, queue: str):
        """In between, a producer may take the job's dedup_key, or the cleanup remove it."""
        for message_id, receipt in self.transaction(lambda tx: self.take(tx, queue, 1)):
            self.transaction(lambda tx, m=message_id, r=receipt: self.give_verdict(tx, "fail", queue, m, r))
            self.pause(0.2)
            self.transaction(lambda tx, m=message_id: self.run_job(tx, queue, [m]))

    def linger(self, _):
        """Workers and producers must meet what is not committed yet."""
        if self.rng.random() < 0.2:
            self.pause(0.02)

    def cancel_job(self, tx: int, queue: str, recent: list):
        message_id, force = self.rng.choice(recent), self.rng.random() < 0.2
        self.record(tx, None, queue, "kind, done", """
            SELECT CASE verdict WHEN 'cancelling' THEN verdict ELSE 'cancel' END, verdict LIKE 'cancel%%'
            FROM queen.cancel_job(%s, %s, %s) verdict""", queue, message_id, force,
                    message_id=message_id, force=force, via="cancel_job")

    def run_job(self, tx: int, queue: str, recent: list):
        """With a correction, so that it locks even a job that is ready."""
        message_id = self.rng.choice(recent)
        self.record(tx, "run", queue, "attempt", """
            SELECT (SELECT attempts FROM queen.get_job(%s, %s) WHERE verdict IS NOT NULL)
            FROM queen.run_job(%s, %s, headers => '{"run": true}') verdict WHERE verdict = 'ready'""",
                    queue, message_id, queue, message_id, message_id=message_id, via="run_job")

    def retry_dead(self, tx: int, queue: str, _):
        """The call also writes the rows of jobs whose deliveries have rolled back."""
        ((began, snapshot, answer),) = self.rows("""
            SELECT statement_timestamp(), pg_current_snapshot(),
                queen.retry_dead(%s, before => 'infinity', max_rows => 3, out_of_order => true)""", queue)
        answer -= len(self.record(tx, "run", queue, "message_id, attempt", """
            SELECT message_id, delivery_attempts FROM queen.messages
            WHERE xmin = pg_current_xact_id()::xid AND delivery_attempts = 0""",
                                  began=began, snapshot=snapshot, via="retry_dead"))
        if answer != 0:
            self.note("violation", "answers", f"retry_dead of {queue} answered {answer} more than it revived")

    def get_job(self, tx: int, queue: str, recent: list):
        self.look(tx, queue, recent, "get_job", "wanted, queen.get_job(%s, id)")

    def list_jobs(self, tx: int, queue: str, recent: list):
        """A search by content, which walks through all tables while the jobs move."""
        self.look(tx, queue, recent, "list_jobs", """
            queen.list_jobs(%s, matching => '$ == $contents[*]', max_rows => 1000, vars => (
                SELECT jsonb_build_object('contents', jsonb_agg(content)) FROM soak.jobs
                WHERE message_id IN (TABLE wanted) AND kind = 'put'))""")

    def look(self, tx: int, queue: str, ids: list, function: str, call: str):
        self.record(tx, "look", queue, "message_id, state", f"""
            WITH wanted AS (SELECT DISTINCT unnest(%s::uuid[]) AS id),
                seen AS MATERIALIZED (SELECT message_id AS id, state FROM {call})
            SELECT id, coalesce(string_agg(state, ' and '), 'absent') FROM wanted LEFT JOIN seen USING (id)
            GROUP BY id""", ids, queue, via=function)


class Tuner(JobActor):
    """Holds the busiest key of a queue, lowers and raises its limit, and takes that back."""

    role = "tuner"

    def connected(self):
        self.alone()

    def step(self):
        if TUNED in WORK_QUEUES:
            self.transaction(lambda tx: self.configure_key(tx, self.rng.choice((0, 1, 5, 5, None))),
                             end=self.some_end())
        self.pause(0.3)


class Finisher(JobActor):
    """The run itself, when all others have gone. It completes what is left."""

    role = "finisher"
    victim = False
    NUMBER = 1 << 30  # above those of all other sessions

    def __init__(self, settings):
        super().__init__(settings, self.NUMBER, 0)
        self.conn = psycopg2.connect(application_name=self.name)
        self.conn.autocommit = True
        self.cursor = self.conn.cursor()

    def cancel_distant(self):
        for queue, message_id in self.rows(f"""
                SELECT queue, message_id FROM queen.log_timers
                WHERE queue = ANY (%s) AND deliver_at > now() + {SECONDS}""", list(WORK_QUEUES), DISTANT / 2):
            self.transaction(lambda tx, q=queue, m=message_id: self.cancel(tx, q, m))

    def work_off(self):
        if TUNED in WORK_QUEUES:
            self.transaction(lambda tx: self.configure_key(tx, None))
        # a job whose delivery rolled back is READY, and yet waits for this long
        time.sleep(max(queue.retry_delay for queue in WORK_QUEUES.values()))
        while left := self.left():
            if not until(lambda: self.one_round() < left):
                raise Violation("drained", f"{left} jobs stay in work queues")
        self.conn.close()

    def left(self) -> int:
        return self.rows("SELECT count(*) FROM queen.messages")[0][0]

    def one_round(self) -> int:
        for name, queue in WORK_QUEUES.items():
            # a call that buries a job may return nothing
            left = None
            while left != (left := self.left()):
                while self.transaction(lambda tx, q=name: self.complete(tx, q)):
                    pass
            ((overlooked,),) = self.rows("""
                SELECT count(*) FROM queen.messages JOIN queen.queues USING (log_id)
                WHERE name = %s AND state = 'READY' AND expires_at > clock_timestamp()""", name)
            if overlooked and not queue.limited:
                raise Violation("drained", f"a dequeue overlooks {overlooked} jobs of {name} that were never delivered")
        self.do("CALL queen.maintain()")
        return self.left()

    def complete(self, tx: int, queue: str) -> list:
        if deliveries := self.take(tx, queue, 1000):
            self.end_batch(tx, "acknowledge", queue, deliveries)
        return deliveries
