"""Which tasks may run, and for how long. Only the loop's thread uses this, for all nodes of a cluster together."""

from __future__ import annotations

import logging
import math
from collections import Counter
from collections.abc import Iterable
from time import monotonic

from .._app import Handler
from ..errors import storable
from .leases import UNSTARTED, Lease, Leases, Outcome
from .prefetched import Prefetched
from .runner import stack_of
from .task import Task, batches_of

# For a handler to notice that it should stop.
_GRACE = 1.0
_WATCH_INTERVAL = 0.5

# Handlers that ignore it keep their threads and connections. Only a restart gets rid of them.
_MOST_OVERDUE = 100

# After this long, such a handler is taken to hang for good, and no longer keeps its job from being retried here.
_LONGEST_OVERDUE = 300.0

_PUT_OFF = 5.0
_NOT_ALONE = "it must run alone, and the worker has another delivery that follows a crash"


class Slots:
    def __init__(self, concurrency: int, prefetch: int, log: logging.Logger) -> None:
        self.received = 0
        self.put_off_for = 0.0
        """The delay of a delivery that was ready, but could not run alone. A burst waits for it, and resets this."""
        self.watch_at = math.inf
        self.running: set[Task] = set()
        self.waiting: list[Task] = []
        """Those that have a slot, but cannot start yet."""
        self.prefetched = Prefetched(prefetch)
        self.overdue: set[Task] = set()
        """Those that have lost their slots, but go on."""
        self._concurrency = concurrency
        self._log = log
        self._holders: dict[Task, Leases] = {}
        self._parked_in: dict[Lease, Leases] = {}
        self._subjects: dict[object, Task] = {}  # of all handlers that have not returned
        self._used: Counter[Handler] = Counter()  # by running and waiting tasks
        self._used_by_sharers = 0
        self._running_of: Counter[Handler] = Counter()
        self._alone: Task | None = None
        self._alone_until = 0.0  # the end of its wait, and then that of its time alone
        self._is_giving_up = self._has_losses = False

    @property
    def is_empty(self) -> bool:
        return not (self.running or self.waiting or self.prefetched)

    @property
    def is_idle(self) -> bool:
        return self.is_empty and not self.overdue

    @property
    def is_clogged(self) -> bool:
        return len(self.overdue) > max(_MOST_OVERDUE, self._concurrency)

    @property
    def room(self) -> int:
        return 0 if self._alone else self._concurrency - len(self.running) - len(self.waiting)

    @property
    def room_ahead(self) -> int:
        """How many more messages may be prefetched."""
        return 0 if self._alone else self.prefetched.room

    def used_by(self, handler: Handler) -> int:
        """Handlers that share their takes count together."""
        return self._used_by_sharers if handler.shares_takes else self._used[handler]

    def add(self, holder: Leases, leases: list[Lease]) -> None:
        """The leases are those of one take, which a handler of batches shares with no other."""
        self.received += len(leases)
        has_rival = any("after_crash" in it.taken and "alone_ms" not in it.taken for it in leases)
        others = []
        for lease in leases:
            if "alone_ms" in lease.taken:
                self._add_alone(holder, lease, has_rival)
            else:
                others.append(lease)
        if self.prefetched.limit and others:
            self.prefetched.add(others)
            for lease in others:
                self._parked_in[lease] = holder
                holder.park(lease)
        else:
            self._give_slots(holder, others)

    def give_back(self, handlers: Iterable[Handler] | None = None) -> None:
        """Requeues what was prefetched for these handlers, or for all."""
        self._requeue(self.prefetched.remove(handlers))

    def admit(self, is_stopping: bool, has_outcomes: bool) -> list[Task]:
        """Returns the tasks to start. has_outcomes says that a crash would now repeat work that is done."""
        now, admitted = monotonic(), []
        if is_stopping or self._alone:
            has_outcomes |= bool(self.prefetched)
            self.give_back()
        self._fill_slots()
        candidates, self.waiting = self.waiting, []
        for task in candidates:
            earlier = next(filter(None, (self._subjects.get(lease.subject) for lease in task.leases)), None)
            if earlier and task.handler.group is None:
                if earlier.is_stuck or now >= earlier.interrupted_at + _LONGEST_OVERDUE:
                    earlier = None
            if is_stopping:
                self._withdraw(task, UNSTARTED)
                continue
            if earlier and earlier in self.overdue:
                reason = f"an earlier handler was told to stop, but is still running\n{stack_of(earlier)}"
                self._withdraw(task, Outcome("requeue", storable(reason.rstrip()), _PUT_OFF))
                continue
            if self._take_turn(task, earlier is None and self._has_slot(task, has_outcomes, now)):
                admitted.append(task)
                self._begin(task)
            else:
                self.waiting.append(task)
            self.watch_at = min(self.watch_at, now + _WATCH_INTERVAL, now + task.time_limit)
        return admitted

    def finish(self, task: Task) -> None:
        """Its handler has returned, or will never start. Only the first call counts."""
        if task not in self._holders:
            return
        if task in self.running:
            self._free(task)
        self.overdue.discard(task)
        self._conclude(task)
        del self._holders[task]
        for lease in task.leases:
            if self._subjects.get(lease.subject) is task:
                del self._subjects[lease.subject]

    def give_up(self) -> None:
        """Tells all handlers to stop, and gives their messages back after the grace."""
        if not self._is_giving_up:
            self._is_giving_up = True
            for task in self.running:
                task.interrupt(task.leases)
            for task in self.overdue:
                self._conclude(task, stack_of(task))
            self.watch_at = 0

    def note_loss(self) -> None:
        self.watch_at, self._has_losses = 0, True

    def watch(self) -> None:
        """To be called at watch_at."""
        now = monotonic()
        due = [self._watch_task(task, now) for task in list(self.running)]
        for task in [task for task in self.waiting if task.is_lost]:
            self.waiting.remove(task)
            self._withdraw(task, UNSTARTED)
        if self._has_losses:
            self._has_losses = False
            self._requeue(self.prefetched.remove(condition=lambda lease: lease.is_lost))
        if self._alone in self.running and now >= self._alone_until:
            self._alone = None
        self.watch_at = math.inf if self.is_empty else max(min([now + _WATCH_INTERVAL, *due]), now + 0.01)

    def _watch_task(self, task: Task, now: float) -> float:
        """Returns when to look again."""
        if now >= task.interrupted_at + _GRACE:
            self._write_off(task)
            return math.inf
        if now >= task.deadline and not task.is_interrupted:
            self._log.warning("%s has reached its time limit; telling its handler to stop", task.leases[0])
            task.interrupt(task.leases)
        if task.is_stuck and not task.is_interrupted:
            self._log.warning("the handler of %s keeps catching Suspended; telling it to stop", task.leases[0])
            task.interrupt(task.leases)
        live = [lease for lease in task.leases if not (lease.is_ended or lease.outcome or lease.cancelled.is_set())]
        gone = [lease for lease in live if lease.is_lost or lease.held_until <= now]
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
        return min(task.deadline, now + task.time_limit, *(lease.held_until for lease in live))

    def _write_off(self, task: Task) -> None:
        self._free(task)
        self.overdue.add(task)
        if not self._is_giving_up:
            self._log.warning("the handler of %s has not stopped; its slot goes to other work", task.leases[0])
        # A partition stays with its handler, or another worker would run its next message beside it.
        if task.handler.group is None or task.is_lost or self._is_giving_up:
            self._conclude(task, stack_of(task))
            return
        for lease in task.leases:
            if lease.outcome or not lease.is_started:  # it is not in the call that hangs
                self._holders[task].end(lease, lease.outcome or UNSTARTED)
                self._subjects.pop(lease.subject, None)

    def _add_alone(self, holder: Leases, lease: Lease, has_rival: bool) -> None:
        if has_rival or self._has_crashed_delivery():
            holder.end(lease, Outcome("requeue", _NOT_ALONE, _PUT_OFF))
            self.put_off_for = _PUT_OFF
        else:
            self._give_slot(holder, task := Task(lease.handler, [lease]))
            self._isolate(task)

    def _give_slots(self, holder: Leases, leases: list[Lease]) -> None:
        batches: dict[Task | None, list[Lease]] = {}  # by the task that they have to wait for
        for lease in leases:
            if lease.handler.leases_per_task > 1:
                batches.setdefault(self._subjects.get(lease.subject), []).append(lease)
            else:
                self._give_slot(holder, Task(lease.handler, [lease]))
        for batch in batches.values():
            for task in batches_of(batch):
                self._give_slot(holder, task)

    def _give_slot(self, holder: Leases, task: Task) -> None:
        self._holders[task] = holder
        self.waiting.append(task)
        self._count(task, 1)

    def _fill_slots(self) -> None:
        while self.prefetched and self.room > 0 and (batch := self.prefetched.pop(self._used)):
            holder = self._parked_in[first := batch[0]]
            for lease in batch:
                self._parked_in.pop(lease).unpark(lease)
            self._give_slots(holder, batch)
            if first.is_waiting and not first.is_fragile and not holder.is_sure(first):
                # One call asks the server for many starts, or prefetching would save nothing after a heartbeat.
                for lease in self.prefetched.upcoming(first.handler, len(batch)):
                    if not lease.is_fragile:
                        self._parked_in[lease].clear_to_start(lease)

    def _requeue(self, prefetched: list[Lease]) -> None:
        for lease in prefetched:
            self._parked_in.pop(lease).end(lease, UNSTARTED)

    def _has_crashed_delivery(self) -> bool:
        return any("after_crash" in lease.taken for task in (*self.running, *self.waiting) for lease in task.leases)

    def _has_slot(self, task: Task, has_outcomes: bool, now: float) -> bool:
        if task is self._alone:
            if (self.running or has_outcomes) and now < self._alone_until:
                return False
        elif self._alone:
            return False
        # A node that answers late brings tasks for slots that have gone to others.
        return len(self.running) < self._concurrency and self._running_of[task.handler] != task.handler.concurrency

    def _take_turn(self, task: Task, has_turn: bool) -> bool:
        """Keeps the server told of whether the task waits. Returns whether it can start."""
        holder, can_start = self._holders[task], has_turn
        for lease in task.leases:
            if has_turn:
                can_start &= holder.clear_to_start(lease)
            elif not lease.is_waiting:
                lease.is_waiting = True
                if self._alone:
                    holder.extend_now()
        return can_start

    def _isolate(self, task: Task) -> None:
        self._alone, self._alone_until = task, monotonic() + task.leases[0].taken["alone_ms"] / 1000

    def _begin(self, task: Task) -> None:
        self.running.add(task)
        self._running_of[task.handler] += 1
        for lease in task.leases:
            self._subjects[lease.subject] = task
        if task is self._alone:
            self._isolate(task)

    def _free(self, task: Task) -> None:
        self.running.remove(task)
        self._running_of[task.handler] -= 1
        self._count(task, -1)

    def _withdraw(self, task: Task, outcome: Outcome) -> None:
        holder = self._holders.pop(task)
        for lease in task.leases:
            holder.end(lease, outcome)
        self._count(task, -1)

    def _count(self, task: Task, change: int) -> None:
        self._used[task.handler] += change
        if task.handler.shares_takes:
            self._used_by_sharers += change
        if task is self._alone:
            self._alone = None

    def _conclude(self, task: Task, stack: str = "") -> None:
        holder = self._holders[task]
        for lease in task.leases:
            holder.end(lease, lease.outcome or task.cut_short(lease, stack))
