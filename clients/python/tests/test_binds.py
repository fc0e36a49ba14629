"""Sessions of SQLAlchemy that have a transaction for each of several engines."""

from contextlib import suppress

import pytest
import sqlalchemy
from sqlalchemy import orm

import pg_queen


def engine(url="postgresql+psycopg2://", **options):
    return sqlalchemy.create_engine(url, poolclass=sqlalchemy.pool.NullPool, future=True, **options)


@pytest.fixture
def model(table):
    class Row(orm.declarative_base()):
        __tablename__ = table
        n = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)

    return Row


@pytest.mark.parametrize("has_default", [True, False])
@pytest.mark.parametrize("flushes", [True, False])
def test_a_job_joins_the_bind_that_has_the_data(has_default, flushes, q, model):
    with orm.Session(engine() if has_default else None, binds={model: engine()}) as session:
        for end in (session.rollback, session.commit):
            session.add(model(n=1))
            if flushes:
                session.flush()
            job_id = pg_queen.enqueue(session, q.name, end.__name__)
            for conn in (session, session.connection(bind_arguments={"mapper": model})):
                assert pg_queen.get_job(conn, q.name, job_id)
            savepoint = session.begin_nested()
            pg_queen.enqueue(session, q.name, "undone")
            savepoint.rollback()
            end()
    assert q.messages() == ["commit"]


@pytest.mark.parametrize("writes_first", [True, False])
@pytest.mark.parametrize("url", ["postgresql+psycopg2:///postgres", "sqlite://"])
def test_a_job_follows_the_commit_of_data_in_another_database(url, writes_first, q, model):
    data, seen = engine(url), []

    @sqlalchemy.event.listens_for(data, "commit")
    def fail_at_first(conn):
        seen.append(q.messages())
        if len(seen) <= 10:  # the session's own order is random
            raise OSError

    @sqlalchemy.event.listens_for(data, "connect")
    def create_table(conn, _):
        conn.cursor().execute(f"CREATE TEMP TABLE {model.__tablename__} (n int)")

    q.create()
    with orm.Session(engine(), binds={model: data}) as session:
        for n in range(11):
            if writes_first:
                session.add(model(n=n))
            pg_queen.enqueue(session, q.name, n)
            if not writes_first:
                session.add(model(n=n))
            with suppress(OSError):
                session.commit()
            session.close()
    assert (seen, q.messages()) == ([[]] * 11, [10])


def test_a_session_with_a_replica_sends_to_its_primary(q, model):
    primary, replica = engine(), engine(connect_args={"options": "-c default_transaction_read_only=on"})

    class RoutingSession(orm.Session):
        def get_bind(self, mapper=None, clause=None):
            return primary if self._flushing or isinstance(clause, sqlalchemy.sql.Update) else replica

    with RoutingSession() as session, session.begin():
        session.connection()
        session.add(model(n=1))
        pg_queen.enqueue(session, q.name, 1)
    assert q.messages() == [1]


def test_what_has_no_transaction_in_postgresql_is_refused(q):
    for conn, reason in [
        (engine(), "has no transaction"),
        (orm.sessionmaker(engine()), "has no transaction"),
        (orm.Session(engine("sqlite://")), "needs PostgreSQL"),
        (orm.Session(), "no default bind"),
    ]:
        with pytest.raises((TypeError, sqlalchemy.exc.UnboundExecutionError), match=reason):
            pg_queen.enqueue(conn, q.name, 1)
