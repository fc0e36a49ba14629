"""The shop's coroutines, with SQLAlchemy."""
import asyncio
import contextlib
import datetime
import decimal
import itertools
import json
import uuid
from functools import partial

from sqlalchemy import func, select, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

import pg_queen.aio
from interpreter import AsyncInterpreter
from pg_queen import NewJob

app = pg_queen.App()
Session = async_sessionmaker(create_async_engine("postgresql+psycopg://"))
DAY = 86400


class Unavailable(Exception):
    pass


async def query(statement):
    async with Session() as session:
        return (await session.execute(statement)).scalars().all()


async def is_up(order, service, detail=None):
    return (await query(select(func.call_service(order, service, detail))))[0]


async def call(order, service, detail=None):
    if not await is_up(order, service, detail):
        raise Unavailable(f"{service} is down")


async def book(order, what, session):
    await session.execute(select(func.book(order, what)))


async def act(job, what, session):
    await book(job.message, what, session)
    await call(job.message, what, str(job.step_key()))


async def perform(job, what, name=None, **options):
    await job.transaction_async(name or what, partial(act, job, what), using=Session, **options)


async def pay(order, what, session):
    await book(order, what, session)
    await session.commit()
    await call(order, "receipt")


@app.work("commit_in_step")
async def commit_in_step(job):
    await job.transaction_async("charge", partial(pay, job.message, "charge"), using=Session)


@app.work("step_in_transaction")
async def step_in_transaction(job):
    async with Session() as session:
        await session.execute(select(func.is_charged(job.message)))
        await job.step_async("charge", partial(act, job, "charge", session), conn=session)


@app.work("credit", transaction=Session)
@app.consume("events", group="billing", transaction=Session)
async def credit(job, session):
    await pay(job.message, "credit", session)


@app.work("credit_in_step", transaction=Session)
async def credit_in_step(job, session):
    await book(job.message, "credit", session)
    await job.step_async("receipt", lambda: call(job.message, "receipt"))


@app.work("checkout")
async def checkout(job):
    await perform(job, "charge")
    await perform(job, "ship")


@app.work("wait_in_step")
async def wait_in_step(job):
    async def charge(session):
        await book(job.message, "charge", session)
        await job.sleep_async("cooling off", DAY)
        await book(job.message, "receipt", session)

    await job.transaction_async("charge", charge, using=Session)


@app.work("caught_wait")
async def caught_wait(job):
    try:
        await job.sleep_async("cooling off", DAY)
    except BaseException:
        pass
    await perform(job, "ship")


@app.work("polling")
async def polling(job):
    for n in itertools.count():
        try:
            if await job.step_async(f"ask {n}", lambda: is_up(job.message, "export")):
                break
            await job.sleep_async(f"nap {n}", DAY)
        except BaseException:
            continue
    await perform(job, "download")


@app.work("guard_clause")
async def guard_clause(job):
    if (await query(select(func.is_charged(job.message))))[0]:
        return
    await perform(job, "charge")
    if await job.wait_for_signal_async("approval"):
        await perform(job, "ship")


@app.work("result_types")
async def result_types(job):
    async def quote():
        made = [datetime.date(2001, 2, 3), datetime.datetime(2001, 2, 3, 4, 5, 6, 7, datetime.timezone.utc),
                {"total": decimal.Decimal("9.90")}, uuid.uuid4(), "2001-02-03", 1.5]
        await call(job.message, "made", repr(made))
        return made

    await call(job.message, "seen", repr(await job.step_async("quote", quote)))
    await job.sleep_async("cooling off", DAY)


@app.work("compensation")
async def compensation(job):
    await perform(job, "charge")
    try:
        await perform(job, "ship")
    except Unavailable:
        await perform(job, "refund")
    await job.sleep_async("cooling off", DAY)


@app.work("plain_refund")
async def plain_refund(job):
    try:
        await perform(job, "ship")
    except Unavailable:
        await job.step_async("refund", lambda: call(job.message, "refund"))
    finally:
        await asyncio.shield(call(job.message, "unwinding"))    # the worker cancels the handler of a lost job


@app.work("three_tries")
async def three_tries(job):
    for _ in range(3):
        with contextlib.suppress(Unavailable):
            return await perform(job, "ship")
    await perform(job, "refund")
    await job.sleep_async("cooling off", DAY)


@app.work("alerting")
async def alerting(job):
    try:
        await perform(job, "ship")
    except Unavailable:
        await perform(job, "alert")
        await job.sleep_async("cooling off", DAY)
        raise


@app.work("no_cleanup")
async def no_cleanup(job):
    with job.cancellable():
        await perform(job, "charge")
        await job.wait_for_signal_async("approval")
        await perform(job, "ship")


@app.work("cleanup")
async def cleanup(job):
    try:
        await no_cleanup(job)
    except pg_queen.Cancelled:
        await perform(job, "refund")


@app.work("hasty")
async def hasty(job):
    await perform(job, "charge", time_limit=0.2)


@app.work("single_charge")
async def single_charge(job):
    await perform(job, "charge", max_attempts=1)


@app.work("pages")
async def pages(job):
    for page in range(6):
        await perform(job, f"page {page}")


@app.work("long_replay")
async def long_replay(job):
    for chapter in range(30):
        for page in range(10):
            await job.step_async(f"page {chapter}.{page}", lambda: page)
        await job.sleep_async(f"nap {chapter}", DAY)


@app.work("siblings")
async def siblings(job):
    try:
        await asyncio.gather(perform(job, "charge"), perform(job, "ship"))
    finally:
        await call(job.message, "unwinding")


@app.work("branches")
async def branches(job):
    async def after(wait, what):
        await wait
        await perform(job, what)

    await asyncio.gather(after(job.wait_for_signal_async("approval"), "ship"),
                         after(job.wait_for_signal_async("payment"), "receipt"),
                         after(job.sleep_async("patience", 0.2), "remind"))


@app.work("reminder")
async def reminder(job):
    reminders = 0
    while not await job.wait_for_signal_async("approval", timeout=DAY):
        reminders += 1
        await perform(job, "remind", f"remind {reminders}")
    await perform(job, "ship")


@app.work("two_items")
async def two_items(job):
    await perform(job, await job.wait_for_signal_async("item"), "first")
    await job.sleep_async("cooling off", DAY)
    await perform(job, await job.wait_for_signal_async("item"), "second")


@app.work("approval")
async def approval(job):
    value = await job.wait_for_signal_async((await query(text("TABLE deployments")))[0])
    await perform(job, f"approved: {json.dumps(value)}")


@app.work("split")
async def split(job):
    parts = await query(text('SELECT part FROM parts WHERE "order" = :order').bindparams(order=job.message))
    ended = await job.children_async("parts", [NewJob(part, queue="part") for part in parts])
    await perform(job, f"{sum(it.state == 'completed' for it in ended)} of {len(ended)} parts")


@app.work("part", transaction=Session)
async def part(job, session):
    if not await is_up(job.message, "part"):
        raise pg_queen.Fail("a bad part")
    await book(job.message, "part", session)


@app.work("settle")
@app.work("settle_late")
async def settle(job):
    async def work():
        outcome = "lost"
        with contextlib.suppress(IntegrityError):
            async with Session.begin() as session:
                await book(job.message, "settle", session)
                await call(job.message, "work")
                with contextlib.suppress(pg_queen.Lost):
                    await job.complete_async(session, "settled")
                    outcome = "completed"
        await call(job.message, "outcome", outcome)

    await asyncio.shield(work())    # a lost lease cancels the handler


@app.work("webhook", transaction=Session)
async def webhook(job, session):
    it = job.message
    signal = pg_queen.aio.signal_by_key if it["key"] else pg_queen.aio.signal_job
    try:
        return await signal(session, it["queue"], it["key"] or it["id"], it["name"], it["value"], keep=it["keep"],
                            **({"missing_ok": True} if it["missing_ok"] else {}))
    except pg_queen.NoSuchJob:
        return "refused"


@app.work("forget", transaction=Session)
async def forget(job, session):
    return await pg_queen.aio.forget_failure(session, *job.message)


@app.work("count_steps", transaction=Session)
async def count_steps(job, session):
    return len(await pg_queen.aio.list_steps(session, *job.message))


@app.work("place_order", transaction=Session)
async def place_order(job, session):
    await pg_queen.aio.enqueue(session, "approval", job.message, dedup_key=job.message)


@app.work("place_flow", transaction=Session)
async def place_flow(job, session):
    await pg_queen.aio.enqueue_flow(session, [
        NewJob(job.message, queue="part", name="part"),
        NewJob(job.message, queue="checkout", needs=["part"], dedup_key=job.message)])


class Generated(AsyncInterpreter):
    async def query(self, function, *arguments, session=()):
        async with contextlib.nullcontext(*session) if session else Session.begin() as db:
            return await db.scalar(select(getattr(func, function)(*arguments)))

    async def step(self, name, is_atomic, **options):
        if is_atomic:
            return await self.job.transaction_async(name, partial(self.work, name, True), using=Session, **options)
        return await self.job.step_async(name, partial(self.work, name, False), **options)


@app.work("generated")
async def generated(job):
    await Generated(job, job.message).handle()
