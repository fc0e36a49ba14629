"""Applications that send and work jobs through a library: the programs in programs/, each with its own server.

A program reads commands, one a line, and answers each with a line of JSON:

    start, stop               its worker; start answers with that one's process id. Only Node's needs to stop
    send FIRST COUNT PAUSE    numbered jobs, one by one, at least PAUSE seconds apart, so that no batch forms by chance
    fill FIRST COUNT          the same, as fast as the library can
    wait COUNT                until so many jobs have run since the last wait; answers with their numbers
    latencies FIRST COUNT     answers with the milliseconds from each send's return to its handler; not Rails
    elapsed                   answers with the seconds since the worker's first job; only Node
    delete                    the finished jobs; only node_flows.js, which besides has fill and wait

Handlers do nothing, unless Node's option `milliseconds`, or Python's variable MILLISECONDS, makes them sleep.
Those that run exactly once insert a row into the table `effects`.
"""
import json
import os
import select
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from .servers import NODE_PACKAGE, PATIENCE, PYTHON_PACKAGES, TOP, Failure, Postgres, Redis, spawn, wait_until

PROGRAMS = Path(__file__).parent / "programs"


class Application:
    def __init__(self, stack: ExitStack, server: Postgres | Redis, unfinished: str, command: list[str],
                 **environment: str) -> None:
        """`unfinished` names the rows or keys that exist until all completions are stored."""
        self.server = server
        self.unfinished = unfinished
        self.sent = self.done = self.worker_pid = 0
        environment = {**os.environ, **server.environment, **environment, "TMPDIR": server.dir}
        self.process = spawn(stack, *command, env=environment, cwd=server.dir,
                             stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def tell(self, *words: object) -> Any:
        assert self.process.stdin and self.process.stdout
        print(*words, file=self.process.stdin, flush=True)
        if not select.select([self.process.stdout], [], [], PATIENCE)[0]:
            raise Failure(f"no answer to {words} in {PATIENCE} s")
        if not (answer := self.process.stdout.readline()):
            raise Failure(f"{self.process.args!r} has ended")
        return json.loads(answer)

    def start(self) -> None:
        self.worker_pid = self.tell("start")

    def send(self, count: int, pause: float) -> None:
        self.tell("send", self.sent, count, pause)
        self.sent += count

    def fill(self, count: int) -> None:
        self.tell("fill", self.sent, count)
        self.sent += count

    def finish(self) -> None:
        if sorted(self.tell("wait", self.sent - self.done)) != list(range(self.done, self.sent)):
            raise Failure("not every job ran exactly once")
        self.done = self.sent
        wait_until(lambda: not self.server.has(self.unfinished), "the last completions", 0.005)

    def delete(self) -> None:
        """For libraries that keep completed jobs."""


def _node(library: str, options: Mapping[str, object]) -> list[str]:
    return [os.environ["NODE"], str(PROGRAMS / "node_app.js"), library, json.dumps(options)]


def node(stack: ExitStack, pace: int | None = None, **options: int | str) -> Application:
    return Application(stack, Postgres(stack), "queen.messages", _node("queen", options), QUEEN_PACKAGE=NODE_PACKAGE,
                       **({} if pace is None else {"QUEEN_PACE": str(pace)}))


def bullmq_on_redis(stack: ExitStack, durable: bool, **options: int) -> Application:
    return Application(stack, Redis(stack, durable), "bull:q:wait bull:q:active", _node("bullmq", options))


def bullmq_on_postgres(stack: ExitStack, **options: int) -> Application:
    return Application(stack, Postgres(stack, queen=False), "bullmq.job", _node("bullmq", options))


def graphile(stack: ExitStack, **options: int) -> Application:
    return Application(stack, Postgres(stack, queen=False), "graphile_worker._private_jobs", _node("graphile", options))


class PgBoss(Application):
    def __init__(self, stack: ExitStack, **options: int) -> None:
        self.postgres = Postgres(stack, queen=False)
        super().__init__(stack, self.postgres, "pgboss.job WHERE state < 'completed'", _node("pgBoss", options))

    def delete(self) -> None:
        self.postgres.execute("DELETE FROM pgboss.job WHERE state = 'completed'")


def python(stack: ExitStack, library: str, **environment: str) -> Application:
    return Application(stack, Postgres(stack), "queen.messages",
                       [sys.executable, str(PROGRAMS / "python_app.py"), library],
                       PYTHONPATH=PYTHON_PACKAGES, **environment)


def celery_on_redis(stack: ExitStack, durable: bool, **environment: str) -> Application:
    return Application(stack, Redis(stack, durable), "celery unacked",
                       [sys.executable, str(PROGRAMS / "python_app.py"), "celery"], **environment)


def bare_commits(stack: ExitStack, **environment: str) -> Application:
    server = Postgres(stack, queen=False)
    server.execute("CREATE TABLE commits (note text)")
    return Application(stack, server, "commits WHERE false",
                       [sys.executable, str(PROGRAMS / "python_app.py"), "bare"], **environment)


def rails(stack: ExitStack, **environment: str) -> Application:
    return Application(stack, Postgres(stack), "queen.messages",
                       [os.environ["RUBY"], "-I", f"{TOP}/clients/ruby/lib", str(PROGRAMS / "rails_app.rb")],
                       **environment)
