"""The shop's tasks."""
import contextlib
import datetime
import decimal
import itertools
import json
import uuid

from django.db import IntegrityError, connection, transaction
from django.tasks import task

from interpreter import Interpreter, finish
from pg_queen import Cancelled, Fail, Lost, NoSuchJob, forget_failure
from pg_queen.django import current_job, enqueue_flow, exactly_once, list_steps, new_job, signal_by_key, signal_job

DAY = 86400


class Unavailable(Exception):
    pass


def query(statement, *values):
    with connection.cursor() as cursor:
        cursor.execute(statement, values)
        return [value for value, in cursor.fetchall()]


def is_up(order, service, detail=None):
    return query("SELECT call_service(%s, %s, %s)", order, service, detail)[0]


def call(order, service, detail=None):
    if not is_up(order, service, detail):
        raise Unavailable(f"{service} is down")


def book(order, what):
    query("SELECT book(%s, %s)", order, what)


def perform(order, what, name=None, **options):
    def act():
        book(order, what)
        call(order, what, str(current_job().step_key()))

    current_job().step(name or what, act, **options)


def pay(order, what):
    with transaction.atomic():
        book(order, what)
    call(order, "receipt")


@task
def commit_in_step(order):
    current_job().step("charge", lambda: pay(order, "charge"))


@task
def step_in_transaction(order):
    with transaction.atomic():
        perform(order, "charge")


@task
@exactly_once
def credit(order):
    pay(order, "credit")


@task
@exactly_once
def credit_in_step(order):
    book(order, "credit")
    current_job().step("receipt", lambda: call(order, "receipt"))


@task(queue_name="checkout")
def checkout(order):
    perform(order, "charge")
    perform(order, "ship")


@task
def wait_in_step(order):
    def charge():
        book(order, "charge")
        current_job().sleep("cooling off", DAY)
        book(order, "receipt")

    current_job().step("charge", charge)


@task
def caught_wait(order):
    try:
        current_job().sleep("cooling off", DAY)
    except BaseException:
        pass
    perform(order, "ship")


@task
def polling(order):
    job = current_job()
    for n in itertools.count():
        try:
            if job.step(f"ask {n}", lambda: is_up(order, "export")):
                break
            job.sleep(f"nap {n}", DAY)
        except BaseException:
            continue
    perform(order, "download")


@task
def guard_clause(order):
    if query("SELECT is_charged(%s)", order)[0]:
        return
    perform(order, "charge")
    if current_job().wait_for_signal("approval"):
        perform(order, "ship")


@task
def result_types(order):
    def quote():
        made = [datetime.date(2001, 2, 3), datetime.datetime(2001, 2, 3, 4, 5, 6, 7, datetime.timezone.utc),
                {"total": decimal.Decimal("9.90")}, uuid.uuid4(), "2001-02-03", 1.5]
        call(order, "made", repr(made))
        return made

    call(order, "seen", repr(current_job().step("quote", quote)))
    current_job().sleep("cooling off", DAY)


@task
def compensation(order):
    perform(order, "charge")
    try:
        perform(order, "ship")
    except Unavailable:
        perform(order, "refund")
    current_job().sleep("cooling off", DAY)


@task
def plain_refund(order):
    try:
        perform(order, "ship")
    except Unavailable:
        current_job().step("refund", lambda: call(order, "refund"), transaction=False)
    finally:
        call(order, "unwinding")


@task
def three_tries(order):
    for _ in range(3):
        with contextlib.suppress(Unavailable):
            return perform(order, "ship")
    perform(order, "refund")
    current_job().sleep("cooling off", DAY)


@task
def alerting(order):
    try:
        perform(order, "ship")
    except Unavailable:
        perform(order, "alert")
        current_job().sleep("cooling off", DAY)
        raise


@task
def no_cleanup(order):
    with current_job().cancellable():
        perform(order, "charge")
        current_job().wait_for_signal("approval")
        perform(order, "ship")


@task
def cleanup(order):
    try:
        no_cleanup.call(order)
    except Cancelled:
        perform(order, "refund")


@task
def hasty(order):
    perform(order, "charge", time_limit=0.2)


@task
def single_charge(order):
    perform(order, "charge", max_attempts=1)


@task
def pages(order):
    for page in range(6):
        perform(order, f"page {page}")


@task
def long_replay(order):
    job = current_job()
    for chapter in range(30):
        for page in range(10):
            job.step(f"page {chapter}.{page}", lambda: page)
        job.sleep(f"nap {chapter}", DAY)


@task
def reminder(order):
    reminders = 0
    while not current_job().wait_for_signal("approval", timeout=DAY):
        reminders += 1
        perform(order, "remind", f"remind {reminders}")
    perform(order, "ship")


@task
def two_items(order):
    job = current_job()
    perform(order, job.wait_for_signal("item"), "first")
    job.sleep("cooling off", DAY)
    perform(order, job.wait_for_signal("item"), "second")


@task(queue_name="approval")
def approval(order):
    value = current_job().wait_for_signal(query("TABLE deployments")[0])
    perform(order, f"approved: {json.dumps(value)}")


@task
def split(order):
    parts = query('SELECT part FROM parts WHERE "order" = %s', order)
    ended = current_job().children("parts", [new_job(part, [it]) for it in parts])
    perform(order, f"{sum(it.state == 'completed' for it in ended)} of {len(ended)} parts")


@task(queue_name="part")
@exactly_once
def part(order):
    if not is_up(order, "part"):
        raise Fail("a bad part")
    book(order, "part")


@task
def settle(order):
    outcome = "lost"
    with contextlib.suppress(IntegrityError), transaction.atomic(), contextlib.suppress(Lost):
        book(order, "settle")
        call(order, "work")
        current_job().complete(connection, "settled")
        outcome = "completed"
    call(order, "outcome", outcome)


settle_late = settle


@task
def webhook(it):
    options = {"keep": it["keep"], **({"missing_ok": True} if it["missing_ok"] else {})}
    try:
        if it["key"]:
            return signal_by_key(approval, it["key"], it["name"], it["value"], **options)
        return signal_job(f"{it['queue']}:{it['id']}", it["name"], it["value"], **options)
    except NoSuchJob:
        return "refused"


@task
def forget(it):
    return forget_failure(connection, *it)


@task
def count_steps(it):
    return len(list_steps(":".join(it)))


@task
def place_order(order):
    approval.using(dedup_key=order).enqueue(order)


@task
def place_flow(order):
    enqueue_flow([new_job(part, [order], name="part"),
                  new_job(checkout.using(dedup_key=order), [order], needs=["part"])])


@task(queue_name="pieces")
def piece():
    """No worker serves its queue."""


class Generated(Interpreter):
    async def query(self, function, *arguments, session=()):
        return query(f"SELECT {function}({', '.join(['%s'] * len(arguments))})", *arguments)[0]

    async def step(self, name, is_atomic, **options):
        return self.job.step(name, lambda: finish(self.work(name, is_atomic)), transaction=is_atomic, **options)

    async def outer_step(self, name, work):
        return await super().outer_step(name, work, transaction=False)

    def new_child(self):
        return new_job(piece)


@task
def generated(order):
    finish(Generated(current_job(), order).handle())
