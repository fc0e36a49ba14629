"""The shop's plain handlers, with SQLAlchemy."""
import contextlib
import datetime
import decimal
import itertools
import json
import uuid
from functools import partial

from sqlalchemy import create_engine, func, select, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import sessionmaker

import pg_queen
from interpreter import Interpreter, finish
from pg_queen import NewJob

app = pg_queen.App()
Session = sessionmaker(create_engine("postgresql+psycopg2://"))
DAY = 86400


class Unavailable(Exception):
    pass


def query(statement):
    with Session() as session:
        return session.execute(statement).scalars().all()


def is_up(order, service, detail=None):
    return query(select(func.call_service(order, service, detail)))[0]


def call(order, service, detail=None):
    if not is_up(order, service, detail):
        raise Unavailable(f"{service} is down")


def book(order, what, session):
    session.execute(select(func.book(order, what)))


def act(job, what, session):
    book(job.message, what, session)
    call(job.message, what, str(job.step_key()))


def perform(job, what, name=None, **options):
    job.transaction(name or what, partial(act, job, what), using=Session, **options)


def pay(order, what, session):
    book(order, what, session)
    session.commit()
    call(order, "receipt")


@app.work("commit_in_step")
def commit_in_step(job):
    job.transaction("charge", partial(pay, job.message, "charge"), using=Session)


@app.work("step_in_transaction")
def step_in_transaction(job):
    with Session() as session:
        session.execute(select(func.is_charged(job.message)))
        job.step("charge", partial(act, job, "charge", session), conn=session)


@app.work("credit", transaction=Session)
@app.consume("events", group="billing", transaction=Session)
def credit(job, session):
    pay(job.message, "credit", session)


@app.work("credit_in_step", transaction=Session)
def credit_in_step(job, session):
    book(job.message, "credit", session)
    job.step("receipt", lambda: call(job.message, "receipt"))


@app.work("checkout")
def checkout(job):
    perform(job, "charge")
    perform(job, "ship")


@app.work("wait_in_step")
def wait_in_step(job):
    def charge(session):
        book(job.message, "charge", session)
        job.sleep("cooling off", DAY)
        book(job.message, "receipt", session)

    job.transaction("charge", charge, using=Session)


@app.work("caught_wait")
def caught_wait(job):
    try:
        job.sleep("cooling off", DAY)
    except BaseException:
        pass
    perform(job, "ship")


@app.work("polling")
def polling(job):
    for n in itertools.count():
        try:
            if job.step(f"ask {n}", lambda: is_up(job.message, "export")):
                break
            job.sleep(f"nap {n}", DAY)
        except BaseException:
            continue
    perform(job, "download")


@app.work("guard_clause")
def guard_clause(job):
    if query(select(func.is_charged(job.message)))[0]:
        return
    perform(job, "charge")
    if job.wait_for_signal("approval"):
        perform(job, "ship")


@app.work("result_types")
def result_types(job):
    def quote():
        made = [datetime.date(2001, 2, 3), datetime.datetime(2001, 2, 3, 4, 5, 6, 7, datetime.timezone.utc),
                {"total": decimal.Decimal("9.90")}, uuid.uuid4(), "2001-02-03", 1.5]
        call(job.message, "made", repr(made))
        return made

    call(job.message, "seen", repr(job.step("quote", quote)))
    job.sleep("cooling off", DAY)


@app.work("compensation")
def compensation(job):
    perform(job, "charge")
    try:
        perform(job, "ship")
    except Unavailable:
        perform(job, "refund")
    job.sleep("cooling off", DAY)


@app.work("plain_refund")
def plain_refund(job):
    try:
        perform(job, "ship")
    except Unavailable:
        job.step("refund", lambda: call(job.message, "refund"))
    finally:
        call(job.message, "unwinding")


@app.work("three_tries")
def three_tries(job):
    for _ in range(3):
        with contextlib.suppress(Unavailable):
            return perform(job, "ship")
    perform(job, "refund")
    job.sleep("cooling off", DAY)


@app.work("alerting")
def alerting(job):
    try:
        perform(job, "ship")
    except Unavailable:
        perform(job, "alert")
        job.sleep("cooling off", DAY)
        raise


@app.work("no_cleanup")
def no_cleanup(job):
    with job.cancellable():
        perform(job, "charge")
        job.wait_for_signal("approval")
        perform(job, "ship")


@app.work("cleanup")
def cleanup(job):
    try:
        no_cleanup(job)
    except pg_queen.Cancelled:
        perform(job, "refund")


@app.work("hasty")
def hasty(job):
    perform(job, "charge", time_limit=0.2)


@app.work("single_charge")
def single_charge(job):
    perform(job, "charge", max_attempts=1)


@app.work("pages")
def pages(job):
    for page in range(6):
        perform(job, f"page {page}")


@app.work("long_replay")
def long_replay(job):
    for chapter in range(30):
        for page in range(10):
            job.step(f"page {chapter}.{page}", lambda: page)
        job.sleep(f"nap {chapter}", DAY)


@app.work("reminder")
def reminder(job):
    reminders = 0
    while not job.wait_for_signal("approval", timeout=DAY):
        reminders += 1
        perform(job, "remind", f"remind {reminders}")
    perform(job, "ship")


@app.work("two_items")
def two_items(job):
    perform(job, job.wait_for_signal("item"), "first")
    job.sleep("cooling off", DAY)
    perform(job, job.wait_for_signal("item"), "second")


@app.work("approval")
def approval(job):
    value = job.wait_for_signal(query(text("TABLE deployments"))[0])
    perform(job, f"approved: {json.dumps(value)}")


@app.work("split")
def split(job):
    parts = query(text('SELECT part FROM parts WHERE "order" = :order').bindparams(order=job.message))
    ended = job.children("parts", [NewJob(part, queue="part") for part in parts])
    perform(job, f"{sum(it.state == 'completed' for it in ended)} of {len(ended)} parts")


@app.work("part", transaction=Session)
def part(job, session):
    if not is_up(job.message, "part"):
        raise pg_queen.Fail("a bad part")
    book(job.message, "part", session)


@app.work("settle")
@app.work("settle_late")
def settle(job):
    outcome = "lost"
    with contextlib.suppress(IntegrityError), Session.begin() as session, contextlib.suppress(pg_queen.Lost):
        book(job.message, "settle", session)
        call(job.message, "work")
        job.complete(session, "settled")
        outcome = "completed"
    call(job.message, "outcome", outcome)


@app.work("webhook", transaction=Session)
def webhook(job, session):
    it = job.message
    signal = pg_queen.signal_by_key if it["key"] else pg_queen.signal_job
    try:
        return signal(session, it["queue"], it["key"] or it["id"], it["name"], it["value"], keep=it["keep"],
                      **({"missing_ok": True} if it["missing_ok"] else {}))
    except pg_queen.NoSuchJob:
        return "refused"


app.work("forget", transaction=Session)(lambda job, session: pg_queen.forget_failure(session, *job.message))
app.work("count_steps", transaction=Session)(lambda job, session: len(pg_queen.list_steps(session, *job.message)))


@app.work("place_order", transaction=Session)
def place_order(job, session):
    pg_queen.enqueue(session, "approval", job.message, dedup_key=job.message)


@app.work("place_flow", transaction=Session)
def place_flow(job, session):
    pg_queen.enqueue_flow(session, [NewJob(job.message, queue="part", name="part"),
                                    NewJob(job.message, queue="checkout", needs=["part"], dedup_key=job.message)])


class Generated(Interpreter):
    async def query(self, function, *arguments, session=()):
        with contextlib.nullcontext(*session) if session else Session.begin() as db:
            return db.scalar(select(getattr(func, function)(*arguments)))

    async def step(self, name, is_atomic, **options):
        if is_atomic:
            return self.job.transaction(name, lambda db: finish(self.work(name, True, db)), using=Session, **options)
        return self.job.step(name, lambda: finish(self.work(name, False)), **options)


app.work("generated")(lambda job: finish(Generated(job, job.message).handle()))
