"""Cancellation, changed code, a step's own limits, and the way after a failure."""

import asyncio
import builtins
import contextvars
import logging
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import pytest
from support import PATIENCE

from pg_queen import Cancelled, Fail, NewJob, Postpone, Retry, enqueue, get_job, signal_job
from pg_queen.testing import make_job, run_jobs

HOUR = 3600


def fail(error):
    raise error


@pytest.fixture(autouse=True)
def history(q):
    q.create(keep_finished="1 day", retry_delay="1 hour", visibility_timeout="1 hour")


@pytest.mark.parametrize("wait", ["signal", "sleep", "children"])
def test_a_job_that_is_cancelled_in_a_wait_cleans_up(q, other, jobs, play, order, wait):
    @jobs.work(q.name)
    def handler(job):
        with suppress(Cancelled), job.cancellable():
            order.step(job, "charge")
            if wait == "children":
                job.children("approval", [NewJob(1, queue=other.name)])
            else:
                (job.sleep if wait == "sleep" else job.wait_for_signal)("approval", HOUR)
            return order.step(job, "ship")
        order.step(job, "refund")
        job.wait_for_signal("approval" if wait == "signal" else "refunded")
        return "done"

    order.place()
    play()
    order.cancel()
    play()
    assert order.outcome == ("waiting", ["charge", "refund"])
    order.signal("approval" if wait == "signal" else "refunded")
    play()
    assert (order.outcome, order.job.result) == (("cancelled", ["charge", "refund"]), None)


def test_a_running_step_ends_and_the_next_one_is_cancelled_in_each_run(q, jobs, play, order):
    @jobs.work(q.name)
    def handler(job):
        with suppress(Cancelled), job.cancellable():
            job.step("charge", lambda: [order.cancel(), order.step(job, "inner")])
            with suppress(Exception):
                order.step(job, "optional")
            order.step(job, "ship")
        order.step(job, "refund")
        job.wait_for_signal("refunded")
        order.step(job, "mail")

    order.place()
    play()
    order.signal("refunded")
    play()
    assert order.outcome == ("cancelled", ["inner", "refund", "mail"])


def test_a_replay_gets_the_cancellation_after_the_same_failures(q, jobs, drain, order):
    @jobs.work(q.name)
    def handler(job):
        with suppress(Cancelled), job.cancellable():
            try:
                job.step("ship", lambda: fail(KeyError(order.done.append("try"), order.cancel())))
            except Exception:
                return order.step(job, "ship")
        order.step(job, "refund")
        job.wait_for_signal("refunded")

    order.place()
    drain()
    order.signal("refunded")
    drain()
    assert order.outcome == ("cancelled", ["try", "refund"])


def caused_by(cause, kind=RuntimeError):
    error = kind()
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("wrap", "state"),
    [
        (lambda it: it, "cancelled"),
        (lambda it: builtins.ExceptionGroup("", [it, builtins.ExceptionGroup("", [it])]), "cancelled"),
        (caused_by, "retrying"),
        (lambda it: caused_by(it, Fail), "dead"),
        (lambda it: builtins.ExceptionGroup("", [it, OSError("the refund")]), "retrying"),
        (lambda it: OSError("the refund"), "retrying"),
    ],
)
@pytest.mark.skipif(not hasattr(builtins, "ExceptionGroup"), reason="Python 3.11")
def test_a_cancellation_that_escapes_is_no_failure(q, jobs, drain, order, caplog, wrap, state):
    @jobs.work(q.name)
    def handler(job):
        try:
            with job.cancellable():
                job.step("charge", order.cancel)
                order.step(job, "ship")
        except Cancelled as error:
            fail(wrap(error))

    order.place()
    drain()
    has_logged = any(it.levelno >= logging.WARNING for it in caplog.records)
    assert (order.job.state, has_logged) == (state, state != "cancelled")


def test_a_job_that_raises_cancelled_by_itself_has_failed(q, jobs, drain, order):
    jobs.work(q.name)(lambda job: job.step("charge", lambda: fail(Cancelled())))
    order.place()
    drain()
    assert order.job.state == "retrying"


def test_branches_have_the_scope_where_they_were_started(q, jobs, play, order):
    @jobs.work(q.name)
    async def handler(job):
        outside = asyncio.create_task(job.wait_for_signal_async("receipt"))
        with job.cancellable():
            inside = asyncio.gather(*map(job.wait_for_signal_async, "ab"), return_exceptions=True)
        results = await asyncio.gather(inside, outside)
        order.done += *map(type, results[0]), results[1]

    order.place()
    play()
    order.cancel()
    play()
    order.signal("receipt")
    play()
    assert order.outcome == ("cancelled", [Cancelled, Cancelled, True])


def test_a_branch_that_gather_leaves_behind_is_cancelled_too(q, jobs, drain, order):
    @jobs.work(q.name)
    async def handler(job):
        is_packing, is_cancelled = asyncio.Event(), asyncio.Event()

        async def pay():
            await is_packing.wait()
            order.cancel()
            try:
                await order.step_async(job, "charge")
            finally:
                is_cancelled.set()

        async def ship():
            await job.step_async("pack", is_packing.set)
            await is_cancelled.wait()
            with job.cancellable():
                await asyncio.gather(order.step_async(job, "ship"))

        with suppress(Cancelled), job.cancellable():
            await asyncio.gather(pay(), shipping := asyncio.create_task(ship()))
        await asyncio.gather(shipping, order.step_async(job, "refund"), return_exceptions=True)

    order.place()
    drain()
    assert order.outcome == ("cancelled", ["refund"])


def test_a_cleanup_inside_the_block_is_a_dead_letter_until_it_is_moved(q, jobs, drain, order):
    @jobs.work(q.name)
    def handler(job):
        with suppress(Cancelled), job.cancellable():
            try:
                job.step("charge", order.cancel)
                order.step(job, "ship")
            except Cancelled:
                if not is_moved:
                    order.step(job, "refund")
        if is_moved:
            order.step(job, "refund")

    is_moved = False
    order.place()
    drain()
    assert order.outcome == ("dead", [])
    assert order.job.last_error == (
        'step "refund" is inside a cancellable block, so the cancellation has skipped it\n'
        "Move the cleanup behind the block. Then retry the job."
    )
    is_moved = True
    order.run_now()
    drain()
    assert order.outcome == ("cancelled", ["refund"])


async def in_task_group(*branches):
    async with asyncio.TaskGroup() as group:
        for branch in branches:
            group.create_task(branch)


IN_TASK_GROUP = pytest.param(in_task_group, marks=pytest.mark.skipif(sys.version_info < (3, 11), reason="Python 3.11"))


@pytest.mark.parametrize("join", [asyncio.gather, IN_TASK_GROUP])
@pytest.mark.parametrize("refund", ["succeeds", "fails", "is not needed"])
def test_an_escaping_cancellation_lets_the_other_branches_clean_up(q, jobs, drain, order, join, refund):
    @jobs.work(q.name)
    async def handler(job):
        is_packing, has_left = asyncio.Event(), asyncio.Event()

        async def pay():
            await is_packing.wait()
            order.cancel()
            with job.cancellable():
                await order.step_async(job, "charge")

        async def ship():
            try:
                with job.cancellable():
                    await job.step_async("pack", lambda: is_packing.set() or has_left.wait())
                    await order.step_async(job, "ship")
            except Cancelled:
                with suppress(KeyError):
                    await job.step_async("refund", lambda: order.done.append("refund") or fail_as_told())
                raise

        try:
            await join(pay(), ship())
        finally:
            has_left.set()

    def fail_as_told():
        if refund != "succeeds":
            raise OSError("503") if refund == "fails" else KeyError()

    order.place()
    drain()
    assert order.outcome == ("retrying" if refund == "fails" else "cancelled", ["refund"])


@pytest.mark.parametrize("join", [IN_TASK_GROUP])
def test_a_cleanup_that_is_cut_off_fails_the_attempt(q, jobs, drain, order, join):
    @jobs.work(q.name)
    async def handler(job):
        is_refunding = asyncio.Event()

        async def branch(name, cleanup):
            try:
                with job.cancellable():
                    await order.step_async(job, name)
            finally:
                await cleanup()

        with job.cancellable():
            await job.step_async("charge", order.cancel)
        refund = partial(job.step_async, "refund", lambda: is_refunding.set() or asyncio.Event().wait())
        await join(branch("a", is_refunding.wait), branch("b", refund))

    order.place()
    drain()
    assert order.job.state == "retrying" and 'step "refund" of the cleanup was cut off' in order.job.last_error


def test_a_thread_in_the_block_is_cancelled_and_its_failed_cleanup_counts(q, jobs, drain, order):
    @jobs.work(q.name)
    def handler(job):
        is_refunding, has_left = threading.Event(), threading.Event()

        def ship(context):
            with suppress(Cancelled):
                context.run(order.step, job, "ship")
            job.step("refund", lambda: is_refunding.set() or fail(OSError(has_left.wait(PATIENCE))))

        with job.cancellable():
            job.step("charge", order.cancel)
            try:
                order.step(job, "mail")
            finally:
                pool.submit(ship, contextvars.copy_context())
                is_refunding.wait(PATIENCE)
                has_left.set()

    order.place()
    with ThreadPoolExecutor() as pool:
        drain()
    assert order.outcome == ("retrying", []) and order.job.last_error.startswith("OSError: True")


def test_a_cancellation_postpones_the_other_jobs_of_its_batch(db, q, jobs, drain, order):
    @jobs.work_batch(q.name, batch_size=2)
    def handler(batch):
        for job in batch:
            with job.cancellable():
                job.step("charge", order.cancel if job.message == 1 else int)
                order.step(job, "ship")

    order.place()
    other = enqueue(db, q.name, 2, max_attempts=1)
    drain()
    assert (order.outcome, get_job(db, q.name, other).state) == (("cancelled", ["ship"]), "completed")


def test_an_early_signal_saves_a_failure_and_asks_for_cleanup(q, jobs, drain, order):
    @jobs.work(q.name)
    def handler(job):
        with suppress(KeyError):
            job.step("reserve", lambda: fail(KeyError(order.done.append("reserve"))))
        with job.cancellable():
            job.wait_for_signal("approval")
        if job.attempt == 1:
            raise Retry(HOUR)
        order.step(job, "refund")

    order.place()
    order.signal("approval")
    drain()
    order.cancel()
    drain()
    assert order.done == ["reserve", "refund"]


def test_any_error_passes_through_the_block():
    @dataclass(frozen=True)
    class Declined(Exception):
        pass

    with pytest.raises(Declined), make_job(1).cancellable():
        raise Declined


def test_had_passed_tells_old_jobs_from_new_ones_for_good(db, q, jobs, play):
    is_deployed, answers = False, {1: [], 2: []}

    @jobs.work(q.name)
    async def handler(job):
        await job.step_async("charge", int)
        before = is_deployed and [await job.had_passed_async("charge") for _ in range(2)]
        await job.wait_for_signal_async("approval")
        answers[job.message].append((before, await job.had_passed_async("after")))
        await job.wait_for_signal_async("closed")

    ids = [enqueue(db, q.name, 1)]
    play()
    is_deployed = True
    ids.append(enqueue(db, q.name, 2))
    for name in "approval", "closed":
        play()
        for job_id in ids:
            signal_job(db, q.name, job_id, name)
    play()
    assert answers == {1: [([True, True], False)] * 2, 2: [([False, False], False)] * 2}
    assert make_job(1).had_passed("charge") is False


@pytest.mark.parametrize("limit_of_job", [1, 25])
@pytest.mark.parametrize("is_caught", [True, False])
def test_the_handler_sees_only_the_last_error_of_a_step(q, jobs, play, order, limit_of_job, is_caught):
    errors = [Retry(0, "last"), Retry(0), Postpone(HOUR), OSError("first")]

    @jobs.work(q.name)
    def handler(job):
        try:
            job.step("charge", lambda: order.done.append(job.is_last_attempt) or fail(errors.pop()), max_attempts=3)
        except Exception as error:
            order.done.append(str(error))
            if not is_caught:
                raise
        finally:
            if errors:
                order.step(job, "too early")
        order.step(job, "decline")

    order.place(max_attempts=limit_of_job)
    play()
    assert order.job.state == "retrying" and order.job.last_error.startswith("OSError: first")
    for _ in range(2):
        order.run_now()
        play()
    tries = [False, False, False, True, "last"]
    assert order.outcome == (("completed", [*tries, "decline"]) if is_caught else ("dead", tries))


@pytest.mark.parametrize("hangs", [False, True])
def test_a_last_attempt_is_the_last_despite_the_limit_of_another_step(q, jobs, drain, order, hangs):
    @jobs.work(q.name)
    def handler(job):
        def pay():
            order.step(job, "token", max_attempts=3)
            job.step("call", partial(job.cancelled.wait, PATIENCE) if hangs else lambda: 1 / 0, time_limit=limit)

        limit = 0.01 if hangs else None
        job.step("payout", pay, max_attempts=1)

    order.place()
    drain()
    assert order.outcome == ("dead", ["token"])


@pytest.mark.parametrize("verdict", [Postpone, Retry])
def test_a_last_failure_is_saved_before_the_handler_asks_to_run_again(q, jobs, play, order, verdict):
    @jobs.work(q.name)
    def handler(job):
        try:
            job.step("payout", lambda: fail(OSError(order.done.append("payout"))), max_attempts=1)
        except OSError as error:
            order.done.append("caught")
            if order.done.count("caught") == 1:
                raise verdict(HOUR) from error

    order.place()
    play()
    order.run_now()
    play()
    assert order.outcome == ("completed", ["payout", "caught", "caught"])


def test_fail_reaches_the_handler_in_any_attempt(db, q, jobs, drain, order):
    @jobs.work(q.name)
    def handler(job):
        with suppress(Fail):
            job.transaction("charge", lambda _: fail(Fail()), db, max_attempts=3)
        order.step(job, "decline")

    order.place()
    drain()
    assert order.outcome == ("completed", ["decline"])


def test_a_step_beside_one_that_is_retried_is_saved(q, jobs, drain, order):
    @jobs.work(q.name)
    async def handler(job):
        has_begun, has_failed = asyncio.Event(), asyncio.Event()

        async def book():
            order.done.append("book")
            has_begun.set()
            await has_failed.wait()

        async def charge():
            if job.attempt == 1:
                await has_begun.wait()
                has_failed.set()
                raise Retry(0)

        await asyncio.gather(job.step_async("book", book), job.step_async("charge", charge, max_attempts=2))

    order.place()
    drain()
    assert order.outcome == ("completed", ["book"])


def test_the_time_limit_of_a_plain_step_fails_the_attempt(q, jobs, drain, order):
    @jobs.work(q.name)
    def handler(job):
        order.step(job, "quick", time_limit=HOUR)
        with suppress(Exception):
            job.step("charge", lambda: job.cancelled.wait(PATIENCE), time_limit=0.01)
        order.step(job, "decline")

    order.place()
    drain()
    assert order.outcome == ("retrying", ["quick"])
    assert order.job.last_error.startswith('TimeoutError: step "charge" took longer than 0.01 s')
    assert "in handler" in order.job.last_error and "/pg_queen/" not in order.job.last_error


def test_the_time_limit_of_an_async_step_is_its_failure(q, jobs, drain, order):
    @jobs.work(q.name)
    async def handler(job):
        for name, work, limit in ("a", asyncio.Event().wait, 0.01), ("b", lambda: fail(asyncio.TimeoutError()), HOUR):
            try:
                await job.step_async(name, work, time_limit=limit)
            except asyncio.TimeoutError as error:
                order.done.append(str(error))
        await job.wait_for_signal_async("go")

    order.place()
    drain()
    order.signal("go")
    drain()
    assert order.outcome == ("completed", ['step "a" took longer than 0.01 s', ""] * 2)


def test_the_timeout_of_an_async_step_shows_only_the_handlers_frames(q, jobs, drain, order):
    @jobs.work(q.name)
    async def handler(job):
        await job.step_async("charge", asyncio.Event().wait, time_limit=0.01)

    order.place()
    drain()
    assert "in handler" in order.job.last_error and "/pg_queen/" not in order.job.last_error


def test_a_skipped_step_is_no_other_way(q, jobs, drain, order):
    @jobs.work(q.name)
    def handler(job):
        with suppress(KeyError):
            job.step("reserve", lambda: fail(KeyError()))
        for name in "charge", "ship", "mail":
            with suppress(Cancelled), job.cancellable():
                job.step(name, order.cancel)
        order.step(job, "refund")
        if job.attempt == 1:
            raise Retry(0)

    order.place()
    drain()
    assert order.outcome == ("cancelled", ["refund"])


@pytest.mark.parametrize("value", [0, -1, True, "3", float("nan")])
@pytest.mark.parametrize("option", ["max_attempts", "time_limit"])
def test_a_bad_limit_is_refused_at_the_call(option, value):
    with pytest.raises((TypeError, ValueError)):
        make_job(1).step("charge", pytest.fail, **{option: value})


def test_max_attempts_has_the_limit_of_the_server():
    with pytest.raises(ValueError, match="32767"):
        make_job(1).step("charge", pytest.fail, max_attempts=32_768)


@pytest.mark.parametrize("way", ["step", "wait", "children", "return", "complete"])
def test_a_replay_that_goes_another_way_after_a_failure_stops(db, q, jobs, drain, order, way):
    def complete(job):
        with db.transaction():
            job.complete(db)

    ways = {
        "step": lambda job: order.step(job, "ship later"),
        "wait": lambda job: job.wait_for_signal("ship later"),
        "children": lambda job: job.children("ship later", [2]),
        "return": lambda job: None,
        "complete": complete,
    }

    @jobs.work(q.name)
    def handler(job):
        with suppress(KeyError):
            job.step("reserve", lambda: fail(KeyError()))
        if not order.done:
            order.step(job, "refund")
            raise Retry(0)
        with suppress(Exception):
            ways[way](job)

    order.place()
    drain()
    now = "its end" if way in ("return", "complete") else '"ship later"'
    assert (order.outcome, q.messages()) == (("dead", ["refund"]), [1])
    assert order.job.last_error == (
        f'after the failure of step "reserve", an earlier run went on to "refund", but this one to {now}\n'
        "Branch only on what a saved error keeps, put conditions that steps change inside steps, and guard new or"
        " removed steps with had_passed. Then retry the job."
    )


def test_a_replay_need_not_come_to_steps_inside_or_beside_others(q, jobs, drain, order):
    @jobs.work(q.name)
    def handler(job):
        with suppress(KeyError):
            job.step("reserve", lambda: fail(KeyError()))
        job.step("refund", lambda: order.step(job, "inner"))
        if job.attempt == 1:
            with ThreadPoolExecutor() as pool:
                pool.submit(order.step, job, "beside").result()
            raise Retry(0)

    order.place()
    drain()
    assert order.outcome == ("completed", ["inner", "beside"])


def test_a_branch_gets_time_to_take_its_way_again(q, jobs, drain, order, monkeypatch):
    monkeypatch.setattr("pg_queen._steps.steps.PATIENCE", PATIENCE * 200)

    @jobs.work(q.name)
    async def handler(job):
        has_failed, has_begun = asyncio.Event(), asyncio.Event()

        async def reserve():
            with suppress(KeyError):
                await job.step_async("reserve", lambda: fail(KeyError()))
            has_failed.set()
            if job.attempt > 1:
                await has_begun.wait()
            await order.step_async(job, "refund")

        async def mail():
            await has_failed.wait()
            await job.had_passed_async("loaded")
            has_begun.set()
            await order.step_async(job, "mail")

        if job.attempt == 1:
            await reserve()
            raise Retry(0)
        await asyncio.gather(reserve(), mail())

    order.place()
    drain()
    assert order.outcome == ("completed", ["refund", "mail"])


def test_a_step_sends_no_more_after_many_others(q, jobs, drain, order, statements):
    @jobs.work(q.name)
    def handler(job):
        for n in range(10, 40):
            with suppress(KeyError):
                job.step(f"try {n}", lambda: fail(KeyError()))
            job.step(f"do {n}", int)

    order.place()
    drain()
    sizes = [len(it) for it in statements if "save_step" in it]
    assert sizes[-2:] == sizes[2:4] and not any("begin_step" in it for it in statements)


@pytest.fixture
def shop(db, q, other, jobs, order):
    """Places an order in a transaction, and returns a function that runs it."""

    @jobs.work(q.name)
    def handler(job):
        order.step(job, "check")
        with suppress(Cancelled), job.cancellable():
            order.step(job, "charge")
            if job.children("pack", [NewJob(1, queue=other.name)])[0].state == "completed":
                if job.wait_for_signal("approval") or job.wait_for_signal("approval"):
                    return order.step(job, "ship")
        order.step(job, "refund")

    jobs.work(other.name)(lambda job: None)
    with db.transaction(force_rollback=True):
        order.place()
        yield partial(run_jobs, db, jobs)


@pytest.mark.parametrize(
    ("calls", "state", "done"),
    [
        ([{"cancel_at": "check"}], "cancelled", ""),
        ([{"cancel_at": "pack"}], "cancelled", "check charge refund"),
        ([{"cancel_at": "approval", "replay": True}], "cancelled", "check charge refund"),
        ([{}, {"cancel_at": "approval"}], "cancelled", "check charge refund"),
        ([{"time_out": "approval", "cancel_at": "approval#2"}], "cancelled", "check charge refund"),
        ([{"time_out": "pack"}], "completed", "check charge refund"),
        ([{"time_out": "approval"}], "waiting", "check charge"),
        ([{}, {"time_out": "approval"}, {"time_out": "approval#2"}], "completed", "check charge refund"),
    ],
)
def test_run_jobs_cancels_and_times_out(shop, order, calls, state, done):
    for options in calls:
        shop(**options)
    assert order.outcome == (state, done.split())


def test_run_jobs_times_out_a_step_and_refuses_a_name_without_effect(shop, order):
    with pytest.raises(TimeoutError, match='step "charge" took longer'):
        shop(time_out="charge")
    assert order.outcome == ("retrying", ["check"])
    for option, name in ("cancel_at", "check"), ("time_out", "aproval"):
        with pytest.raises(AssertionError, match=f"{option}='{name}': no job came"):
            shop(scheduled=True, **{option: name})


def test_run_jobs_refuses_a_timeout_that_a_cancellation_has_overtaken(shop):
    with pytest.raises(AssertionError, match="time_out='approval': no job came"):
        shop(cancel_at="approval", time_out="approval")


@pytest.mark.parametrize(("limit", "outcome"), [(HOUR, ("completed", ["decline"])), (None, ("retrying", []))])
def test_an_async_handler_can_catch_only_a_steps_own_timeout_in_a_test(db, q, jobs, order, limit, outcome):
    @jobs.work(q.name)
    async def handler(job):
        with suppress(asyncio.TimeoutError):
            await job.step_async("charge", pytest.fail, time_limit=limit)
        await order.step_async(job, "decline")

    order.place()
    run_jobs(db, jobs, time_out="charge", raise_errors=False)
    assert order.outcome == outcome
