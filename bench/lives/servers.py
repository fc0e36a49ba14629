"""Private servers on Unix sockets, and what they have used. Each side has its own, so it pays for no other's work."""
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

import psycopg

TOP = Path(__file__).resolve().parents[2]
AS_USER = str(TOP / "tools/as_user.sh")
NODE_PACKAGE = str(TOP / "build/node")
PYTHON_PACKAGES = str(TOP / "clients/python/src")
PATIENCE = 300  # seconds


class Failure(Exception):
    """There is no valid measurement."""


class Usage(NamedTuple):
    microseconds: float
    wal: int = 0
    commits: int = 0  # transaction ids, so subtransactions that wrote count too


def output(*command: str) -> str:
    return subprocess.check_output(command, text=True, cwd="/").strip()


BIN = output("pg_config", "--bindir")


def wait_until(condition: Callable[[], object], what: str, pause: float = 0.1) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"waited {PATIENCE} s for {what}")
        time.sleep(pause)


def process_time(pid: int) -> float:
    """Microseconds of a process with its threads. The clock is that of clock_getcpuclockid(), which Python lacks."""
    return time.clock_gettime((~pid << 3) | 2) * 1e6


def family_time(pid: int) -> float:
    """The same with its children, living or ended."""
    def ended() -> int:
        return sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[13:15]))

    while True:  # a child that ends meanwhile would be counted twice, or not at all
        ticks = ended()
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        with suppress(OSError):
            living = sum(map(process_time, [pid, *map(int, children)]))
            if ticks == ended():
                return living + ticks * 1e6 / os.sysconf("SC_CLK_TCK")


def spawn(stack: ExitStack, *command: str, **options: Any) -> "subprocess.Popen[str]":
    """Starts a process that ends with the stack, as do its children."""
    process = stack.enter_context(subprocess.Popen(command, text=True, start_new_session=True, **options))

    def kill() -> None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    stack.callback(kill)
    return process


class Postgres:
    SETTINGS: tuple[str, ...] = (
        "listen_addresses = ''", "port = 5432", "shared_buffers = 1GB", "max_wal_size = 8GB", "jit = off",
        # These would hit random turns. Each turn ends with a vacuum instead.
        "checkpoint_timeout = 1h", "autovacuum = off",
        # A side is idle only because it is another's turn.
        "queen.sleep_after = -1",
    )

    def __init__(self, stack: ExitStack, *settings: str, queen: bool = True) -> None:
        self.queen = queen
        self.dir = stack.enter_context(tempfile.TemporaryDirectory())
        shutil.chown(self.dir, output(AS_USER, "--name"))
        self._control("initdb", "-U", "postgres", "--auth=trust", "--no-locale", "--encoding=UTF8", "--no-sync")
        with open(f"{self.dir}/data/postgresql.conf", "a") as conf:
            print(*self.SETTINGS, *settings, f"unix_socket_directories = '{self.dir}'",
                  f"shared_preload_libraries = '{'queen' if queen else ''}'", sep="\n", file=conf)
        self._control("pg_ctl", "-l", f"{self.dir}/log", "start")
        stack.callback(self._control, "pg_ctl", "-m", "immediate", "stop")
        self.pid = int(Path(self.dir, "data/postmaster.pid").read_text().split()[0])
        self.environment = {"PGHOST": self.dir, "PGPORT": "5432", "PGUSER": "postgres", "PGDATABASE": "postgres"}
        self.db = self.connect()
        stack.callback(self.db.close)
        if queen:
            self.execute("CREATE EXTENSION queen")

    def _control(self, program: str, *arguments: str) -> None:
        output(AS_USER, f"{BIN}/{program}", "-D", f"{self.dir}/data", *arguments)

    def connect(self, database: str = "postgres") -> psycopg.Connection[Any]:
        return psycopg.connect(host=self.dir, port=5432, user="postgres", dbname=database, autocommit=True)

    def execute(self, *statements: str) -> None:
        for statement in statements:
            self.db.execute(statement, prepare=False)

    def call(self, statement: str, *parameters: object) -> psycopg.Cursor[Any]:
        return self.db.execute(statement, parameters, prepare=True, binary=True)

    def value(self, statement: str, *parameters: object) -> Any:
        return self.call(statement, *parameters).fetchall()[0][0]

    def has(self, rows: str) -> bool:
        return bool(self.value(f"SELECT EXISTS (SELECT FROM {rows})"))

    def usage(self) -> Usage:
        written = self.call("SELECT (pg_current_wal_insert_lsn() - '0/0')::int8,"
                            " txid_snapshot_xmax(txid_current_snapshot())").fetchall()[0]
        return Usage(family_time(self.pid), *written)

    def flushes(self) -> int:
        """Of the WAL, as far as the processes have handed in their statistics."""
        if self.db.info.server_version >= 180000:
            return int(self.value("SELECT sum(fsyncs) FROM pg_stat_io WHERE object = 'wal'"))
        return int(self.value("SELECT wal_sync FROM pg_stat_wal"))

    def keeper_time(self) -> float:
        """Microseconds of queen's keeper in this database; 0 without queen."""
        return sum(process_time(pid) for pid, in self.call(
            "SELECT pid FROM pg_stat_activity WHERE backend_type = 'queen keeper' AND datname = current_database()"))

    def used_tables(self) -> list[str]:
        """Leaves out those that are too small for autovacuum to visit."""
        return [name for name, in self.call("SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r'"
                                            " AND oid >= 16384 AND pg_relation_size(oid) > 16384")]

    def analyze(self) -> None:
        """The peers' plans depend on statistics. No side is charged for them."""
        self.execute(*(f"ANALYZE {table}" for table in self.used_tables()))


class Redis:
    def __init__(self, stack: ExitStack, durable: bool) -> None:
        self.dir = stack.enter_context(tempfile.TemporaryDirectory())
        self.socket = f"{self.dir}/socket"
        self.environment = {"REDIS_SOCKET": self.socket}
        # Debian's redis-tools has the server under another name, and unlike redis-server starts no service.
        program = shutil.which("redis-server") or shutil.which("redis-check-rdb")
        if not program:
            raise Failure("Redis is not installed")
        os.symlink(program, f"{self.dir}/redis-server")
        flush = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"] if durable else []
        self.pid = spawn(stack, f"{self.dir}/redis-server", "--port", "0", "--unixsocket", self.socket,
                         "--dir", self.dir, *flush, stdout=subprocess.DEVNULL).pid
        wait_until(Path(self.socket).exists, "Redis")

    def has(self, keys: str) -> bool:
        return int(output("redis-cli", "-s", self.socket, "EXISTS", *keys.split())) > 0

    def usage(self) -> Usage:
        return Usage(family_time(self.pid))
