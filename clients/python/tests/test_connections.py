"""Each kind of connection that an application may have."""

import asyncio
import os
from contextlib import contextmanager

import psycopg
import pytest
from psycopg.rows import dict_row
from psycopg.types.json import set_json_dumps, set_json_loads
from support import need

import pg_queen
from pg_queen import aio, testing

MESSAGES = [{"a": "%s '\\\" é"}, b"\x00\xff", None]


@contextmanager
def transaction_of(conn, commit):
    try:
        yield conn
        conn.commit() if commit else conn.rollback()
    finally:
        conn.close()


def customized_psycopg(commit):
    conn = psycopg.connect(row_factory=dict_row, cursor_factory=getattr(psycopg, "RawCursor", psycopg.ClientCursor))
    set_json_dumps(lambda value: "1/0", conn)
    set_json_loads(lambda text: 1 / 0, conn)
    return transaction_of(conn, commit)


def psycopg2(commit):
    return transaction_of(need("psycopg2").connect(cursor_factory=need("psycopg2.extras").RealDictCursor), commit)


def engine(driver):
    sqlalchemy = need("sqlalchemy")
    need(driver)
    if driver == "psycopg" and sqlalchemy.__version__.startswith("1."):
        driver = "psycopg2"
    return sqlalchemy.create_engine(f"postgresql+{driver}://", poolclass=sqlalchemy.pool.NullPool, future=True)


def sqlalchemy_session(commit):
    orm = need("sqlalchemy.orm")
    return transaction_of(orm.scoped_session(orm.sessionmaker(engine("psycopg"))), commit)


def sqlalchemy_connection(commit):
    return transaction_of(engine("psycopg2").connect(), commit)


@contextmanager
def django(commit):
    settings = need("django.conf").settings
    if not settings.configured:
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
        settings.configure(DATABASES={"default": database})
    from django.db import connection, transaction

    with transaction.atomic():
        yield connection
        transaction.set_rollback(not commit)
    connection.close()


KINDS = [customized_psycopg, psycopg2, sqlalchemy_session, sqlalchemy_connection, django]


@pytest.mark.parametrize("transaction", KINDS)
def test_messages_commit_and_roll_back_with_the_transaction(transaction, q, other):
    for commit in (False, True):
        with transaction(commit) as conn:
            ids = [pg_queen.enqueue(conn, q.name, message, delay=0, max_attempts=2) for message in MESSAGES]
            ids += pg_queen.enqueue_many(conn, q.name, MESSAGES, headers={"h": 1})
            assert [pg_queen.get_job(conn, q.name, job_id).message for job_id in ids] == MESSAGES * 2
            assert pg_queen.cancel_job(conn, q.name, ids[0]) == "cancelled"
            pg_queen.push(conn, other.name, b"\x00")
            pg_queen.push_many(conn, other.name, MESSAGES)
    assert len(q.messages()) == 5
    assert other.column("SELECT count(*) FROM queen.list_messages(%s)") == [4]


@pytest.mark.parametrize("transaction", KINDS)
def test_jobs_can_be_run_in_the_transaction_of_a_test(transaction, q, jobs):
    seen = []

    @jobs.work(q.name)
    async def handle(job):
        seen.append(job.message)

    with transaction(commit=False) as conn:
        pg_queen.enqueue_many(conn, q.name, MESSAGES)
        testing.assert_enqueued(conn, q.name, count=3)
        assert testing.run_jobs(conn, jobs) == 3
        testing.assert_not_enqueued(conn, q.name)
    assert seen == MESSAGES


@pytest.mark.parametrize("transaction", KINDS)
def test_a_test_outlives_a_failed_statement_of_a_handler(transaction, q, other, jobs):
    @jobs.work(q.name)
    def handle(job):
        pg_queen.enqueue(conn, other.name, job.message)
        if job.message == "breaks":
            pg_queen.push(conn, q.name, "to a work queue")
        raise pg_queen.Fail("without breaking anything")

    with transaction(commit=False) as conn:
        pg_queen.enqueue_many(conn, q.name, ["breaks", "fails"])
        assert testing.run_jobs(conn, jobs, raise_errors=False) == 2
        assert [job.message for job in testing.enqueued_jobs(conn, other.name)] == ["fails"]


def test_a_legacy_sqlalchemy_connection_commits_as_for_an_insert(q):
    sqlalchemy = need("sqlalchemy")
    is_legacy = sqlalchemy.__version__.startswith("1.")
    q.create()
    with sqlalchemy.create_engine("postgresql+psycopg2://", poolclass=sqlalchemy.pool.NullPool).connect() as conn:
        pg_queen.enqueue(conn, q.name, 1)
    assert q.messages() == ([1] if is_legacy else [])


async def async_psycopg():
    return await psycopg.AsyncConnection.connect(row_factory=dict_row)


def async_engine():
    sqlalchemy = need("sqlalchemy")
    driver = "asyncpg" if sqlalchemy.__version__.startswith("1.") else "psycopg"
    need(driver)
    create = need("sqlalchemy.ext.asyncio").create_async_engine
    return create(f"postgresql+{driver}://", poolclass=sqlalchemy.pool.NullPool)


async def async_sqlalchemy_session():
    return need("sqlalchemy.ext.asyncio").AsyncSession(async_engine())


async def async_sqlalchemy_connection():
    return await async_engine().connect()


@pytest.mark.parametrize("connect", [async_psycopg, async_sqlalchemy_session, async_sqlalchemy_connection])
def test_messages_commit_and_roll_back_under_asyncio(connect, q, other):
    async def main():
        conn = await connect()
        for end in (conn.rollback, conn.commit):
            ids = [await aio.enqueue(conn, q.name, 1), *await aio.enqueue_many(conn, q.name, MESSAGES)]
            assert [(await aio.get_job(conn, q.name, job_id)).message for job_id in ids] == [1, *MESSAGES]
            await aio.push_many(conn, other.name, MESSAGES)
            await end()
        with pytest.raises(TypeError, match="pg_queen.aio"):
            pg_queen.enqueue(conn, q.name, 1)
        await conn.close()

    asyncio.run(main())
    assert len(q.messages()) == 4
    assert other.column("SELECT count(*) FROM queen.list_messages(%s)") == [3]


@pytest.mark.parametrize("transaction", [psycopg2, sqlalchemy_session, django])
def test_errors_are_explained_through_any_wrapper(transaction, q, role, monkeypatch):
    monkeypatch.setenv("PGUSER", role().removeprefix("user="))
    with transaction(commit=False) as conn, pytest.raises(pg_queen.NotAllowed):
        pg_queen.enqueue(conn, q.name, 1)
