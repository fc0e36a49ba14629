"""Packages that only the tests with the current Python have."""

import asyncio
import logging
from contextlib import asynccontextmanager, suppress

import asyncpg
import flask
import flask_sqlalchemy
import psycopg_pool
import pytest
import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine

import pg_queen
from pg_queen import NewJob, aio, testing

pytestmark = pytest.mark.filterwarnings("error::pg_queen.TransactionWarning")

MESSAGES = [{"a": "%s $1 '\\\" é"}, b"\x00\xff", None]


@asynccontextmanager
async def asyncpg_pool():
    async with asyncpg.create_pool(min_size=1) as pool, pool.acquire() as conn, conn.transaction():
        yield pool, conn


@asynccontextmanager
async def psycopg_async_pool():
    async with psycopg_pool.AsyncConnectionPool(min_size=1, open=False) as pool, pool.connection() as conn:
        yield pool, conn


@asynccontextmanager
async def scoped_async_session():
    engine = create_async_engine("postgresql+asyncpg://")
    session = async_scoped_session(async_sessionmaker(binds={object: engine}), asyncio.current_task)
    try:
        async with session.begin():
            yield engine, session
    finally:
        await session.remove()
        await engine.dispose()


@pytest.mark.parametrize("transaction", [asyncpg_pool, psycopg_async_pool, scoped_async_session])
def test_a_pooled_connection_commits_and_rolls_back_and_its_pool_is_refused(transaction, q, other, jobs):
    async def main(commit):
        async with transaction() as (pool, conn):
            jobs.work(own := f"{q.name}{commit}")(lambda job: job.complete_async(conn))
            ids = await aio.enqueue_many(conn, q.name, MESSAGES)
            assert [(await aio.get_job(conn, q.name, job_id)).message for job_id in ids] == MESSAGES
            assert await aio.cancel_job(conn, q.name, await aio.enqueue(conn, q.name, 1, delay=3600)) == "cancelled"
            await aio.push_many(conn, other.name, MESSAGES)
            await aio.enqueue_many(conn, own, [NewJob(1, ttl=3600)])
            await testing.assert_enqueued_async(conn, own, 1)
            assert await testing.run_jobs_async(conn, jobs, own) == 1
            with pytest.raises(TypeError, match="has no transaction"):
                await aio.enqueue(pool, q.name, 1)
            with pytest.raises(TypeError, match="pg_queen.aio"):
                pg_queen.enqueue(conn, q.name, 1)
            if not commit:
                raise InterruptedError

    for commit in (False, True):
        with suppress(InterruptedError):
            asyncio.run(main(commit))
    assert len(q.messages()) == 3
    assert other.column("SELECT count(*) FROM queen.list_messages(%s)") == [3]


def test_a_blocking_pool_lends_connections_only_to_the_plain_functions(q):
    with psycopg_pool.ConnectionPool(min_size=1, open=False) as pool, pool.connection() as conn:
        for end in (conn.rollback, conn.commit):
            pg_queen.enqueue(conn, q.name, end.__name__)
            end()
        with pytest.raises(TypeError, match="has no transaction"):
            pg_queen.enqueue(pool, q.name, 1)
        with pytest.raises(TypeError, match="not asynchronous"):
            asyncio.run(aio.enqueue(conn, q.name, 1))
    assert q.messages() == ["commit"]


@pytest.mark.parametrize("bind", [None, "second"])
def test_a_job_commits_with_the_models_of_flask_sqlalchemy(bind, q, table):
    app, url = flask.Flask(__name__), "postgresql+psycopg://"
    app.config.update(SQLALCHEMY_DATABASE_URI=url, SQLALCHEMY_BINDS={"second": url})
    db = flask_sqlalchemy.SQLAlchemy(app)

    class Row(db.Model):
        __tablename__, __bind_key__ = table, bind
        n = db.Column(db.Integer, primary_key=True)

    with app.app_context():
        for end in (db.session.rollback, db.session.commit):
            db.session.add(Row(n=1))
            job_id = pg_queen.enqueue(db.session, q.name, end.__name__)
            assert pg_queen.get_job(db.session.connection(bind_arguments={"mapper": Row}), q.name, job_id)
            end()
        with pytest.raises(TypeError, match="has no transaction"):
            pg_queen.enqueue(db, q.name, 1)
        for engine in db.engines.values():
            engine.dispose()
    assert q.messages() == ["commit"]


@pytest.mark.parametrize("is_async", [False, True])
def test_each_handler_has_its_own_flask_context(is_async, q, db, jobs, drain):
    app, sessions = flask.Flask(__name__), []
    app.config.update(SQLALCHEMY_DATABASE_URI="postgresql+psycopg://")
    orm = flask_sqlalchemy.SQLAlchemy(app)

    def note(job):
        assert flask.current_app.name == app.name
        sessions.append(orm.session())

    async def note_async(job):
        note(job)

    jobs.work(q.name)(note_async if is_async else note)
    for n in range(2):
        pg_queen.enqueue(db, q.name, n)
    with app.app_context():
        drain()
        assert len({*sessions, orm.session()}) == 3


def test_a_new_flask_context_stays_in_the_transaction_of_its_job(q, db, jobs, drain, table):
    app = flask.Flask(__name__)
    app.config.update(SQLALCHEMY_DATABASE_URI="postgresql+psycopg://")
    orm = flask_sqlalchemy.SQLAlchemy(app)

    @jobs.work(q.name, transaction=orm.session)
    def handler(job, _):
        orm.session.execute(orm.text(f"INSERT INTO {table} VALUES ({job.attempt})"))
        with app.app_context():
            orm.session.execute(orm.text(f"INSERT INTO {table} VALUES ({10 * job.attempt})"))
            orm.session.commit()
        if job.attempt == 1:
            raise pg_queen.Retry(0)

    pg_queen.enqueue(db, q.name, 1)
    with app.app_context():
        drain()
        orm.engine.dispose()
    assert db.execute(f"SELECT * FROM {table} ORDER BY 1").fetchall() == [(2,), (20,)]


def test_sentry_gets_each_first_failure_once_with_its_exception(db, q, other, jobs, drain, request):
    events = []
    request.addfinalizer(lambda: sentry_sdk.get_global_scope().set_client(None))
    sentry_sdk.init(
        dsn="",
        default_integrations=False,
        integrations=[LoggingIntegration(event_level=logging.ERROR)],
        before_send=lambda event, hint: events.append(event),
    )
    once = {"retry_delay": "1 hour"}
    jobs.work_batch(other.name, options=once)(lambda batch: 1 / 0)

    @jobs.work(q.name, options=once)
    async def handle(job):
        raise [KeyError(), pg_queen.Retry(), pg_queen.Postpone(3600), pg_queen.Fail("no")][job.message]

    for queue in (q, other):
        pg_queen.enqueue_many(db, queue.name, range(4))
    drain()
    kinds = [event["exception"]["values"][-1]["type"] for event in events]
    assert sorted(kinds) == ["Fail", "KeyError", "ZeroDivisionError"]
