"""Celery's result backends, each with queen as the broker and one prefork worker of four.

PARTS=regex picks from "backlog", "chord" and "get". docs/benchmarks.md has the method.
"""
import statistics
import sys
from contextlib import ExitStack
from functools import partial

from .applications import PROGRAMS, Application
from .flows import maintain
from .harness import Figures, Meter, is_chosen, print_bar, print_table, scaled, started, take_turns
from .servers import PYTHON_PACKAGES, Postgres, Redis, wait_until


class Side(Application):
    def __init__(self, stack: ExitStack, backend: str) -> None:
        self.postgres = Postgres(stack)
        self.redis = Redis(stack, durable=False) if backend == "redis" else None
        super().__init__(stack, self.postgres, "queen.messages", [sys.executable, str(PROGRAMS / "celery_results.py")],
                         PYTHONPATH=PYTHON_PACKAGES,
                         BACKEND=f"redis+socket://{self.redis.socket}" if self.redis else backend)
        self.tell("start")

    def redis_time(self) -> float:
        return self.redis.usage().microseconds if self.redis else 0

    def drain(self) -> None:
        wait_until(lambda: not self.postgres.has("queen.messages"), "the last task")

    def conclude(self, meter: Meter, redis_before: float) -> Figures:
        """Results are part of the cost until they are gone."""
        self.postgres.execute("UPDATE queen.results SET expires_at = now()", "VACUUM queen.results")
        with meter.step("clean up"):
            self.tell("expire")
        maintain(self.postgres, meter)
        meter.vacuum()
        meter.figures["all"] += (self.redis_time() - redis_before) / meter.count
        return meter.figures

    def backlog(self, tasks: int) -> Figures:
        meter, before = Meter(self.postgres, tasks), self.redis_time()
        with meter.step("run"):
            self.tell("backlog", tasks)
            self.drain()
        return self.conclude(meter, before)

    def chord(self, tasks: int) -> Figures:
        meter, before = Meter(self.postgres, 1), self.redis_time()
        with meter.step("run"):
            self.tell("chord", tasks)
            self.drain()
        return self.conclude(meter, before)

    def get(self, tasks: int) -> Figures:
        return {"wait": statistics.median(self.tell("get", tasks)) * 1000}


BACKENDS = {"no results": "", "queen": "queen://", "Redis": "redis", "SQLAlchemy": "db+postgresql+psycopg://"}


def run() -> None:
    with started({name: partial(Side, backend=backend) for name, backend in BACKENDS.items()}) as sides:
        pair = {name: side for name, side in sides.items() if name in ("queen", "Redis")}
        for side in sides.values():
            side.backlog(scaled(200))  # warms up
        if is_chosen("PARTS", "backlog"):
            results = take_turns(sides, lambda side: side.backlog(scaled(2000)))
            cost = results["all"]
            print_table(["a task of a backlog", "servers, µs", "WAL, bytes"],
                        ([name, cost[name], results["wal"][name].median] for name in sides))
            print_bar("a backlog with results, against none", cost["queen"] / cost["no results"], at_most=1.9)
            print_bar("against the SQLAlchemy backend", cost["queen"] / cost["SQLAlchemy"], at_most=0.3)
            print()
        if is_chosen("PARTS", "chord"):
            cost = take_turns(pair, lambda side: {"ms": side.chord(scaled(1000))["all"] / 1000})["ms"]
            print_table([f"a chord of {scaled(1000):,}", "servers, ms"], ([name, cost[name]] for name in pair))
            print_bar("a chord, against the Redis backend", cost["queen"] / cost["Redis"], at_most=1.1)
            print()
        if is_chosen("PARTS", "get"):
            wait = take_turns(pair, lambda side: side.get(scaled(100)))["wait"]
            print_table(["from a task's return to that of get()", "median, ms"], ([name, wait[name]] for name in pair))
            print_bar("the wait of get(), against the Redis backend", wait["queen"] / wait["Redis"], at_most=2)
