"""The worker's main loop, for plain and async handlers alike.

Its thread alone takes messages and records outcomes, so no handler can delay a heartbeat by blocking. It takes no more
jobs than can start at once, so nothing waits here that another worker could do.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import psycopg

from .._app import LARGEST_BATCH, Conninfo, Handler
from .._calls import Call
from .._retries import backoff
from ..errors import Error, NotAllowed, sqlstate
from . import calls
from .bell import Bell
from .crew import Crew
from .database import Database, fatal
from .handling import log, timed_out
from .leases import Lease, Task, partition_of, tasks_of
from .ledger import Ledger
from .preparation import announce, declare_queues, update_cron_rules
from .waiter import News, Waiter

# While some queues keep the worker busy, it asks this often whether the others have messages.
_LOOK_INTERVAL = 0.1

# A backlog ends every wait at once, so its source is left out after this many. Not sooner, because such a wait must
# be interrupted when the source runs dry, which costs the connection.
_MOST_LOOKS = 50

# The most messages that are asked for each place, if a log's handler takes them one at a time.
_MESSAGES_PER_LEASE = 100
_MOST_PARTITIONS = 1000

# The longest time for which a suspect has the worker to itself.
_QUARANTINE = 5.0

# Longer than for heartbeats: if the wait is for something else, the rollback costs the jobs taken an attempt.
_TAKE_LOCK_PATIENCE_MS = 300

# Handlers that ignore their timeout keep their threads and connections. Only a restart gets rid of them.
_MOST_OVERDUE = 100

UNRECORDED = "could not record the outcome of all messages; they will be delivered again when their leases end"


class _Overdue(NamedTuple):
    task: Task


@dataclass(eq=False)
class Source:
    """The queues that one call takes from."""

    handlers: dict[str, Handler]
    limit: float = math.inf
    """How many of the worker's places it may take."""
    is_ready: bool = True
    looks: int = 0
    """The waits that have begun since it became ready."""
    running: int = 0
    last_turn: int = 0
    failures: int = 0
    resume_at: float = 0
    per_lease: int = _MESSAGES_PER_LEASE
    """Fewer for a slow handler, which would give most of them back after its turn."""

    @cached_property
    def first(self) -> Handler:
        return next(iter(self.handlers.values()))


class Engine:
    """run() belongs to one thread. Others may call tasks, write_off, stop, abandon and give_up."""

    def __init__(
        self,
        conninfo: Conninfo,
        handlers: Sequence[Handler],
        cron_rules: Mapping[tuple[str, str], Call[str]],
        concurrency: int,
        burst: bool,
        loop: asyncio.AbstractEventLoop | None,
        on_change: Callable[[], None],
        node: int | None = None,
    ) -> None:
        self.is_started = False
        self.is_stopping = False
        self.is_unwatched = False
        """Set by the supervisor, to have on_change called when there are tasks again."""
        self.error: Exception | None = None
        self._handlers = handlers
        self._cron_rules = cron_rules
        self._concurrency = concurrency
        self._burst = burst
        self._node = node
        self._where = "" if node is None else f"node {node}: "
        self._on_change = on_change
        self._inbox: deque[Task | News | _Overdue] = deque()
        self._bell = Bell()
        self._database = Database(conninfo)
        self._ledger = Ledger(self._database, self._on_recorded)
        self._crew = Crew(loop, self._post, lambda: self.is_stopping)
        self._waiter = Waiter(conninfo, handlers, self._post)

        shared = Source({h.queue: h for h in handlers if not (h.group or h.batch_size or h.concurrency)})
        self._source_of = {
            h: shared if h.queue in shared.handlers else Source({h.queue: h}, h.concurrency or math.inf)
            for h in handlers
        }
        self._sources = list(dict.fromkeys(self._source_of.values()))
        self._tasks: dict[Task, Source] = {}
        self._partitions: dict[tuple[Handler, str], list[Task]] = {}  # only the first task of each has started
        self._overdue: set[Task] = set()  # written off, but still running
        self._suspect: Task | None = None
        self._turns = 0
        self._failures = 0  # of the database, in a row
        self._vain_waits = 0  # in a row, after which nothing could be taken
        self._trouble = ""  # as last reported
        self._is_waiting = False
        self._left_out: set[Handler] = set()  # of the wait in progress
        self._is_abandoning = False
        self._has_given_up = False
        self._wake_at = self._retry_at = self._wait_at = self._look_at = self._quarantine_ends = 0.0

    def tasks(self) -> list[Task]:
        return list(self._tasks.copy())

    def write_off(self, task: Task) -> None:
        """Fail the jobs of a handler that goes on after its timeout, and free its place."""
        self._post(_Overdue(task))

    def stop(self) -> None:
        """Take no more, and end when all is recorded."""
        self.is_stopping = True
        self._bell.ring()

    def abandon(self) -> None:
        """Give back what is still in progress."""
        self._is_abandoning = True
        self._bell.ring()

    def give_up(self) -> None:
        """End without recording what is left."""
        self._has_given_up = True
        self._bell.ring()

    def run(self) -> None:
        try:
            self._set_up()
            self.is_started = True
            self._on_change()
            while not self.is_stopping:
                self._step()
            self._on_change()
            self._waiter.close()
            self._ledger.stop()
            self._wake_at = 0
            while len(self._ledger) and not self._has_given_up:
                self._step()
        except psycopg.Error as error:
            self.error = self.error or fatal(error) or Error(str(error))
        except Exception as error:
            self.error = self.error or error
        finally:
            for task in self._tasks:
                for lease in task.leases:
                    task.interrupt(lease)
            self._waiter.close()
            self._database.close()
            self._crew.close()
            self._waiter.join()

    def _set_up(self) -> None:
        if self._database.run(calls.IS_PROXY):
            log.warning(
                "this database is a proxy of a cluster, but the worker takes only the messages that are stored in it;"
                " pg-queen work --cluster and Worker(cluster=True) work on all nodes"
            )
        # This refuses an old extension, a bad name, a missing right and a standby before anything is changed.
        self._database.run(calls.wait(self._handlers, 0))
        declare_queues(self._database, self._handlers)
        update_cron_rules(self._database, self._handlers, self._cron_rules, lambda: self.is_stopping)
        announce(self._handlers, self._concurrency)

    def _is_due(self, moment: float) -> bool:
        """Has the time come? If not, the loop wakes up for it."""
        if moment <= time.monotonic():
            return True
        self._wake_at = min(self._wake_at, moment)
        return False

    def _step(self) -> None:
        self._listen()
        self._wake_at = math.inf
        if self._is_abandoning:
            self._partitions.clear()
            for task in self.tasks():
                self._finish(task)
        if self._is_due(self._retry_at):
            self._use_database()
        self._wake_at = min(self._wake_at, max(self._ledger.due_at, self._retry_at))

    def _post(self, event: Task | News | _Overdue) -> None:
        self._inbox.append(event)
        self._bell.ring()

    def _listen(self) -> None:
        self._bell.wait_until(self._wake_at)
        while self._inbox:
            event = self._inbox.popleft()
            if isinstance(event, Task):
                self._overdue.discard(event)
                self._finish(event)
            elif isinstance(event, _Overdue):
                self._write_off(event.task)
            elif not self.is_stopping:
                self._is_waiting = False
                self._left_out.clear()
                self._hear(event)

    def _write_off(self, task: Task) -> None:
        if task not in self._tasks:
            return
        outcome = timed_out(task, self._crew.stack_of(task))
        for lease in task.leases:
            lease.outcome = lease.outcome or outcome
        self._finish(task)
        self._overdue.add(task)
        if len(self._overdue) > max(_MOST_OVERDUE, self._concurrency):
            self._fail(Error(f"{len(self._overdue)} handlers are still running after their timeouts"))

    def _finish(self, task: Task) -> None:
        source = self._tasks.pop(task, None)
        if source is None:  # it was abandoned
            return
        source.running -= 1
        self._ledger.decide(task)
        if task is self._suspect:
            self._suspect = None
        if partition := partition_of(task):
            lease = task.leases[0]
            managed = lease.done if lease.done < len(lease.contents) else source.per_lease
            source.per_lease = min(max(2 * managed, 2), _MESSAGES_PER_LEASE)
            if line := self._partitions.pop(partition, [])[1:]:
                self._partitions[partition] = line
                self._hand_over(line[:1])

    def _on_recorded(self, lease: Lease) -> None:
        if lease.partition is not None:  # its next messages are free now
            self._source_of[lease.handler].is_ready = True

    def _hear(self, news: News) -> None:
        for handler in self._handlers if news.error else news.ready:
            self._source_of[handler].is_ready = True
        # Neither a server that is down nor a message that cannot be taken may make the worker spin.
        self._vain_waits = self._vain_waits + 1 if news.ready or news.error else 0
        pause = backoff(self._vain_waits) if news.error else min((self._vain_waits - 3) * 0.005, _LOOK_INTERVAL)
        self._wait_at = time.monotonic() + pause
        if news.error and (fatal(news.error) or not self._trouble):
            self._report(news.error)

    def _fail(self, error: Error) -> None:
        self.error = self.error or error
        self.stop()

    def _report(self, error: Exception) -> None:
        if reason := fatal(error):
            self._fail(reason)
        elif self._burst and isinstance(error, NotAllowed):  # it could never tell that nothing is ready
            self._fail(error)
        elif str(error) != self._trouble:
            log.warning("%s%s; trying again", self._where, str(error).strip() or repr(error))
        self._trouble = str(error)

    def _use_database(self) -> None:
        try:
            self._ledger.send_heartbeats()
            room = self._room()
            due = [source for source in self._sources if room and source.is_ready and self._is_due(source.resume_at)]
            ready = [source for source in due if self._may_take(source)]
            # A free place goes to the source with the fewest tasks, and of those to the one that has waited longest.
            ready.sort(key=lambda one: (one.running, one.last_turn))
            source, places = self._choose(ready, room)
            completed = self._ledger.record(lambda handler: self._source_of[handler] is source)
            if source:
                self._take(source, int(min(places, source.limit - source.running)), completed)
                self._wake_at = 0
            if room:
                self._look_out(is_idle=not due)
        except Exception as error:
            self._failures += 1
            self._retry_at = time.monotonic() + backoff(self._failures, 0.25 if len(self._ledger) else 5)
            self._is_due(self._retry_at)
            self._report(error)
        else:
            if self._failures:
                log.info("%sthe database answers again", self._where)
                self._trouble = ""
            self._failures = 0

    def _choose(self, ready: list[Source], room: int) -> tuple[Source | None, int]:
        return (ready[0], math.ceil(room / len(ready))) if ready else (None, 0)

    def _room(self) -> int:
        if self.is_stopping or (self._suspect and not self._is_due(self._quarantine_ends)):
            return 0
        return self._concurrency - len(self._tasks)

    def _may_take(self, source: Source) -> bool:
        is_log = source.first.group is not None
        return source.running < source.limit and not (is_log and self._ledger.is_full)

    def _look_out(self, is_idle: bool) -> None:
        """Has the waiter find out when the sources that are not ready have messages."""
        if not self._may_be_drained(is_idle):
            self._ask_waiter(is_idle)
        elif self._is_drained():
            self.stop()

    def _may_be_drained(self, is_idle: bool) -> bool:
        return is_idle and self._burst and not self._tasks and not self._ledger.is_behind

    def _is_drained(self) -> bool:
        if not self._is_due(self._wait_at):
            return False
        self._hear(News(self._database.run(calls.wait(self._handlers, 0))))
        self._wake_at = 0
        return not any(source.is_ready for source in self._sources)

    def _ask_waiter(self, is_idle: bool) -> None:
        if self._is_waiting or not self._is_due(self._wait_at):
            return
        if is_idle or (not all(one.is_ready for one in self._sources) and self._is_due(self._look_at)):
            self._is_waiting = True
            self._look_at = time.monotonic() + _LOOK_INTERVAL
            for source in self._sources:
                source.looks += source.is_ready
                if source.looks > _MOST_LOOKS:
                    self._left_out.update(source.handlers.values())
            self._waiter.ask([h for h in self._handlers if h not in self._left_out] if self._left_out else ())

    def _take(self, source: Source, places: int, completed: list[Lease]) -> None:
        handler = source.first
        self._turns += 1
        source.last_turn = self._turns
        # A rollback costs every message of the statement an attempt, so after an error there is only one.
        if handler.group is None:
            most = 1 if source.failures else min(places * (handler.batch_size or 1), LARGEST_BATCH)
            call = calls.take_jobs(source.handlers, most, completed)
        else:
            most = 1 if source.failures else min(places * (handler.batch_size or source.per_lease), LARGEST_BATCH)
            call = calls.take_messages(handler, min(places, _MOST_PARTITIONS), most, completed)
            if self._node is not None:  # or it would create a missing group on this node alone
                call = call.on_node(self._node)
        sent = time.monotonic()
        try:
            leases, late = self._database.run(call, _TAKE_LOCK_PATIENCE_MS if completed else None)
        except Exception as error:
            if not self._database.is_passing(error):
                raise
            for lease in completed:
                lease.is_troublesome = True
            if not completed:
                self._set_aside(source, error)
            return
        self._ledger.went_along(completed, late)
        source.failures = 0
        # Fewer than asked for does not prove that there are no more, but the waiter would report those at once.
        source.is_ready = len(leases) >= places or sum(len(lease.contents) for lease in leases) >= most
        if not source.is_ready:
            source.looks = 0
            if handler in self._left_out:
                self._left_out.clear()
                self._waiter.interrupt()
        if leases:
            self._vain_waits = 0
            tasks = tasks_of(leases)
            self._start(source, tasks, sent)
            if len(leases) == 1 and leases[0].attempt > 1:
                self._isolate_if_suspect(tasks[0])

    def _set_aside(self, source: Source, error: Exception) -> None:
        """Lets the other queues go on. This one may be closed to the role, of another kind, or unreadable."""
        if len(source.handlers) > 1:
            if sqlstate(error) != "42809" and source.failures < 3:
                source.failures += 1
                return
            self._source_of.update({h: Source({h.queue: h}) for h in source.handlers.values()})
            self._sources = list(dict.fromkeys(self._source_of.values()))
            return
        log.warning("%scould not take from queue %r: %s; trying again", self._where, source.first.queue, error)
        source.failures += 1
        source.resume_at = time.monotonic() + backoff(source.failures)

    def _start(self, source: Source, tasks: list[Task], taken_at: float) -> None:
        startable = []
        for task in tasks:
            self._ledger.add(task, taken_at)
            self._tasks[task] = source
            # A thread cannot be killed, so a handler may still be at work on a partition whose lease was lost.
            partition = partition_of(task)
            line = self._partitions.setdefault(partition, []) if partition else []
            line.append(task)
            if len(line) == 1:
                startable.append(task)
        source.running += len(tasks)
        self._hand_over(startable)
        if self.is_unwatched:
            self.is_unwatched = False
            self._on_change()

    def _hand_over(self, tasks: list[Task]) -> None:
        try:
            self._crew.start(tasks, len(self._tasks) + len(self._overdue))
        except RuntimeError as error:  # the application has closed its loop, or the system has no more threads
            self._fail(Error(f"cannot start a handler: {error}"))

    def _isolate_if_suspect(self, task: Task) -> None:
        """A message that kills the process must not take the last attempt of those that died with it before."""
        try:
            if self._database.run(calls.is_suspect(task.leases[0])):
                self._suspect, self._quarantine_ends = task, time.monotonic() + _QUARANTINE
        except (NotAllowed, psycopg.errors.UndefinedObject):
            pass  # the role is limited to a consumer group, or the queue was dropped just now
