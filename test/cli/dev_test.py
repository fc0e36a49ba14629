"""queen dev: a private server in a folder."""
# tier: more
import contextlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg2

from harness import PATIENCE, Database, contains, equal, main, test, until

AS_USER = Path(__file__).resolve().parents[2] / "tools/as_user.sh"
BINDIR = Path(str(shutil.which("initdb"))).parent
HOME = Path(tempfile.mkdtemp()).resolve()


def as_user(*command: str) -> None:
    subprocess.run([AS_USER, *command], cwd=HOME, check=True)


class Dev(subprocess.Popen[str]):
    """A run of queen dev, as a user who is not root."""

    def __init__(self, *arguments: str, **environment: str) -> None:
        self.errors_path = Path(tempfile.mkdtemp(dir=HOME)) / "errors"
        with self.errors_path.open("w") as errors:
            super().__init__([AS_USER, "env", *map("=".join, environment.items()), HOME / "queen", "dev", *arguments],
                             cwd=HOME, stdout=subprocess.PIPE, stderr=errors, text=True)

    def said(self) -> str:
        return self.errors_path.read_text()

    def ready(self) -> "Dev":
        assert self.stdout
        words = (self.stdout.readline() + self.stdout.readline()).split()
        assert words[::2] == ["database:", "pages:"], self.said()
        self.url, self.pages = words[1::2]
        self.port = urlsplit(self.url).port
        return self

    def value(self, query: str, **options: str) -> Any:
        with contextlib.closing(psycopg2.connect(self.url, **options)) as session:
            session.autocommit = True
            cursor = session.cursor()
            cursor.execute(query)
            return cursor.fetchall()[0][0] if cursor.description else None

    def __exit__(self, *error: Any) -> None:
        self.terminate()
        super().__exit__(*error)


def refusal(*arguments: str, status: int = 1) -> str:
    with Dev(*arguments) as dev:
        assert dev.stdout
        equal(dev.stdout.readline(), "")
        equal(dev.wait(PATIENCE), status)
        return dev.said()


def postmaster() -> int:
    return int((HOME / ".queen/data/postmaster.pid").read_text().split()[0])


@contextlib.contextmanager
def replaced(file: str, text: str) -> Iterator[None]:
    path = HOME / ".queen" / file
    before = path.read_text()
    path.write_text(text)
    try:
        yield
    finally:
        path.write_text(before)


def mock_installation(version: str, has_queen: bool) -> str:
    folder = HOME / f"postgres{version}"
    (folder / "extension").mkdir(parents=True)
    (folder / "extension" / ("queen.control" if has_queen else "other.control")).touch()
    (folder / "initdb").write_text(f"#!/bin/sh\necho VERSION={version}.1; echo share_path={folder}\n")
    (folder / "initdb").chmod(0o755)
    return str(folder)


@test
def first_start(db: Database) -> None:
    """the server fires timers, the pages show its queues, and a second start has the same URL and data"""
    with Dev(PGSERVICE="none", PGSSLMODE="require", PGOPTIONS="-c default_transaction_read_only=on",
             LC_ALL="xx_YY") as dev:
        dev.ready().value("SELECT queen.enqueue('invoices', '17', delay => '10 ms')")
        assert until(lambda: dev.value("SELECT count(*) FROM queen.list_jobs('invoices') WHERE state = 'ready'") == 1)
        browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(), urllib.request.ProxyHandler({}))
        browser.open(dev.pages).read()
        assert until(lambda: b"invoices" in browser.open(dev.pages.split("?")[0]).read())
        equal((HOME / ".queen/url").read_text(), dev.url + "\n")
        with contextlib.closing(psycopg2.connect(dev.url)):
            dev.send_signal(signal.SIGINT)
            equal(dev.wait(PATIENCE), 0)
    contains((HOME / ".queen/server.log").read_text(), "database system is shut down")
    assert not (HOME / ".queen/url").exists()
    with Dev() as again:
        equal(again.ready().url, dev.url)
        equal(again.value("SELECT message FROM queen.dequeue('invoices')"), 17)


@test
def private(db: Database) -> None:
    """other users can neither read the folder nor connect without the password, and git leaves the folder out"""
    with Dev() as dev:
        equal(dev.ready().value("SELECT array_agg(DISTINCT auth_method) FROM pg_hba_file_rules"), ["scram-sha-256"])
        equal((dev.value("SHOW listen_addresses"), dev.value("SHOW unix_socket_directories")), ("127.0.0.1", ""))
        contains(db.error("ls", "-d", dev.url.replace("@", "x@"), status=3), "password authentication failed")
        equal((HOME / ".queen").stat().st_mode & 0o777, 0o700)
        equal((HOME / ".queen/.gitignore").read_text(), "*\n")


@test
def two_at_once(db: Database) -> None:
    """a folder has one server; a second folder works beside it, with an odd name, and after a kill during initdb"""
    name = "it's, \"$ü\" \\ %p/" + "long " * 40
    with Dev(name) as killed:
        assert until(lambda: (HOME / name / "data.new").exists() or (HOME / name / "data").exists(), pause=0.01)
        killed.kill()
    with Dev() as first, Dev(name) as second:
        equal(second.ready().value("SHOW data_directory"), str(HOME / name / "data"))
        assert first.ready().port != second.port
        contains(refusal(), "already running")
        equal((HOME / ".queen/url").read_text(), first.url + "\n")


@test
def taken_port(db: Database) -> None:
    """a port that is taken is an error if it was asked for, and otherwise replaced with a warning"""
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = str(other.getsockname()[1])
        contains(refusal("--port", port), f"port {port}", "--port")
        contains(refusal("--listen", port), f"port {port}", "--listen")
        with replaced("port", port), Dev() as dev:
            contains(dev.ready().said(), f"port {port} is taken, so the URL now has port {dev.port}")


@test
def killed(db: Database) -> None:
    """SIGKILL stops the server too, and the next start waits for that"""
    with Dev() as dev:
        dev.ready()
        server = postmaster()
        os.kill(server, signal.SIGSTOP)
        dev.kill()
    with Dev() as again:
        until(again.said)
        os.kill(server, signal.SIGCONT)
        contains(again.said(), "waiting for the previous server")
        if not until((HOME / ".queen/url").exists):
            os.kill(server, signal.SIGINT)
            raise AssertionError("the server has outlived the program")
        equal(again.ready().url, dev.url)


@test
def crash(db: Database) -> None:
    """the program ends with its server, and the next start recovers what was committed"""
    with Dev() as dev:
        dev.ready().value("SELECT queen.enqueue('kept', '1')")
        os.kill(postmaster(), signal.SIGKILL)
        equal(dev.wait(PATIENCE), 1)
        contains(dev.said(), "the server has stopped", "server.log")
    with Dev() as dev:
        equal(dev.ready().value("SELECT message FROM queen.dequeue('kept')"), 1)


@test
def after_reboot(db: Database) -> None:
    """neither a reused process id nor chmod prevents a start, but a process that works in the data directory does"""
    data = HOME / ".queen/data"

    @contextlib.contextmanager
    def named_in_pid_file(directory: Path) -> Iterator[None]:
        script = 'cd "$1" && echo $$ >"$2" && echo && exec cat'
        with subprocess.Popen([AS_USER, "sh", "-c", script, "sh", directory, data / "postmaster.pid"],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
            assert other.stdout and other.stdout.readline()
            yield

    with named_in_pid_file(data):
        contains(refusal(), "postmaster.pid")
    data.chmod(0o777)
    with named_in_pid_file(HOME), Dev() as dev:
        dev.ready()


@test
def changed_by_sql(db: Database) -> None:
    """the server still starts if database app or the preloading needs a repair, and says so"""
    with Dev() as dev:
        dev.ready().value("ALTER DATABASE app SET default_transaction_read_only = on")
    with Dev() as dev:
        assert "not set up" not in dev.ready().said() and "preload" not in dev.said(), dev.said()
        dev.value("ALTER DATABASE app RESET ALL; ALTER DATABASE app ALLOW_CONNECTIONS false", dbname="postgres")
    with replaced("data/postgresql.auto.conf", "shared_preload_libraries = plpgsql"), Dev() as dev:
        dev.ready().value("ALTER DATABASE app ALLOW_CONNECTIONS true", dbname="postgres")
        contains(dev.said(), '"app" was not set up', "add queen to shared_preload_libraries")


@test
def older_queen(db: Database) -> None:
    """the data of an older queen is updated"""
    version = "SELECT extversion FROM pg_extension WHERE extname = 'queen'"
    with Dev() as dev:
        dev.ready().value('CREATE DATABASE "old/?"')
        dev.value("CREATE EXTENSION queen; SELECT queen.enqueue('old', '2')", dbname="old/?")
        dev.value("UPDATE pg_extension SET extversion = '1.99' WHERE extname = 'queen'", dbname="old/?")
    # test/t runs the real updates, which need the libraries of old releases
    script = Path(db.value("SELECT setting FROM pg_config WHERE name = 'SHAREDIR'"),
                  f"extension/queen--1.99--{db.value(version)}.sql")
    script.touch(0o644)
    try:
        with Dev() as dev:
            equal(dev.ready().value(version, dbname="old/?"), db.value(version))
            equal(dev.value("SELECT message FROM queen.dequeue('old')", dbname="old/?"), 2)
            contains(dev.said(), "from 1.99")
    finally:
        script.unlink()


@test
def several_versions(db: Database) -> None:
    """of several installations, it takes the one that has the extension and the version of the data"""
    major = str(db.value("SELECT current_setting('server_version_num')::int / 10000"))
    bare, newer = mock_installation(major, False), mock_installation("98", True)
    with Dev(PATH=f"{bare}:{newer}:{BINDIR}") as dev:
        dev.ready()
    contains(refusal("unmade", "--bindir", bare), f"PostgreSQL {major} without queen")
    assert not (HOME / "unmade").exists()
    contains(refusal("--bindir", newer), f"postgresql-{major}-queen", "has PostgreSQL 98")


@test
def refusals(db: Database) -> None:
    """foreign folders stay untouched, and what cannot work is refused with its reason"""
    as_user("mkdir", "-p", "project/data.new")
    contains(refusal("project"), "is not empty")
    equal((os.listdir(HOME / "project"), (HOME / "project").stat().st_mode & 0o777), (["data.new"], 0o755))
    contains(refusal("queen"), "could not create folder")
    contains(refusal("a\nb"), "line break")
    contains(refusal("deep/" * 200), "900 bytes")
    contains(refusal("-d", "shop", status=2), "--dbname")
    contains(refusal("--listen", "0.0.0.0", status=2), "only this machine")
    with replaced("data/postgresql.auto.conf", "work_mem = plenty"):
        contains(refusal(), "did not start", "plenty")
    with replaced("password", "changed"):
        contains(refusal(status=3), 'file "password"')
    if os.geteuid() == 0:
        (HOME / "roots").mkdir()
        contains(refusal("roots"), "belongs to another user")
        contains(db.error("dev", str(HOME / "roots")), "ordinary user")


try:
    shutil.chown(HOME, subprocess.check_output([AS_USER, "--name"], text=True).strip())
    shutil.copy(os.environ["QUEEN_PROGRAM"], HOME)  # the checkout may be closed to that user
    main()
finally:
    shutil.rmtree(HOME)
