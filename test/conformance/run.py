#!/usr/bin/python3 -B
"""Drives every worker through the same scenarios: `queen work`, the libraries, and the plain SQL workers of examples/.
Inside tools/with_program.sh and tools/with_server.sh; prints "ok …" and "not ok …". README.md says how it works.

run.py [--pooled] [--quick | --sample N] [--only SCENARIO,…] [--list] [SUBJECT…]
run.py [--pooled] [--only SCENARIO,…] --command COMMAND [--lacks ABILITY,…]
run.py --has SUBJECT     whether what the subject needs is installed

--pooled       through pgbouncer in transaction mode
--quick        the part of "make check"
--sample       each scenario with N subjects, beyond that part. They are always the same, unless SEED is set
--list         only prints the scenarios of each subject
--command      the subject is this worker; --lacks names what it cannot do, as LACKS of subjects.py does
MESSAGES=300   the length of the stream, for each subject and kind of queue; at least 100
"""
import argparse
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import matrix
from matrix import FIRST, LAST, SCENARIOS
from servers import Pooler, Postgres
from subjects import LACKS, SUBJECTS, Command, available
from trial import ROLES, Step, Trial

MESSAGES = int(os.environ.get("MESSAGES", 300))


def each(trials: list[Trial], step: Step) -> list[Trial]:
    """Lets all take the step at once, and returns those that succeed."""
    with ThreadPoolExecutor(len(SUBJECTS)) as threads:
        return [trial for trial, ok in zip(trials, threads.map(lambda trial: trial.run(step), trials)) if ok]


def play(trials: list[Trial], plan: matrix.Plan, server: Postgres, pooler: Pooler | None) -> None:
    def together(name: str, *arguments: object) -> None:
        if players := each([t for t in trials if name in plan[t.subject]], lambda t: t.enter(name)):
            SCENARIOS[name](players, each, *arguments)

    def apart(trial: Trial) -> None:
        for name in plan[trial.subject]:
            if SCENARIOS[name] not in (FIRST, LAST):
                trial.run(lambda t: (t.enter(name), SCENARIOS[name](t)))
        trial.kill()

    together(FIRST.__name__)
    each(trials, apart)
    together(LAST.__name__, server, pooler, MESSAGES)


def parse_arguments() -> argparse.Namespace:
    usage = f"{__doc__}\nsubjects: {' '.join(SUBJECTS)}\nscenarios: {' '.join(SCENARIOS)}"
    parser = argparse.ArgumentParser(usage=usage)
    parser.add_argument("--has", choices=SUBJECTS)
    parser.add_argument("--pooled", action="store_true")
    parser.add_argument("--list", action="store_true")
    part = parser.add_mutually_exclusive_group()
    part.add_argument("--quick", action="store_true")
    part.add_argument("--sample", type=int, choices=range(1, len(SUBJECTS) + 1), metavar="N")
    parser.add_argument("--only", type=lambda text: text.split(","), default=[])
    parser.add_argument("--command")
    parser.add_argument("--lacks", type=lambda text: text.split(","), default=[])
    parser.add_argument("subjects", nargs="*")
    arguments = parser.parse_args()
    if unknown := {*arguments.only} - {*SCENARIOS} | {*arguments.subjects} - {*SUBJECTS}:
        parser.error(f"unknown: {' '.join(unknown)}")
    if unknown := {*arguments.lacks} - {*LACKS}:
        parser.error(f"unknown abilities: {', '.join(unknown)}; the known ones are: {', '.join(LACKS)}")
    if arguments.command:
        SUBJECTS["command"] = Command(arguments.command, arguments.lacks)
        arguments.subjects.append("command")
    if not arguments.has and not arguments.list and ("QUEEN_SERVER_DATA" not in os.environ or MESSAGES < 100):
        parser.error("it needs a server of its own, and at least 100 messages")
    return arguments


def choose(arguments: argparse.Namespace) -> matrix.Plan:
    subjects, scenarios = (matrix.QUICK_SUBJECTS, matrix.QUICK_SCENARIOS) if arguments.quick else (SUBJECTS, SCENARIOS)
    plan = matrix.whole(available(arguments.subjects or list(subjects)), arguments.only or list(scenarios))
    if arguments.only and plan and not any(plan.values()):
        sys.exit("none of these subjects has what these scenarios need")
    if arguments.sample:
        plan = matrix.sample(plan, arguments.sample)
        if not arguments.subjects and not arguments.only and (missing := matrix.left_out(plan)):
            sys.exit(f"the sample leaves out {', '.join(missing)}")
    if arguments.sample or arguments.list:
        for subject, names in plan.items():
            print(f"# --only {','.join(names)} {subject.name}", flush=True)
    return {subject: names for subject, names in plan.items() if names}


def main() -> None:
    def interrupt(*_: object) -> None:
        for trial in trials:
            trial.interrupted = True
        sys.exit("interrupted")

    arguments = parse_arguments()
    if arguments.has:
        sys.exit(bool(SUBJECTS[arguments.has].missing()))
    plan = choose(arguments)
    if arguments.list:
        return
    trials: list[Trial] = []
    for number in (signal.SIGINT, signal.SIGTERM):  # the subjects have sessions of their own, and get no Ctrl-C
        signal.signal(number, interrupt)
    with tempfile.TemporaryDirectory(prefix="queen.") as directory, contextlib.ExitStack() as cleanup:
        # A send waits for as long as a scenario likes, and only the workers' commits wait for a standby.
        server = Postgres(f"max_worker_processes={16 + 2 * len(SUBJECTS)}", f"max_connections={50 + 20 * len(plan)}",
                          "queen.flush_timeout=10min", "synchronous_commit=local")
        server.create_roles(ROLES)
        subprocess.run(["psql", "-Xq", "-p", str(server.port), "-c", "ALTER ROLE worker SET synchronous_commit = on"],
                       check=True)
        pooler = Pooler(directory, server, ROLES) if arguments.pooled else None
        if pooler:
            cleanup.callback(pooler.stop)
        for subject in plan:
            trials.append(Trial(subject, Path(directory), server.port, (pooler or server).port))
            trials[-1].declare_lacks()
            cleanup.callback(trials[-1].close)
        play(each(trials, Trial.prepare), plan, server, pooler)
    sys.exit(any(trial.failures for trial in trials))


main()
