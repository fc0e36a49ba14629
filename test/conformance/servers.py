"""PostgreSQL and pgbouncer, which a test can stop and start. The tests of the program use them, too."""
import contextlib
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence

TOP = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
AS_USER = f"{TOP}/tools/as_user.sh"
PATIENCE = int(os.environ.get("PG_TEST_TIMEOUT_DEFAULT", 180))   # seconds; only a test that hangs takes that long


def until(condition: Callable[[], object], seconds: float = PATIENCE, pause: float = 0.1) -> bool:
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(pause)
    return True


def free_port() -> int:
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return int(s.getsockname()[1])


class Postgres:
    """The server of tools/with_server.sh, moved to a free TCP port, because JDBC has no Unix sockets."""

    def __init__(self, *settings: str) -> None:
        self.port, self.data = free_port(), os.environ["QUEEN_SERVER_DATA"]
        self.settings = ("fsync=off", *settings)    # no test here cuts the power
        self.stop()
        self.start()

    def pg_ctl(self, *arguments: str) -> None:
        subprocess.run([AS_USER, "pg_ctl", "-s", "-t", str(PATIENCE), "-D", self.data, *arguments], cwd="/", check=True)

    def start(self) -> None:
        options = f"-h 127.0.0.1 -p {self.port}" + "".join(f" -c {setting}" for setting in self.settings)
        self.pg_ctl("-l", os.environ["QUEEN_SERVER_LOG"], "-o", options, "start")

    def stop(self, mode: str = "fast") -> None:
        self.pg_ctl("-m", mode, "stop")

    def create_roles(self, roles: Sequence[str]) -> None:
        for role in roles:
            subprocess.run(["createuser", "-p", str(self.port), role], check=True)


class Pooler:
    """pgbouncer in transaction mode. It resets the session after each transaction, so nothing can rely on it.

    Clients log in as one of `roles`. Without those, all act as the superuser.
    """

    def __init__(self, directory: str, server: Postgres, roles: Sequence[str] = (), size: int = 20) -> None:
        self.directory, self.port, self.roles, self.size = directory, free_port(), roles, size
        # a copy, because the server's user need not be able to read the checkout
        shutil.copy(f"{TOP}/build/unpacked/usr/sbin/pgbouncer", directory)
        with open(f"{directory}/roles", "w", encoding="utf-8") as out:
            out.writelines(f'"{role}" ""\n' for role in roles)
        self.configure(server)
        for name in (".", "pgbouncer", "pgbouncer.ini", "roles"):
            os.chmod(f"{directory}/{name}", 0o755)
        self.start()

    def configure(self, server: Postgres) -> None:
        user, authentication = ("", "trust") if self.roles else (f"user={os.environ['PGUSER']}", "any")
        with open(f"{self.directory}/pgbouncer.ini", "w", encoding="utf-8") as out:
            out.write(f"""[databases]
* = host={os.environ['PGHOST']} port={server.port} {user}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {self.port}
unix_socket_dir =
auth_type = {authentication}
auth_file = roles
max_client_conn = 500
default_pool_size = {self.size}
pool_mode = transaction
server_reset_query_always = 1
server_login_retry = 1
ignore_startup_parameters = extra_float_digits
""")

    def follow(self, server: Postgres) -> None:
        self.configure(server)
        self.process.send_signal(signal.SIGHUP)

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGUSR1)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGUSR2)

    def log(self) -> list[str]:
        with open(f"{self.directory}/pgbouncer.log", encoding="utf-8", errors="replace") as log:
            return log.read().splitlines()

    def listens(self) -> bool:
        with socket.socket() as s:
            return s.connect_ex(("127.0.0.1", self.port)) == 0

    def start(self) -> None:
        with open(f"{self.directory}/pgbouncer.log", "ab") as log:
            self.process = subprocess.Popen([AS_USER, "./pgbouncer", "pgbouncer.ini"], cwd=self.directory, stderr=log)
        if not until(self.listens):
            raise RuntimeError("pgbouncer does not start")

    def stop(self) -> None:
        if self.process.poll() not in (None, -signal.SIGKILL):
            raise RuntimeError("pgbouncer has ended by itself:\n" + "\n".join(self.log()[-8:]))
        self.process.kill()
        self.process.wait()
