"""kombu's channel: the operations of AMQP, on queen."""

from __future__ import annotations

import sys
import uuid
import zlib
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, NamedTuple, Protocol

import kombu.message
from celery import signals
from celery.exceptions import NotRegistered
from kombu import serialization
from kombu.exceptions import ChannelError, OperationalError
from kombu.transport.base import StdChannel, to_rabbitmq_queue_arguments
from kombu.utils import json as kombu_json

from .._verdicts import Postpone, Retry
from ..errors import DecodeError, NotAllowed, describe, storable
from . import _calls, _ending, _format, _ignored, _migration, _node, _publishing, _tasks
from ._calls import Entry
from ._consuming import ConsumerLoop
from ._database import Database
from ._format import NoPriority, Parts
from ._leases import REVOKED, TaskLease
from ._log import logger
from ._replies import replies_for
from ._routing import Binding, is_built_in, is_per_consumer, is_reply_address, is_worker_direct, router_for
from ._settings import Settings
from ._slots import call_later
from ._sources import Feed, Intake, Target, screen, take_one

Callback = Callable[["Message"], None]
Arguments = dict[str, Any] | None

_UNKNOWN_DELAY = 10


class Transport(Protocol):
    """What a channel needs of its connection."""

    database: Database
    channels: list[Channel]
    feeds: dict[str, Feed]
    settings: Settings

    @property
    def is_inherited(self) -> bool:
        ...

    @property
    def loop(self) -> ConsumerLoop:
        ...

    def add_feed(self, queue: str, feed: Feed) -> None:
        ...

    def remove_feed(self, queue: str, for_all: bool = False) -> None:
        ...


class Declared(NamedTuple):
    queue: str
    message_count: int
    consumer_count: int


class Message(kombu.message.Message):
    def __init__(self, channel: Channel, parts: Parts, tag: str, redelivered: bool = False) -> None:
        self.lease: TaskLease | None = None
        self.jobs_in = parts.jobs_in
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
        self._known, self._known_body = parts.decoded, self.body
        if self.errors:
            self.decode_error = self.errors[0][1]

    def decode(self) -> Any:
        try:
            decoders = getattr(serialization.registry, "_decoders", {})  # an application may register its own
            if self._known and self.body is self._known_body and decoders.get(self.content_type) is kombu_json.loads:
                serialization.loads(b"", self.content_type, self.content_encoding, accept=self.accept)  # may refuse it
                return self._known
            return super().decode()
        except Exception as error:
            self.decode_error = error
            raise


def _why_rejected(message: Message) -> str:
    """Celery rejects a message while it handles the exception that says why."""
    error = message.decode_error or sys.exc_info()[1]
    if isinstance(error, KeyError | TypeError) and message.headers.get("task") is None and _node.in_worker():
        return 'InvalidTaskError: the message is not a task, such as {"task": "NAME", "args": [], "kwargs": {}}'
    return describe(error) if error else "rejected by its consumer"


class Channel(StdChannel):
    def __init__(self, transport: Transport, channel_id: int) -> None:
        self.connection: Transport | None = transport
        self.channel_id = channel_id
        self.closed = False
        self.events: dict[str, set[Any]] = {"basic_return": set()}
        self._transport = transport
        self.database, self.settings = transport.database, transport.settings
        self._router = router_for(transport.database)
        self._intake = Intake()
        self._tags: dict[str, str] = {}
        self._unacked: dict[str, Message] = {}
        self._temporary: set[str] = set()
        self._exclusive: set[str] = set()

    # ---- exchanges and queues ----

    def exchange_declare(
        self, exchange: str = "", type: str = "direct", passive: bool = False, arguments: Arguments = None, **_: Any
    ) -> None:
        if not passive:
            if type == "headers":
                raise NotImplementedError("queen has direct, topic and fanout exchanges, but none of type headers")
            if type and type not in ("direct", "topic", "fanout"):
                what, hint = f"the type {type!r} of exchange {exchange!r}", "use direct, topic or fanout"
                _publishing.review(self.database, [_ignored.Harmful(what, hint)])
            _publishing.review(self.database, _ignored.of_arguments(f"exchange {exchange!r}", arguments))
            self._router.declare(exchange, type or "direct")
        elif self._router.type_of(exchange) is None:
            raise ChannelError(f"NOT_FOUND - no exchange {exchange!r}", (40, 10), "Channel.exchange_declare", "404")

    def exchange_delete(self, exchange: str, if_unused: bool = False, **_: Any) -> None:
        if not (if_unused and self._router.is_bound(exchange)):
            self._router.unbind_all(exchange=exchange)

    def exchange_bind(self, *_: Any, **__: Any) -> None:
        raise NotImplementedError("queen cannot bind an exchange to another: bind the queues to both")

    exchange_unbind = exchange_bind

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> dict[str, Any]:
        return to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(
        self,
        queue: str = "",
        passive: bool = False,
        auto_delete: bool = False,
        exclusive: bool = False,
        arguments: Arguments = None,
        **_: Any,
    ) -> Declared:
        """The first message or consumer creates the queue. Only a passive declaration counts its messages."""
        queue = queue or f"amq.gen-{uuid.uuid4()}"
        if passive:
            counts = self.database.execute(_calls.count_jobs(queue, "ready"))
            if not counts and queue not in self._router.queues and queue not in self._transport.feeds:
                raise ChannelError(f"NOT_FOUND - no queue {queue!r}", (50, 10), "Channel.queue_declare", "404")
            return Declared(queue, sum(counts), 0)
        findings = () if is_built_in(queue) else _ignored.of_arguments(f"queue {queue!r}", arguments)
        if auto_delete or exclusive:
            self.database.warn_ignored(findings)  # under any event_queue_prefix, Celery gives its own a time to live
        else:
            _publishing.review(self.database, findings)
        if exclusive:
            self._exclusive.add(queue)
        if auto_delete or exclusive:
            self._temporary.add(queue)
        else:
            self._router.queues.add(queue)
        return Declared(queue, 0, 0)

    def queue_bind(
        self, queue: str, exchange: str = "", routing_key: str = "", arguments: Arguments = None, **_: Any
    ) -> None:
        _publishing.review(self.database, _ignored.of_arguments(f"a binding of queue {queue!r}", arguments))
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
        feed = feed or self._subscribe(queue, exchange, routing_key if type == "topic" else "")
        feed.bindings.add(Binding(type, routing_key, queue))
        if feed.is_shared:
            self._router.bind_shared(exchange, routing_key, queue)

    def _subscribe(self, queue: str, exchange: str, pattern: str) -> Feed:
        is_shared = queue not in self._exclusive and not is_per_consumer(queue)
        # Consumers drop what their pattern does not match, so those with another one need another group. And a
        # restarted worker must not get the commands that were meant for its predecessor.
        suffix = f"{zlib.crc32(ascii((queue, pattern)).encode()):08x}" if is_shared else uuid.uuid4().hex[:8]
        log, group = _calls.EXCHANGE_PREFIX + exchange, f"{queue[:60]}.{suffix}"
        try:
            # Commands go to their log anyway, because no ordinary queue is bound to their exchange.
            if not exchange.endswith(".pidbox"):
                self._router.bind(exchange, "#", None)
            # A task's end declares a queue only to send to it, and must outlast an outage.
            if not (is_shared and _ending.current(self.database.fingerprint)):
                self.database.declare_log(log)
                self.database.execute(_calls.subscribe(log, group))
        except NotAllowed:
            if not (is_shared or _node.in_worker()):  # senders declare shared queues, too
                raise
        self._transport.add_feed(queue, feed := Feed(Target(log, group), is_shared=is_shared))
        return feed

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        if queue in self._router.shared_queues:
            self._router.bind_shared(exchange, routing_key or "", queue, bound=False)
        if feed := self._transport.feeds.get(queue):
            feed.bindings = {binding for binding in feed.bindings if binding.routing_key != routing_key}
        else:
            self._router.bind(exchange, routing_key or "", queue, bound=False)

    def _may_have_jobs(self, queue: str) -> bool:
        feed = self._feed(queue)
        return not feed or (feed.is_shared and bool(self.database.execute(_calls.count_jobs(queue, "ready"))))

    def queue_purge(self, queue: str, **_: Any) -> int:
        entries = iter(lambda: self.basic_get(queue, no_ack=True), None) if self._feed(queue) else ()
        count = sum(queue not in message.jobs_in for message in entries)
        try:
            if self._may_have_jobs(queue):
                count += sum(self.database.execute(_calls.purge(queue), patiently=True))
        except NotAllowed as error:
            raise NotAllowed(f"purging queue {queue!r} needs the right of queen.grant_admin('ROLE')") from error
        return count

    def queue_delete(self, queue: str, if_empty: bool = False, if_unused: bool = False, **_: Any) -> None:
        execute = self.database.execute
        if has_jobs := self._may_have_jobs(queue):
            unfinished = _calls.count_jobs(queue, "scheduled, ready, running, retrying, waiting")
            if if_empty and any(execute(unfinished)):
                return
            if if_unused and execute(_calls.has_workers(queue)):
                return
            execute(_calls.drop(queue), patiently=True)
        if self._feed(queue):
            self._transport.remove_feed(queue, for_all=not (if_empty or if_unused))
        if has_jobs or queue in self._router.shared_queues:
            self._router.unbind_all(queue=queue)
            self._router.queues.discard(queue)

    def _feed(self, queue: str) -> Feed | None:
        feed = self._transport.feeds.get(queue)
        address = queue.partition(".")[0]
        if feed is None and is_reply_address(address) and queue not in self._router.queues:
            unread = replies_for(self.database).unread(address)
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

    def basic_publish(
        self, message: Parts, exchange: str = "", routing_key: str = "", mandatory: bool = False, **options: Any
    ) -> None:
        message.exchange, message.routing_key = exchange or "", routing_key or ""
        message.properties = dict(message.properties)
        settings = _migration.adopt(message) if _migration.is_migrating() else self.settings
        _publishing.review(self.database, _ignored.of_message(message, options))
        if not _publishing.publish(self.database, settings, message) and mandatory:
            error = _publishing.Unroutable(f"no queue is bound to {exchange!r} for the key {routing_key!r}")
            if not self.events["basic_return"]:
                raise error
            for on_return in self.events["basic_return"]:
                on_return(error, exchange, routing_key, Message(self, message, ""))

    # ---- receiving ----

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        if prefetch_size:
            self.database.warn_ignored([("prefetch_size", "use prefetch_count")])
        before, self._intake.prefetch = self._intake.prefetch, prefetch_count
        if self._intake.consumers and prefetch_count != before:
            self._transport.loop.hurry(0)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callback, consumer_tag: str, arguments: Arguments = None, **_: Any
    ) -> str:
        _publishing.review(self.database, _ignored.of_arguments(f"a consumer of queue {queue!r}", arguments))
        loop, feed = self._transport.loop, self._feed(queue)
        takes_jobs = not feed or (feed.is_shared and _node.node_using(self._transport) is not None)
        if feed:
            feed.consumer = partial(self._on_entry, feed, no_ack, callback, queue if takes_jobs else None)
            feed.is_ready = True
        elif queue in self._temporary and not is_worker_direct(queue):
            hint = f"without a topic or fanout exchange, {queue!r} is open to all and stays until queen.drop_queue"
            self.database.warn_ignored([("auto_delete and exclusive", hint)])
        if takes_jobs:
            self._intake.consumers[queue] = lambda lease: self._on_job(lease, no_ack, callback)
            self._intake.queues = tuple(self._intake.consumers)
            if self._intake not in loop.mailbox.intakes:
                loop.serve(_node.node_using(self._transport))
                loop.mailbox.intakes += (self._intake,)
            if _node.in_worker():
                self.database.pool.share_one()
                # A sender that is only a producer would create these without a retention.
                self.database.declare_log(_calls.REVOKED)
                self.database.declare_log(_calls.EXCHANGE_PREFIX + "celeryev")
        self._tags[consumer_tag] = queue
        if loop.mailbox.bell or loop.node:
            # Celery adds its queues one by one, and they are to be declared together.
            loop.call_soon(loop.attend)
        elif loop.mailbox.is_draining:
            loop.attend()
        return consumer_tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        queue = self._tags.pop(consumer_tag, None)
        if queue is None or self._transport.is_inherited:
            return
        if feed := self._transport.feeds.get(queue):
            feed.consumer = None
            self._transport.loop.wake()
        intake = self._intake
        if not intake.consumers.pop(queue, None):
            return
        intake.queues = tuple(intake.consumers)
        for lease in intake.unacked.copy():
            if lease.job.queue == queue and lease.on_settle is None:  # its consumer has not got it
                lease.settle("requeue")
        self._transport.loop.wake()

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
            if not (taken := take_one(self.database, queue)):
                return None
            screen(self.database, [lease := TaskLease(taken)])
            loop.adopt(lease, now)
            loop.wake()
            if message := self._from_job(lease, no_ack):
                return message

    def _on_entry(self, feed: Feed, no_ack: bool, callback: Callback, work_queue: str | None, entry: Entry) -> bool:
        if message := self._from_entry(feed, entry, no_ack, work_queue):
            callback(message)
        return message is not None

    def _offer_again(self, feed: Feed, entry: Entry) -> None:
        feed.unread.append(entry)
        self._transport.loop.mailbox.announce()

    def _from_entry(self, feed: Feed, entry: Entry, no_ack: bool, work_queue: str | None = None) -> Message | None:
        task_id = None
        try:
            parts = _format.decode_headers(entry)
            if feed.is_for_replies:
                task_id = parts.properties.get("correlation_id")
            elif work_queue in parts.jobs_in or not any(it.matches(parts.routing_key) for it in feed.bindings):
                return None
            parts = _format.decode(entry, self.settings.codec)
        except (Retry, Postpone) as verdict:
            call_later(verdict.delay or 1, partial(self._offer_again, feed, entry))
            return None
        except Exception as error:
            logger.exception("Cannot read message %s of %r", entry.id, feed.target.queue)
            if not (task_id and isinstance(error, DecodeError)):
                return None
            parts = _format.failed_result(task_id, error)  # or else its caller would wait forever
        message = Message(self, parts, entry.id)
        if not no_ack:
            message.put_back = lambda: feed.unread.appendleft(entry)
            self._unacked[entry.id] = message
        return message

    def _from_job(self, lease: TaskLease, no_ack: bool) -> Message | None:
        is_moved = not _node.in_worker() and _migration.is_migrating()
        try:
            parts = _format.decode(lease.job, (_migration.settings_of_app() if is_moved else self.settings).codec)
            message = Message(self, parts, lease.job.receipt, lease.job.is_redelivery)
        except Retry as verdict:
            logger.exception("Job %s of queue %r cannot be decoded yet", lease.job.id, lease.job.queue)
            lease.settle("retry", describe(verdict), **({} if verdict.delay is None else {"delay": verdict.delay}))
            return None
        except Postpone as verdict:
            lease.settle("postpone", storable(verdict.reason) or None, delay=verdict.delay)
            return None
        except Exception as error:
            logger.exception("Job %s of queue %r cannot be read, and is dead", lease.job.id, lease.job.queue)
            lease.settle("fail", str(error) if isinstance(error, DecodeError) else describe(error))
            return None
        message.lease = lease
        if parts.is_task:
            message.properties["queen_attempt"] = lease.job.attempt
            if not is_moved:
                message.eta, message.headers["eta"] = message.headers.get("eta"), None
            if parts.headers.get("retries"):
                lease.headers_if_dead = _format.without_retries(lease.job)
            if lease.is_revoked:
                _tasks.revoke(parts.headers["id"])
        if no_ack:
            lease.settle("complete")
        else:
            self._unacked[lease.job.receipt] = message
            lease.on_settle = partial(self._unacked.pop, lease.job.receipt, None)
        return message

    def _on_job(self, lease: TaskLease, no_ack: bool, callback: Callback) -> None:
        if (message := self._from_job(lease, no_ack)) and not self._postpone_if_unknown(lease, message):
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
                lease.start_unasked()

    def _postpone_if_unknown(self, lease: TaskLease, message: Message) -> bool:
        """During a deployment, only the new workers know a new task. Celery would store a failure as its result."""
        node = self._transport.loop.node
        consumer = node and node.controller.consumer
        if not consumer or getattr(consumer.task_consumer, "channel", None) is not self:
            return False
        fields = message.headers
        if "task" not in fields:  # version 1 of Celery's protocol has everything in the body
            with suppress(Exception):
                fields = dict(message.decode())
        name = fields.get("task")
        if not isinstance(name, str) or name in consumer.strategies:
            return False
        reason = storable(f"celery.exceptions.NotRegistered: the worker has no task {name}")
        lease.settle("postpone", reason, delay=_UNKNOWN_DELAY)
        logger.warning("Task %r is not registered, so job %s is postponed", name, lease.job.id)
        signals.task_unknown.send(consumer, message=message, exc=NotRegistered(name), name=name, id=fields.get("id"))
        return True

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
                elif message.lease.is_watched or _tasks.is_revoked(message.headers.get("id")):
                    message.lease.discard(REVOKED)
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
