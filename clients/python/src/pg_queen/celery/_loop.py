"""The worker's loop, for a connection's consumers.

Its thread goes on while a task blocks Celery's main thread, and rides out the loss of the database, so that Celery need
not restart its consumer and running tasks keep their jobs. It runs none of the application's code, nor its logging.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from logging import ERROR
from time import monotonic
from typing import Any, NamedTuple

from .._worker.connection import Connection
from .._worker.loop import Loop, Offer
from .._worker.protocol import (
    Answer,
    Report,
    Result,
    Session,
    Sources,
    Taken,
    check_version,
    describe_problem,
    identity,
    pace_option,
)
from .._worker.waker import Waker
from ..errors import NotAllowed
from . import _node, _result_calls
from ._database import Database, is_permanent
from ._leases import LOCK_NOT_AVAILABLE, TaskLease
from ._log import warn_later
from ._mailbox import Mailbox
from ._routing import is_worker_direct, router_for
from ._sources import BATCH, Feed, FeedLease, Intake, refusal, screen

# Celery's retries bring their own delays and attempts. These count for tasks whose process was lost.
_DEFAULTS = {"work": {"max_delivery_attempts": 10, "retry_delay": "1 second"}}

# How long free room is collected in a backlog, so that one commit serves several tasks.
_LINGER = 0.005
# How long a command may wait while the worker is full.
_COMMAND_PATIENCE = 0.2
# A call for the sake of an outcome does not sleep, so the server does not pace the repeats of a locked one.
_LOCKED_REST = 0.25
_STAND_BACK = 5
_MOST_FORMER = 1000


class Wishes(NamedTuple):
    """What a call depends on, apart from the room for jobs."""

    queues: tuple[tuple[str, ...], ...]
    feeds: tuple[Feed, ...]
    is_stopping: bool
    is_closed: bool


class TaskLoop(Loop[TaskLease | FeedLease]):
    """ConsumerLoop says when it runs."""

    mailbox: Mailbox

    def __init__(self, database: Database) -> None:
        super().__init__(database.new_connection(), Session())
        self.node: _node.Node | None = None
        self.database = database
        self.is_closed = False
        self.offered: Wishes | None = None
        self._declared: list[str] = []
        self._pace: dict[str, int] = {}
        self._sources: tuple[object, Sources] = None, Sources()
        self._takers: list[Intake] = []
        self._is_ready = True
        self._met_lock = False
        self._errand_error = ""
        self._logged: set[str] = set()
        # By job: those that are held, and tasks that have outlasted their lease, which must not run again.
        self._current: dict[str, TaskLease] = {}
        self._former: dict[str, TaskLease] = {}

    @property
    def is_wanted(self) -> bool:
        mailbox = self.mailbox
        has_sources = bool(mailbox.intakes) or not all(feed.is_for_replies for feed in mailbox.feeds)
        return not self.is_closed and (self.node is not None or (mailbox.is_attended and has_sources))

    def tasks(self) -> list[TaskLease]:
        return list(self._current.copy().values())

    def wishes(self) -> Wishes:
        intakes, feeds = (self.mailbox.intakes, self.mailbox.feeds) if self.is_wanted else ((), ())
        consumed = [feed for feed in feeds if feed.consumer and not feed.is_for_replies]
        for feed in consumed:
            feed.was_full |= feed.room <= 0
        queues, feeds = tuple(it.queues for it in intakes), tuple(it for it in consumed if it.room > 0)
        return Wishes(queues, feeds, bool(self.node and self.node.is_stopping), self.is_closed)

    # ---- the call ----

    def new_waker(self) -> Waker:
        return Waker(self.session.worker, self._borrow)

    @contextmanager
    def _borrow(self) -> Iterator[Connection]:
        with self.database.precedence(), self.database.connection() as conn:
            yield conn

    def _queues(self) -> list[str]:
        return [queue for intake in self.mailbox.intakes for queue in intake.queues]

    def round(self) -> None:
        if not (self.error or self.is_stopping) and (queues := self._queues()):
            self.must_declare |= queues != self._declared
        super().round()

    def declare(self) -> None:
        node, queues, shared = self.node, self._queues(), router_for(self.database).shared_queues
        if not self.is_introduced:
            self._pace = pace_option()
            check_version(self.conn, "queen")
            # A worker whose results are refused would make a dead letter of every task that it runs.
            if node and node.results_queue:
                self.database.run(_result_calls.WAIT, _result_calls.wait_parameters(node.results_queue, [], 0), 0)
        who = identity("celery", node.controller.hostname, node.slots) if node else identity("kombu", None, 1)
        sources = [{"queue": queue, "any_kind": is_worker_direct(queue) or queue in shared} for queue in queues]
        self._log_problems(self.session.declare(self.conn, {**who, "sources": sources, "defaults": _DEFAULTS}))
        self._declared = queues

    def offer(self) -> Offer:
        self.offered = None  # until the wishes are read, any change makes the call due
        self.offered = wishes = self.wishes()
        if wishes.is_stopping:
            self._give_back()
        intakes = [it for it in self.mailbox.intakes if it.queues] if wishes.queues else []
        self._takers = takers = [it for it in intakes if it.room > 0]
        room = max(min(it.room for it in takers), 1) if takers else 0
        slots = room or len(wishes.feeds)
        # A pooler takes a silence for a death unless there is a witness, and even prefork's main process runs hooks.
        may_block = not (self.node and self.node.is_prefork and self.conn.is_direct)
        options: dict[str, Any] = {"batch_size": BATCH, "may_block": may_block, **self._pace}
        may_sleep = not self._has_errands(wishes)
        if self.node and room:
            slots, options["ahead"] = 0, room
        elif not self.node and slots and self._is_ready:
            may_sleep = False
        elif not self.node:  # its consumer may stop draining during the sleep
            options["look"] = True
        return Offer(self._sources_of(takers, wishes.feeds), slots, options, len(takers) < len(intakes), may_sleep)

    def _sources_of(self, intakes: list[Intake], feeds: tuple[Feed, ...]) -> Sources:
        if (key := ([it.queues for it in intakes], feeds)) != self._sources[0]:
            pairs: list[tuple[str, str | None]] = [(queue, None) for queues in key[0] for queue in queues]
            self._sources = key, Sources(dict.fromkeys(pairs + [(it.target.queue, it.target.group) for it in feeds]))
        return self._sources[1]

    def _has_errands(self, wishes: Wishes) -> bool:
        """Does anything wait for the end of the call?"""
        if len(self.held) > len(self._current) or any(it.is_ready for it in wishes.feeds):
            return True
        if any(it.arrivals for it in self.mailbox.intakes):
            return True
        return (self.is_closed or not self.node) and self.has_outcomes

    @property
    def has_outcomes(self) -> bool:
        return any(lease.outcome and not lease.is_withheld for lease in self.tasks())

    def rest(self, seconds: float, heeds_due: bool = True) -> None:
        if heeds_due and self.offered and not self.is_over:
            if self._met_lock and (self.is_closed or not (self.node or self._is_ready)):
                seconds = max(seconds, _LOCKED_REST)
            self._met_lock = False
            try:
                self.run_errands(self.offered.feeds)
            except Exception as error:  # they use another connection, whose trouble must not hold up heartbeats
                if is_permanent(error) or str(error) != self._errand_error:
                    self._tell(error)
                self._errand_error = str(error)
                seconds = max(seconds, 1)
            if self.offered.feeds and self.more:
                seconds = min(seconds, _COMMAND_PATIENCE)
        super().rest(seconds, heeds_due)

    def run_errands(self, feeds: tuple[Feed, ...]) -> None:
        for intake in self.mailbox.intakes:
            if intake.arrivals:
                screen(self.database, intake.arrivals)
                intake.inbox.extend(intake.arrivals)
                intake.arrivals = []
                self.mailbox.announce()
        for feed in feeds:
            if feed.is_ready and feed.consumer:
                self._fetch(feed)
        self.database.pool.close_spares()

    def _fetch(self, feed: Feed) -> None:
        try:
            feed.fetch(self.database)
        except NotAllowed as error:
            if not _node.in_worker():
                raise
            feed.consumer = None
            self.database.warn_once("This worker gets no commands", error)
        if feed.unread:
            self.mailbox.announce()

    def complain(self, error: Exception | None) -> None:
        if error is None:
            return warn_later("Connected to the broker again")
        for lease in self.tasks():
            was_overdue, lease.is_overdue = lease.is_overdue, lease.has_expired
            if lease.is_overdue and not was_overdue and (on_loss := lease.on_loss):
                on_loss()
        self._tell(error)

    def _tell(self, error: Exception) -> None:
        if is_permanent(error) and self.is_wanted and not self.mailbox.calls:
            self.mailbox.raise_soon(error)
        elif self.failures & (self.failures + 1) == 0:
            warn_later("Cannot use the broker, trying again: %s", error)

    def _log_problems(self, result: Result) -> None:
        for problem in result["problems"]:
            if "group" not in problem and (text := describe_problem(problem)) not in self._logged:
                self._logged.add(text)
                warn_later("Cannot use %s", text)

    # ---- deliveries ----

    def receive(self, result: Result, sent_at: float) -> None:
        assert self.offered
        feeds = {feed.target[:2]: feed for feed in self.offered.feeds}
        self._is_ready = bool(result["deliveries"]) or "is_ready" in result
        for taken in result["deliveries"]:
            if "group" in taken:
                self.hold(FeedLease(taken, feeds[taken["queue"], taken["group"]]), sent_at)
                self.hurry(0)
            elif lease := self._admit(taken, sent_at):
                self._assign(lease)
        if any("alone_ms" in taken for taken in result["deliveries"]):
            self._give_back()
        if result["problems"]:
            self._log_problems(result)
            for problem in result["problems"]:
                if feed := feeds.get((problem["queue"], problem.get("group", ""))):
                    feed.is_ready = True  # a group that has expired is created again by its next fetch
            refused = {it["queue"]: it for it in result["problems"] if it["sqlstate"] in ("42501", "42809")}
            for queues in (it.queues for it in self._takers):
                if queues and refused.keys() >= set(queues) and not self.mailbox.calls:
                    self.mailbox.raise_soon(refusal([refused[queues[0]]]))

    def _admit(self, taken: Taken, sent_at: float) -> TaskLease | None:
        """Returns the lease, if the job is to be run."""
        if earlier := self._current.get(taken["id"]):
            self._lose(earlier, is_cancelled=False)
        lease, former = TaskLease(taken), self._former.get(taken["id"])
        if former and former.is_lost and lease.job.after_crash and lease.job.attempt == former.job.attempt + 1:
            del self._former[lease.job.id]
            former.taken, former.job, former.received_at = taken, lease.job, monotonic()
            former.is_lost = former.is_marked = False
            self.adopt(former, sent_at)
            return None
        self.hold(lease, sent_at)
        if former and former.is_running:
            lease.settle("requeue", "an earlier run of this task has not ended yet", delay=_STAND_BACK)
            return None
        self._former.pop(lease.job.id, None)
        lease.must_ask |= lease.is_fragile
        return lease

    def _assign(self, lease: TaskLease) -> None:
        consuming = [it for it in self._takers if lease.job.queue in it.consumers]
        if self.is_closed or not consuming:
            return lease.settle("requeue")
        intake = max(consuming, key=lambda it: it.room)
        lease.on_release = partial(self._release, intake, lease)
        intake.unacked.add(lease)
        if lease.asks:
            lease.on_answer = partial(self._pass_on, intake, lease)
        else:
            self._pass_on(intake, lease)

    def _pass_on(self, intake: Intake, lease: TaskLease) -> None:
        lease.on_answer = None
        intake.arrivals.append(lease)
        if not self.node:
            lease.must_ask = False
            lease.start_unasked()

    def _release(self, intake: Intake, lease: TaskLease) -> None:
        intake.unacked.discard(lease)
        self.note_room(0 if intake.is_hungry else _LINGER)

    def _give_back(self) -> None:
        """Other workers can have the prefetched tasks, while this one stops or runs a task alone."""
        for lease in self.tasks():
            if lease.is_open and lease.asks != "alone" and lease.promise():
                lease.settle("requeue")
                self.start(lease)

    def adopt(self, lease: TaskLease, sent_at: float) -> None:
        """Holds a job that is under way, and tells the server at once."""
        lease.is_released, lease.asks = True, "now"
        self.hold(lease, sent_at)
        self.hurry(0)

    def hold(self, lease: TaskLease | FeedLease, sent_at: float) -> None:
        super().hold(lease, sent_at)
        if isinstance(lease, TaskLease):
            self._current[lease.job.id] = lease

    def forget(self, lease: TaskLease | FeedLease) -> None:
        super().forget(lease)
        if isinstance(lease, TaskLease) and self._current.get(lease.job.id) is lease:
            del self._current[lease.job.id]

    def start(self, lease: TaskLease | FeedLease) -> None:
        if isinstance(lease, TaskLease) and (on_answer := lease.on_answer):
            on_answer()

    def finish(self, lease: TaskLease | FeedLease) -> None:
        # Somebody may be waiting for its result or its next step, and no other outcome is about to come.
        is_awaited = isinstance(lease, TaskLease) and (lease.results or "send" in (lease.outcome or ()))
        if self.is_closed or (is_awaited and not any(it.is_open for it in self.tasks())):
            self.hurry(0)
        else:
            super().finish(lease)

    # ---- answers ----

    def hear(self, lease: TaskLease | FeedLease, report: Report, answer: Answer) -> None:
        status = answer["status"]
        if isinstance(lease, FeedLease):
            if status == "done":
                lease.feed.add(lease.entries, self.database)
                self.mailbox.announce()
            return
        job = lease.job
        self._met_lock |= status == "locked" and report["outcome"] != "extend"
        if "error" in answer and status == "lost":
            warn_later("Job %s in queue %r: %s", job.id, job.queue, answer["error"])
        elif "error" in answer and status != "locked" and answer["sqlstate"] != LOCK_NOT_AVAILABLE:
            text = "The report on job %s in queue %r was refused: %s"
            warn_later(text, job.id, job.queue, answer["error"], level=ERROR)
        if status in ("done", "retrying", "dead"):
            self._remember(lease)
        elif status == "locked" and lease.asks == "now" and not lease.is_released:
            lease.settle("requeue")  # the tasks behind it must not wait for that transaction
            self.start(lease)
        elif status not in ("held", "locked"):
            # A cancellation with force leaves no trace, but nothing else ends a fresh lease.
            self._lose(lease, status == "cancelled" or (lease.is_fresh and "error" not in answer))

    def _lose(self, lease: TaskLease, is_cancelled: bool) -> None:
        if not is_cancelled and lease.is_dispatched and not (lease.is_fresh or lease.is_repeated):
            warn_later("The lease of job %s in queue %r has run out", lease.job.id, lease.job.queue)
        lease.is_cancelled, lease.is_lost = is_cancelled, True
        self.forget(lease)
        self._remember(lease)
        lease.release()
        for callback in (lease.on_loss, lease.on_answer):
            if callback:
                callback()

    def _remember(self, lease: TaskLease) -> None:
        if lease.is_running or (lease.is_lost and lease.is_dispatched):
            self._former[lease.job.id] = lease
            if len(self._former) > _MOST_FORMER:
                del self._former[min(self._former, key=lambda job: self._former[job].is_running)]
