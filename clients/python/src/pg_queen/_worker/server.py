"""The loop that gets an App's messages from one server."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Any, Protocol

from .._app import Conninfo, Handler
from ..errors import Error, NotAllowed, NotInstalled, Outdated, sqlstate
from .connection import Connection, NoAnswer
from .declaration import Problems, Refused, introduce, missing_right
from .handler_lease import HandlerLease
from .leases import STEP_LOST
from .loop import Loop, Offer
from .protocol import Answer, Report, Result, Session, State
from .slots import Slots
from .sources import SourceSet
from .step_pool import StepPool
from .waker import Waker

_LEASE_LOST = "QN001"
_DONE = {"status": "done"}


class Shared(Protocol):
    """What all loops of a worker have in common."""

    worker: str
    handlers: Sequence[Handler]
    paused: frozenset[Handler]
    declaration: Mapping[str, Any]
    options: Mapping[str, Any]
    slots: Slots
    log: logging.Logger
    burst: bool
    is_started: bool
    is_stopping: bool
    takes_no_more: bool

    def fail(self, error: Exception) -> None:
        """Stops the worker with that error."""

    def review(self) -> None:
        """A loop has started, failed or found nothing left, which may begin or end the worker."""


def complain(shared: Shared, error: Exception | None, before: Exception | None, where: str, is_essential: bool) -> None:
    """Some errors end the worker; the others are logged once."""
    if error is None:
        shared.log.info("%sthe database answers again", where)
    elif before and str(error) == str(before):
        return
    elif sqlstate(error) == "25000":
        advice = "run ALTER ROLE ... SET default_transaction_isolation = 'read committed' for its role"
        shared.fail(Error(f"a worker needs READ COMMITTED. Behind a pooler, {advice}"))
    elif isinstance(error, Outdated) and not shared.burst:
        shared.log.warning("%s%s; waiting for that", where, error)
    elif _is_fatal(shared, error, is_essential):
        shared.fail(error)
    else:
        shared.log.warning("%s%s; trying again", where, str(error).strip() or repr(error))


def _is_fatal(shared: Shared, error: Exception, is_essential: bool) -> bool:
    if isinstance(error, NotAllowed):  # a burst could never tell that nothing is ready
        return shared.burst or not shared.is_started
    if isinstance(error, NoAnswer):  # as from a paused pooler, which is no sign of wrong settings
        return False
    return isinstance(error, (NotInstalled, Outdated, Refused)) or (is_essential and not shared.is_started)


class ServerLoop(Loop[HandlerLease]):
    is_absent = False
    """Only a node can be."""

    def __init__(
        self, shared: Shared, conninfo: Conninfo, node: int | None = None, proxy: StepPool | None = None
    ) -> None:
        super().__init__(Connection(conninfo), Session(shared.worker))
        self.shared, self.node = shared, node
        self.sources = SourceSet(shared.handlers)
        self.drained_at: int | None = None
        """The value of Slots.received at which a burst has last found nothing here."""
        self._conninfo = conninfo
        self._where = "" if node is None else f"node {node}: "
        self._step_pool = StepPool(conninfo, proxy)
        self._problems = Problems(shared.log, self._where)
        self._offered_slots = 0
        self._looked_at: int | None = None

    @property
    def is_usable(self) -> bool:
        return self.is_introduced and not (self.error or self.is_absent or self.conn.is_late)

    @property
    def may_have_taken(self) -> bool:
        """A call counts only if the server answers, or an outage would hold up the stop of each idle worker."""
        waker = self.waker
        return self.conn.is_busy and not self.is_stopping and waker is not None and waker.answered_at > self.sent_at

    @property
    def wants_last_look(self) -> bool:
        """A handler may send to any node, so only a look while none runs can end a burst."""
        shared = self.shared
        is_idle = shared.burst and shared.slots.is_empty and not (shared.paused or shared.takes_no_more)
        return is_idle and self.session.is_declared and self.drained_at != shared.slots.received

    def run(self) -> None:
        try:
            super().run()
        finally:
            self._step_pool.disconnect()

    def disconnect(self) -> None:
        super().disconnect()
        self._step_pool.disconnect()

    def new_waker(self) -> Waker:
        conn = Connection(self._conninfo)
        return Waker(self.session.worker, lambda: nullcontext(conn), conn.close)

    def declare(self) -> None:
        shared, on_node = self.shared, self.node is not None
        if self.is_introduced:
            return self._problems.of_declaration(self.session.declare(self.conn, shared.declaration, on_node=on_node))
        arguments = self.session, self.sources.names(), shared.declaration, on_node, not shared.is_started
        result, is_proxy = introduce(self.conn, *arguments)
        self._problems.of_declaration(result)
        if is_proxy:
            shared.log.warning(
                "this database is a proxy of a cluster, but the worker takes only the messages that are stored in it;"
                " pg-queen work --cluster and Worker(cluster=True) work on all nodes"
            )
        self.is_introduced = True
        shared.review()

    def state(self) -> State:
        if not self.shared.takes_no_more:
            return "working"
        return "stopped" if self.shared.is_stopping and not self.held else "stopping"

    def offer(self) -> Offer:
        slots = self.shared.slots
        with slots.lock:
            return self.offer_of(slots.room, slots.prefetched.room, slots.room_for)

    def offer_of(self, room: int, ahead: int, room_for: Callable[[Handler], int | None]) -> Offer:
        shared, limits = self.shared, self.sources.limits(room_for)
        options = dict(shared.options)
        if limits:
            options["limits"] = limits
        if ahead:
            options["ahead"] = ahead
        if self.wants_last_look:
            options["burst"], self._looked_at = True, shared.slots.received
        self._offered_slots = 0 if shared.slots.prefetched.limit else room
        is_full = not ahead and (not room or any(limit["slots"] == 0 for limit in limits))
        return Offer(self.sources.names(shared.paused), room, options, is_full)

    def receive(self, result: Result, sent_at: float) -> None:
        shared, deliveries = self.shared, result["deliveries"]
        leases = [self.sources.of(taken).lease_of(taken, self.node) for taken in deliveries]
        for lease in leases:
            lease.run_step = partial(self._step_pool.run, lease.cancelled)
            self.hold(lease, sent_at)
        self._problems.of_take(result)
        if shared.burst and (error := missing_right(result)):
            shared.fail(error)
        if leases:
            self.sources.note_take(deliveries, self._offered_slots)
            shared.slots.add(leases)
        elif "drained" in result:
            self.drained_at = self._looked_at
            shared.review()

    def start(self, lease: HandlerLease) -> None:
        if self.shared.slots.waiting:
            self.shared.slots.admit()

    def finish(self, lease: HandlerLease) -> None:
        if lease.handler.group is not None:
            self.sources.of(lease.taken).note_end(lease)
        if not lease.is_lost:
            super().finish(lease)

    def hear(self, lease: HandlerLease, report: Report, answer: Answer) -> None:
        if answer == _DONE and report["outcome"] != "extend":
            return
        log, status = self.shared.log, answer["status"]
        if "error" in answer and status != "locked":
            if status == "lost" and answer["sqlstate"] == _LEASE_LOST:
                log.warning("%s: %s", lease, answer["error"])
            else:
                log.error("the server has refused a report on %s: %s", lease, answer["error"])
        if report["outcome"] == "extend":
            self._hear_of_heartbeat(lease, status)
        elif status == "lost" and not (lease.is_ended or lease.is_repeated or "error" in answer):
            log.warning("%s was no longer this worker's when it ended, and may run again", lease)
        elif status in ("retrying", "dead") and lease.outcome is STEP_LOST:
            self.shared.slots.log_failure(lease, STEP_LOST)
        elif status == "dead" and report["outcome"] == "interrupt":
            log.error("%s was stopped in its only attempt, and is a dead letter", lease)

    def _hear_of_heartbeat(self, lease: HandlerLease, status: str) -> None:
        if status == "locked" and lease.commits.is_touched:  # nobody can take what the handler has locked
            lease.renew(self.sent_at, lease.taken["lease_ms"])
        elif status == "locked" and lease.asks == "now":  # it would keep a slot from the others
            self.shared.slots.give_way(lease)
        elif status not in ("held", "locked"):
            lease.was_cancelled = status == "cancelled"
            self.shared.slots.note_loss(lease)

    def complain(self, error: Exception | None) -> None:
        complain(self.shared, error, self.error, self._where, is_essential=self.node is None)
        self.error = error
        self.shared.review()
