"""Which tasks may run, and for how long, for all nodes of a cluster together. Any thread may use this."""

from __future__ import annotations

import logging
import math
import threading
from collections import defaultdict
from collections.abc import Iterable
from time import monotonic
from typing import Protocol

from .._app import Handler
from .._verdicts import Retry
from ..errors import Lost, storable
from .handler_lease import HandlerLease
from .leases import RUN_OUT, STEP_LOST, UNSTARTED, WAITING, Outcome
from .logbook import log
from .loop import GATHERING
from .prefetched import Prefetched
from .task import Task, batches_of

# For a handler to notice that it should stop.
_GRACE = 1.0
_WATCH_INTERVAL = 0.5

# Handlers that ignore it keep their threads and connections. Only a restart gets rid of them.
_MOST_OVERDUE = 100

# After this long, such a handler is taken to hang for good, and no longer keeps its job from being retried here.
_LONGEST_OVERDUE = 300.0

_PUT_OFF = 5.0


class _Owner(Protocol):
    takes_no_more: bool

    def run_tasks(self, tasks: list[Task]) -> None: ...

    def note_room(self, seconds: float) -> None: ...

    def wake(self) -> None:
        """watch_at has come forward."""


class Slots:
    def __init__(self, concurrency: int, prefetch: int, logbook: logging.Logger, owner: _Owner) -> None:
        self.lock = threading.RLock()
        self.received = 0
        self.watch_at = math.inf
        self.running: set[Task] = set()
        self.waiting: list[Task] = []
        """Those that have a slot, but cannot start yet."""
        self.prefetched = Prefetched(prefetch)
        self.overdue: set[Task] = set()
        """Those that have lost their slots, but go on."""
        self._concurrency = concurrency
        self._log = logbook
        self._owner = owner
        self._subjects: dict[object, Task] = {}  # of all handlers that have not returned
        self._used: defaultdict[Handler, int] = defaultdict(int)  # by running and waiting tasks
        self._running_of: defaultdict[Handler, int] = defaultdict(int)
        self._is_giving_up = self._has_losses = False

    @property
    def is_empty(self) -> bool:
        return not (self.running or self.waiting or self.prefetched)

    @property
    def is_clogged(self) -> bool:
        return len(self.overdue) > max(_MOST_OVERDUE, self._concurrency)

    @property
    def room(self) -> int:
        return max(self._concurrency - len(self.running) - len(self.waiting), 0)

    def room_for(self, handler: Handler) -> int | None:
        """None if only the worker's slots limit it."""
        return handler.concurrency and max(handler.concurrency - self._used[handler], 0)

    def add(self, leases: list[HandlerLease]) -> None:
        """The leases are those of one call."""
        with self.lock:
            self.received += len(leases)
            alone = [lease for lease in leases if lease.asks]
            others = [lease for lease in leases if not lease.asks] if alone else leases
            for lease in alone:
                self._give_slot(Task(lease.handler, [lease]))
            if self.prefetched.limit and others:
                # The call that asks for their start also tells the server that the fragile ones wait.
                for lease in others if any(it.is_fragile for it in others) else ():
                    lease.must_ask = True
                self.prefetched.add(others)
            else:
                self._give_slots(others)
            if alone:
                self.give_back()
            self.admit()

    def give_back(self, handlers: Iterable[Handler] | None = None) -> None:
        """Requeues what was prefetched for these handlers, or for all."""
        with self.lock:
            for lease in self.prefetched.remove(handlers):
                self._end(lease, UNSTARTED)

    def admit(self) -> None:
        """Starts what can start."""
        with self.lock:
            if self._owner.takes_no_more:
                self.give_back()
            self._fill_slots()
            now, candidates, self.waiting = monotonic(), self.waiting, []
            admitted, watch_at = [], now + _WATCH_INTERVAL
            for task in candidates:
                earlier = self._earlier_than(task, now)
                if self._owner.takes_no_more or (self._has_losses and task.is_lost):
                    self._withdraw(task, UNSTARTED)
                elif earlier and earlier in self.overdue:
                    reason = f"an earlier handler was told to stop, but is still running\n{earlier.stack()}"
                    self._withdraw(task, Outcome("requeue", storable(reason.rstrip()), _PUT_OFF))
                elif not earlier and self._may_start(task, now):
                    self._begin(task)
                    admitted.append(task)
                    if task.time_limit < _WATCH_INTERVAL:
                        watch_at = min(watch_at, now + task.time_limit)
                else:
                    self.waiting.append(task)
            if candidates and watch_at < self.watch_at:
                self.watch_by(watch_at)
            if admitted:
                self._owner.run_tasks(admitted)

    def finish(self, task: Task) -> None:
        """Its handler has returned, or will never start. offer_room must follow, but can serve several tasks."""
        with self.lock:
            self._conclude(task)
            if task in self.running:
                self._free(task)
            else:
                self.overdue.discard(task)
            for lease in task.leases:
                if self._subjects.get(lease.subject) is task:
                    del self._subjects[lease.subject]
            if self.waiting or self.prefetched:
                self.admit()

    def offer_room(self) -> None:
        if self.prefetched.limit and not self.room:
            self._owner.note_room(self.prefetched.refill_in)
        else:
            self._owner.note_room(GATHERING if self.running else 0)

    def give_up(self) -> None:
        """Tells all handlers to stop, and gives their messages back after the grace."""
        with self.lock:
            if not self._is_giving_up:
                self._is_giving_up = True
                for task in self.running:
                    task.interrupt(task.leases)
                for task in self.overdue:
                    self._conclude(task, task.stack())
                self.watch_at = 0

    def note_loss(self, lease: HandlerLease) -> None:
        with self.lock:
            lease.is_lost = self._has_losses = True
            self.watch_at = 0
            self._owner.wake()

    def give_way(self, lease: HandlerLease) -> None:
        """Requeues a lease that has not started."""
        with self.lock:
            self._end(lease, UNSTARTED)
            self.note_loss(lease)

    def watch_by(self, moment: float) -> None:
        with self.lock:
            if moment < self.watch_at:
                self.watch_at = moment
                self._owner.wake()

    def watch(self) -> None:
        """To be called at watch_at."""
        with self.lock:
            now = monotonic()
            due = [self._watch_task(task, now) for task in list(self.running)]
            self.watch_at = math.inf if self.is_empty else max(min([now + _WATCH_INTERVAL, *due]), now + 0.01)
            for lease in self.prefetched.remove(condition=lambda lease: lease.is_lost) if self._has_losses else ():
                self._end(lease, UNSTARTED)
            self.admit()
            if self._has_losses:
                self._has_losses = False
                self.offer_room()

    def log_failure(self, lease: HandlerLease, outcome: Outcome) -> None:
        """Error trackers make an event of each record with the level ERROR, and group them by its exception."""
        attempt, error, text = lease.taken["attempt"], outcome.exception, outcome.text or ""
        is_last = lease.steps.is_last if lease.steps else "is_last" in lease.taken
        is_final = outcome.kind == "fail" or (is_last and not lease.done)
        is_routine = isinstance(error, Lost) or (not is_final and (isinstance(error, Retry) or outcome is RUN_OUT))
        when = "for good" if outcome.kind == "fail" else f"in attempt {attempt}"
        if is_routine or outcome.is_reported:
            self._log.warning("%s has failed %s: %s", lease, when, text)
        else:
            summary = text if error is None else text.partition("\n")[0]
            extra = {"queen_queue": lease.handler.queue, "queen_attempt": attempt, "queen_is_final": is_final}
            self._log.error("%s has failed %s: %s", lease, when, summary, exc_info=error, extra=extra)

    def _watch_task(self, task: Task, now: float) -> float:
        """Returns when to look again."""
        if now >= task.interrupted_at + _GRACE:
            self._write_off(task)
            return math.inf
        step_deadline = task.watch_steps(now)
        if now >= task.deadline and not task.is_interrupted:
            self._log.warning("%s has reached its time limit; telling its handler to stop", task.leases[0])
            task.interrupt(task.leases)
        if task.is_stuck and not task.is_interrupted:
            self._log.warning("the handler of %s keeps catching Suspended; telling it to stop", task.leases[0])
            task.interrupt(task.leases)
        live = [lease for lease in task.leases if not (lease.is_ended or lease.outcome or lease.cancelled.is_set())]
        gone = [lease for lease in live if lease.is_lost or lease.expires_at <= now]
        for lease in gone:
            if lease.is_lost:
                fate = "was cancelled" if lease.was_cancelled else "is no longer this worker's"
                self._log.warning("%s %s; telling its handler to stop", lease, fate)
            else:
                self._log.warning("the lease of %s could not be extended in time; telling its handler to stop", lease)
                lease.has_run_out = True
        if gone:
            task.interrupt(gone)
        if task.is_interrupted:
            return task.interrupted_at + _GRACE
        return min(task.deadline, step_deadline, now + task.time_limit, *(lease.expires_at for lease in live))

    def _write_off(self, task: Task) -> None:
        if not self._is_giving_up:
            self._log.warning("the handler of %s has not stopped; its slot goes to other work", task.leases[0])
        # A partition stays with its handler, or another worker would run its next message beside it.
        if task.handler.group is None or task.is_lost or self._is_giving_up:
            self._conclude(task, task.stack())
        else:
            for lease in task.leases:
                if lease.outcome or not lease.is_started:  # it is not in the call that hangs
                    self._end(lease, lease.outcome or UNSTARTED)
                    self._subjects.pop(lease.subject, None)
        self._free(task)
        self.overdue.add(task)
        self.offer_room()

    def _give_slots(self, leases: list[HandlerLease]) -> None:
        batches: dict[tuple[Handler, Task | None], list[HandlerLease]] = {}  # with the task that they have to wait for
        for lease in leases:
            if lease.handler.leases_per_task > 1:
                batches.setdefault((lease.handler, self._subjects.get(lease.subject)), []).append(lease)
            else:
                self._give_slot(Task(lease.handler, [lease]))
        for batch in batches.values():
            for task in batches_of(batch):
                self._give_slot(task)

    def _give_slot(self, task: Task) -> None:
        self.waiting.append(task)
        self._used[task.handler] += 1

    def _fill_slots(self) -> None:
        while self.prefetched and self.room > 0 and (batch := self.prefetched.pop(self._used)):
            self._give_slots(batch)
            if (first := batch[0]).needs_permission and not (first.is_fragile or first.asks):
                # One call asks for many starts, or prefetching would save nothing after a heartbeat.
                for lease in self.prefetched.upcoming(first.handler, len(batch)):
                    if lease.needs_permission and not lease.is_fragile:
                        lease.ask()

    def _earlier_than(self, task: Task, now: float) -> Task | None:
        """Returns the task whose handler still has one of this task's jobs or partitions."""
        for lease in task.leases:
            if earlier := self._subjects.get(lease.subject):
                hangs_for_good = earlier.is_stuck or now >= earlier.interrupted_at + _LONGEST_OVERDUE
                return None if hangs_for_good and task.handler.group is None else earlier
        return None

    def _may_start(self, task: Task, now: float) -> bool:
        # A node knows nothing of the others' tasks, and one that answers late brings tasks for slots that are gone.
        first, handler = task.leases[0], task.handler
        if "alone_ms" in first.taken and self.running and now < first.received_at + first.taken["alone_ms"] / 1000:
            return False
        if len(self.running) >= self._concurrency or self._running_of[handler] == handler.concurrency:
            return False
        may_start = True
        for lease in task.leases:  # all ask at once
            may_start &= lease.is_lost or lease.may_start()
        return may_start

    def _begin(self, task: Task) -> None:
        self.running.add(task)
        self._running_of[task.handler] += 1
        for lease in task.leases:
            self._subjects[lease.subject], lease.watch_by = task, self.watch_by

    def _free(self, task: Task) -> None:
        self.running.remove(task)
        self._running_of[task.handler] -= 1
        self._used[task.handler] -= 1

    def _withdraw(self, task: Task, outcome: Outcome) -> None:
        for lease in task.leases:
            self._end(lease, outcome)
        self._used[task.handler] -= 1
        self._owner.note_room(GATHERING)

    def _conclude(self, task: Task, stack: str = "") -> None:
        for lease in task.leases:
            self._end(lease, lease.outcome or task.cut_short(lease, stack))

    def _end(self, lease: HandlerLease, outcome: Outcome) -> None:
        """The first outcome counts."""
        if lease.is_concluded:
            return
        lease.is_concluded = True
        if outcome is WAITING:
            lease.loop.forget(lease)
            self._log.debug("%s is waiting", lease)
            return
        lease.final_report = lease.report(outcome)
        lease.loop.finish(lease)
        if outcome.kind in ("fail", "retry") and outcome is not STEP_LOST:
            self.log_failure(lease, outcome)
        elif log.isEnabledFor(logging.DEBUG):
            self._log.debug("%s has ended: %s", lease, outcome.kind)
