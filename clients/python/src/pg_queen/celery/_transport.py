"""kombu's transport: one for each kombu connection."""

from __future__ import annotations

import itertools
import os
from contextlib import suppress
from time import monotonic
from typing import Any

import psycopg
from kombu.transport import base

from ..errors import Error
from . import _calls, _ending, _url
from ._channel import Channel
from ._database import ConnectionLost, database_for
from ._loop import Loop
from ._sources import Feed
from ._waiter import Bell


class Transport(base.Transport):
    driver_type = "queen"
    driver_name = "psycopg"
    can_parse_url = True
    implements = base.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    connection_errors = (*base.Transport.connection_errors, ConnectionLost)
    recoverable_connection_errors = connection_errors

    def __init__(self, client: Any, **kwargs: Any) -> None:
        super().__init__(client, **kwargs)
        # Celery hides client.password, but shows client.hostname in logs and in "inspect stats".
        client.hostname, password = _url.split_password(client.hostname or "")
        client.password = password or client.password
        priorities = client.transport_options.get("priorities", "amqp")
        if priorities not in ("amqp", "redis"):
            raise ValueError('the transport option "priorities" must be "amqp" (9 is highest) or "redis" (0 is)')
        self.lowest_first = priorities == "redis"
        self.resets_retries = client.transport_options.get("reset_retries", False)
        if not isinstance(self.resets_retries, bool):
            raise ValueError('the transport option "reset_retries" must be True or False')
        self.database = database_for(*_url.conninfo_of(client))
        self.channels: list[Channel] = []
        self.feeds: dict[str, Feed] = {}
        self._loop = Loop(self.database)
        self._channel_ids = itertools.count(1)
        self._hub: Any = None

    @property
    def is_inherited(self) -> bool:
        """After a fork, the jobs, groups and sockets are still the parent's."""
        return self._loop.pid != os.getpid()

    @property
    def loop(self) -> Loop:
        if self.is_inherited:
            self._loop, self.feeds, self._hub = Loop(self.database), {}, None
        return self._loop

    def driver_version(self) -> str:
        return psycopg.__version__

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return _url.url_of(self.client, include_password, mask)

    def establish_connection(self) -> Transport:
        # What a task's end sends goes with its outcome, even while the database is away.
        self.database.attach(self, connect=not _ending.current(self.database.fingerprint))
        return self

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

    def remove_feed(self, queue: str) -> None:
        log, group, partition = self.feeds.pop(queue).target
        self.loop.mailbox.feeds = tuple(self.feeds.values())
        if partition is None:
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
        self.loop.call_soon(self.loop.wake)

    def unregister_from_event_loop(self, connection: Transport, loop: Any) -> None:
        bell, self._loop.mailbox.bell = self._loop.mailbox.bell, None
        if bell:
            loop.remove(bell.fileno())
            bell.close()
