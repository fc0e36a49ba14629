#!/usr/bin/python3 -B
"""Incidents and healthy queues side by side, with real workers, a real Prometheus, and default settings throughout.

Each incident must be named, fire its one alert once, and end after its repair. Inside tools/with_server.sh; takes
twelve minutes, so only tools/check_release.sh runs it. Prints "ok …" and "not ok …", with the seconds of each step.
"""
import contextlib
import itertools
import json
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from prometheus import RULES, alerts, running_prometheus  # first: it puts the others on the path
from harness import Database
from processes import Process
from servers import TOP
from subjects import DEBIAN_PYTHON

HEALTHY_FOR, BROKEN_FOR, REPAIRED_FOR = 90, 360, 240
STEP = 60 / 37  # between two jobs of a type

# by queue: the problem, the seconds until it is evident, and the alert
INCIDENTS = {
    "always": ("failing_jobs", 0, "QueenJobsFail"),
    "some": ("failing_jobs", 0, "QueenJobsFail"),
    "random": ("failing_jobs", 0, "QueenJobsFail"),
    "slow": ("slow_jobs", 30, None),  # the pace is that of the last 16 runs or so
    "cron": ("cron_runs_skipped", 0, "QueenCronRunsAreSkipped"),
    "flow": ("long_running", 120, "QueenWorkHangs"),
    "killed": ("no_consumer", 0, "QueenHasNoConsumer"),
    "frozen": ("no_consumer", 60, "QueenHasNoConsumer"),
    "dismissed": ("no_consumer", 0, "QueenHasNoConsumer"),
    "events": ("blocked_partitions", 0, "QueenPartitionIsBlocked"),
}
HEALTHY = ("retries", "deployed", "crashed", "zero", "delayed", "nightly")
BUSY = ["always", "some", "random", "slow", "flow", "killed", "frozen", "dismissed", "retries", "deployed", "crashed"]
ALONE = ("killed", "frozen", "dismissed", "deployed", "crashed", "zero")  # these have workers of their own
SEND = """SELECT count(queen.enqueue(q, to_jsonb(nextval(q)), headers => jsonb_build_object('queen_type', %s)))
    FROM unnest(%s) q, generate_series(1, %s)"""

Spans = list[list[float]]  # from when until when something was seen, in seconds since things broke


class Trial:
    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.stack, self.db, self.numbers = stack, Database(), itertools.count()
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.problems: dict[tuple[str, str], Spans] = defaultdict(list)
        self.alerts: dict[tuple[str, str], Spans] = defaultdict(list)
        self.db.sql("CREATE ROLE scraper LOGIN IN ROLE pg_monitor")
        for queue in (*BUSY, "zero", "nightly"):
            self.db.sql(f'CREATE SEQUENCE "{queue}"')
        # enough runs for a usual pace
        self.db.sql(SEND, "invoice", [*BUSY, "zero", "nightly"], 40)
        self.db.sql(SEND, "backup", ["nightly"], 1)
        self.db.sql("SELECT queen.enqueue('delayed', '1', delay => '3 days') FROM generate_series(1, 100)")
        self.start(*{*INCIDENTS, *HEALTHY} - {*ALONE})
        self.workers = {queue: self.start(queue) for queue in ALONE}
        self.prometheus = stack.enter_context(running_prometheus(f"user=scraper dbname={self.db.name}", RULES, "15s"))
        self.broken_at, self.last_look = time.monotonic() + HEALTHY_FOR, 0.0

    def start(self, *queues: str) -> Process:
        variables = {"PYTHONPATH": f"{TOP}/clients/python/src:{TOP}/test/monitoring/shop"}
        command = [DEBIAN_PYTHON, "-B", "-m", "pg_queen", "work", "incidents", *(f"--queue={it}" for it in queues)]
        process = Process(command, self.db.environment | variables, self.directory / "workers.log")
        self.stack.callback(process.kill)
        return process

    def look(self) -> None:
        now = time.monotonic() - self.broken_at
        firing = {(it["labels"].get("queue"), it["labels"]["alertname"])
                  for it in alerts(self.prometheus) if it["state"] == "firing"}
        named = set(self.db.sql("SELECT queue, code FROM queen.stat_problems() WHERE queue IS NOT NULL"))
        for record, seen in (self.problems, named), (self.alerts, firing):
            for key in seen:
                if not record[key] or record[key][-1][1] != self.last_look:
                    record[key].append([now, now])
                record[key][-1][1] = now
        self.last_look = now

    def trade_until(self, seconds: float) -> None:
        while (began := time.monotonic()) < self.broken_at + seconds:
            self.db.sql(SEND, "invoice", BUSY, 1)
            self.db.sql(SEND, "receipt", ["always", "retries"], 1)
            self.db.sql("SELECT queen.push('events', '1', partition => %s)", str(next(self.numbers) % 20))
            self.look()
            time.sleep(max(began + STEP - time.monotonic(), 0))

    def play(self) -> None:
        self.trade_until(0)
        (self.directory / "broken").touch()
        self.db.sql("SELECT queen.enqueue_flow(%s)", json.dumps([
            {"queue": "flow", "name": "part", "message": "part", "headers": {"queen_type": "invoice"}},
            {"queue": "flow", "needs": ["part"], "message": "whole"}]))
        self.workers["killed"].kill()
        self.workers["dismissed"].kill()
        self.workers["zero"].terminate()
        with self.workers["frozen"].frozen():
            for second in range(0, BROKEN_FOR, 90):
                self.workers["deployed"].terminate()
                self.workers["crashed"].kill()
                self.trade_until(second + 15)
                self.workers["crashed"] = self.start("crashed")
                self.trade_until(second + 45)
                self.workers["deployed"] = self.start("deployed")
                self.trade_until(second + 90)
        (self.directory / "broken").unlink()
        self.start("killed")
        self.db.sql("SELECT queen.dismiss_problem('dismissed', 'no_consumer')")
        self.db.sql("SELECT queen.retry_blocked('events', 'billing')")
        self.trade_until(BROKEN_FOR + REPAIRED_FOR)

    def is_one_span(self, spans: Spans) -> bool:
        """From the incident until after its repair, and no longer."""
        return len(spans) == 1 and spans[0][0] >= 0 and BROKEN_FOR - 2 * STEP <= spans[0][1] < self.last_look

    def verdicts(self) -> Iterator[tuple[bool, str]]:
        for queue in (*INCIDENTS, *HEALTHY):
            problems, fired = ({name: spans for (of, name), spans in record.items() if of == queue}
                               for record in (self.problems, self.alerts))
            if queue in HEALTHY:
                yield not problems and not fired, f"{queue} raises nothing: {in_words(problems | fired)}"
                continue
            code, evident, alert = INCIDENTS[queue]
            spans = problems.get(code, [])
            yield (self.is_one_span(spans) and spans[0][0] <= evident + 60,
                   f"{queue} is named within a minute, until its repair: {in_words(problems)}")
            yield (fired.keys() == {alert} - {None} and all(map(self.is_one_span, fired.values())),
                   f"{queue} fires {'one alert, once' if alert else 'no alert'}: {in_words(fired)}")
        others = {name: spans for (queue, name), spans in self.alerts.items() if queue is None}
        yield not others, f"the installation fires no alert: {in_words(others)}"


def in_words(record: dict[str, Spans]) -> str:
    return "; ".join(f"{name} " + ", ".join(f"{first:.0f} to {last:.0f} s" for first, last in spans)
                     for name, spans in record.items()) or "none"


def main() -> None:
    with contextlib.ExitStack() as stack:
        trial = Trial(stack)
        trial.play()
        verdicts = list(trial.verdicts())
    print(f"things break at 0 s, and are repaired at {BROKEN_FOR} s")
    for holds, title in verdicts:
        print("ok" if holds else "not ok", title)
    failed = sum(not holds for holds, _ in verdicts)
    print(f"{len(verdicts) - failed} passed, {failed} failed")
    sys.exit(failed > 0)


main()
