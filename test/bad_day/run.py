#!/usr/bin/python3 -B
"""Puts workers with their default settings through a bad day. README.md says what happens, and what must hold.
Inside tools/with_program.sh and tools/with_server.sh; prints "ok …" and "not ok …", and a table.
"""
import argparse
import contextlib
import dataclasses
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).absolute().parents[1] / "conformance"))
import jobs  # noqa: E402
from database import Database  # noqa: E402
from fleet import Fleet  # noqa: E402
from servers import until  # noqa: E402
from subjects import SHIPPED, SUBJECTS, available  # noqa: E402
from upgrade import Package, check_versions, deploy_current, update_extension  # noqa: E402
from verdict import judge  # noqa: E402
from versions import CURRENT, RELEASED  # noqa: E402

USUAL = [*SHIPPED, "java", "php"]
LENGTH, UPGRADE_LENGTH, SHORT_LENGTH = 700, 240, 120   # seconds in which jobs arrive
CALM = 25       # between two events of a whole day
STANDSTILL = 360    # the jobs of a worker that dies unnoticed come back after five minutes

Event = tuple[str, Callable[[], None]]


class Day:
    def __init__(self, fleets: list[Fleet], database: Database, threads: ThreadPoolExecutor) -> None:
        self.fleets, self.database, self.threads = fleets, database, threads
        self.each(Fleet.open)
        self.dawn = time.monotonic()

    def each(self, step: Callable[[Fleet], object]) -> None:
        list(self.threads.map(step, self.fleets))

    def note(self, what: str) -> None:
        done = ", ".join(f"{fleet.t.subject.name} {len(fleet.journal.succeeded)}" for fleet in self.fleets)
        print(f"# {time.monotonic() - self.dawn:3.0f} s: {what} (done: {done})", flush=True)

    def without_producers(self, fault: Callable[[], None]) -> None:
        """A send that fails is the application's business, and would leave it open whether its jobs exist."""
        with contextlib.ExitStack() as held:
            for fleet in self.fleets:
                held.enter_context(fleet.sending)
            fault()
            self.each(Fleet.await_pooler)

    def faults(self) -> list[Event]:
        return [("a rolling deployment", lambda: self.each(Fleet.deploy)),
                ("the server is away", lambda: self.without_producers(self.database.go_away)),
                ("the pooler is away", lambda: self.without_producers(self.database.lose_pooler)),
                ("commits stall", lambda: self.without_producers(self.database.stall_commits)),
                ("workers are killed", lambda: self.each(Fleet.kill_some)),
                ("a failover", lambda: self.without_producers(self.database.fail_over)),
                ("the pooler is paused", lambda: self.without_producers(self.database.pause_pooler)),
                ("a rolling deployment after SIGTSTP", lambda: self.each(lambda fleet: fleet.deploy(quietly=True)))]

    def short_faults(self) -> list[Event]:
        """A failover is an outage, too."""
        return self.faults()[-3:]

    def upgrade(self, package: Package) -> list[Event]:
        return [("the new version is installed", package.install),
                ("the servers restart", lambda: self.without_producers(self.database.restart)),
                ("ALTER EXTENSION queen UPDATE", lambda: self.each(update_extension)),
                ("the old workers go on", lambda: None),
                ("a rolling deployment of the new workers", lambda: self.each(deploy_current)),
                ("the result is checked", lambda: self.each(check_versions))]

    def live(self, events: list[Event], length: int, count: int, seed: str, harmless: bool) -> None:
        witnesses = [jobs.witnesses(count + 10 * n) for n in range(len(events))]
        stream = jobs.draw(count - sum(map(len, witnesses)), seed, harmless)
        supervisors = [self.threads.submit(fleet.supervise) for fleet in self.fleets]
        producers = [self.threads.submit(fleet.produce, stream, length) for fleet in self.fleets]
        for n, ((title, event), names) in enumerate(zip(events, witnesses)):
            time.sleep(CALM * min(length / 450, 1))
            # on a slow machine, most jobs would otherwise run after the last event
            goal = count * n / max(6, len(events) + 1)
            until(lambda: all(len(fleet.journal.succeeded) >= goal for fleet in self.fleets), 2 * CALM)
            self.each(lambda fleet: fleet.send(names))
            until(lambda: all(fleet.journal.deliveries(name) for fleet in self.fleets for name in names), 10)
            self.note(title)
            event()
            if harmless:
                self.each(lambda fleet: fleet.check_progress(f"{jobs.JOBS}-{count + 10 * n + 9}-plain", title))
        self.note("the last jobs")
        for task in producers + [task for task in supervisors if task.done()]:
            task.result()
        self.each(self.drain)
        self.note("the end")

    def drain(self, fleet: Fleet) -> None:
        def is_over() -> bool:
            return (fleet.over.is_set() or not fleet.unfinished() and not fleet.journal.running
                    or time.monotonic() > fleet.journal.last_active + STANDSTILL)

        fleet.t.server_port = self.database.primary.port
        until(is_over, 3600, pause=2)

    def keep(self, directory: Path) -> None:
        for fleet in self.fleets:
            journal = fleet.journal
            folder = shutil.copytree(fleet.t.directory, directory / fleet.t.subject.name, dirs_exist_ok=True)
            entries = [{"dawn": self.dawn, "epoch": time.time() - time.monotonic(), "stops": journal.stops},
                       *map(dataclasses.asdict, journal.deaths + journal.runs())]
            Path(folder, "journal.ndjson").write_text("".join(json.dumps(e, default=repr) + "\n" for e in entries))
        shutil.copy(os.environ["QUEEN_SERVER_LOG"], directory / "server.log")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=10_000, help="for each subject")
    parser.add_argument("--seed", default=os.environ.get("SEED") or "1", help="decides which jobs do what")
    parser.add_argument("--upgrade", action="store_true", help=f"from {RELEASED.number}, instead of the faults")
    parser.add_argument("--short", action="store_true", help="three faults, and no job that blocks or kills")
    parser.add_argument("--keep", type=Path, metavar="DIRECTORY", help="leaves the journals and logs there")
    parser.add_argument("subjects", nargs="*", help=f"of {', '.join(SUBJECTS)}")
    arguments = parser.parse_args()
    if unknown := {*arguments.subjects} - {*SUBJECTS}:
        parser.error(f"unknown: {' '.join(unknown)}")
    if "QUEEN_SERVER_DATA" not in os.environ or arguments.jobs < 100:
        parser.error("it needs a server of its own, and at least 100 jobs")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    version = RELEASED if arguments.upgrade else CURRENT
    if version is not CURRENT and not RELEASED.is_in_history():
        print(f"ok a day with the released workers # SKIP not available: the commit of release {RELEASED.number}")
        return
    if arguments.upgrade and os.environ.get("PG_PRIVATE"):
        print("ok an upgrade under the released workers # SKIP not available: a server that can be copied")
        return
    usual = USUAL if version is CURRENT and not arguments.short else SHIPPED
    if arguments.upgrade:   # the upgrade's steps stop the workers of Rails first, and the release has no library for Go
        usual = [name for name in usual if name not in ("activejob", "go")]
    if not (subjects := available(arguments.subjects or usual)):
        return
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("interrupted"))
    print(f"# SEED={arguments.seed}", flush=True)
    with tempfile.TemporaryDirectory(prefix="queen.") as directory, contextlib.ExitStack() as cleanup:
        threads = cleanup.enter_context(ThreadPoolExecutor(3 * len(subjects)))
        package = Package() if arguments.upgrade else None
        database = Database(directory, len(subjects), cleanup)
        fleets = [Fleet(subject, version, database, Path(directory)) for subject in subjects]
        for fleet in fleets:
            cleanup.callback(fleet.close)
        day = Day(fleets, database, threads)
        if arguments.keep:
            cleanup.callback(day.keep, arguments.keep)
        events, length = (day.upgrade(package), UPGRADE_LENGTH) if package else (
            (day.short_faults(), SHORT_LENGTH) if arguments.short else (day.faults(), LENGTH))
        day.live(events, length, arguments.jobs, arguments.seed, harmless=arguments.upgrade or arguments.short)
        rows = [{"worker": fleet.t.subject.title, **judge(fleet, day.dawn)} for fleet in fleets]
    for cells in (rows[0], ["---"] * len(rows[0]), *(row.values() for row in rows)):
        print("|", " | ".join(map(str, cells)), "|")
    sys.exit(any(fleet.t.failures for fleet in fleets))


main()
