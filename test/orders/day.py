"""Places, approves and cancels the orders of one application, and brings about the faults as they progress."""
import contextlib
import os
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from languages import ROLE, Application
from payments import Payments
from plans import STEPS, Order
from servers import Postgres, until
from subjects import succeeds
from trial import Failure
from verdict import Record, calls_in, judge

import psycopg2

MOST_OPEN = 60
BURST = 25  # more orders than all workers have slots
AT_GATE = """SELECT pid, application_name FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE locktype = 'advisory' AND (classid, objid) = (0, 1) AND NOT granted"""


def log_size() -> int:
    return os.path.getsize(os.environ["QUEEN_SERVER_LOG"])


def server_log(start: int = 0) -> str:
    return Path(os.environ["QUEEN_SERVER_LOG"]).read_text("latin-1")[start:]


class Day:
    def __init__(self, app: Application, orders: list[Order], server: Postgres, port: int) -> None:
        self.app, self.server, self.port = app, server, port
        self.orders, self.unplaced = {order.id: order for order in orders}, list(orders)
        self.payments = Payments(orders)
        self.conn: Any = None
        self.log_start = log_size()
        self.calm_from = 0  # the place in the log after which nothing is killed

    # ---- the database, as its superuser ----

    def sql(self, query: str, *arguments: object) -> list[Any]:
        if not self.conn:
            self.conn = psycopg2.connect(dbname="app", port=self.server.port)
            self.conn.autocommit = True
        with self.conn.cursor() as cursor:
            cursor.execute(query, arguments or None)
            return list(cursor) if cursor.description else []

    def disconnect(self) -> None:
        if self.conn:
            self.conn.close()
            self.conn = None

    def open(self) -> None:
        subprocess.run(["createdb", "-p", str(self.server.port), "-O", ROLE, "app"], check=True)
        self.sql("CREATE EXTENSION queen")
        self.sql("SELECT queen.grant_producer(%s), queen.grant_consumer(%s)", ROLE, ROLE)
        self.sql("""SELECT queen.create_queue(%s, 'work', '{"keep_finished": "1 day"}')""", self.app.queue)
        if self.app.runs_in_server:
            self.sql("SELECT queen.grant_handlers(%s)", ROLE)
        self.await_server()
        self.app.install(self.port, self.payments.address)
        self.sql(Path(__file__).with_name("cancel.sql").read_text().format(queue=self.app.queue, order=self.app.order))
        for _ in range(2):
            self.app.start_worker()
        self.sql("INSERT INTO orders SELECT unnest(%s)", list(self.orders))
        self.sql(f"BEGIN; SET LOCAL ROLE {ROLE}")
        for order in self.orders.values():
            for step, outcomes in order.troubles.items():
                if outcomes and (self.app.runs_in_server or step not in ("charge", "refund")):
                    self.sql(f"""CREATE SEQUENCE {step}_{order.id};
                        INSERT INTO troubles VALUES (%s, %s, %s, '{step}_{order.id}')""",
                             order.id, step, [outcome.removeprefix("late ") for outcome in outcomes])
        self.sql("COMMIT")
        for order in self.orders.values():
            if order.cancellation:
                self.sql("INSERT INTO cancellations VALUES (%s, substring(%s, '^in (.*)'))",
                         order.id, order.cancellation)

    def close(self) -> None:
        self.disconnect()
        self.app.remove()
        self.payments.close()
        subprocess.run(["dropdb", "-p", str(self.server.port), "--force", "app"], check=True)

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        if not until(lambda: self.app.check_running() or condition(), pause=0.05):
            raise Failure(f"waited in vain until {what}")

    def await_server(self) -> None:
        self.wait_for("the server answers", lambda: succeeds(
            "psql", "-X", "-h", "127.0.0.1", "-p", str(self.port), "-c", "SELECT", "app", ROLE))

    # ---- customers, and the passing of time ----

    def jobs(self, states: str) -> list[Any]:
        return self.sql(f"""SELECT ({self.app.order})::int, message_id, state, last_error
            FROM queen.list_jobs(%s, %s, max_rows => 10000)""", self.app.queue, states)

    def place(self, count: int) -> None:
        for _ in range(min(count, len(self.unplaced))):
            order = self.unplaced.pop()
            if order.cancellation == "before the charge":
                self.sql("SELECT queen.pause(%s)", self.app.queue)
            self.app.send("place", order.id)
            if order.cancellation == "before the charge":
                self.sql("SELECT cancel(%s); SELECT queen.resume(%s)", order.id, self.app.queue)
            elif order.cancellation == "just after placing":
                self.cancel(order)
            elif order.moment == "early":
                self.approve(order)

    def cancel(self, order: Order) -> None:
        self.sql("SELECT cancel(%s)", order.id)

    def cancelled(self) -> set[int]:
        return {order for order, in self.sql("SELECT order_id FROM cancellations WHERE answer LIKE 'cancel%'")}

    def approve(self, order: Order) -> None:
        for _ in range(order.sends):
            order.answers.append(self.app.send("approve", order.id))

    def time_out(self, order: Order, job: str) -> None:
        self.sql("SELECT queen.run_job(%s, %s)", self.app.queue, job)
        order.timeouts += 1

    def hold_reminder(self, order: Order, holds: bool) -> None:
        self.sql("UPDATE orders SET holds_reminder = %s WHERE id = %s", holds, order.id)

    def answer(self, order: Order, job: str) -> None:
        """Ends the wait of a job."""
        if order.answers or order.timeouts == 2:
            raise Failure(f"a job waits although its waits have ended: {order}")
        for _ in range(order.sends - 1):
            self.app.send("place", order.id)
        match order.moment, order.timeouts:
            case (_, 0) if order.cancellation == "at the first wait":
                self.cancel(order)
            case (_, 1) if order.cancellation == "at the second wait":
                self.cancel(order)
            case ("first", 0) | ("second", 1) if order.cancellation == "with the approval":
                order.answers += self.sql("SELECT queen.signal_job(%s, %s, 'approval'), cancel(%s)",
                                          self.app.queue, job, order.id)[0][:1]
            case ("first", 0) | ("second", 1):
                self.approve(order)
                if order.cancellation == "just after the approval":
                    self.cancel(order)
            case ("refused", 0):
                order.answers += self.sql("SELECT queen.signal_job(%s, %s, 'approval', 'false')",
                                          self.app.queue, job)[0]
            case ("between", 0):
                self.hold_reminder(order, True)
                self.time_out(order, job)
                self.approve(order)
                self.hold_reminder(order, False)
            case ("racing", 0) | ("late", 1):
                self.time_out(order, job)
                self.approve(order)
            case _:
                self.time_out(order, job)

    def end_backoffs(self, jobs: list[str]) -> None:
        """The lock keeps a job from reaching a wait meanwhile, which run_job would time out."""
        self.sql("""SELECT queen.run_job(%s, message_id) FROM (SELECT message_id FROM queen.messages
            WHERE receipt IS NULL AND delivered_at IS NOT NULL AND visible_at > now() AND message_id = ANY(%s::uuid[])
            FOR UPDATE SKIP LOCKED) retrying""", self.app.queue, jobs)

    def end_leases(self) -> None:
        self.sql("""SELECT queen.change_visibility(message_id, receipt, '1 ms') FROM queen.messages
            WHERE receipt IS NOT NULL AND visible_at > now()""")

    def serve(self) -> int:
        """Returns the number of unfinished orders, without those that are parked."""
        jobs, cancelled = self.jobs("scheduled, ready, running, retrying, waiting"), self.cancelled()
        parked, to_retry = 0, []
        for number, job, state, _ in jobs:
            order = self.orders[number]
            if state == "waiting" and number not in cancelled:  # nothing but its cancellation may wake a cancelled job
                order.waited_at = order.waited_at or log_size() - self.log_start
                if order.parks_after == order.timeouts and self.app.release == "old":
                    parked += 1
                else:
                    self.answer(order, job)
            elif order.cancellation.startswith("backoff") and number not in cancelled:
                if state == "retrying":
                    self.sql("SELECT cancel(%s, 'retrying')", number)
            else:
                to_retry.append(job)
        self.end_backoffs(to_retry)
        return len(jobs) - parked

    def trade(self, leaving: int) -> None:
        """Until only so many orders are left to place."""
        def advance() -> bool:
            self.place(min(MOST_OPEN - self.serve(), len(self.unplaced) - leaving))
            return len(self.unplaced) <= leaving

        self.place(1)
        self.wait_for("more orders have ended", advance)

    # ---- faults ----

    @contextlib.contextmanager
    def steps_held(self) -> Iterator[list[int]]:
        """Each worker is in the midst of a step, which has written. Yields the server's processes of those steps."""
        def all_are_held() -> bool:
            names = {name for _, name in self.sql(AT_GATE)}
            return bool(names) and names >= {*self.app.workers}

        self.serve()
        with contextlib.closing(psycopg2.connect(dbname="app", port=self.server.port)) as gate:
            gate.cursor().execute("SELECT pg_advisory_xact_lock(1)")
            # An approval could have to wait for a held step, and a cancellation could miss its moment.
            calm = [order for order in self.unplaced if order.moment != "early" and not order.cancellation][-BURST:]
            self.unplaced.sort(key=calm.__contains__)
            self.place(BURST)
            self.wait_for("each worker is in a step", all_are_held)
            yield [pid for pid, _ in self.sql(AT_GATE)]

    def reconnect(self) -> None:
        self.disconnect()
        self.app.disconnect()
        self.await_server()

    def kill(self, pids: list[int], count: int) -> None:
        logged = log_size()
        self.app.kill(pids, count)
        if self.app.runs_in_server:
            self.wait_for("the server has restarted", lambda: "ready to accept connections" in server_log(logged))
            self.reconnect()

    def kill_one(self) -> None:
        with self.steps_held() as pids:
            self.kill(pids, 1)
        self.app.start_worker()

    def crash(self) -> None:
        with self.steps_held():
            self.server.stop("immediate")
        self.server.start()
        self.reconnect()

    def kill_all(self) -> None:
        """At full speed, to strike between the steps, too. No lease outlasts this, and one worker goes on."""
        def count_events() -> int:
            return self.sql("SELECT count(*) FROM order_events")[0][0]

        with self.steps_held() as pids:
            before = count_events()
        until(lambda: count_events() >= before + BURST // 3, pause=0.002)
        with contextlib.suppress(ProcessLookupError):   # a handler's process exits when it has been idle
            self.kill(pids, len(self.app.workers))
        self.wait_for("the workers' sessions have ended", lambda: not self.sql("""SELECT pg_terminate_backend(pid)
            FROM pg_stat_activity WHERE usename = %s AND backend_type = 'client backend' AND state <> 'idle'""", ROLE))
        self.end_leases()
        self.calm_from = log_size() - self.log_start
        self.app.start_worker()

    def deploy(self) -> None:
        with contextlib.ExitStack() as cleanup:
            with self.steps_held():
                for worker in (old := self.app.deploy()):
                    cleanup.callback(worker.kill)
            until(lambda: all(worker.poll() is not None for worker in old))
            if any(worker.poll() != 0 for worker in old):
                raise Failure(f"after SIGTERM, the workers have the statuses {[worker.poll() for worker in old]}")

    # ---- the whole ----

    def live(self) -> None:
        """The deployments come last, so that no kill can excuse a step that they repeat. The first adds a step."""
        faults = (self.kill_one, self.crash, self.kill_all, self.deploy, self.deploy)
        for n, fault in enumerate(faults):
            self.trade(leaving=len(self.orders) * (len(faults) - n) // (len(faults) + 1))
            fault()
        self.trade(leaving=0)
        self.wait_for("all orders have ended", lambda: not self.serve())

    def findings(self) -> dict[str, list[str]]:
        events = dict(self.sql("SELECT order_id, array_agg(step ORDER BY id) FROM order_events GROUP BY 1"))
        calls, cancelled = calls_in(server_log(self.log_start), self.calm_from), self.cancelled()
        ends = self.jobs("completed, cancelled")
        written = Counter(step for steps in events.values() for step in steps)
        print(f"# {self.app.name}:", *(f"{written[step]} {step}," for step in STEPS), f"in {len(calls)} calls;",
              f"{len(cancelled)} cancelled, {sum(state == 'cancelled' for _, _, state, _ in ends)} in time", flush=True)
        records = [Record(order, events.get(order.id, []), [call for call in calls if call.order == order.id],
                          [state for number, _, state, _ in ends if number == order.id], order.id in cancelled,
                          None if self.app.runs_in_server else [*self.payments.books[order.id].values()])
                   for order in self.orders.values()]
        return judge(records) | {
            "no dead letter remains": [f"order {order}: {error}" for order, _, _, error in self.jobs("dead")]}
