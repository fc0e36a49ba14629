"""A backend for Django's tasks framework, django.tasks. It needs Django 6."""

from ._backend import QueenBackend
from ._results import Cancelled, Expired, WorkerLost
from ._runner import current_job
from ._task import QueenTask, cron, options

__all__ = ["Cancelled", "Expired", "QueenBackend", "QueenTask", "WorkerLost", "cron", "current_job", "options"]
