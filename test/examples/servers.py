"""What the workers talk to: PostgreSQL, pgbouncer, and an HTTP service."""
import collections
import contextlib
import http.server
import json
import os
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable

from languages import TOP

AS_USER = f"{TOP}/tools/as_user.sh"
PATIENCE = int(os.environ.get("PG_TEST_TIMEOUT_DEFAULT", 180))   # seconds; only a test that hangs takes that long


def until(condition: Callable[[], object], seconds: float = PATIENCE) -> bool:
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(0.1)
    return True


def free_port() -> int:
    with socket.socket() as s:
        s.bind(("127.0.0.1", 0))
        return int(s.getsockname()[1])


class Postgres:
    """The server of tools/with_server.sh, moved to a free TCP port, because JDBC has no Unix sockets."""

    def __init__(self) -> None:
        self.port = free_port()
        self.stop()
        self.start()

    def pg_ctl(self, *arguments: str) -> None:
        subprocess.run([AS_USER, "pg_ctl", "-s", "-t", str(PATIENCE), "-D", os.environ["QUEEN_SERVER_DATA"],
                        *arguments], cwd="/", check=True)

    def start(self) -> None:
        # no test here cuts the power
        self.pg_ctl("-l", os.environ["QUEEN_SERVER_LOG"], "-o", f"-h 127.0.0.1 -p {self.port} -c fsync=off", "start")

    def stop(self) -> None:
        self.pg_ctl("-m", "fast", "stop")


class Pooler:
    """pgbouncer in transaction mode. It resets the session after each transaction, so nothing can rely on it."""

    def __init__(self, directory: str, server: Postgres) -> None:
        self.directory, self.port = directory, free_port()
        # a copy, because the server's user need not be able to read the checkout
        shutil.copy(f"{TOP}/build/unpacked/usr/sbin/pgbouncer", directory)
        with open(f"{directory}/pgbouncer.ini", "w", encoding="utf-8") as out:
            out.write(f"""[databases]
* = host={os.environ['PGHOST']} port={server.port} user={os.environ['PGUSER']}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {self.port}
unix_socket_dir =
auth_type = any
pool_mode = transaction
server_reset_query_always = 1
server_login_retry = 1
ignore_startup_parameters = extra_float_digits
""")
        for name in (".", "pgbouncer", "pgbouncer.ini"):
            os.chmod(f"{directory}/{name}", 0o755)
        self.start()

    def listens(self) -> bool:
        with socket.socket() as s:
            return s.connect_ex(("127.0.0.1", self.port)) == 0

    def start(self) -> None:
        self.process = subprocess.Popen([AS_USER, "./pgbouncer", "-q", "pgbouncer.ini"], cwd=self.directory)
        if not until(self.listens):
            raise RuntimeError("pgbouncer does not start")

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


class Service(http.server.ThreadingHTTPServer):
    """Acts once for each idempotency key, refuses a payment without an amount, and can hold up a request."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.lock = threading.Lock()
        self.gates: dict[int, threading.Event] = {}
        self.requests: collections.Counter[int | str] = collections.Counter()
        self.keys: dict[int, set[str]] = collections.defaultdict(set)
        self.tracestates: set[str | None] = set()
        self.by_key: dict[str, tuple[int, str | None]] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def effects(self) -> list[tuple[int, str | None]]:
        """Payments with their traceparent, in the order in which they took effect."""
        with self.lock:
            return list(self.by_key.values())


class Request(http.server.BaseHTTPRequestHandler):
    server: Service

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError, json.JSONDecodeError):    # the worker was killed
            super().handle()

    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        payment, valid = message["id"], message["amount"] is not None
        with self.server.lock:
            self.server.requests[payment] += 1
            self.server.tracestates.add(self.headers["tracestate"])
            self.server.keys[payment].add(self.headers["Idempotency-Key"])
        if payment in self.server.gates:
            self.server.gates[payment].wait()
        if valid:
            with self.server.lock:
                self.server.by_key.setdefault(self.headers["Idempotency-Key"], (payment, self.headers["traceparent"]))
        body = b"" if valid else b"no \xff amount \0"     # PostgreSQL stores neither of these bytes in a text
        self.send_response_only(204 if valid else 422)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)
