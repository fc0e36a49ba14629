"""A backend for Django's tasks framework, django.tasks. It needs Django 6."""

from pg_queen import Cancelled

from ._backend import QueenBackend
from ._flows import cancel_job, enqueue_flow, get_progress, list_steps, new_job, signal_by_key, signal_job, wait_job
from ._results import Expired, WorkerLost
from ._runner import current_job
from ._task import QueenTask, cron, exactly_once, options

__all__ = [
    "Cancelled",
    "Expired",
    "QueenBackend",
    "QueenTask",
    "WorkerLost",
    "cancel_job",
    "cron",
    "current_job",
    "enqueue_flow",
    "exactly_once",
    "get_progress",
    "list_steps",
    "new_job",
    "options",
    "signal_by_key",
    "signal_job",
    "wait_job",
]
