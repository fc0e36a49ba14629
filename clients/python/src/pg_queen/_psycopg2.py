"""Lets a Django project stay on psycopg2, although this package installs psycopg 3, which Django prefers."""

from __future__ import annotations

import sys
from importlib import import_module

from .errors import Error


def keep_psycopg2() -> None:
    """Call it in settings.py. Django then goes on using psycopg2, and only queen's own connections use psycopg 3."""
    import_module("psycopg2")
    newer, sys.modules["psycopg"] = sys.modules["psycopg"], None  # type: ignore[assignment]
    try:
        driver = import_module("django.db.backends.postgresql.base").Database
    finally:
        sys.modules["psycopg"] = newer
    if driver.__name__ != "psycopg2":
        raise Error("Django has chosen psycopg 3 already: call keep_psycopg2() at the top of settings.py")
