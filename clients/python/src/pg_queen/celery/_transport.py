"""kombu's transport: one for each kombu connection."""

from __future__ import annotations

import itertools
import os
import sys
from contextlib import suppress
from time import monotonic
from typing import Any

import psycopg
from celery import signals
from kombu.transport import base

from .._worker.bell import Bell
from ..errors import Error
from . import _calls, _ending, _ignored, _internals, _url
from ._channel import Channel
from ._consuming import ConsumerLoop
from ._database import ConnectionLost, database_for
from ._settings import Settings
from ._sources import Feed
from ._stack import is_called_by
from ._transactions import may_join


class Transport(base.Transport):
    driver_type = "queen"
    driver_name = "psycopg"
    can_parse_url = True
    implements = base.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    connection_errors: Any = (*base.Transport.connection_errors, ConnectionLost)
    recoverable_connection_errors = connection_errors

    def __init__(self, client: Any, **kwargs: Any) -> None:
        super().__init__(client, **kwargs)
        # Celery hides client.password, but shows client.hostname in logs and in "inspect stats".
        client.hostname, password = _url.split_password(client.hostname or "")
        client.password = password or client.password
        settings = self.settings = Settings(client)
        self.database = database_for(settings.conninfo, settings.keywords, settings.pool_size, settings.idle_timeout)
        self.channels: list[Channel] = []
        self.feeds: dict[str, Feed] = {}
        self._loop = ConsumerLoop(self.database)
        self._channel_ids = itertools.count(1)
        self._hub: Any = None

    @property
    def is_inherited(self) -> bool:
        """After a fork, the jobs, groups and sockets are still the parent's."""
        return self._loop.pid != os.getpid()

    @property
    def loop(self) -> ConsumerLoop:
        if self.is_inherited:
            self._loop, self.feeds, self._hub = ConsumerLoop(self.database), {}, None
        return self._loop

    def driver_version(self) -> str:
        return psycopg.__version__

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return _url.url_of(self.client, include_password, mask)

    def establish_connection(self) -> Transport:
        self.database.warn_ignored(self.settings.ignored)
        # What a task's end sends goes with its outcome, even while the database is away.
        self.database.attach(self, connect=not (_ending.current(self.database.fingerprint) or self._sends_elsewhere()))
        return self

    def _sends_elsewhere(self) -> bool:
        """Is it connecting for a send that needs only the caller's own connection?

        A health check must connect, and so must a send's retry, which pauses only while that fails.
        """
        return is_called_by("kombu.messaging", "_publish") and may_join(self.settings)

    def create_channel(self, connection: Transport) -> Channel:
        # After a failover to another URL, the connection belongs to another transport.
        connection.channels.append(channel := Channel(connection, next(connection._channel_ids)))
        return channel

    def close_channel(self, channel: Channel) -> None:
        channel.close()

    def close_connection(self, connection: Transport) -> None:
        for channel in list(self.channels):
            channel.close()
        if not self.is_inherited:
            self.unregister_from_event_loop(connection, self._hub)
            self._loop.close()
            for queue in list(self.feeds):
                self.remove_feed(queue)
        self.database.detach(self)

    def add_feed(self, queue: str, feed: Feed) -> None:
        loop = self.loop
        self.feeds[queue] = feed
        loop.mailbox.feeds = tuple(self.feeds.values())

    def remove_feed(self, queue: str, for_all: bool = False) -> None:
        log, group, partition = (feed := self.feeds.pop(queue)).target
        self.loop.mailbox.feeds = tuple(self.feeds.values())
        if partition is None and (for_all or not feed.is_shared):
            # Otherwise the group expires.
            with suppress(Error, psycopg.Error):
                self.database.execute(_calls.unsubscribe(log, group))

    def drain_events(self, connection: Transport, timeout: float | None = None, **_: Any) -> None:
        deadline = None if timeout is None else monotonic() + timeout
        while self.loop.mailbox.wait(None if deadline is None else deadline - monotonic()):
            if self.loop.mailbox.deliver():
                return
        raise TimeoutError("timed out")

    def register_with_event_loop(self, connection: Transport, loop: Any) -> None:
        mailbox = self.loop.mailbox
        bell = mailbox.bell = mailbox.bell or Bell()

        def on_readable() -> None:
            bell.clear()
            mailbox.deliver()

        self._hub = loop
        loop.add_reader(bell.fileno(), on_readable)
        self.loop.call_soon(self.loop.attend)

    def unregister_from_event_loop(self, connection: Transport, loop: Any) -> None:
        bell, self._loop.mailbox.bell = self._loop.mailbox.bell, None
        if bell:
            loop.remove(bell.fileno())
            bell.close()


@signals.worker_init.connect
@signals.beat_init.connect
def _refuse_settings(sender: Any, signal: Any, **_: Any) -> None:
    try:
        if isinstance(sender.app.connection_for_write().transport, Transport):
            _ignored.refuse_harmful(_ignored.of_app(sender.app))
            _ignored.refuse_harmful(_ignored.of_schedule(sender.app) if signal is signals.beat_init else ())
    except ValueError as error:
        sys.exit(str(error))  # Celery would only log an exception, and go on


@signals.worker_ready.connect
@signals.beat_init.connect
def _review_settings(sender: Any, **_: Any) -> None:
    app = sender.app
    if not isinstance(transport := app.connection_for_write().transport, Transport):
        return
    for what, advice in _internals.untested():
        transport.database.warn_once(what, advice)
    transport.database.warn_ignored(_ignored.of_app(app))
    if transport.settings.codec and str(app.conf.result_backend).startswith(("db+", "database", "django-db")):
        transport.database.warn_once("The codec does not encode results", 'use result_backend = "queen://"')
