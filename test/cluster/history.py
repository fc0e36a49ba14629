"""Clients of two proxies that record what they are told, and the faults in that record.

Each of four streams has numbered messages: pushes, jobs, and both through the outbox. A call that fails with 08006 may
have committed. Any other failure promises that it has not.
"""
import collections
import itertools
import time
from collections.abc import Callable

import psycopg2

from servers import Background, Server, Session, until
from traffic import BATCH, Load

KEYS = [str(n) for n in range(60)]


class History:
    def __init__(self, proxies: list[Server]) -> None:
        self.proxies = proxies
        self.pushed, self.forwarded = (Load(proxies, queue, len(KEYS)) for queue in ("pushed", "forwarded"))
        for load in (self.pushed, self.forwarded):
            load.expected += ("55000",)     # from a proxy that has yet to learn of a change
        self.numbers = itertools.count()
        self.outcomes: dict[int, str] = {}
        self.job_ids: dict[int, set[str]] = collections.defaultdict(set)
        self.completions: collections.Counter[int] = collections.Counter()
        numbers = range(len(proxies))
        self.keys, self.outbox_keys = ([itertools.cycle(KEYS[n::len(proxies)]) for n in numbers] for _ in range(2))
        self.producing = self.consuming = True
        proxies[0].proxy().rows("""SELECT create_queue('jobs', 'work',
            '{"visibility_timeout": 3, "max_delivery_attempts": 1000, "retry_delay": 0}')""")
        self.producers = [Background(self.repeat, lambda: self.producing, step, n)
                          for step in (self.push, self.enqueue, self.fill_outbox) for n in numbers]
        self.consumers = [Background(self.repeat, lambda: self.consuming, self.work, n) for n in numbers]
        self.consumers += [Background(load.consume, n) for load in (self.pushed, self.forwarded) for n in numbers]

    def repeat(self, goes_on: Callable[[], bool], step: Callable[[Session, int], None], proxy: int) -> None:
        session = self.proxies[proxy].proxy()
        while goes_on():
            try:
                step(session, proxy)
                time.sleep(0.02)
            except psycopg2.Error as error:
                self.pushed.expect(error)

    def push(self, session: Session, proxy: int) -> None:
        self.push_to(session, next(self.keys[proxy]))

    def push_to(self, session: Session, key: str) -> None:
        """A batch that fails is repeated, with its dedup keys, in the key's next turn."""
        try:
            self.pushed.push(session, key)
        except psycopg2.Error:
            self.pushed.push_errors[key] += 1
            raise

    def enqueue(self, session: Session, proxy: int) -> None:
        number = next(self.numbers)
        key = str(number) if number % 5 == 0 else None
        self.outcomes[number] = session.sqlstate("SELECT enqueue('jobs', %s, key => %s)", str(number), key)

    def fill_outbox(self, session: Session, proxy: int) -> None:
        number = next(self.numbers)
        key = next(self.outbox_keys[proxy])
        session.rows("SELECT push_outbox('forwarded', %s, %s), enqueue_outbox('jobs', %s, delay => %s)",
                     str(self.forwarded.sent[key]), key, str(number), "1s" if number % 3 == 0 else None)
        self.forwarded.sent[key] += 1
        self.outcomes[number] = "00000"

    def work(self, session: Session, proxy: int) -> None:
        jobs = session.rows("SELECT message, message_id, receipt FROM dequeue('jobs', 50, wait => '100ms')")
        for number, job, _ in jobs:
            self.job_ids[number].add(job)
        for number, job, receipt in jobs:
            if session.value("SELECT complete_batch(ARRAY[%s::uuid], ARRAY[%s::uuid])", job, receipt):
                self.completions[number] += 1

    def await_traffic(self, keys: list[str]) -> None:
        """Until each of these partitions has taken and delivered new messages, also from the outbox, and jobs run."""
        goals = [(load, key, load.sent[key] + ahead) for key in keys
                 for load, ahead in ((self.pushed, BATCH), (self.forwarded, 0))]
        jobs = len(self.completions) + 50
        until("traffic", lambda: len(self.completions) > jobs and all(load.seen[key] > n for load, key, n in goals))

    def drain(self) -> None:
        self.producing = False
        for thread in self.producers:
            thread.result()
        for proxy in self.proxies:
            proxy.set("queen_cluster.node_timeout", "10min")    # or a list might lack a slow node
        sessions = [proxy.proxy() for proxy in self.proxies]
        for left in ("list_nodes() WHERE state <> 'up'", "outbox", "count_timers('jobs') n WHERE n > 0",
                     "list_jobs('jobs')", "unnest('{pushed, forwarded}'::text[]) q, list_groups(q) WHERE lag > 0"):
            until(left, lambda: not any(p.rows("SELECT FROM " + left) for p in sessions))
        self.consuming = self.pushed.consuming = self.forwarded.consuming = False
        for thread in self.consumers:
            thread.result()

    def faults(self) -> dict[str, int]:
        """After drain()."""
        faults = self.pushed.faults + self.forwarded.faults
        p = self.proxies[0].proxy()
        for load in (self.pushed, self.forwarded):
            faults["messages lost"] += sum((load.sent - load.seen).values())
            for key in load.sent:
                stored = p.column("SELECT message FROM peek(%s, %s, NULL, 100000)", load.queue, key)
                faults["partitions with gaps or doubles"] += stored != list(range(load.seen[key]))
        for number, outcome in self.outcomes.items():
            copies = len(self.job_ids[number])
            faults["jobs lost"] += outcome == "00000" and copies == 0
            faults["jobs doubled"] += copies > 1 or self.completions[number] > 1
            faults["refused jobs that ran"] += outcome not in ("00000", "08006") and copies > 0
        return dict(+faults)
