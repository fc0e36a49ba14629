"""Keeps the dedup keys of different tasks apart."""

import contextlib
import functools
import hashlib
import sys
from collections.abc import Mapping
from typing import Any

from django.tasks import Task
from django.tasks.exceptions import InvalidTask

from pg_queen._encoding import to_choice, to_name

from ._task import import_tasks, imported_tasks

_LONGEST_KEY = 255


def _scope_of(task: Task, settings: Mapping[str, Any]) -> str:
    """settings are the backend's OPTIONS."""
    own = getattr(task, "job_options", {})
    scope = own.get("dedup_scope") or ("name" if own.get("dedup_name") else settings.get("dedup_scope"))
    return to_choice(scope or "name", "name", "task", "queue")


def stored_key(task: Task, key: str, settings: Mapping[str, Any]) -> str:
    if (prefix := _prefix(task, settings)) is None:
        return key
    if _scope_of(task, settings) == "name" and not task.job_options.get("dedup_name"):
        for other in _known_tasks(settings).values():
            is_rival = other.backend == task.backend and other.module_path != task.module_path
            if is_rival and _prefix(other, settings) == prefix:
                raise InvalidTask(
                    f"The tasks {task.module_path} and {other.module_path} would share their dedup keys, since both"
                    f" have the name {prefix!r}. Give the newer one another name, or @options(dedup_name=...)."
                )
    return _joined(prefix, key)


def former_keys(task: Task, key: str, settings: Mapping[str, Any]) -> list[str]:
    """Those that the task may have had before it was renamed or moved: it stays importable there for its old jobs."""
    if (prefix := _prefix(task, settings)) is None:
        return []
    known = _known_tasks(settings)
    paths = {path for path, it in known.items() if it.func is task.func}
    prefixes = paths if _scope_of(task, settings) == "task" else {path.rpartition(".")[2] for path in paths}
    in_use = {prefix, *(_prefix(it, settings) for it in known.values())}
    return [_joined(it, key) for it in sorted(prefixes) if it not in in_use]


def _prefix(task: Task, settings: Mapping[str, Any]) -> str | None:
    if (scope := _scope_of(task, settings)) == "name":
        return getattr(task, "job_options", {}).get("dedup_name") or task.module_path.rpartition(".")[2]
    return task.module_path if scope == "task" else None


def _joined(prefix: str, key: str) -> str:
    full = f"{prefix}:{to_name(key)}"
    return full if len(full.encode()) <= _LONGEST_KEY else hashlib.sha256(full.encode()).hexdigest()


def _known_tasks(settings: Mapping[str, Any]) -> dict[str, Task]:
    return _find_tasks(tuple(settings.get("imports", ())), len(sys.modules))


@functools.lru_cache(maxsize=8)
def _find_tasks(imports: tuple[str, ...], module_count: int) -> dict[str, Task]:
    """Searching all modules is slow, so it is repeated only after an import."""
    with contextlib.suppress(ImportError):  # a web process may lack what only workers need
        import_tasks(imports)
    return imported_tasks()
