"""Single messages while another session holds a snapshot, so that no dead row can be removed.

Counts the buffers that adding, taking and completing a message touches. They repeat within a few per cent, so there
is one run. Job queues have a standing backlog. The peers stop early, since their total time grows quadratically.
"""
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from . import job_queues, logs, messages
from .harness import Meter, Sample, check_count, number, print_bar, print_table, scaled, started
from .servers import Postgres


class Side(NamedTuple):
    server: Postgres
    pass_one: Callable[[], None]


def jobs(make: Callable[[ExitStack], job_queues.JobQueue], stack: ExitStack) -> Side:
    queue = make(stack)
    queue.add(messages.orders(1000))
    queue.server.analyze()
    taken: job_queues.Jobs = []

    def pass_one() -> None:
        nonlocal taken
        queue.add(messages.orders(1))
        taken = queue.take(1, taken)
        check_count(len(taken), 1, "taken")

    return Side(queue.server, pass_one)


def log(stack: ExitStack) -> Side:
    queue = logs.Queen(stack, 10, groups=logs.GROUPS[:1])
    queue.server.execute("""SELECT queen.configure('q', '{"completed_retention": null}')""")
    queue.set_keeper(on=True)

    def pass_one() -> None:
        queue.add(messages.orders(1), messages.customers(1, 10))
        queue.consume(1)

    return Side(queue.server, pass_one)


def timers(stack: ExitStack) -> Side:
    server = Postgres(stack)
    server.execute("SELECT queen.create_queue('q')")

    def pass_one() -> None:
        server.call("SELECT queen.schedule('q', gen_random_uuid()::text, %s::jsonb, delay => '0')", *messages.orders(1))
        check_count(server.value("SELECT count(*) FROM queen.pop('q', auto_ack => true, wait => '1 min')"), 1, "fired")

    return Side(server, pass_one)


def buffers(server: Postgres) -> int:
    server.execute("SELECT pg_stat_force_next_flush()")
    return int(server.value("SELECT blks_hit + blks_read FROM pg_stat_database WHERE datname = current_database()"))


def skip(side: Side, count: int) -> None:
    side.server.execute("SET synchronous_commit = off")
    for _ in range(count):
        side.pass_one()
    side.server.execute("RESET synchronous_commit")


def measure(side: Side, marks: list[int], window: int) -> list[tuple[float, float]]:
    """Buffers and µs for a message, in the window that follows each mark."""
    costs, passed = [], 0
    skip(side, window)
    with side.server.connect() as holder:
        holder.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        for mark in marks:
            skip(side, mark - passed)
            meter, before = Meter(side.server, window), buffers(side.server)
            with meter.step("pass"):
                for _ in range(window):
                    side.pass_one()
            costs.append(((buffers(side.server) - before) / window, meter.figures["all"]))
            passed = mark + window
    return costs


def run() -> None:
    marks = [0, scaled(5000), scaled(20_000)]
    own: dict[str, Callable[[ExitStack], Side]] = {
        "queen, jobs": partial(jobs, job_queues.Queen), "queen, log": log, "queen, timers": timers}
    makers = own.copy()
    makers["a table"] = partial(jobs, job_queues.Table)
    if job_queues.HAS_PGMQ:
        makers["pgmq"] = partial(jobs, job_queues.Pgmq)
    with started(makers) as sides:
        costs = {name: measure(side, marks if name in own else marks[:2], scaled(500)) for name, side in sides.items()}
    print_table(["buffers (and µs) for a message", f"the first {scaled(500)}", *(f"after {n:,}" for n in marks[1:])],
                ([name, *(f"{number(count)} ({number(cost)})" for count, cost in row), *[""] * (len(marks) - len(row))]
                 for name, row in costs.items()))
    for name, row in costs.items():
        if name in own:
            print_bar(f"{name}: growth of buffers", Sample([row[-1][0] / row[0][0]]), at_most=1.2)
