"""A broker and result backend for Celery: broker_url = "queen://user:password@host/database"."""

from . import _lapses  # noqa: F401
from ._backend import Backend
from ._database import ConnectionLost
from ._progress import progress
from ._publishing import Unroutable
from ._tasks import idempotency_key, is_cancelled
from ._transactions import using
from ._transport import Transport

__all__ = [
    "Backend",
    "ConnectionLost",
    "Transport",
    "Unroutable",
    "idempotency_key",
    "is_cancelled",
    "progress",
    "using",
]
