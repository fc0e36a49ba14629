"""Teaches kombu the scheme queen://.

kombu has no entry point for transports, but loads those for serializers when it is imported. So every program that
uses kombu imports this module, which therefore stands outside pg_queen and imports no database driver.
"""

import sys
from importlib import import_module
from importlib.util import find_spec

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES.setdefault("queen", "pg_queen.celery:Transport")

# Without an encoder and a decoder, kombu can neither send nor accept anything under this content type.
NO_SERIALIZER = (None, None, "application/x-queen-transport")


def check_driver(**_: object) -> list[object]:
    """A system check of Django. It only informs, since a warning would fail projects that have chosen psycopg 3."""
    from django.core.checks import Info
    from django.db import connections

    if not any(it.vendor == "postgresql" and it.Database.__name__ == "psycopg" for it in connections.all()):
        return []
    text = "Django uses psycopg 3, which pg-queen needs, although psycopg2 is installed. Some raw SQL differs there."
    hint = 'To stay on psycopg2, add "import pg_queen; pg_queen.keep_psycopg2()" to settings.py. Or else uninstall it.'
    return [Info(text, hint=hint, id="pg_queen.I001")]


# This is the only code of the package that runs in a project which has merely installed it.
if "django.conf" in sys.modules and find_spec("psycopg2"):
    import_module("django.core.checks").register(check_driver)
