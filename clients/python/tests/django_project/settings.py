"""The server comes from the PG* variables. A test changes settings of a subprocess through the JSON in SETTINGS."""

import json
import os

from pg_queen._worker import supervisor
from pg_queen.django import _connections

# No test depends on the speed of the machine.
supervisor._RECORDING_TIME = 3600
_connections._LONGEST_IDLE = 3600

changes = json.loads(os.environ.get("SETTINGS", "{}"))

SECRET_KEY = "not secret"
TIME_ZONE = "Europe/Berlin"
INSTALLED_APPS = ["pg_queen.django", "shop"]
ADMINS = ["admin@example.com"]
EMAIL_BACKEND = "shop.mail.PrintSubject"
TEST_RUNNER = "tests.runner.Runner"

DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", **changes.pop("database", {})},
    "other": {"ENGINE": "django.db.backends.postgresql", "NAME": "other", "TEST": {"DEPENDENCIES": []}},
}
DATABASES["twin"] = {**DATABASES["default"], "TEST": {"MIRROR": "default"}}
TASKS = {
    "default": {
        "BACKEND": "pg_queen.django.QueenBackend",
        "QUEUES": ["default", "mail", "a queue with a name of many characters"],
        "OPTIONS": changes.pop("options", {}),
    },
    "other": {"BACKEND": "pg_queen.django.QueenBackend", "QUEUES": [], "OPTIONS": {"database": "other"}},
    "immediate": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"},
}

globals().update(changes)
