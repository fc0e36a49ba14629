#!/usr/bin/python3 -B
"""One job type of five begins to fail at real workers of Celery, Django, Rails, Node and "queen work", and is repaired.

The workers (shop/), the server and the alerts have their default settings. Inside tools/with_server.sh; prints "ok …"
and "not ok …". bench/failing_type.sh measures how long each step takes.
"""
# tier: long
import contextlib
import html
import re
import subprocess
import sys
import tempfile
import urllib.parse
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from prometheus import RULES, alerts, ask, running_prometheus  # first: it puts the others on the path
from harness import Database, until
from processes import Process
from servers import TOP
from site_harness import Site
from subjects import DEBIAN_PYTHON, available, conda_python
from versions import CURRENT

SHOP = Path(TOP, "test/monitoring/shop")
KINDS = ("invoice", "receipt", "refund", "report", "welcome")


class App(NamedTuple):
    """Its producer sends a job for each line "KIND ORDER". The job fails while a file named like its order exists."""

    queue: str
    type: str   # of its invoices
    error: str
    worker: list[str]
    producer: list[str]

    @property
    def error_class(self) -> str:
        """All that the metrics have of the error, whose text may quote a message."""
        return self.error.partition(":")[0]


def app_of(subject: str) -> App:
    if subject == "celery":
        return App("celery", "celery_shop.invoice", "ValueError: no tax rate",
                   [DEBIAN_PYTHON, "-m", "celery", "--app", "celery_shop", "worker"],
                   [DEBIAN_PYTHON, "-m", "celery_shop"])
    if subject == "django":
        python = ["env", "DJANGO_SETTINGS_MODULE=django_shop.settings", conda_python()]
        return App("django", "django_shop.tasks.invoice", "LookupError: no tax rate",
                   [*python, "-m", "django", "queen_worker"], [*python, "-m", "django_shop"])
    if subject == "activejob":
        rails = ["/usr/bin/ruby", "-I", f"{TOP}/clients/ruby/lib", f"{SHOP}/rails_shop.rb"]
        return App("rails", "InvoiceJob", "KeyError: no tax rate", [*rails, "work"], rails)
    if subject == "node":
        node = ["node", f"{SHOP}/node_shop.js", CURRENT.node_package()]
        return App("node", "send-invoice", "RangeError: no tax rate", [*node, "work"], node)
    script = ["sh", f"{SHOP}/shop.sh"]
    return App("shell", "print-invoice", "exit status 1: no tax rate",
               ["queen", "work", "shell", "--", *script, "work"], script)


class Shop:
    def __init__(self, stack: contextlib.ExitStack, scrape_interval: str) -> None:
        subjects = available(["celery", "django", "activejob", "node", "program"])
        self.apps = {subject.title.partition(",")[0]: app_of(subject.name) for subject in subjects}
        self.stack, self.db, self.problems = stack, Database(), set()
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.db.sql("CREATE ROLE scraper LOGIN IN ROLE pg_monitor; CREATE SEQUENCE n")
        self.send_healthy(500)
        self.producers = [self.start(app.producer, app.queue) for app in self.apps.values()]
        for app in self.apps.values():
            self.start(app.worker, app.queue)
        self.start([DEBIAN_PYTHON, "-m", "pg_queen", "work", "healthy:app"], "healthy")
        self.visitor = stack.enter_context(Site(self.db)).visitor()
        source = f"user=scraper dbname={self.db.name}"
        self.prometheus = stack.enter_context(running_prometheus(source, RULES, scrape_interval))

    def start(self, command: list[str], name: str) -> Process:
        variables = {"PYTHONPATH": f"{TOP}/clients/python/src:{SHOP}", "PYTHONDONTWRITEBYTECODE": "1"}
        process = Process(command, self.db.environment | variables, self.directory / f"{name}.log",
                          stdin=subprocess.PIPE, bufsize=0)
        self.stack.callback(process.kill)
        return process

    def send(self, lines: str) -> None:
        for producer in self.producers:
            producer.stdin.write(lines.encode())

    def send_healthy(self, count: int) -> None:
        self.db.sql("SELECT queen.enqueue_batch('healthy', jsonb_agg(nextval('n'))) FROM generate_series(1, %s)", count)

    def trade_until(self, condition: Callable[[], object]) -> bool:
        """About once a second, sends a job of each type, and twenty to the healthy queue."""
        def step() -> object:
            self.send("".join(f"{kind} order-{kind}\n" for kind in KINDS))
            self.send_healthy(20)
            self.problems.update(self.db.sql("SELECT queue, code FROM queen.list_problems()"))
            return condition()
        return until(step, pause=1)

    def is_warm(self) -> bool:
        busy = ask(self.prometheus, 'queen_job_type_completed_total{type!=""} >= 5')
        retried = ask(self.prometheus, 'queen_job_type_failed_total{queue="healthy"} >= 5')
        return len(busy) == len(KINDS) * len(self.apps) and bool(retried)

    def set_broken(self, is_broken: bool) -> None:
        flag = self.directory / "order-invoice"
        flag.touch() if is_broken else flag.unlink()

    def in_overview(self) -> set[str]:
        text = " ".join(self.visitor.get("/").text.split())
        return {name for name, app in self.apps.items() if f"{app.type} is failing {app.error}" in text}

    def in_alerts(self) -> set[str]:
        summaries = {it["annotations"]["summary"] for it in alerts(self.prometheus) if it["state"] == "firing"}
        return {name for name, app in self.apps.items()
                if f"Jobs of type {app.type} fail in queue {app.queue}: {app.error_class}" in summaries}

    def linked_pages(self, app: App) -> Iterator[str]:
        for link in map(html.unescape, re.findall(r'<a [^>]*href="(/[^"#]*)', self.visitor.get("/").body)):
            if app.type in dict(urllib.parse.parse_qsl(link.partition("?")[2])).values():
                yield self.visitor.get(link).text

    def ever_alerted(self, selector: str) -> set[tuple[str, str]]:
        found = ask(self.prometheus, f'count_over_time(ALERTS{{alertstate="firing", {selector}}}[1h])')
        return {(series["metric"].get("queue"), series["metric"].get("type")) for series in found}


def steps(shop: Shop) -> Iterator[tuple[str, object]]:
    # a failed job of another type, which the links must leave out
    (shop.directory / "order-stray").touch()
    shop.send("receipt order-stray\n")
    yield "Prometheus has the five types of each application", shop.trade_until(shop.is_warm)
    yield "one bad job is no failing type", all(code != "failing_jobs" for _, code in shop.problems)
    shop.set_broken(True)
    for name, app in shop.apps.items():
        yield f"{name}: the overview names the type and its error", shop.trade_until(lambda: name in shop.in_overview())
        yield f"{name}: one link leads to its jobs", shop.trade_until(lambda: any(
            "order-invoice" in page and app.error in page and "order-stray" not in page
            for page in shop.linked_pages(app)))
    for name in shop.apps:
        yield f"{name}: an alert names type and error class", shop.trade_until(lambda: name in shop.in_alerts())
    shop.set_broken(False)
    yield "the alerts end after the repair", shop.trade_until(
        lambda: not any(it["labels"]["alertname"].endswith("Fail") for it in alerts(shop.prometheus)))
    yield "so do the overview's problems", shop.trade_until(lambda: not shop.in_overview())
    yield "no other type or queue was said to fail", (
        shop.ever_alerted('alertname=~".*Fail"') == {(app.queue, app.type) for app in shop.apps.values()})
    yield "the queue with 1 % of retries has raised nothing", (
        not shop.ever_alerted('queue="healthy"') and all(queue != "healthy" for queue, _ in shop.problems))


def main() -> None:
    with contextlib.ExitStack() as stack:
        shop = Shop(stack, scrape_interval="5s")
        try:
            for title, holds in steps(shop):
                print("ok" if holds else "not ok", title, flush=True)
                if not holds:
                    sys.exit(1)
        except BaseException:
            print(ask(shop.prometheus, "count_over_time(ALERTS[1h])"))
            print(shop.problems, alerts(shop.prometheus), " ".join(shop.visitor.get("/").text.split()), sep="\n")
            for log in shop.directory.glob("*.log"):
                print(log.name, log.read_text(errors="replace")[-1000:])
            raise


if __name__ == "__main__":
    main()
