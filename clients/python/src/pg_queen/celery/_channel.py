"""kombu's channel: the operations of AMQP, on queen."""

from __future__ import annotations

import sys
import uuid
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, NamedTuple, Protocol

import kombu.message
from kombu.exceptions import ChannelError, OperationalError
from kombu.transport.base import StdChannel

from ..errors import NotAllowed, describe, storable
from . import _calls, _format, _node, _publishing, _tasks
from ._calls import Entry
from ._database import Database
from ._format import NoPriority, Parts
from ._leases import Lease
from ._log import logger
from ._loop import Loop
from ._protocol import take_one
from ._routing import Binding, is_reply_address, router_for
from ._sources import Feed, Intake, Target, screen

Callback = Callable[["Message"], None]


class Transport(Protocol):
    """What a channel needs of its connection."""

    database: Database
    channels: list[Channel]
    feeds: dict[str, Feed]
    lowest_first: bool
    resets_retries: bool

    @property
    def is_inherited(self) -> bool:
        ...

    @property
    def loop(self) -> Loop:
        ...

    def add_feed(self, queue: str, feed: Feed) -> None:
        ...

    def remove_feed(self, queue: str) -> None:
        ...


class Declared(NamedTuple):
    queue: str
    message_count: int
    consumer_count: int


class Message(kombu.message.Message):
    def __init__(self, channel: Channel, parts: Parts, tag: str, redelivered: bool = False) -> None:
        self.lease: Lease | None = None
        self.put_back: Callable[[], None] | None = None
        self.decode_error: BaseException | None = None
        # The job was delivered because its time has come, or somebody said so. Celery must not wait again.
        self.eta = None
        info = {"exchange": parts.exchange, "routing_key": parts.routing_key, "redelivered": redelivered}
        super().__init__(
            channel=channel,
            body=parts.body,
            delivery_tag=tag,
            content_type=parts.content_type,
            content_encoding=parts.content_encoding,
            delivery_info=info,
            properties={**parts.properties, "delivery_tag": tag, "delivery_info": info},
            headers=parts.headers,
            postencode="utf-8",
        )
        if self.errors:
            self.decode_error = self.errors[0][1]

    def decode(self) -> Any:
        try:
            return super().decode()
        except Exception as error:
            self.decode_error = error
            raise


def _why_rejected(message: Message) -> str:
    """Celery rejects a message while it handles the exception that says why."""
    error = message.decode_error or sys.exc_info()[1]
    name = message.headers.get("task")
    if isinstance(error, KeyError) and error.args == (name,):
        return storable(f"celery.exceptions.NotRegistered: the worker has no task {name}")
    if isinstance(error, KeyError | TypeError) and name is None and _node.in_worker():
        return 'InvalidTaskError: the message is not a task, such as {"task": "NAME", "args": [], "kwargs": {}}'
    return describe(error) if error else "rejected by its consumer"


class Channel(StdChannel):
    def __init__(self, transport: Transport, channel_id: int) -> None:
        self.connection: Transport | None = transport
        self.channel_id = channel_id
        self.closed = False
        self.events: dict[str, set[Any]] = {"basic_return": set()}
        self._transport = transport
        self.database = transport.database
        self._router = router_for(transport.database)
        self._intake = Intake()
        self._tags: dict[str, str] = {}
        self._unacked: dict[str, Message] = {}
        self._temporary: set[str] = set()

    # ---- exchanges and queues ----

    def exchange_declare(self, exchange: str = "", type: str = "direct", passive: bool = False, **_: Any) -> None:
        if not passive:
            if type == "headers":
                raise NotImplementedError("queen has direct, topic and fanout exchanges, but none of type headers")
            self._router.declare(exchange, type or "direct")
        elif self._router.type_of(exchange) is None:
            raise ChannelError(f"NOT_FOUND - no exchange {exchange!r}", (40, 10), "Channel.exchange_declare", "404")

    def exchange_delete(self, exchange: str, **_: Any) -> None:
        self._router.unbind_all(exchange=exchange)

    def queue_declare(
        self, queue: str = "", passive: bool = False, auto_delete: bool = False, exclusive: bool = False, **_: Any
    ) -> Declared:
        """The first message or consumer creates the queue. Only a passive declaration counts its messages."""
        queue = queue or f"amq.gen-{uuid.uuid4()}"
        if passive:
            counts = self.database.execute(_calls.count_ready(queue))
            if not counts and queue not in self._router.queues and queue not in self._transport.feeds:
                raise ChannelError(f"NOT_FOUND - no queue {queue!r}", (50, 10), "Channel.queue_declare", "404")
            return Declared(queue, sum(counts), 0)
        if auto_delete or exclusive:
            self._temporary.add(queue)
        else:
            self._router.queues.add(queue)
        return Declared(queue, 0, 0)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        routing_key, type = routing_key or "", self._router.type_of(exchange) or "direct"
        if type == "direct" and is_reply_address(routing_key) and queue.startswith(routing_key):
            return
        if type == "direct" or queue not in self._temporary:
            self._router.bind(exchange, routing_key, queue)
            return
        log = _calls.EXCHANGE_PREFIX + exchange
        feed = self._transport.feeds.get(queue)
        if feed and feed.target.queue != log:
            raise NotImplementedError("a temporary queue can be bound to only one topic or fanout exchange")
        if feed is None:
            # A restarted worker must not get the commands that were meant for its predecessor.
            feed = Feed(Target(log, f"{queue[:60]}.{uuid.uuid4().hex[:8]}"))
            try:
                self.database.declare_log(log)
                self.database.execute(_calls.subscribe(log, feed.target.group))
                # Commands go to their log anyway, because no ordinary queue is bound to their exchange.
                if not exchange.endswith(".pidbox"):
                    self._router.bind(exchange, "#", None)
            except NotAllowed:
                if not _node.in_worker():
                    raise
            self._transport.add_feed(queue, feed)
        feed.bindings.add(Binding(type, routing_key, queue))

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        if feed := self._transport.feeds.get(queue):
            feed.bindings = {binding for binding in feed.bindings if binding.routing_key != routing_key}
        else:
            self._router.bind(exchange, routing_key or "", queue, bound=False)

    def queue_purge(self, queue: str, **_: Any) -> int:
        if self._feed(queue):
            return sum(1 for _ in iter(lambda: self.basic_get(queue, no_ack=True), None))
        try:
            return sum(self.database.execute(_calls.purge(queue), patiently=True))
        except NotAllowed as error:
            raise NotAllowed(f"purging queue {queue!r} needs the right of queen.grant_admin('ROLE')") from error

    def queue_delete(self, queue: str, if_empty: bool = False, **_: Any) -> None:
        if self._feed(queue):
            self._transport.remove_feed(queue)
        elif not if_empty or self.database.execute(_calls.count_ready(queue)) in ([], [0]):
            self.database.execute(_calls.drop(queue), patiently=True)
            self._router.unbind_all(queue=queue)
            self._router.queues.discard(queue)

    def _feed(self, queue: str) -> Feed | None:
        feed = self._transport.feeds.get(queue)
        address = queue.partition(".")[0]
        if feed is None and is_reply_address(address) and queue not in self._router.queues:
            unread = self.database.replies.setdefault(address, deque())
            feed = Feed(Target(_calls.reply_log(queue), "default", address), unread=unread)
            self._transport.add_feed(queue, feed)
        return feed

    # ---- sending ----

    def prepare_message(
        self,
        body: str | bytes,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: dict[str, Any] | None = None,
        properties: dict[str, Any] | None = None,
    ) -> Parts:
        # kombu goes on to change the properties, so they are copied only when the message is sent.
        properties = {} if properties is None else properties
        properties["priority"] = None if isinstance(priority, NoPriority) else priority
        return Parts(body, content_type, content_encoding, headers or {}, properties)

    def basic_publish(self, message: Parts, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        message.exchange, message.routing_key = exchange or "", routing_key or ""
        message.properties = dict(message.properties)
        _publishing.publish(self.database, message, self._transport.lowest_first)

    # ---- receiving ----

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._intake.prefetch = prefetch_count
        if self._intake.consumers:
            self._transport.loop.wake()

    def basic_consume(self, queue: str, no_ack: bool, callback: Callback, consumer_tag: str, **_: Any) -> str:
        loop = self._transport.loop
        if feed := self._feed(queue):

            def on_entry(entry: Entry) -> bool:
                if message := self._from_entry(feed, entry, no_ack):
                    callback(message)
                return message is not None

            feed.consumer, feed.is_ready = on_entry, True
        else:
            self._intake.consumers[queue] = lambda lease: self._on_job(lease, no_ack, callback)
            self._intake.has_changed = True
            if self._intake not in loop.mailbox.intakes:
                loop.serve(_node.node_using(self._transport))
                loop.mailbox.intakes += (self._intake,)
            if _node.in_worker():
                self.database.share_one_connection()
                # A sender that is only a producer would create these without a retention.
                self.database.declare_log(_calls.REVOKED)
                self.database.declare_log(_calls.EXCHANGE_PREFIX + "celeryev")
        self._tags[consumer_tag] = queue
        if loop.mailbox.bell or loop.node:
            # Celery adds its queues one by one, and they are to be declared together.
            loop.call_soon(loop.wake)
        return consumer_tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        queue = self._tags.pop(consumer_tag, None)
        if queue is None or self._transport.is_inherited:
            return
        if feed := self._transport.feeds.get(queue):
            feed.consumer = None
            return
        intake = self._intake
        intake.consumers.pop(queue, None)
        intake.has_changed = True
        for lease in intake.unacked.copy():
            if lease.job.queue == queue and lease.on_settle is None:  # its consumer has not got it
                lease.settle("requeue")
        self._transport.loop.wake_soon()

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Message | None:
        loop = self._transport.loop
        if feed := self._feed(queue):
            if not feed.unread:
                feed.fetch(self.database)
            while feed.unread:
                if message := self._from_entry(feed, feed.unread.popleft(), no_ack):
                    return message
            return None
        while True:
            loop.flush()
            now = monotonic()
            if not (jobs := take_one(self.database, queue)):
                return None
            lease = Lease(loop.leases, jobs[0], now)
            screen(self.database, [lease])
            if lease.is_open:
                lease.may_start()
                loop.leases.hold(lease)
                loop.wake()
                if message := self._from_job(lease, no_ack):
                    return message

    def _from_entry(self, feed: Feed, entry: Entry, no_ack: bool) -> Message | None:
        try:
            parts = _format.decode(entry)
        except Exception:
            logger.exception("Cannot read message %s of %r", entry.id, feed.target.queue)
            return None
        if feed.target.partition is None and not any(it.matches(parts.routing_key) for it in feed.bindings):
            return None
        message = Message(self, parts, entry.id)
        if not no_ack:
            message.put_back = lambda: feed.unread.appendleft(entry)
            self._unacked[entry.id] = message
        return message

    def _from_job(self, lease: Lease, no_ack: bool) -> Message | None:
        try:
            parts = _format.decode(lease.job)
            message = Message(self, parts, lease.job.receipt, lease.job.is_redelivery)
        except Exception as error:
            logger.error("Job %s of queue %r cannot be read, and is dead: %r", lease.job.id, lease.job.queue, error)
            lease.settle("fail", describe(error))
            return None
        message.lease = lease
        if parts.is_task:
            message.properties["queen_attempt"] = lease.job.attempt
            message.eta, message.headers["eta"] = message.headers.get("eta"), None
            if self._transport.resets_retries and parts.headers.get("retries"):
                lease.headers_if_dead = _format.without_retries(lease.job)
            if lease.is_revoked:
                _tasks.revoke(parts.headers["id"])
        if no_ack:
            lease.settle("complete")
        else:
            self._unacked[lease.job.receipt] = message
            lease.on_settle = partial(self._unacked.pop, lease.job.receipt, None)
        return message

    def _on_job(self, lease: Lease, no_ack: bool, callback: Callback) -> None:
        if message := self._from_job(lease, no_ack):
            try:
                callback(message)
            except OperationalError:
                # The task is revoked or unknown, and an outage keeps Celery from sending that as its result.
                if lease.is_dispatched or not _node.in_worker():
                    raise
                lease.settle("requeue")
            except Exception as error:
                # Celery would stop over a message that it cannot make sense of, and so would the next worker.
                if lease.is_dispatched or not _node.in_worker():
                    raise
                logger.exception("Job %s of queue %r cannot be run, and is dead", lease.job.id, lease.job.queue)
                lease.settle("fail", describe(error))
            if not lease.is_watched and lease.is_open:
                lease.may_start()

    def message_to_python(self, message: Message) -> Message:
        return message

    def _answered(self, tag: str) -> Message | None:
        """Returns the message, unless its task has started: then it is how the task ends that settles the job."""
        message = self._unacked.pop(tag, None)
        return None if message is None or (message.lease and message.lease.is_dispatched) else message

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        tags = list(self._unacked) if multiple and delivery_tag in self._unacked else [delivery_tag]
        for tag in tags[: tags.index(delivery_tag) + 1]:
            if (message := self._answered(tag)) and message.lease:
                # Celery acknowledges what it cannot decode, to be rid of it.
                if message.decode_error:
                    message.lease.settle("fail", describe(message.decode_error))
                else:
                    message.lease.settle("complete")

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if message := self._answered(delivery_tag):
            if message.lease and requeue:
                message.lease.repeat()
            elif message.lease:
                message.lease.settle("fail", _why_rejected(message))
            elif message.put_back and requeue:
                message.put_back()

    def basic_recover(self, requeue: bool = False) -> None:
        for tag in reversed(list(self._unacked)):
            if (message := self._answered(tag)) and message.lease:
                message.lease.settle("requeue")
            elif message and message.put_back:
                message.put_back()

    def close(self) -> None:
        if self.closed:
            return
        self.closed, self.connection = True, None
        with suppress(ValueError):
            self._transport.channels.remove(self)
        if not self._transport.is_inherited:
            for tag in list(self._tags):
                self.basic_cancel(tag)
            self.basic_recover()
            loop = self._transport.loop
            loop.mailbox.intakes = tuple(intake for intake in loop.mailbox.intakes if intake is not self._intake)
            loop.flush()
