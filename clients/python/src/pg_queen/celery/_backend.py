"""result_backend = "queen://": results are in the broker's database, and commit with their jobs' outcomes."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from contextvars import ContextVar
from functools import cached_property, partial
from math import inf
from time import monotonic
from typing import Any

from celery import current_app, signals, states
from celery._state import get_current_worker_task
from celery.backends.base import BaseBackend
from celery.exceptions import ImproperlyConfigured, TaskRevokedError, TimeoutError
from celery.result import ResultSet, result_from_tuple
from celery.utils.functional import arity_greater
from kombu.exceptions import EncodeError, OperationalError
from kombu.utils.compat import detect_environment

from .._threads import start_thread
from . import _chords, _ending, _node, _progress, _result_format
from ._format import NoPriority
from ._log import logger
from ._result_calls import DEFAULT_QUEUE, HEADER, LARGEST_VALUE, ONLY_FAILED, Stored, Write
from ._result_format import id_of
from ._result_waits import Inbox, waits_for
from ._results import Results
from ._stack import is_called_by, name_of

Meta = dict[str, Any]
Callback = Callable[..., object] | None

# Celery tells the backend of each send, unless the task ignores its result.
_about_to_send: ContextVar[tuple[str, Backend] | None] = ContextVar("pg_queen.celery.about_to_send", default=None)
# While get() looks for a parent's error: the failures that it has heard of.
_failed_parents: ContextVar[dict[str, Stored] | None] = ContextVar("pg_queen.celery.failed_parents", default=None)


class Backend(BaseBackend):
    supports_autoexpire = supports_native_join = supports_result_compression = supports_failure_expires = True
    is_async = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(app, url=url, **options)
        if url and url.rstrip("/") != "queen:" and url != app.conf.broker_write_url:
            raise ImproperlyConfigured('results are kept in the broker\'s database: set result_backend = "queen://"')
        self.thread_safe = True
        self._options = dict(app.conf.result_backend_transport_options or {})
        self._queue = self._options.pop("queue", DEFAULT_QUEUE)
        if self._options.pop("global_keyprefix", None):
            hint = 'remove it. To keep the results of applications apart, give each its own "queue" in its place'
            raise ImproperlyConfigured(f"queen cannot honour the result backend's option 'global_keyprefix': {hint}")
        self._ttl = self._failure_ttl = _result_format.ttl_of("result_expires", self.expires)
        if (given := app.conf.get("result_failure_expires")) is not None:
            self._failure_ttl = _result_format.ttl_of("result_failure_expires", self.prepare_expires(given))
        _chords.register(app)

    def __reduce__(self, args: Any = (), kwargs: Any = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        return "queen://"

    @cached_property
    def results(self) -> Results:
        transport = self.app.connection_for_write().transport
        if transport.driver_type != "queen":
            raise ImproperlyConfigured('result_backend = "queen://" needs a broker_url that begins with queen://')
        hint = 'the only one is "queue", which keeps the results of applications apart'
        transport.database.warn_ignored((f"the result backend's option {name!r}", hint) for name in self._options)
        return Results(transport.database, transport.settings, self._queue)

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        return isinstance(exc, OperationalError)

    # ---- writing ----

    def _value(self, name: str, data: Meta) -> str:
        return _result_format.pack(name, self.encode(data), self.content_type, self.results.settings.codec)

    def _outcome(self, name: str, meta: Meta) -> Write:
        """A task that has done its work must not become a dead letter over the size of its result."""
        value = self._value(name, meta)
        if len(value) > LARGEST_VALUE and meta["status"] == states.SUCCESS and _ending.running():
            error = EncodeError(f"the task has succeeded, but {_result_format.too_large(value)}")
            logger.error("The result of task %s is not stored: %s", name, error)
            meta = {**meta, "status": states.FAILURE, "result": self.encode_result(error, states.FAILURE)}
            value = self._value(name, meta)
        return {"state": _result_format.state_of(meta["status"]), "value": value}

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: Any = None, request: Any = None, **_: Any
    ) -> None:
        meta = {**self._get_result_meta(result, state, traceback, request), "task_id": task_id}
        ttl = self._failure_ttl if state == states.FAILURE else self._ttl
        self.results.write({"id": (name := id_of(task_id)), "ttl": ttl, **self._outcome(name, meta)}, request)
        # A codec is there to keep states from the server.
        if state == "PROGRESS" and self.results.settings.codec is None:
            _progress.note_state(task_id, result)

    def mark_as_failure(
        self, task_id: str, exc: Any, traceback: Any = None, request: Any = None, store_result: bool = True, **more: Any
    ) -> None:
        super().mark_as_failure(task_id, exc, traceback, request, store_result, **more)
        self.end_unrun(getattr(request, "chain", None), exc, states.FAILURE, request, traceback, store_result)

    def mark_as_revoked(
        self, task_id: str, reason: str = "", request: Any = None, store_result: bool = True, **more: Any
    ) -> None:
        super().mark_as_revoked(task_id, reason, request, store_result, **more)
        error = TaskRevokedError(reason)
        self.end_unrun(getattr(request, "chain", None), error, states.REVOKED, request, None, store_result)

    def end_unrun(
        self, signatures: Any, error: Any, state: str, request: Any, traceback: Any = None, store_result: bool = True
    ) -> None:
        """Celery leaves some pending: groups after a failure, all after a revocation, and chords around a chord."""
        for end in _result_format.ends_of_signatures(signatures or ()):
            name: str = end.get("member") or end["id"]
            meta = {**self._get_result_meta(self.encode_result(error, state), state, traceback, None), "task_id": name}
            if "member" in end:
                self._count(end, self._outcome(name, meta), request)
            elif store_result and not self.results.known_here(name)[0]:
                self.results.write({**end, "ttl": self._failure_ttl, **self._outcome(name, meta)}, request)

    def _call_task_errbacks(self, request: Any, exc: Any, traceback: Any) -> None:
        """An errback that runs here, and is not sent, may tell others to look at the failure."""
        headers = (getattr(self.app.tasks.get(it["task"]), "__header__", None) for it in request.errbacks or ())
        if any(it and not isinstance(it, partial) and arity_greater(it, 1) for it in headers):
            with suppress(OperationalError):  # it also goes with the outcome
                self.results.write_ahead(id_of(request.id), request)
        super()._call_task_errbacks(request, exc, traceback)

    def _forget(self, task_id: str) -> None:
        self.results.write({"id": id_of(task_id), "forget": True})

    def _save_group(self, group_id: str, result: Any) -> Any:
        value = self._value(name := id_of(group_id, "group"), {"result": result.as_tuple()})
        self.results.write({"id": name, "state": "pending", "ttl": self._ttl, "value": value})
        return result

    def _delete_group(self, group_id: str) -> None:
        self.results.write({"id": id_of(group_id, "group"), "forget": True})

    def on_task_call(self, producer: Any, task_id: str) -> dict[str, Any]:
        _about_to_send.set((task_id, self))
        return {}

    def ends(self, writes: Iterable[Write]) -> list[Write]:
        """Completes them for a job's header, from which the server writes them if it ends the job."""
        ttl = {"ttl": self._failure_ttl} if self._failure_ttl else {}
        return [{"queue": self._queue, **write, **({} if "member" in write else ttl)} for write in writes]

    # ---- chords ----

    def apply_chord(self, header_result_args: Any, body: Any, **_: Any) -> None:
        job = _chords.join_job(self, name := id_of(header_result_args[0], "chord"), header_result_args[1], body)
        self.results.write_with_sends({"id": name, "send": job})

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        if not _chords.is_size_of_part(sys._getframe(1)):
            write = {"id": id_of(group_id, "chord"), "size": chord_size, "send_to": self.app.conf.task_default_queue}
            self.results.write_with_sends(write)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        if task := get_current_worker_task():  # its additions share its position
            added = vars(task.request).setdefault("_queen_members", {task.request.id})
            if result.id in added:
                raise _chords.repeated(result.id, "what one task adds to a chord")
            added.add(result.id)
        self.results.write_with_sends({"id": id_of(chord_id, "chord"), "grow": 1})

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        # Celery would count an unrun group or chord as one member, but end_unrun counts its tasks.
        if not (request.id and request.group) or getattr(request, "subtask_type", None):
            return
        status = state if state in states.PROPAGATE_STATES else states.SUCCESS
        meta = {"status": status, "result": self.encode_result(result, state), "task_id": request.id}
        meta["root_id"] = request.root_id
        if not isinstance(priority := (request.delivery_info or {}).get("priority"), NoPriority):
            meta["priority"] = priority
        member = _result_format.member(request.id, request.group, request.group_index)
        self._count(member, self._outcome(id_of(request.id), meta), request)

    def count_ignored(self, request: Any) -> None:
        """A task may store its own outcome and raise Ignore, after which Celery does not tell its chord."""
        if (stored := self.results.known_here(id_of(request.id))[1]) and stored["state"] != "pending":
            member = _result_format.member(request.id, request.group, request.group_index)
            self._count(member, {"state": stored["state"], "value": stored["value"]}, request)

    def _count(self, member: Write, outcome: Write, request: Any) -> None:
        # It counts only if the write does not go with a job's outcome.
        send_to = (request.delivery_info or {}).get("routing_key") or self.app.conf.task_default_queue
        self.results.write({**member, **outcome, "send_to": send_to}, request)

    # ---- reading ----

    def task_result_exists(self, task_id: str) -> bool:
        return bool(self.results.read([id_of(task_id)]))

    def _decoded(self, stored: Stored) -> Meta:
        return self.decode(_result_format.unpack(stored["value"], self.results.settings.codec))

    def meta_of(self, stored: Stored) -> Meta:
        if "value" in stored:
            return self.meta_from_decoded(self._decoded(stored))
        status, error = _result_format.ended_by_server(stored)
        return {"status": status, "result": error, "traceback": None, "children": [], "task_id": stored["id"]}

    def _get_task_meta_for(self, task_id: str) -> Meta:
        found = _failed_parents.get()
        if found is None or not is_called_by("celery.result", "_maybe_reraise_parent_error"):
            found = self.results.read([id_of(task_id)])
        stored = found.get(id_of(task_id))
        return self.meta_of(stored) if stored else {"status": states.PENDING, "result": None}

    def _restore_group(self, group_id: str) -> Meta | None:
        stored = self.results.read([name := id_of(group_id, "group")]).get(name)
        if not stored or "value" not in stored:
            return None
        return {"result": result_from_tuple(self._decoded(stored)["result"], self.app)}

    # ---- waiting ----

    def add_pending_result(self, result: Any, weak: bool = False) -> Any:
        """As with Redis, only greenlets call back by themselves. Celery's own callbacks need no wait."""
        then = sys._getframe(1)
        is_of_application = then.f_back and not str(name_of(then.f_back)[0]).startswith(("celery.", "vine."))
        if name_of(then) == ("celery.result", "then") and is_of_application and detect_environment() != "default":
            start_thread("then", lambda: self.wait_for_pending(result, propagate=False))
        return result

    def wait_for_pending(
        self, result: Any, callback: Callback = None, propagate: bool = True, **options: Any
    ) -> Any:
        parents = [it for node in result._parents() for it in _unfinished(node)] if propagate else []
        for _, meta in self.get_many([result.id], parents=parents, **options):
            result._maybe_set_cache(meta)
        return result.maybe_throw(propagate=propagate, callback=callback)

    def iter_native(self, result: Any, on_message: Callback = None, **options: Any) -> Iterator[tuple[str, Any]]:
        awaited: dict[str, list[Any]] = {}
        for node in result.results:
            if isinstance(node, ResultSet):
                yield node.id, node.results
            elif node._cache:
                yield node.id, node._cache
            else:
                awaited.setdefault(node.id, []).append(node)
        for task_id, meta in self.get_many(awaited, on_message=on_message, **options):
            for node in awaited[task_id]:
                node._maybe_set_cache(dict(meta))
            yield task_id, meta

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = 0.5,
        on_message: Callback = None,
        on_interval: Callback = None,
        max_iterations: int | None = None,
        parents: Iterable[str] = (),
        **_: Any,
    ) -> Iterator[tuple[str, Meta]]:
        """Yields the tasks as they become ready."""
        self._ensure_not_eager()
        wanted = {id_of(it): it for it in task_ids}
        failed: dict[str, Stored] = {}
        deadline = inf if timeout is None else monotonic() + timeout
        inbox = Inbox(dict.fromkeys(map(id_of, parents), ONLY_FAILED), deadline)

        def tick() -> None:
            token = _failed_parents.set(failed)
            try:
                if on_interval:
                    on_interval()
            finally:
                _failed_parents.reset(token)

        with closing(self._changes(wanted, inbox, max(interval or 0.5, 0.01), bool(max_iterations))) as changes:
            for stored in changes:
                if stored and stored["id"] in wanted:
                    meta = self.meta_of(stored)
                    if on_message:
                        on_message(meta)
                    if stored["state"] != "pending":
                        yield wanted.pop(stored["id"]), meta
                    if not parents or stored["state"] in ("pending", "completed"):
                        continue
                    # The caller gets the error of the task that has failed first, and not ChordError.
                    failed.update(self.results.read(list(map(id_of, parents))))
                elif stored:
                    failed[stored["id"]] = stored
                tick()

    def _changes(self, wanted: Mapping[str, str], inbox: Inbox, interval: float, only_once: bool) -> Any:
        """Yields each change until nothing is wanted any more, and None at intervals."""
        results = self.results
        if only_once or inbox.deadline < monotonic() + 0.1:  # a sleep might not get its first answer in time
            yield from results.read(list(wanted)).values()
        for name in list(wanted):
            if stored := results.known_here(name)[1]:
                yield stored
        if only_once or not wanted:
            return
        inbox.versions.update(dict.fromkeys(wanted, 0))
        tick_at = monotonic() + interval
        with waits_for(results.database, results.queue).watching(inbox):
            while wanted:
                if inbox.news:
                    if isinstance(news := inbox.news.popleft(), Exception):
                        raise news
                    yield news
                elif (now := monotonic()) >= inbox.deadline:
                    raise TimeoutError("The operation timed out.")
                elif now >= tick_at:
                    tick_at = now + interval
                    yield None
                else:
                    inbox.has_news.wait(min(tick_at, inbox.deadline) - now)
                    inbox.has_news.clear()


def _unfinished(node: Any) -> list[str]:
    if isinstance(node, ResultSet):
        return [it for child in node.results for it in _unfinished(child)]
    return [] if node._cache else [node.id]


def _backend_of(app: Any) -> Backend | None:
    """Does not create another kind of backend before Celery would."""
    is_named = "queen" in str(app.backend_cls or app.conf.result_backend).partition(":")[0]
    return app.backend if is_named and isinstance(app.backend, Backend) else None


@signals.worker_init.connect
def _prepare_worker(sender: Any, **_: Any) -> None:
    try:
        queue = backend.results.queue if (backend := _backend_of(sender.app)) else None
    except ImproperlyConfigured as error:
        sys.exit(str(error))  # Celery would only log an exception, and go on
    if queue and (node := _node.node_of(sender)):
        node.results_queue = queue
        signals.task_postrun.connect(_count_ignored)


def _count_ignored(task: Any, state: str | None = None, **_: Any) -> None:
    if state == states.IGNORED and task.request.chord and task.request.group and isinstance(task.backend, Backend):
        task.backend.count_ignored(task.request)


@signals.before_task_publish.connect
def _list_results(headers: dict[str, Any], body: Any, **_: Any) -> None:
    task_id, backend = _about_to_send.get() or ("", None)
    if task_id != headers.get("id") and (backend := _backend_of(current_app)):
        task_id = headers.get("id", "")
    if backend and task_id == headers.get("id") and isinstance(body, tuple):
        options = {**body[2], "group_id": headers.get("group"), "group_index": headers.get("group_index")}
        options["ignore_result"] = headers.get("ignore_result")
        if ends := backend.ends(_result_format.ends_of_task(headers["id"], options)):
            headers[HEADER] = ends
