"""Finds what a project has asked for, but its worker will not do."""

import inspect
import string
from collections import defaultdict
from collections.abc import Iterator, Sequence
from difflib import get_close_matches

from django.tasks import Task

from ._backend import QueenBackend, job_priority
from ._task import cron_rules, find_task, imported_tasks


def slips_of_worker(backend: QueenBackend, queues: Sequence[str]) -> Iterator[str]:
    tasks = [task for task in imported_tasks().values() if task.backend == backend.alias]
    if not tasks:
        yield (
            f"no known task has the backend {backend.alias!r}. Tasks are found in the tasks.py of installed apps, "
            "and in OPTIONS['imports']"
        )
    if not backend.queues:  # otherwise the names have been checked against QUEUES
        yield from _unused_queues(backend, queues, {task.queue_name for task in tasks})
    yield from _merged_priorities([task for task in tasks if task.queue_name in queues])
    yield from _cron_slips()


def _unused_queues(backend: QueenBackend, queues: Sequence[str], used: set[str]) -> Iterator[str]:
    """using() can name any queue, so an unknown name is suspect only as a misspelling."""
    known = {queue.rstrip(string.digits): queue for queue in used}
    for queue in sorted({*queues, *backend.options.get("queue_options", {})} - used):
        stem = queue.rstrip(string.digits)
        if "," in queue:
            yield f"no known task has the queue {queue!r}; for several queues, repeat --queue"
        elif stem not in known and (similar := get_close_matches(stem, known, 1, 0.75)):
            yield f"no known task has the queue {queue!r}; did you mean {known[similar[0]]!r}? If not, set QUEUES"


def _merged_priorities(tasks: list[Task]) -> Iterator[str]:
    merged: defaultdict[tuple[str, str], set[int]] = defaultdict(set)
    for task in tasks:
        merged[task.queue_name, job_priority(task.priority)].add(task.priority)
    for (queue, level), numbers in merged.items():
        if len(numbers) > 1:
            yield f"in queue {queue!r}, the priorities {sorted(numbers)} are all {level!r}, so none overtakes another"


def _cron_slips() -> Iterator[str]:
    for path in cron_rules:
        task = find_task(path)
        if task is None:
            yield f"@cron on {path} is ignored, because that name does not refer to the task"
            continue
        if not isinstance(task.get_backend(), QueenBackend):
            yield f"@cron on {path} is ignored, because its backend {task.backend!r} is not queen's"
        if getattr(task, "job_options", {}).get("on_duplicate", "drop") != "drop":
            yield f"@cron on {path} ignores on_duplicate: a run that is a duplicate is dropped"
        if "dedup_window" in getattr(task, "job_options", {}):
            yield f"@cron on {path} ignores dedup_window: its schedule says how often it runs"
        try:
            inspect.signature(task.func, follow_wrapped=False).bind(*[None] * task.takes_context)
        except TypeError as error:
            yield f"@cron on {path} passes no arguments, so each run will fail: {error}"
