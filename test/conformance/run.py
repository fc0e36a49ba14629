#!/usr/bin/python3 -B
"""Drives every worker through the same scenarios: `queen work`, the libraries, and the plain SQL workers of examples/.
Inside tools/with_program.sh and tools/with_server.sh; prints "ok …" and "not ok …". README.md says how it works.

run.py [--pooled] [--only SCENARIO,…] [--tiers TIER,…] [SUBJECT…]
run.py --has SUBJECT     whether what the subject needs is installed

--pooled       through pgbouncer in transaction mode
--tiers        only the subjects of these tiers
MESSAGES=300   the length of the stream, for each subject and kind of queue; at least 100
"""
import argparse
import contextlib
import os
import signal
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import handling
import holding
import stream
from servers import Pooler, Postgres
from subjects import SUBJECTS
from trial import ROLES, Trial

# Those that can share a worker come first. Connections are counted before a handler has any of its own.
SCENARIOS = {scenario.__name__: scenario for scenario in (
    handling.transaction, holding.connections, handling.trace, handling.poison, handling.undecodable, handling.fail,
    handling.retry, handling.postpone, handling.defaults, holding.long_work, holding.cancel, holding.stop,
    handling.consumer_right, holding.stop_timeout, holding.crash)}
MESSAGES = int(os.environ.get("MESSAGES", 300))


def each(trials: list[Trial], step: Callable[[Trial], None]) -> list[Trial]:
    """Lets all take the step at once, and returns those that succeed."""
    with ThreadPoolExecutor(len(SUBJECTS)) as threads:
        return [trial for trial, ok in zip(trials, threads.map(lambda trial: trial.run(step), trials)) if ok]


def play(trial: Trial, scenarios: list[str]) -> None:
    trial.declare_lacks()
    for name in scenarios:
        trial.run(lambda t: (t.clear(), SCENARIOS[name](t)))


def parse_arguments() -> argparse.Namespace:
    scenarios = [*SCENARIOS, "stream"]
    tiers = {subject.tier for subject in SUBJECTS.values()}
    usage = f"{__doc__}\nsubjects: {' '.join(SUBJECTS)}\nscenarios: {' '.join(scenarios)}"
    parser = argparse.ArgumentParser(usage=usage)
    parser.add_argument("--has", choices=SUBJECTS)
    parser.add_argument("--pooled", action="store_true")
    parser.add_argument("--only", type=lambda text: text.split(","), default=scenarios)
    parser.add_argument("--tiers", type=lambda text: text.split(","), default=tiers)
    parser.add_argument("subjects", nargs="*", default=list(SUBJECTS))
    arguments = parser.parse_args()
    if unknown := {*arguments.only} - {*scenarios} | {*arguments.subjects} - {*SUBJECTS} | {*arguments.tiers} - tiers:
        parser.error(f"unknown: {' '.join(unknown)}")
    if not arguments.has and ("QUEEN_SERVER_DATA" not in os.environ or MESSAGES < 100):
        parser.error("it needs a server of its own, and at least 100 messages")
    arguments.subjects = [name for name in arguments.subjects if SUBJECTS[name].tier in arguments.tiers]
    return arguments


def main() -> None:
    def interrupt(*_: object) -> None:
        for trial in trials:
            trial.interrupted = True
        sys.exit("interrupted")

    arguments = parse_arguments()
    if arguments.has:
        sys.exit(bool(SUBJECTS[arguments.has].missing()))
    trials: list[Trial] = []
    for number in (signal.SIGINT, signal.SIGTERM):  # the subjects have sessions of their own, and get no Ctrl-C
        signal.signal(number, interrupt)
    with tempfile.TemporaryDirectory(prefix="queen.") as directory, contextlib.ExitStack() as cleanup:
        server = Postgres(f"max_worker_processes={16 + 2 * len(SUBJECTS)}")
        server.create_roles(ROLES)
        pooler = Pooler(directory, server, ROLES) if arguments.pooled else None
        if pooler:
            cleanup.callback(pooler.stop)
        for name in arguments.subjects:
            if (missing := SUBJECTS[name].missing()) and not (os.environ.get("CI") and SUBJECTS[name].in_debian):
                print(f"ok {name} # SKIP not available: {missing}", flush=True)
            else:
                trials.append(Trial(SUBJECTS[name], Path(directory), server.port, (pooler or server).port))
                cleanup.callback(trials[-1].close)
        prepared = each(trials, Trial.prepare)
        each(prepared, lambda trial: play(trial, [name for name in SCENARIOS if name in arguments.only]))
        if "stream" in arguments.only:
            stream.run(prepared, server, pooler, MESSAGES, each)
    sys.exit(any(trial.failures for trial in trials))


main()
