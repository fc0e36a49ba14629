import os

import celery
import pytest
from shop import make_app, sql
from workers import Worker, create_queue, unique


def pytest_configure(config):
    config.addinivalue_line("markers", "any_celery: does not depend on the version of Celery, so one is enough")


def pytest_runtest_logreport(report):
    """Writes a line for each test to the file that test/clients/celery.sh names."""
    if "CELERY_VERDICTS" in os.environ and (report.when == "call" or not report.passed):
        title = report.nodeid.partition("::test_")[2].replace("_", " ")
        skip = f" # SKIP {report.longrepr[2].removeprefix('Skipped: ')}" if report.skipped else ""
        with open(os.environ["CELERY_VERDICTS"], "a") as verdicts:
            print(f"{'not ok' if report.failed else 'ok'} celery {celery.__version__}: {title}{skip}", file=verdicts)


@pytest.fixture(scope="session", autouse=True)
def database():
    name = unique("celery_")
    sql(f"CREATE DATABASE {name}")
    original, os.environ["PGDATABASE"] = os.environ["PGDATABASE"], name
    sql("CREATE EXTENSION queen; CREATE TABLE runs (n serial, token text, value text); CREATE TABLE gates (token text)")
    yield name
    os.environ["PGDATABASE"] = original
    sql(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.fixture(scope="session")
def app(database):
    with make_app() as app:
        yield app


@pytest.fixture
def queue():
    """A queue that no worker consumes yet."""
    return create_queue(visibility_timeout="1 hour")


def shared_worker(pool, **settings):
    queue = create_queue(visibility_timeout="1 hour", max_delivery_attempts=3, retry_delay=0)
    with Worker(queue, pool=pool, settings=settings) as worker:
        yield worker.ready()


@pytest.fixture(scope="session")
def prefork(database):
    yield from shared_worker("prefork")


@pytest.fixture(scope="session")
def threads(database):
    yield from shared_worker("threads", broker_heartbeat=10)


@pytest.fixture(scope="session")
def solo(database):
    yield from shared_worker("solo")


@pytest.fixture(params=["prefork", "threads", "solo"])
def worker(request):
    return request.getfixturevalue(request.param)
