"""Writes that commit with a step or a completion, and those that only seem to."""

import asyncio
import threading
from contextlib import asynccontextmanager, closing, contextmanager, nullcontext, suppress
from functools import partial
from types import SimpleNamespace

import psycopg
import pytest
from support import need

import pg_queen
from pg_queen import enqueue, get_job, list_steps, signal_job
from pg_queen.testing import run_jobs


@pytest.fixture(autouse=True)
def history(q):
    q.create(keep_finished="1 day", retry_delay="1 hour", visibility_timeout="1 hour")


def effects(db, table):
    return [n for (n,) in db.execute(f"SELECT n FROM {table} ORDER BY n")]


def engine():
    alchemy = need("sqlalchemy")
    return alchemy.create_engine("postgresql+psycopg2://", poolclass=alchemy.pool.NullPool, future=True)


def session():
    return need("sqlalchemy.orm").Session(engine())


def write(conn, table, n=1):
    sql = f"INSERT INTO {table} VALUES ({n})"
    if type(conn).__module__.startswith("sqlalchemy"):
        return conn.execute(need("sqlalchemy").text(sql))
    return conn.execute(sql) if hasattr(conn, "execute") else conn.cursor().execute(sql)


SOURCES = {
    "function": lambda: psycopg.connect,
    "psycopg2": lambda: partial(need("psycopg2").connect, ""),
    "psycopg2 pool": lambda: need("psycopg2.pool").ThreadedConnectionPool(0, 1, ""),
    "engine": engine,
    "sessionmaker": lambda: need("sqlalchemy.orm").sessionmaker(engine()),
    "sessionmaker.begin": lambda: need("sqlalchemy.orm").sessionmaker(engine()).begin,
    "scoped_session": lambda: need("sqlalchemy.orm").scoped_session(need("sqlalchemy.orm").sessionmaker(engine())),
}
FLASK = type("SQLAlchemy", (), {"session": None})()
CONNECTIONS = {"psycopg": psycopg.connect, "psycopg2": lambda: need("psycopg2").connect(""), "session": session}


@pytest.mark.parametrize("as_step", [True, False])
@pytest.mark.parametrize("source", SOURCES)
def test_a_commit_inside_takes_effect_only_with_the_whole(db, q, jobs, drain, table, source, as_step):
    using = SOURCES[source]()

    def charge(job, conn):
        write(conn, table, job.attempt)
        conn.commit()
        if job.attempt == 1:
            raise pg_queen.Retry(0)
        write(conn, table, 10)
        pg_queen.declare_queue(conn, q.name)
        return "charged"

    if as_step:
        jobs.work(q.name)(lambda job: job.transaction("charge", partial(charge, job), using=using))
    else:
        jobs.work(q.name, transaction=using)(charge)
    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).result, effects(db, table)) == ("charged", [2, 10])


def test_a_session_can_begin_commit_and_roll_back(db, q, jobs, drain, table):
    def charge(session):
        with session.begin():
            write(session, table, 1)
        write(session, table, 2)
        session.rollback()
        write(session, table, 3)

    jobs.work(q.name)(lambda job: job.transaction("charge", charge, using=SOURCES["sessionmaker"]()))
    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).state, effects(db, table)) == ("completed", [1, 3])


def test_a_session_needs_no_savepoint_until_it_has_committed(db, q, jobs, drain, table):
    alchemy, bind, savepoints = need("sqlalchemy"), engine(), []
    alchemy.event.listen(bind, "savepoint", lambda *_: savepoints.append(1))

    @jobs.work(q.name, transaction=need("sqlalchemy.orm").sessionmaker(bind))
    def handler(job, session):
        write(session, table, 1)

    enqueue(db, q.name, 1)
    drain()
    assert effects(db, table) == [1] and (not savepoints or alchemy.__version__.startswith("1."))


@pytest.mark.parametrize("undo", ["rollback", "close"])
@pytest.mark.parametrize("has_listener", [False, True])
def test_a_session_undoes_its_first_writes_but_not_those_of_a_listener(db, q, jobs, drain, table, has_listener, undo):
    alchemy, bind = need("sqlalchemy"), engine()
    if has_listener:
        alchemy.event.listen(bind, "checkout", lambda raw, *_: write(raw, table, 0))

    @jobs.work(q.name, transaction=need("sqlalchemy.orm").sessionmaker(bind))
    def handler(job, session):
        write(session, table, 1)
        with suppress(alchemy.exc.DataError):
            write(session, table, "1 / 0")
        getattr(session, undo)()
        write(session, table, 1 + job.attempt)
        if job.attempt == 1:
            raise pg_queen.Retry(0)

    enqueue(db, q.name, 1)
    drain()
    assert effects(db, table) == [0] * has_listener + [3]


@pytest.mark.parametrize("size, kept", [({}, 10), ({"pool_size": 2}, 2)])
@pytest.mark.parametrize("as_session", [True, False])
def test_a_default_engine_keeps_a_connection_for_each_handler(db, q, jobs, as_session, size, kept):
    bind = need("sqlalchemy").create_engine("postgresql+psycopg2://", future=True, **size)
    using, together = need("sqlalchemy.orm").sessionmaker(bind) if as_session else bind, threading.Barrier(10)
    jobs.work(q.name, transaction=using)(lambda job, conn: together.wait())
    pg_queen.enqueue_many(db, q.name, range(10))
    pg_queen.Worker(jobs, burst=True).run()
    assert (bind.pool.checkedin(), bind.pool.checkedout()) == (kept, 0)
    assert bind.pool.size() + bind.pool._max_overflow == size.get("pool_size", 5) + 10
    bind.dispose()


@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
def test_an_asynchronous_engine_keeps_its_connections_and_its_sessions_roll_back(db, q, jobs, table, driver):
    alchemy, started, together = need("sqlalchemy.ext.asyncio"), [], asyncio.Event()
    is_old = need("sqlalchemy").__version__.startswith("1.")
    bind = alchemy.create_async_engine(f"postgresql+{need('asyncpg' if is_old else driver).__name__}://")

    @jobs.work(q.name, transaction=need("sqlalchemy.orm").sessionmaker(bind, class_=alchemy.AsyncSession))
    async def handler(job, session):
        await write(session, table, 1)
        await session.rollback()
        await write(session, table, 2)
        started.append(job)
        if len(started) == 10:
            together.set()
        await together.wait()

    async def main():
        await pg_queen.Worker(jobs, burst=True).run_async()
        kept = bind.sync_engine.pool.checkedin()
        await bind.dispose()
        return kept

    pg_queen.enqueue_many(db, q.name, range(10))
    assert (asyncio.run(main()), effects(db, table)) == (10, [2] * 10)


@pytest.mark.parametrize("kind", ["psycopg", "session"])
def test_a_commit_on_the_connection_of_a_step_is_deferred(db, q, drain, jobs, table, kind):
    @jobs.work(q.name)
    def handler(job):
        with closing(CONNECTIONS[kind]()) as conn:
            job.step("charge", lambda: write(conn, table) and conn.commit(), conn)

    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).state, effects(db, table)) == ("completed", [1])


@asynccontextmanager
async def async_source(kind):
    if kind == "psycopg":
        yield psycopg.AsyncConnection.connect
    elif kind == "asyncpg":
        async with need("asyncpg").create_pool(min_size=0) as pool:
            yield pool
    else:
        alchemy = need("sqlalchemy.ext.asyncio")
        bind = alchemy.create_async_engine("postgresql+asyncpg://")
        yield bind if kind == "engine" else need("sqlalchemy.orm").sessionmaker(bind, class_=alchemy.AsyncSession)
        await bind.dispose()


@pytest.mark.parametrize("as_step", [True, False])
@pytest.mark.parametrize("kind", ["psycopg", "asyncpg", "engine", "sessionmaker"])
def test_asynchronous_handlers_have_transactions(db, q, jobs, table, kind, as_step):
    async def charge(job, conn):
        await write(conn, table, job.attempt)
        if kind != "asyncpg":
            await conn.commit()
        if job.attempt == 1:
            raise pg_queen.Retry(0)

    async def main():
        async def handler(job):
            await job.transaction_async("charge", partial(charge, job), using=using)

        async with async_source(kind) as using:
            jobs.work(q.name, transaction=None if as_step else using)(handler if as_step else charge)
            await pg_queen.Worker(jobs, burst=True).run_async()

    job_id = enqueue(db, q.name, 1)
    asyncio.run(main())
    assert (get_job(db, q.name, job_id).state, effects(db, table)) == ("completed", [2])


def test_the_writes_of_a_job_that_was_cancelled_roll_back(db, q, jobs, drain, table):
    @jobs.work(q.name, transaction=psycopg.connect)
    def handler(job, conn):
        write(conn, table)
        pg_queen.cancel_job(db, q.name, job.id, force=True)

    enqueue(db, q.name, 1)
    drain()
    assert effects(db, table) == []


@pytest.mark.parametrize("handler", [lambda job, conn: job.complete(conn), lambda job, conn: {"no JSON"}])
def test_a_transaction_commits_despite_an_own_completion_or_a_bad_result(db, q, jobs, drain, table, handler):
    jobs.work(q.name, transaction=psycopg.connect)(lambda job, conn: write(conn, table) and handler(job, conn))
    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).state, effects(db, table)) == ("completed", [1])


@pytest.mark.parametrize("is_batch", [False, True])
def test_the_handler_of_a_log_has_a_transaction(db, other, jobs, drain, table, is_batch):
    lags = []

    def handler(given, conn):
        for message in given if is_batch else [given]:
            write(conn, table, message.message)

    @contextmanager
    def connect():
        with psycopg.connect() as conn:
            yield conn
        lags.append(other.lag())

    (jobs.consume_batch if is_batch else jobs.consume)(other.name, transaction=connect)(handler)
    pg_queen.push_many(db, other.name, [1, 2])
    drain()
    assert (effects(db, table), lags) == ([1, 2], [0] if is_batch else [1, 0])


def test_a_job_that_is_one_transaction_has_no_steps(db, q, jobs, drain, table):
    @jobs.work(q.name, transaction=psycopg.connect)
    def handler(job, conn):
        write(conn, table)
        with suppress(Exception):
            job.sleep("rest", 3600)

    job_id = enqueue(db, q.name, 1)
    drain()
    job = get_job(db, q.name, job_id)
    assert (job.state, effects(db, table)) == ("dead", []) and "job.transaction" in job.last_error


def test_a_wait_in_the_transaction_of_a_step_rolls_it_back(db, q, jobs, drain, table):
    @jobs.work(q.name)
    def handler(job):
        job.transaction("charge", lambda conn: [write(conn, table), job.sleep("rest", 3600)], using=psycopg.connect)

    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).state, effects(db, table)) == ("dead", [])


@pytest.mark.parametrize("in_test", [False, True])
def test_a_step_in_an_open_transaction_is_refused_before_its_work(db, q, jobs, drain, in_test):
    charges = []

    @jobs.work(q.name)
    def handler(job):
        job.step("fine", int, db)
        with db.transaction():
            job.step("charge", lambda: charges.append(1), db)

    with db.transaction(force_rollback=True) if in_test else nullcontext():
        job_id = enqueue(db, q.name, 1)
        run_jobs(db, jobs, raise_errors=False) if in_test else drain()
        job = get_job(db, q.name, job_id)
    assert (job.state, charges) == ("dead", []) and "'charge' is inside an open transaction" in job.last_error


@pytest.mark.parametrize("way", ["closure", "attribute", "frame", "before", "enqueue"])
@pytest.mark.parametrize("kind", CONNECTIONS)
def test_a_plain_step_with_uncommitted_writes_is_not_saved(db, q, jobs, drain, table, kind, way):
    registry, calls = [], []

    def by_attribute(job, orders):
        job.step("charge", lambda: write(orders.conn, table) and None)

    @jobs.work(q.name)
    def handler(job):
        registry.append(CONNECTIONS[kind]())
        if way == "attribute":
            return by_attribute(job, SimpleNamespace(conn=registry[0]))
        conn = registry[0]
        if way == "before":
            write(conn, table)
        functions = {
            "closure": lambda: write(conn, table) and None,
            "frame": lambda: write(registry[0], table) and None,
            "before": lambda: calls.append(1),
            "enqueue": lambda: enqueue(conn, q.name, 2),
        }
        job.step("charge", functions[way])

    job_id = enqueue(db, q.name, 1)
    drain()
    registry[0].close()
    job = get_job(db, q.name, job_id)
    assert (job.state, list_steps(db, q.name, job_id), calls) == ("dead", [], [])
    assert "uncommitted" in job.last_error and "job.transaction" in job.last_error


@pytest.mark.parametrize("way", ["object", "global"])
def test_the_unflushed_changes_of_a_scoped_session_count_as_writes(db, q, jobs, table, way, monkeypatch):
    alchemy, orm = need("sqlalchemy"), need("sqlalchemy.orm")
    monkeypatch.setattr(FLASK, "session", SOURCES["scoped_session"]())

    class Effect(orm.declarative_base()):
        __tablename__ = table
        n = alchemy.Column(alchemy.Integer, primary_key=True)

    @jobs.work(q.name)
    def handler(job):
        FLASK.session.query(Effect).count()
        job.transaction("add", lambda _: FLASK.session.add(Effect(n=1)), using=FLASK.session)
        if way == "object":
            effect = FLASK.session.query(Effect).one()
            job.step("change", lambda: setattr(effect, "n", 2))
        else:
            job.step("change", lambda: FLASK.session.add(Effect(n=2)))

    enqueue(db, q.name, 1)
    with closing(FLASK.session), pytest.raises(pg_queen.Fail, match="'change' has left its writes uncommitted"):
        run_jobs(db, jobs)
    assert effects(db, table) == [1]


def test_a_branch_sees_the_connection_of_its_handler(db, q, jobs, drain, table):
    registry = []

    async def charge():
        await write(registry[0], table)

    @jobs.work(q.name)
    async def handler(job):
        async with await psycopg.AsyncConnection.connect() as conn:
            registry.append(conn)
            await asyncio.gather(job.step_async("charge", charge))

    job_id = enqueue(db, q.name, 1)
    drain()
    assert "uncommitted" in get_job(db, q.name, job_id).last_error


def test_reads_locks_commits_and_the_transaction_of_a_test_raise_no_alarm(db, q, jobs, table):
    write(db, table)

    @jobs.work(q.name)
    def handler(job):
        with psycopg.connect() as conn:
            job.step("commit", lambda: write(conn, table, 2) and conn.commit())
            job.step("read", lambda: conn.execute(f"SELECT FROM {table} FOR UPDATE").rowcount)
        job.step("test", lambda: write(db, table, 3).rowcount)
        job.transaction("own", lambda conn: write(conn, table, 4).rowcount, using=psycopg.connect)
        job.transaction("shared", lambda conn: write(conn, table, 5).rowcount, using=db)
        return job.wait_for_signal("go")

    with db.transaction(force_rollback=True):
        job_id = enqueue(db, q.name, 1)
        run_jobs(db, jobs)
        signal_job(db, q.name, job_id, "go")
        run_jobs(db, jobs)
        assert (get_job(db, q.name, job_id).result, effects(db, table)) == (True, [1, 2, 3, 4, 5])
    assert effects(db, table) == [1, 2, 4]


def test_sessions_can_be_bound_to_the_connection_of_a_test(db, q, jobs, table):
    with engine().connect() as conn, conn.begin() as transaction:
        using = need("sqlalchemy.orm").sessionmaker(conn)
        jobs.work(q.name)(lambda job: job.transaction("a", lambda it: write(it, table) and it.commit(), using=using))
        job_id = enqueue(conn, q.name, 1)
        run_jobs(conn, jobs)
        assert get_job(conn, q.name, job_id).state == "completed"
        assert conn.exec_driver_sql(f"TABLE {table}").fetchall() == [(1,)]
        transaction.rollback()
    assert effects(db, table) == []


@pytest.mark.parametrize("as_step", [True, False])
@pytest.mark.parametrize("kind", CONNECTIONS)
def test_a_transaction_that_its_lender_has_begun_is_committed(db, q, jobs, drain, table, kind, as_step):
    @contextmanager
    def connect():
        with closing(CONNECTIONS[kind]()) as conn:
            write(conn, table, 1)
            yield conn

    def charge(job, conn):
        write(conn, table, 2)

    if as_step:
        jobs.work(q.name)(lambda job: job.transaction("charge", partial(charge, job), using=connect))
    else:
        jobs.work(q.name, transaction=connect)(charge)
    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).state, effects(db, table)) == ("completed", [1, 2])


def test_a_lender_cannot_swallow_the_error_of_the_commit(db, q, jobs, drain, table):
    db.execute(f"ALTER TABLE {table} ADD UNIQUE (n) DEFERRABLE INITIALLY DEFERRED")

    @contextmanager
    def connect():
        with suppress(Exception), psycopg.connect() as conn:
            yield conn

    jobs.work(q.name, transaction=connect)(lambda job, conn: write(conn, table) and write(conn, table) and None)
    job_id = enqueue(db, q.name, 1)
    drain()
    assert get_job(db, q.name, job_id).state == "retrying"


def test_a_scoped_session_stays_in_the_transaction_after_a_remove(db, q, jobs, drain, table):
    scoped = SOURCES["scoped_session"]()

    @jobs.work(q.name, transaction=scoped)
    def handler(job, _):
        scoped.remove()
        write(scoped, table, job.attempt)
        scoped.commit()
        if job.attempt == 1:
            raise pg_queen.Retry(0)

    enqueue(db, q.name, 1)
    drain()
    assert effects(db, table) == [2]


def test_an_engine_without_transactions_is_refused_before_the_work(db, q, jobs, drain, table):
    using = engine().execution_options(isolation_level="AUTOCOMMIT")
    jobs.work(q.name, transaction=using)(lambda job, conn: write(conn, table))
    job_id = enqueue(db, q.name, 1)
    drain()
    assert "AUTOCOMMIT" in get_job(db, q.name, job_id).last_error and effects(db, table) == []


@pytest.mark.parametrize("as_step", [True, False])
@pytest.mark.parametrize("source", SOURCES)
def test_a_deferred_constraint_fails_the_whole(db, q, jobs, drain, table, source, as_step):
    db.execute(f"ALTER TABLE {table} ADD UNIQUE (n) DEFERRABLE INITIALLY DEFERRED")
    using = SOURCES[source]()

    def charge(job, conn):
        write(conn, table, 1)
        write(conn, table, job.attempt)

    if as_step:
        jobs.work(q.name)(lambda job: job.transaction("charge", partial(charge, job), using=using))
    else:
        jobs.work(q.name, transaction=using)(charge)
    job_id = enqueue(db, q.name, 1)
    drain()
    assert "duplicate key" in get_job(db, q.name, job_id).last_error
    q.column("SELECT queen.run_job(%s, %s)", job_id)
    drain()
    assert (get_job(db, q.name, job_id).state, effects(db, table)) == ("completed", [1, 2])


def test_psycopg_completes_and_commits_in_one_statement(db, q, jobs, drain, table):
    with closing(psycopg.connect()) as conn:
        notices = []
        conn.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        jobs.work(q.name, transaction=lambda: nullcontext(conn))(lambda job, _: write(conn, table) and None)
        job_ids = [enqueue(db, q.name, n) for n in range(2)]
        drain(concurrency=1)
        [(last,)] = db.execute("SELECT query FROM pg_stat_activity WHERE pid = %s", [conn.info.backend_pid])
        assert "queen.complete" in last and notices == []
        conn.rollback()  # psycopg refuses this while it thinks that a block is open
    assert [get_job(db, q.name, it).state for it in job_ids] == ["completed"] * 2 and effects(db, table) == [1, 1]


def test_a_connection_that_adds_to_its_transactions_still_does(db, q, jobs, drain, table):
    class Auditing(psycopg.Connection):
        @contextmanager
        def transaction(self):
            with super().transaction():
                yield
                write(self, table, 2)

    jobs.work(q.name, transaction=Auditing.connect)(lambda job, conn: write(conn, table) and None)
    enqueue(db, q.name, 1)
    drain()
    assert effects(db, table) == [1, 2]


def test_an_error_of_that_commit_gets_no_advice_on_queen(db, q, jobs, drain):
    @jobs.work(q.name, transaction=psycopg.connect)
    def handle(job, conn):
        conn.execute(
            "CREATE FUNCTION pg_temp.refuse() RETURNS trigger LANGUAGE plpgsql"
            " AS 'BEGIN RAISE insufficient_privilege; END'; CREATE TEMP TABLE late ();"
            " CREATE CONSTRAINT TRIGGER late AFTER INSERT ON late INITIALLY DEFERRED"
            " FOR EACH ROW EXECUTE FUNCTION pg_temp.refuse(); INSERT INTO late DEFAULT VALUES"
        )

    job_id = enqueue(db, q.name, 1)
    drain()
    assert get_job(db, q.name, job_id).last_error.startswith("psycopg.errors.InsufficientPrivilege")


def test_a_job_that_is_lost_before_that_statement_commits_nothing(db, q, jobs, drain, table):
    @jobs.work(q.name, transaction=psycopg.connect)
    def handle(job, conn):
        write(conn, table)
        db.execute("SELECT queen.complete(%s, %s)", [job.id, job.receipt])

    enqueue(db, q.name, 1)
    drain()
    assert effects(db, table) == []


@pytest.mark.parametrize("has_committed", [True, False])
def test_a_step_that_loses_its_connection_fails_only_if_it_is_undone(db, q, jobs, drain, table, has_committed):
    @contextmanager
    def connect():
        with closing(psycopg.connect()) as conn:
            if not has_committed:  # then queen ends the transaction with this method
                conn.execute("SELECT")
                conn.commit = conn.close
            yield conn
            raise psycopg.OperationalError("the connection is lost")

    @jobs.work(q.name)
    def handler(job):
        try:
            return job.transaction("ship", lambda conn: write(conn, table, 1) and "shipped", using=connect)
        except psycopg.OperationalError:
            return job.transaction("refund", lambda conn: write(conn, table, 2) and "refunded", using=psycopg.connect)

    job_id = enqueue(db, q.name, 1)
    drain()
    expected = ("shipped", [1]) if has_committed else ("refunded", [2])
    assert (get_job(db, q.name, job_id).result, effects(db, table)) == expected


def test_a_cancellation_after_the_commit_reaches_the_branch_after_its_step(db, q, jobs, drain, table):
    seen = []

    @asynccontextmanager
    async def connect():
        async with await psycopg.AsyncConnection.connect() as conn:
            yield conn
        asyncio.current_task().cancel()
        await asyncio.sleep(0)

    async def ship(conn):
        await write(conn, table)
        return "shipped"

    async def branch(job):
        seen.append(await job.transaction_async("ship", ship, using=connect))
        await asyncio.Event().wait()

    @jobs.work(q.name)
    async def handler(job):
        await asyncio.wait([asyncio.create_task(branch(job))])

    enqueue(db, q.name, 1)
    drain()
    assert (seen, effects(db, table)) == (["shipped"], [1])


def test_a_step_in_the_transaction_of_another_is_refused(db, q, jobs, drain, table):
    jobs.work(q.name)(lambda job: job.step("outer", lambda: job.step("inner", lambda: write(db, table)), db))
    job_id = enqueue(db, q.name, 1)
    drain()
    job = get_job(db, q.name, job_id)
    assert job.state == "dead" and "transaction of step 'outer'" in job.last_error


@pytest.mark.parametrize("source", ["function", "psycopg2", "sessionmaker"])
def test_a_replayed_error_of_the_database_tells_what_the_server_said(db, q, jobs, drain, table, source):
    db.execute(f"ALTER TABLE {table} ADD UNIQUE (n)")
    seen, using = [], SOURCES[source]()

    @jobs.work(q.name)
    def handler(job):
        try:
            job.transaction("a", lambda conn: [write(conn, table), write(conn, table)], using=using)
        except Exception as error:
            inner = getattr(error, "orig", error)
            details = inner.diag.constraint_name if source == "function" else inner.pgcode
            seen.append((type(inner).__name__, str(error), details, error.__cause__ in (None, inner)))
        job.wait_for_signal("go")

    job_id = enqueue(db, q.name, 1)
    drain()
    signal_job(db, q.name, job_id, "go")
    drain()
    assert seen == [seen[0]] * 2 and seen[0][0] == "UniqueViolation"


def test_a_session_keeps_its_savepoints_and_objects(db, q, jobs, drain, table):
    alchemy, orm = need("sqlalchemy"), need("sqlalchemy.orm")

    class Effect(orm.declarative_base()):
        __tablename__ = table
        n = alchemy.Column(alchemy.Integer, primary_key=True)

    def charge(session):
        session.add(first := Effect(n=1))
        session.commit()
        with suppress(KeyError), session.begin_nested():
            session.add(Effect(n=2))
            session.flush()
            raise KeyError
        with session.begin_nested():
            session.add(Effect(n=3))
        session.begin_nested()
        session.add(Effect(n=4))
        return first.n

    jobs.work(q.name)(lambda job: job.transaction("charge", charge, using=SOURCES["sessionmaker"]()))
    job_id = enqueue(db, q.name, 1)
    drain()
    assert (get_job(db, q.name, job_id).result, effects(db, table)) == (1, [1, 3, 4])
