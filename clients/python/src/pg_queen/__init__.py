"""Jobs and ordered logs in PostgreSQL, with the extension queen.

The functions take the application's own connection first, and are part of its transaction. pg_queen.aio has them for
asyncio. An App collects handlers, and a Worker runs them.
"""

from . import _calls, aio
from ._app import App
from ._calls import JobInfo, NewJob, NewMessage
from ._deliveries import Delivery, Fail, Job, Message, Postpone, Retry
from ._drivers import blocking as _blocking
from ._worker import Worker
from .errors import CannotConnect, EncodeError, Error, Lost, NotAllowed, NotInstalled, Outdated

__version__ = "1.2.0"

__all__ = [
    "App",
    "CannotConnect",
    "Delivery",
    "EncodeError",
    "Error",
    "Fail",
    "Job",
    "JobInfo",
    "Lost",
    "Message",
    "NewJob",
    "NewMessage",
    "NotAllowed",
    "NotInstalled",
    "Outdated",
    "Postpone",
    "Retry",
    "Worker",
    "aio",
    "cancel_job",
    "declare_cron",
    "declare_queue",
    "enqueue",
    "enqueue_many",
    "get_job",
    "push",
    "push_many",
    "unschedule_cron",
]

enqueue = _blocking(_calls.enqueue)
enqueue_many = _blocking(_calls.enqueue_many)
push = _blocking(_calls.push)
push_many = _blocking(_calls.push_many)
get_job = _blocking(_calls.get_job)
cancel_job = _blocking(_calls.cancel_job)
declare_queue = _blocking(_calls.declare_queue)
declare_cron = _blocking(_calls.declare_cron)
unschedule_cron = _blocking(_calls.unschedule_cron)
