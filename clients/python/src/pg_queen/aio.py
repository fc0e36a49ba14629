"""The functions of pg_queen for asyncio: on a connection of psycopg, asyncpg or SQLAlchemy, or an AsyncSession."""

from . import _calls, _flows
from ._drivers import awaitable

__all__ = [
    "cancel_job",
    "declare_cron",
    "declare_queue",
    "enqueue",
    "enqueue_flow",
    "enqueue_many",
    "enqueue_outbox",
    "forget_failure",
    "get_job",
    "list_steps",
    "push",
    "push_many",
    "push_outbox",
    "signal_by_key",
    "signal_job",
    "unschedule_cron",
    "wait_job",
]

enqueue = awaitable(_calls.enqueue)
enqueue_many = awaitable(_calls.enqueue_many)
push = awaitable(_calls.push)
push_many = awaitable(_calls.push_many)
enqueue_outbox = awaitable(_calls.enqueue_outbox)
push_outbox = awaitable(_calls.push_outbox)
get_job = awaitable(_calls.get_job)
cancel_job = awaitable(_calls.cancel_job)
enqueue_flow = awaitable(_flows.enqueue_flow)
list_steps = awaitable(_flows.list_steps)
signal_job = awaitable(_flows.signal_job)
signal_by_key = awaitable(_flows.signal_by_key)
forget_failure = awaitable(_flows.forget_failure)
wait_job = _flows.wait_job_async
declare_queue = awaitable(_calls.declare_queue)
declare_cron = awaitable(_calls.declare_cron)
unschedule_cron = awaitable(_calls.unschedule_cron)
