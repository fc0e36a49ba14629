"""Each kind of transaction is rolled back, with the real library. test_sending.py has the plain cases."""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import celery
import psycopg
import pytest
from kombu import Connection, Exchange, Producer, Queue
from shop import sql
from sqlalchemy import create_engine, event, orm, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from workers import jobs, unique

from pg_queen import Error
from pg_queen.celery import _atomic, using
from pg_queen.celery.testing import run_tasks


@pytest.fixture
def send(app, queue):
    return lambda name, **options: app.send_task(name, queue=queue, **options)


@pytest.fixture
def sent(queue):
    return lambda: sorted(job["message"]["task"] for job in jobs(queue))


def with_sqlalchemy(kind, test, **options):
    async def run():
        # That database lacks the extension.
        engine = create_async_engine(f"postgresql+asyncpg:///{'postgres' if kind == 'apart' else ''}", **options)
        if kind == "scoped":
            from sqlalchemy.ext.asyncio import async_scoped_session  # from 1.4.19 on

            conn = async_scoped_session(lambda: AsyncSession(engine), asyncio.current_task)
        else:
            conn = AsyncSession(engine) if kind != "connection" else await engine.connect()
        try:
            async with using(conn):
                await test(conn)
        finally:
            await conn.close()
            await engine.dispose()

    asyncio.run(run())


@pytest.mark.parametrize(
    "kind", ["session", pytest.param("scoped", marks=pytest.mark.any_celery), "connection", "apart"]
)
def test_a_task_follows_the_transactions_and_savepoints_of_asynchronous_sqlalchemy(send, sent, kind):
    async def test(conn):
        send("rolled back")
        await conn.rollback()
        await asyncio.to_thread(send, "rolled back from a thread")
        await conn.rollback()
        async with conn.begin():
            send("1 before the savepoint")
            savepoint = await conn.begin_nested()
            send("undone")
            async with conn.begin_nested():
                send("released, then undone")
            send("undone, too")
            await savepoint.rollback()
            async with conn.begin_nested():
                send("2 released")
            await asyncio.to_thread(send, "3 from a thread")
            send("4 last")
            assert not sent()
        send("5 alone")
        await conn.commit()
        send("closed without a commit")

    with_sqlalchemy(kind, test)
    assert [name[0] for name in sent()] == list("12345")


@pytest.mark.parametrize("kind", ["session", "connection"])
def test_a_task_that_is_refused_at_the_commit_takes_the_data_along(send, kind):
    token = unique()
    send("first", dedup_key="one")

    async def test(conn):
        await conn.execute(text(f"INSERT INTO gates VALUES ('{token}')"))
        send("second", dedup_key="one", on_duplicate="error")
        with pytest.raises(DBAPIError):
            await conn.commit()
        await conn.rollback()
        await conn.execute(text("SELECT 1"))
        await conn.commit()

    with_sqlalchemy(kind, test)
    assert not sql("SELECT 1 FROM gates WHERE token = %s", token)


def test_an_event_of_an_asynchronous_session_can_send_during_the_commit(send, sent):
    async def test(session):
        send("early")
        event.listen(session.sync_session, "before_commit", lambda _: send("late"))
        await session.commit()

    with_sqlalchemy("session", test)
    assert sent() == ["early", "late"]


@pytest.mark.parametrize("kind", ["session", "connection"])
def test_a_task_does_not_wait_for_a_commit_that_may_never_come(send, kind):
    async def test(_):
        with pytest.raises(TypeError, match="AUTOCOMMIT"):
            send("lost")

    with_sqlalchemy(kind, test, isolation_level="AUTOCOMMIT")


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_other_asynchronous_connections_take_tasks_from_a_thread(send, sent, driver):
    import asyncpg

    async def test():
        conn = await (asyncpg.connect() if driver == "asyncpg" else psycopg.AsyncConnection.connect(autocommit=True))
        with using(conn):
            for end in ("ROLLBACK", "COMMIT"):
                await conn.execute("BEGIN")
                with pytest.raises(TypeError, match="to_thread"):
                    send("not awaited")
                await asyncio.gather(*(asyncio.to_thread(send, end) for _ in range(2)))
                await conn.execute(end)
            straggler = asyncio.create_task(asyncio.to_thread(send, "too late"))
        with pytest.raises(Error, match="has ended"):
            await straggler
        await conn.close()

    asyncio.run(test())
    assert sent() == ["COMMIT"] * 2


def test_a_task_commits_and_rolls_back_with_a_scoped_session(send, sent):
    session = orm.scoped_session(orm.sessionmaker(create_engine("postgresql+psycopg2://")))
    with using(session):
        send("removed")
        session.remove()
        send("committed")
        session.commit()
    assert sent() == ["committed"]


@pytest.mark.parametrize("url", ["postgresql+psycopg2:///postgres", "sqlite://"])
def test_a_task_follows_the_commit_of_a_session_whose_database_is_not_the_broker_s(send, sent, url):
    with orm.Session(create_engine(url)) as session, using(session):
        send("rolled back")
        session.rollback()
        with session.begin_nested():
            send("1 released")
        savepoint = session.begin_nested()
        with session.begin_nested():
            send("released, then undone")
        savepoint.rollback()
        send("2 last")
        assert not sent()
        session.commit()
        send("closed without a commit")
    with orm.Session(create_engine(url, isolation_level="AUTOCOMMIT")) as session, using(session):
        send("3 at once")
    assert [name[0] for name in sent()] == list("123")


@pytest.fixture
def awaited(database, queue):
    """Sends a task that no worker runs, and whose result can be waited for."""
    with celery.Celery(broker="queen://", backend="queen://") as app:
        yield lambda: app.send_task("awaited", queue=queue)


def outcome_of_wait(result):
    with pytest.raises(celery.exceptions.TimeoutError) as raised:
        result.get(timeout=0.01)
    return "refused" if "starts only when this transaction commits" in str(raised.value) else "waits"


@pytest.mark.parametrize("url", [None, "postgresql+psycopg2://", "postgresql+psycopg2:///postgres"])
def test_a_wait_is_refused_until_the_commit(awaited, url):
    with orm.Session(create_engine(url)) if url else psycopg.connect() as conn:
        with using(conn):
            first = awaited()
            assert outcome_of_wait(first) == "refused"
        assert outcome_of_wait(first) == "refused"
        with ThreadPoolExecutor() as others:
            assert others.submit(outcome_of_wait, first).result() == "waits"
        conn.commit()
        with using(conn):
            second = awaited()
            both = celery.result.ResultSet([first, second], app=first.app)
            assert list(map(outcome_of_wait, [first, second, both])) == ["waits", "refused", "refused"]


def test_a_send_may_come_while_a_wait_is_checked(awaited):
    class Interrupting(str):
        def __hash__(self):
            awaited()  # as a thread does that shares the context
            return 0

    with psycopg.connect() as conn, using(conn):
        _atomic.note_sent(_atomic.Sent("other", Interrupting(), None))
        assert outcome_of_wait(awaited()) == "refused"


def test_a_wait_is_refused_in_the_thread_of_a_request(awaited):
    def request():
        with psycopg.connect() as conn, using(conn):
            return outcome_of_wait(awaited())

    with ThreadPoolExecutor() as threads:
        assert threads.submit(request).result() == "refused"


@pytest.mark.parametrize("url", ["postgresql+psycopg2://", "postgresql+psycopg2:///postgres"])
def test_a_wait_is_not_refused_with_autocommit(awaited, url):
    with orm.Session(create_engine(url, isolation_level="AUTOCOMMIT")) as session, using(session):
        assert outcome_of_wait(awaited()) == "waits"


@pytest.mark.parametrize("kind", ["session", "connection", "apart"])
def test_a_wait_is_refused_until_an_asynchronous_commit(awaited, kind):
    async def test(conn):
        results = [await asyncio.to_thread(awaited), awaited()]
        for outcome in "refused", "waits":
            assert [await asyncio.to_thread(outcome_of_wait, it) for it in results] == [outcome] * 2
            await conn.commit()

    with_sqlalchemy(kind, test)


def test_a_test_gets_the_result_of_a_task_that_it_has_run(database, queue):
    with celery.Celery(broker="queen://", backend="queen://") as app, psycopg.connect() as conn, using(conn):

        @app.task(shared=False)
        def seven():
            return 7

        result = seven.apply_async(queue=queue)
        run_tasks(conn, app, queue)
        assert result.get() == 7
        conn.rollback()


def test_a_connection_to_other_queues_than_the_broker_s_is_warned_of(send, caplog):
    with psycopg.connect() as conn, conn.transaction(force_rollback=True), using(conn):
        send("here")
        conn.execute("SET queen.tenant = '00000000-0000-0000-0000-000000000000'")
        send("here, too")
        assert not caplog.messages
        conn.execute("SET queen.tenant = '123e4567-e89b-12d3-a456-426614174000'")
        send("elsewhere")
    assert "workers do not get the tasks" in caplog.text


def test_a_message_for_a_temporary_queue_rolls_back():
    exchange = Exchange(unique(), "fanout")
    with Connection("queen://") as broker:
        (listener := Queue(unique(), exchange, exclusive=True)(broker)).declare()
        with psycopg.connect() as conn, using(conn):
            Producer(broker, exchange).publish("rolled back")
            conn.rollback()
            Producer(broker, exchange).publish("committed")
        assert listener.get(no_ack=True).payload == "committed"


def test_django_s_other_aliases_and_manual_transactions_are_joined_unless_that_is_turned_off(database, queue, sent):
    program = f"""import celery, django.conf
from django.db import connections, transaction
alias = {{"ENGINE": "django.db.backends.postgresql", "NAME": "{database}"}}
django.conf.settings.configure(DATABASES={{"default": alias, "orders": dict(alias)}})
def write_and_send(task, **options):
    connections["orders"].cursor().execute("INSERT INTO gates VALUES ('django')")
    celery.Celery(broker="queen://", broker_transport_options=options).send_task(task, queue="{queue}")
with transaction.atomic(), transaction.atomic("orders"):
    write_and_send("rolled back")
    write_and_send("at once", join_atomic=False)
    transaction.set_rollback(True, "orders")
transaction.set_autocommit(False, "orders")
for end in (transaction.rollback, transaction.commit):
    write_and_send(end.__name__)
    end("orders")
"""
    subprocess.run([sys.executable, "-c", program], check=True)
    assert sent() == ["at once", "commit"]


def test_a_task_after_the_last_commit_of_an_asynchronous_session_is_warned_of(send, caplog):
    async def test(session):
        send("rolled back")
        await session.rollback()
        send("committed")
        await session.commit()
        assert not caplog.messages
        send("forgotten")

    with_sqlalchemy("session", test)
    assert "closed without a commit" in caplog.text


def test_using_without_a_with_statement_is_warned_of():
    with pytest.warns(RuntimeWarning, match="no effect"):
        using(None)
