"""result_backend = "queen://": results are in the broker's database, and commit with their jobs' outcomes."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from contextvars import ContextVar
from functools import cached_property
from math import inf
from time import monotonic
from typing import Any

from celery import current_app, signals, states
from celery.backends.base import BaseBackend
from celery.exceptions import ImproperlyConfigured, TimeoutError
from celery.result import ResultSet, result_from_tuple
from kombu.exceptions import OperationalError
from kombu.utils.compat import detect_environment

from .._threads import start_thread
from . import _chords, _node, _progress, _result_format
from ._format import NoPriority
from ._result_calls import DEFAULT_QUEUE, HEADER, ONLY_FAILED, Stored, Write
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
        failure_expires = app.conf.get("result_failure_expires")
        self._failure_expires = self.expires if failure_expires is None else self.prepare_expires(failure_expires)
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

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: Any = None, request: Any = None, **_: Any
    ) -> None:
        meta = {**self._get_result_meta(result, state, traceback, request), "task_id": task_id}
        ttl = self._failure_expires if state == states.FAILURE else self.expires
        write = {"id": (name := id_of(task_id)), "state": _result_format.state_of(state), "ttl": ttl or None}
        self.results.write({**write, "value": self._value(name, meta)}, request)
        # A codec is there to keep states from the server.
        if state == "PROGRESS" and self.results.settings.codec is None:
            _progress.note_state(task_id, result)

    def mark_as_failure(
        self, task_id: str, exc: Any, traceback: Any = None, request: Any = None, store_result: bool = True, **more: Any
    ) -> None:
        """Celery leaves out the groups in the rest of a chain. The server would fail them without the exception."""
        super().mark_as_failure(task_id, exc, traceback, request, store_result, **more)
        for end in _result_format.ends_of_signatures(getattr(request, "chain", None) or ()) if store_result else ():
            if "member" not in end and not self.results.known_here(end["id"])[0]:
                self.store_result(end["id"], exc, states.FAILURE, traceback)

    def _forget(self, task_id: str) -> None:
        self.results.write({"id": id_of(task_id), "forget": True})

    def _save_group(self, group_id: str, result: Any) -> Any:
        value = self._value(name := id_of(group_id, "group"), {"result": result.as_tuple()})
        self.results.write({"id": name, "state": "pending", "ttl": self.expires or None, "value": value})
        return result

    def _delete_group(self, group_id: str) -> None:
        self.results.write({"id": id_of(group_id, "group"), "forget": True})

    def on_task_call(self, producer: Any, task_id: str) -> dict[str, Any]:
        _about_to_send.set((task_id, self))
        return {}

    def ends(self, writes: Iterable[Write]) -> list[Write]:
        """Completes them for a job's header, from which the server writes them if it ends the job."""
        ttl = {"ttl": self._failure_expires} if self._failure_expires else {}
        return [{"queue": self._queue, **write, **({} if "member" in write else ttl)} for write in writes]

    # ---- chords ----

    def apply_chord(self, header_result_args: Any, body: Any, **_: Any) -> None:
        job = _chords.join_job(self, name := id_of(header_result_args[0], "chord"), header_result_args[1], body)
        self.results.write_with_sends({"id": name, "send": job})

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        write = {"id": id_of(group_id, "chord"), "size": chord_size, "send_to": self.app.conf.task_default_queue}
        self.results.write_with_sends(write)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        self.results.write_with_sends({"id": id_of(chord_id, "chord"), "grow": 1})

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if not (request.id and request.group):
            return
        meta = {"status": state, "result": self.encode_result(result, state), "task_id": request.id}
        meta["root_id"] = request.root_id
        if not isinstance(priority := (request.delivery_info or {}).get("priority"), NoPriority):
            meta["priority"] = priority
        write = _result_format.member(request.id, request.group, request.group_index)
        write["state"] = _result_format.state_of(state if state in states.PROPAGATE_STATES else states.SUCCESS)
        # It counts only if the write does not go with a job's outcome.
        write["send_to"] = (request.delivery_info or {}).get("routing_key") or self.app.conf.task_default_queue
        self.results.write({**write, "value": self._value(write["member"], meta)}, request)

    # ---- reading ----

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
    if not (backend := _backend_of(sender.app)):
        return
    try:
        queue = backend.results.queue
    except ImproperlyConfigured as error:
        sys.exit(str(error))  # Celery would only log an exception, and go on
    if node := _node.node_of(sender):
        node.results_queue = queue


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
