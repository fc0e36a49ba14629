"""Serves `celery migrate`, which moves tasks between this broker and another."""

from __future__ import annotations

import sys

from celery import current_app

from ._format import Parts
from ._settings import Settings
from ._stack import is_called_by


def is_migrating() -> bool:
    return "celery.contrib.migrate" in sys.modules and is_called_by("celery.contrib.migrate", "start")


def settings_of_app() -> Settings:
    """The command passes none of them to its connections, not even the codec."""
    with current_app.connection_for_write("queen://") as own:
        return own.transport.settings


def adopt(parts: Parts) -> Settings:
    """Returns the settings to send it with."""
    properties, settings = parts.properties, settings_of_app()
    settings.lowest_first = "body_encoding" in properties  # it comes from Redis, and not from RabbitMQ
    for name in ("body_encoding", "delivery_info", "delivery_tag"):
        properties.pop(name, None)
    # Other brokers write 0 on every task without a priority.
    if properties.get("priority") == 0:
        properties["priority"] = None
    return settings
