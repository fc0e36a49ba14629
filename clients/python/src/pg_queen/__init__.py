"""Jobs and ordered logs in PostgreSQL, with the extension queen.

The functions take the application's own connection first, and are part of its transaction. pg_queen.aio has them for
asyncio. An App collects handlers, and a Worker runs them. A Cluster stands for a connection to several servers.
"""

from . import _calls, _flows, aio
from ._app import App
from ._calls import JobInfo, NewJob, NewMessage
from ._cluster import Cluster
from ._codec import Codec, set_default_codec
from ._deliveries import Delivery, Job, Message
from ._drivers import blocking as _blocking
from ._flows import StepInfo, wait_job
from ._progress import Progress
from ._psycopg2 import keep_psycopg2
from ._steps import JobResult, Suspended
from ._verdicts import Cancelled, Fail, Postpone, Retry
from ._version import __version__
from ._worker.worker import Worker
from .errors import (
    CannotConnect,
    DecodeError,
    EncodeError,
    Error,
    Lost,
    NoSuchJob,
    NotAllowed,
    NotInstalled,
    OutcomeUnknown,
    Outdated,
    TransactionWarning,
    WrongNode,
)

__all__ = [
    "App",
    "Cancelled",
    "CannotConnect",
    "Cluster",
    "Codec",
    "DecodeError",
    "Delivery",
    "EncodeError",
    "Error",
    "Fail",
    "Job",
    "JobInfo",
    "JobResult",
    "Lost",
    "Message",
    "NewJob",
    "NewMessage",
    "NoSuchJob",
    "NotAllowed",
    "NotInstalled",
    "OutcomeUnknown",
    "Outdated",
    "Postpone",
    "Progress",
    "Retry",
    "StepInfo",
    "Suspended",
    "TransactionWarning",
    "Worker",
    "WrongNode",
    "__version__",
    "aio",
    "cancel_job",
    "declare_cron",
    "declare_queue",
    "enqueue",
    "enqueue_flow",
    "enqueue_many",
    "enqueue_outbox",
    "forget_failure",
    "get_job",
    "keep_psycopg2",
    "list_steps",
    "push",
    "push_many",
    "push_outbox",
    "set_default_codec",
    "signal_by_key",
    "signal_job",
    "unschedule_cron",
    "wait_job",
]

enqueue = _blocking(_calls.enqueue)
enqueue_many = _blocking(_calls.enqueue_many)
push = _blocking(_calls.push)
push_many = _blocking(_calls.push_many)
enqueue_outbox = _blocking(_calls.enqueue_outbox)
push_outbox = _blocking(_calls.push_outbox)
get_job = _blocking(_calls.get_job)
cancel_job = _blocking(_calls.cancel_job)
enqueue_flow = _blocking(_flows.enqueue_flow)
list_steps = _blocking(_flows.list_steps)
signal_job = _blocking(_flows.signal_job)
signal_by_key = _blocking(_flows.signal_by_key)
forget_failure = _blocking(_flows.forget_failure)
declare_queue = _blocking(_calls.declare_queue)
declare_cron = _blocking(_calls.declare_cron)
unschedule_cron = _blocking(_calls.unschedule_cron)
