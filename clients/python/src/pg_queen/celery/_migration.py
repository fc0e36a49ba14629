"""Takes over the tasks that `celery migrate` moves here from another broker."""

from __future__ import annotations

import sys

from celery import current_app

from ._format import Parts
from ._settings import Settings
from ._stack import is_called_by


def is_migrating() -> bool:
    return "celery.contrib.migrate" in sys.modules and is_called_by("celery.contrib.migrate", "republish")


def adopt(parts: Parts) -> Settings:
    """Returns the settings to send it with. The command passes none of the application's, not even the codec."""
    properties = parts.properties
    is_from_redis = "body_encoding" in properties
    for name in ("body_encoding", "delivery_info", "delivery_tag"):
        properties.pop(name, None)
    # Other brokers write 0 on every task without a priority.
    if properties.get("priority") == 0:
        properties["priority"] = None
    with current_app.connection_for_write("queen://") as own:
        settings: Settings = own.transport.settings
    settings.lowest_first = is_from_redis
    return settings
