"""Jobs that wait, against other libraries, and by the size of a flow.

PARTS=regex picks from "children", "steps", "size", "snapshot" and "latency". docs/benchmarks.md has the method.
"""
import os
import random
import statistics
import time
from contextlib import ExitStack
from functools import partial

from .applications import PROGRAMS, Application
from .harness import Figures, Meter, Sample, check_count, is_chosen, print_bar, print_table, scaled, started, take_turns
from .job_queues import INDEX_SCANS
from .servers import NODE_PACKAGE, Failure, Postgres

UNFINISHED = {
    "queen": "queen.messages",
    "pgBoss": "pgboss.job WHERE state < 'completed'",
    "bullmq": "bullmq.job",
    "dbos": "dbos.workflow_status WHERE status IN ('ENQUEUED', 'PENDING')",
}
ADD = """
    SELECT count(*) FROM queen.enqueue_flow((
        SELECT jsonb_agg(jsonb_build_object('queue', 'children', 'name', n::text, 'message', n))
            || jsonb_build_object('queue', 'parents', 'message', 0, 'needs', jsonb_agg(n::text))
        FROM generate_series(1, %s::integer) n))"""
WORK = """
    SELECT count(*), array_agg(message_id)::text, array_agg(receipt)::text
    FROM queen.dequeue_many(%s, 100, '1 h', %s::text::interval, %s::text::uuid[], %s::text::uuid[],
                            array_fill('{"done": true}'::jsonb, ARRAY[%s::integer]))"""


def maintain(server: Postgres, meter: Meter) -> None:
    """Deletes the steps and links of the flows that have ended."""
    for _ in range(100):
        with meter.step("clean up"):
            server.execute("CALL queen.maintain()")
        if not any(server.has(f"queen.job_{table}") for table in ("steps", "links", "news")):
            return
    raise Failure("steps or links are left after the cleanup")


class Library(Application):
    def __init__(self, stack: ExitStack, library: str, shape: str, indexes: bool = False) -> None:
        settings = [statement.removeprefix("SET ") for statement in INDEX_SCANS if indexes]
        self.postgres = Postgres(stack, *settings, queen=library == "queen")
        super().__init__(stack, self.postgres, UNFINISHED[library],
                         [os.environ["NODE"], str(PROGRAMS / "node_flows.js"), library, shape],
                         QUEEN_PACKAGE=NODE_PACKAGE)

    def turn(self, flows: int, width: int, analyze: bool = False) -> Figures:
        meter = Meter(self.postgres, flows * width)
        with meter.step("run"):
            self.fill(flows)
            if analyze:
                self.postgres.analyze()
            self.finish()
        with meter.step("clean up"):
            self.tell("delete")
        if self.postgres.queen:
            maintain(self.postgres, meter)
        meter.vacuum()
        return meter.figures


def against_peers(title: str, shape: str, flows: int, width: int, peers: dict[str, tuple[str, float]]) -> None:
    """`peers` has each one's library and bar. A peer runs with and without forced index scans; the cheaper counts."""
    makers = {"queen": partial(Library, library="queen", shape=shape)}
    for name, (library, _) in peers.items():
        makers[name] = partial(Library, library=library, shape=shape)
        makers[f"{name}, index scans"] = partial(Library, library=library, shape=shape, indexes=True)
    with started(makers) as sides:
        for side in sides.values():
            side.turn(flows, width, analyze=True)  # warms up
        results = take_turns(sides, lambda side: side.turn(flows, width), rounds=3)
    cost = results["all"]
    print_table([title, "µs", "queen's cost against it", "WAL, bytes"],
                ([name, cost[name].median, cost["queen"] / cost[name], results["wal"][name].median] for name in sides))
    for peer, (_, bar) in peers.items():
        best = min((cost[name] for name in sides if name.startswith(peer)),
                   key=lambda sample: statistics.median(sample.values), default=Sample([]))
        print_bar(f"{title} against {peer}", cost["queen"] / best, at_most=bar)
    print()


def work(server: Postgres, queue: str, jobs: int) -> None:
    """Each call completes a batch with its results, and takes the next."""
    count, ids, receipts, done = 0, "{}", "{}", 0
    while True:
        count, ids, receipts = server.call(WORK, queue, "5 min", ids, receipts, count).fetchall()[0]
        if count == 0:
            return check_count(done, jobs, "worked")
        done += count


class Fans:
    """Parents of `width` children, one after the other, through SQL."""

    def __init__(self, stack: ExitStack, parents: int, width: int, held: bool = False) -> None:
        self.server = Postgres(stack)
        self.parents, self.width, self.held = parents, width, held

    def turn(self) -> Figures:
        meter = Meter(self.server, self.parents * self.width)
        with self.server.connect() as holder:
            if self.held:
                holder.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            for _ in range(self.parents):
                with meter.step("add"):
                    self.server.call(ADD, self.width)
                with meter.step("work"):
                    work(self.server, "children", self.width)
                    work(self.server, "parents", 1)
            maintain(self.server, meter)
        meter.vacuum()
        return meter.figures


def compare_fans(shapes: dict[str, "partial[Fans]"], bar: float, rounds: int) -> None:
    with started(shapes) as sides:
        results = take_turns(sides, Fans.turn, rounds)
    print_table(["µs for a child", "add", "work", "delete, vacuum", "all", "WAL, bytes"],
                ([name, *(results[figure][name].median for figure in ("add", "work", "clean up", "all", "wal"))]
                 for name in sides))
    base, other = shapes
    print_bar(f"a child {other} against one {base}", results["all"][other] / results["all"][base], at_most=bar)
    print()


def time_waking(server: Postgres) -> float:
    """Milliseconds from the answer to the last child's commit until a waiting consumer has taken the parent."""
    server.call(ADD, 20)
    for job in server.call("SELECT message_id, receipt FROM queen.dequeue_many('children', 20)").fetchall():
        time.sleep(random.uniform(0, 0.01))  # or the last end would keep step with the server's rounds
        server.call("SELECT queen.complete(%s, %s)", *job)
    committed = time.time()
    *parent, taken = server.call("SELECT message_id, receipt, clock_timestamp()"
                                 " FROM queen.dequeue_many('parents', 1, wait => '5 min')").fetchall()[0]
    server.call("SELECT queen.complete(%s, %s)", *parent)
    return float(taken.timestamp() - committed) * 1000


def run() -> None:
    if is_chosen("PARTS", "children"):
        against_peers(f"a child of {scaled(100)} parents of 20", "children", scaled(100), 20,
                      {"pg-boss": ("pgBoss", 0.5), "BullMQ on PostgreSQL": ("bullmq", 0.15)})
    if is_chosen("PARTS", "steps"):
        against_peers("a job of five steps", "steps", scaled(200), 1, {"DBOS": ("dbos", 0.3)})
    if is_chosen("PARTS", "size"):
        many = scaled(999_999)  # with their parent, the most that one call takes
        compare_fans({"among 1,000": partial(Fans, parents=scaled(100), width=1000),
                      f"among {many:,}": partial(Fans, parents=1, width=many)}, 1.5, rounds=1)
    if is_chosen("PARTS", "snapshot"):
        fan = partial(Fans, parents=1, width=scaled(20_000))
        compare_fans({"without a snapshot": fan, "under a held snapshot": partial(fan, held=True)}, 1.15, rounds=7)
    if is_chosen("PARTS", "latency"):
        with ExitStack() as stack:
            server = Postgres(stack)
            delays = Sample(time_waking(server) for _ in range(scaled(100)))
        print_bar("ms from the last child's commit until its parent is taken", delays, at_most=25)
