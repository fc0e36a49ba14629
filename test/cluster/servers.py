"""Small servers on sockets in one temporary directory, and TAP output: for the cluster's tests and its benchmark."""
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import psycopg2

PATIENCE = int(os.environ.get("PG_TEST_TIMEOUT_DEFAULT", 180))
PROXY = "shared_preload_libraries = 'queen, queen_cluster'\nqueen_cluster.databases = 'app'\n"
SETTINGS = f"""
shared_preload_libraries = 'queen'
listen_addresses = ''
fsync = off
shared_buffers = 32MB
max_worker_processes = 16
queen.hotlist_size = 4MB
queen.databases = 'app'
queen_cluster.node_timeout = {PATIENCE}s
"""
results: list[bool] = []


def check(what: str, got: object, expected: object = True) -> None:
    results.append(got == expected)
    print(f"{'ok' if results[-1] else 'not ok'} {len(results)} - {what}", flush=True)
    if not results[-1]:
        print(f"# {what}: got {got!r:.1000}, expected {expected!r:.1000}", file=sys.stderr)


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.05)


class Background(threading.Thread):
    """A call in a thread; result() returns or raises what it did."""

    def __init__(self, call: Callable[..., Any], *arguments: Any) -> None:
        super().__init__(daemon=True)
        self.call: Callable[[], Any] = lambda: call(*arguments)
        self.outcome: Any = TimeoutError(str(arguments))
        self.start()

    def run(self) -> None:
        try:
            self.outcome = self.call()
        except Exception as error:
            self.outcome = error

    def result(self) -> Any:
        self.join(PATIENCE)
        if isinstance(self.outcome, Exception):
            raise self.outcome
        return self.outcome


class Session:
    def __init__(self, dsn: str) -> None:
        self.connection = psycopg2.connect(dsn)
        self.connection.autocommit = True
        self.pid: int = self.connection.get_backend_pid()

    def rows(self, query: str, *arguments: object) -> list[Any]:
        cursor = self.connection.cursor()
        cursor.execute(query, arguments or None)
        return list(cursor) if cursor.description is not None else []

    def column(self, query: str, *arguments: object) -> list[Any]:
        return [row[0] for row in self.rows(query, *arguments)]

    def value(self, query: str, *arguments: object) -> Any:
        return self.column(query, *arguments)[0]

    def sqlstate(self, query: str, *arguments: object) -> str:
        try:
            self.rows(query, *arguments)
        except psycopg2.Error as error:
            return str(error.pgcode)
        return "00000"

    def error(self, query: str, *arguments: object) -> str:
        """SQLSTATE, message, detail and hint."""
        try:
            self.rows(query, *arguments)
        except psycopg2.Error as error:
            return f"{error.pgcode} {error}"
        return ""

    def drain(self, queue: str, group: str = "g") -> list[Any]:
        """Pops and acknowledges through a proxy."""
        messages = []
        while rows := self.rows("SELECT message, lease FROM queen_cluster.pop(%s, %s, 1000, NULL, 100)", queue, group):
            self.rows("SELECT queen_cluster.ack_all(%s::uuid[])", list({row[1] for row in rows}))
            messages += [row[0] for row in rows]
        return messages

    def keys(self) -> list[str]:
        """A partition for each node of a proxy."""
        return self.column("""SELECT min(k), queen_cluster.node_of('q', k)
            FROM generate_series(1, 99) n, concat('k', n) k GROUP BY 2 ORDER BY 2""")

    def move(self, query: str, *arguments: object) -> str:
        """Runs a move that has no patience, again if a background worker's transaction was in its way."""
        states = []

        def is_decided() -> bool:
            states.append(self.sqlstate(query, *arguments))
            return states[-1] != "55P03"

        until(query, is_decided)
        return states[-1]


class Server:
    def __init__(self, site: "Site", port: int) -> None:
        self.site = site
        self.port = port
        self.data = f"{site.directory}/{port}"
        self.dsn = f"host={site.directory} port={port} dbname=app"
        self.namespace: int | None = None       # a process whose network it runs in

    def start(self) -> None:
        # the children of a server that was killed take a moment to exit
        until("start", lambda: self.site.run("pg_ctl", "start", "-D", self.data, "-l", self.data + ".log", check=False,
                                             namespace=self.namespace))

    def stop(self) -> None:
        self.site.run("pg_ctl", "stop", "-D", self.data, "-m", "immediate", check=False)

    def pid(self) -> int:
        with open(self.data + "/postmaster.pid") as file:
            return int(file.readline())

    def crash(self) -> None:
        """Kills a backend, upon which the server kills the others and recovers."""
        victim = self.session()
        os.kill(victim.pid, signal.SIGKILL)
        until("the crash", lambda: not os.path.exists(f"/proc/{victim.pid}"))
        until("recovery", lambda: self.site.run("pg_isready", "-d", self.dsn, check=False))

    def session(self, user: str = "postgres", database: str = "app") -> Session:
        return Session(f"{self.dsn} user={user} dbname={database}")

    def proxy(self, user: str = "postgres", database: str = "app") -> Session:
        session = self.session(user, database)
        session.rows("SET search_path = public, queen_cluster")
        return session

    def set(self, name: str, value: str) -> None:
        """The value as SHOW writes it."""
        self.session().rows(f"ALTER SYSTEM SET {name} = %s", value)
        self.session().rows("SELECT pg_reload_conf()")
        until("reload", lambda: self.session().value(f"SHOW {name}") == value)

    def authenticate(self, session: Session, method: str) -> None:
        """Changes pg_hba.conf, through a session that is already open."""
        with open(self.data + "/pg_hba.conf", "w") as file:
            file.write(f"local all,replication all {method}\n")
        session.rows("SELECT pg_reload_conf()")
        until(method, lambda: self.site.run("psql", "-wXc", "", self.dsn, check=False) == (method == "trust"))

    def log(self) -> str:
        with open(self.data + ".log", errors="replace") as file:
            return file.read()

    @contextlib.contextmanager
    def hung(self) -> Iterator[None]:
        """Stops its processes. The kernel goes on accepting connections."""
        stopped = [self.pid()]
        os.kill(stopped[0], signal.SIGSTOP)
        try:
            for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
                with contextlib.suppress(OSError), open(f"/proc/{pid}/stat") as stat:
                    if int(stat.read().rpartition(")")[2].split()[1]) == stopped[0]:
                        os.kill(pid, signal.SIGSTOP)
                        stopped.append(pid)
            yield
        finally:
            for pid in reversed(stopped):
                os.kill(pid, signal.SIGCONT)

    def backup(self, standby: bool = False) -> "Server":
        """A copy on the next port, not started."""
        copy = Server(self.site, 5432 + len(self.site.servers))
        self.site.servers.append(copy)
        self.site.run("pg_basebackup", "-d", self.dsn, "-D", copy.data, "-c", "fast", "-N", *["-R"] * standby)
        self.site.run("touch", copy.data + ".log")
        with open(copy.data + "/postgresql.conf", "a") as file:
            file.write(f"port = {copy.port}\n")
        return copy

    def restore(self, backup: "Server") -> None:
        """Starts again from the backup, at the same address."""
        self.stop()
        shutil.rmtree(self.data)
        os.rename(backup.data, self.data)
        with open(self.data + "/postgresql.conf", "a") as file:
            file.write(f"port = {self.port}\n")
        self.start()

    def promote_after(self, primary: "Server") -> None:
        lsn, session = primary.session().value("SELECT pg_current_wal_flush_lsn()"), self.session()
        until("replay", lambda: session.value("SELECT pg_last_wal_replay_lsn() >= %s", lsn))
        session.rows("SELECT pg_promote(true, %s)", PATIENCE)


class Site:
    def __init__(self) -> None:
        self.directory = tempfile.mkdtemp(prefix="queen.")
        self.servers: list[Server] = []
        # root runs the servers as the user of tools/with_server.sh
        self.user = os.stat(os.environ["QUEEN_SERVER_DATA"]).st_uid if os.getuid() == 0 else None
        if self.user is not None:
            os.chown(self.directory, self.user, -1)
        os.environ.update(PGHOST=self.directory, PGPORT="5432", PGUSER="postgres", PGCTLTIMEOUT=str(PATIENCE))

    def run(self, *command: str, check: bool = True, namespace: int | None = None) -> bool:
        user = self.user
        if namespace is not None:
            user, command = None, ("nsenter", "-n", f"-t{namespace}", *([f"-S{user}"] if user else []), *command)
        with tempfile.TemporaryFile("w+") as output:
            status = subprocess.call(command, user=user, cwd=self.directory, stdout=output, stderr=output)
            output.seek(0)
            self.output = output.read()
        if check and status != 0:
            raise RuntimeError(f"{command}: {self.output}")
        return status == 0

    def server(self, settings: str = "", extension: str = "queen_cluster") -> Server:
        """A running server with a database app. Ports count up from 5432."""
        if not self.servers:
            self.run("initdb", "-N", "-U", "postgres", "-A", "trust", "--no-locale", "-E", "UTF8", "template")
        port = 5432 + len(self.servers)
        server = Server(self, port)
        self.servers.append(server)
        self.run("cp", "-a", "template", server.data)
        with open(server.data + "/postgresql.conf", "a") as file:
            file.write(f"{SETTINGS}port = {port}\nunix_socket_directories = '{self.directory}'\n{settings}\n")
        server.start()
        server.session(database="postgres").rows("CREATE DATABASE app")
        server.session().rows(f"CREATE EXTENSION {extension} CASCADE")
        return server

    def nodes(self, count: int, settings: str = "") -> list[Server]:
        return [self.server(f"queen.node = {number}\n{settings}") for number in range(count)]


def join(proxy: Session, nodes: list[Server]) -> None:
    for number, node in enumerate(nodes):
        proxy.rows("SELECT queen_cluster.add_node(%s, %s)", number, node.dsn)


def has_plproxy() -> bool:
    share = subprocess.check_output(["pg_config", "--sharedir"], text=True).strip()
    return os.path.exists(share + "/extension/plproxy.control")


@contextlib.contextmanager
def open_site() -> Iterator[Site]:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    site = Site()
    try:
        yield site
    finally:
        for number, server in enumerate(site.servers):
            server.stop()
            if logs := os.environ.get("TESTLOGDIR"):
                os.makedirs(logs, exist_ok=True)
                shutil.copy(server.data + ".log", f"{logs}/cluster_{os.path.basename(sys.argv[0])}_{number}.log")
        shutil.rmtree(site.directory)


def run_test(test: Callable[[Site], None]) -> None:
    if not has_plproxy():
        print("1..0 # SKIP not available: PL/Proxy")
        return
    with open_site() as site:
        test(site)
    print(f"1..{len(results)}")
