"""The functions of pg_queen for asyncio: on a connection of psycopg, asyncpg or SQLAlchemy, or an AsyncSession."""

from . import _calls
from ._drivers import awaitable

__all__ = [
    "cancel_job",
    "declare_cron",
    "declare_queue",
    "enqueue",
    "enqueue_many",
    "enqueue_outbox",
    "get_job",
    "push",
    "push_many",
    "push_outbox",
    "unschedule_cron",
]

enqueue = awaitable(_calls.enqueue)
enqueue_many = awaitable(_calls.enqueue_many)
push = awaitable(_calls.push)
push_many = awaitable(_calls.push_many)
enqueue_outbox = awaitable(_calls.enqueue_outbox)
push_outbox = awaitable(_calls.push_outbox)
get_job = awaitable(_calls.get_job)
cancel_job = awaitable(_calls.cancel_job)
declare_queue = awaitable(_calls.declare_queue)
declare_cron = awaitable(_calls.declare_cron)
unschedule_cron = awaitable(_calls.unschedule_cron)
