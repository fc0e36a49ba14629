"""Tasks with queen's options, and how a task is found by its name."""

import dataclasses
import functools
import pkgutil
import sys
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Any, Generic, Literal, ParamSpec, Protocol, TypedDict, TypeVar, Unpack

from django.apps import apps
from django.conf import settings
from django.tasks import Task, TaskResult
from django.tasks.exceptions import TaskResultMismatch
from django.utils.module_loading import module_has_submodule

from pg_queen._threads import is_async_function

F = TypeVar("F")
P = ParamSpec("P")
R = TypeVar("R")
AnyTask = TypeVar("AnyTask", bound="Task[..., Any]")

if TYPE_CHECKING:
    from django.tasks import Task as _Task
else:  # Django's class is generic only in its stubs

    class _Task(Task, Generic[P, R]):
        __slots__ = ()


class JobOptions(TypedDict, total=False):
    key: str
    dedup_key: str
    dedup_scope: Literal["name", "task", "queue"]
    dedup_name: str
    dedup_window: float | timedelta
    on_duplicate: Literal["drop", "replace", "error"]
    ttl: float | timedelta
    max_attempts: int
    headers: Mapping[str, Any]


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class QueenTask(_Task[P, R], Generic[P, R]):
    """A task whose using() also accepts the options of pg_queen.enqueue."""

    job_options: JobOptions = dataclasses.field(default_factory=JobOptions, compare=False)

    def using(
        self,
        *,
        priority: int | None = None,
        queue_name: str | None = None,
        run_after: datetime | None = None,
        backend: str | None = None,
        **job_options: Unpack[JobOptions],
    ) -> "QueenTask[P, R]":
        if unknown := job_options.keys() - JobOptions.__annotations__.keys():
            raise TypeError(f"using() got an unexpected keyword argument '{min(unknown)}'")
        task: Any = Task.using(self, priority=priority, queue_name=queue_name, run_after=run_after, backend=backend)
        return dataclasses.replace(task, job_options=self.job_options | job_options)

    def get_result(self, result_id: str) -> "TaskResult[P, R]":
        return self._own(self.get_backend().get_result(result_id))

    async def aget_result(self, result_id: str) -> "TaskResult[P, R]":
        return self._own(await self.get_backend().aget_result(result_id))

    def _own(self, result: TaskResult) -> TaskResult:
        if result.task.func not in (self.func, undecodable):
            raise TaskResultMismatch(f"Task does not match (received {result.task.module_path!r})")
        return result


def undecodable(envelope: dict[str, str]) -> None:
    """Stands for the task of a result whose message this process cannot decode."""


class _WithOptions(Protocol):
    def __call__(self, task: "Task[P, R]", /) -> QueenTask[P, R]: ...


def options(**job_options: Unpack[JobOptions]) -> _WithOptions:
    """A decorator, above @task, that gives a task defaults for queen's options. Other backends ignore them.

    With it, type checkers also accept these options in the task's using().
    """

    def decorate(task: "Task[P, R]") -> QueenTask[P, R]:
        _require_task(task, "options")
        if not isinstance(task, QueenTask):
            task = QueenTask(**{field.name: getattr(task, field.name) for field in dataclasses.fields(Task)})
        return task.using(**job_options)

    return decorate


def exactly_once(function: F) -> F:
    """A decorator, below @task or an App's, that has a handler's writes commit together with its completion."""
    marked: Any = function.func if isinstance(function, Task) else function
    if is_async_function(marked):
        raise TypeError("@exactly_once needs a plain function, since Django has no transactions in async code.")
    if marked is function and getattr(function, "_queen_is_handler", False):
        raise TypeError("@exactly_once must stand below the decorator of the App.")
    marked._queen_exactly_once = True
    return function


@dataclasses.dataclass(frozen=True)
class CronRule:
    cron: str
    timezone: str | None
    skip_while: Literal["waiting", "unfinished"] | None


cron_rules: dict[str, list[CronRule]] = {}  # by the task's module_path


def cron(
    expression: str, *, timezone: str | None = None, skip_while: Literal["waiting", "unfinished"] | None = None
) -> Callable[[AnyTask], AnyTask]:
    """A decorator, above @task, that has a task enqueued on a schedule. The default time zone is TIME_ZONE."""
    if not isinstance(expression, str):
        raise TypeError('@cron needs a schedule, as in @cron("30 2 * * *").')

    def decorate(task: AnyTask) -> AnyTask:
        _require_task(task, "cron")
        rules, rule = cron_rules.setdefault(task.module_path, []), CronRule(expression, timezone, skip_while)
        if rule not in rules:  # a module may be imported again
            rules.insert(0, rule)
        return task

    return decorate


def _require_task(task: object, decorator: str) -> None:
    if not isinstance(task, Task):
        raise TypeError(f"@{decorator} must stand above @task.")


@functools.cache
def import_tasks(imports: tuple[str, ...]) -> None:
    """Imports the module or package "tasks" of each app and of the project, and the given modules."""
    packages = [config.module for config in apps.get_app_configs() if not config.name.startswith("django.")]
    if project := sys.modules.get((getattr(settings, "SETTINGS_MODULE", None) or "").partition(".")[0]):
        packages.append(project)
    for package in packages:
        if module_has_submodule(package, "tasks"):
            _import_tree(f"{package.__name__}.tasks")
    for name in imports:
        import_module(name)


def _import_tree(name: str) -> None:
    for child in pkgutil.iter_modules(getattr(import_module(name), "__path__", [])):
        if not child.name.startswith(("__", "test_")) and child.name not in ("tests", "conftest"):
            _import_tree(f"{name}.{child.name}")


def imported_tasks() -> dict[str, Task]:
    """Each under all the paths at which find_task finds it."""
    return {
        f"{path}.{name}": value
        for path, module in list(sys.modules.items())
        if type(module) is ModuleType  # no lazy ones
        for name, value in list(vars(module).items())
        if issubclass(type(value), Task)
    }


def find_task(path: str) -> Task | None:
    """Looks a task up among the modules that are imported already.

    The path comes from a message, which any producer can write. So nothing is imported for it, and no code runs
    on the way, neither a module's __getattr__ nor a lazy object's __class__.
    """
    module, _, name = path.rpartition(".")
    found = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    return found if issubclass(type(found), Task) else None
