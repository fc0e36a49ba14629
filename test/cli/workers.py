"""What the tests of queen work share: a worker in the background, programs that wait for the test, and an endpoint."""
import collections
import contextlib
import hashlib
import http.client
import http.server
import json
import os
import signal
import subprocess
import tempfile
import threading
import uuid
from pathlib import Path

from harness import PATIENCE, equal, until

HOUR = 3600
ANY_PORT = "127.0.0.1:0"
TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
TRACESTATE = "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE"

# Notes its message, its pid and that of a child in "started", and waits for the file "go".
HELD = ["sh", "-c", 'read m; sleep 600 & echo "$m $$ $!" >>started; until [ -e go ]; do sleep 0.02; done']

# requests stay on loopback
for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
    del os.environ[name]


def wait(condition):
    assert until(condition), "waited in vain"


def create(db, lease=HOUR, attempts=3, **more):
    """The work queue "jobs" and the log queue "log", which retry at once."""
    common = {"retry_delay": 0, **more}
    db.sql("SELECT queen.create_queue('jobs', 'work', %s), queen.create_queue('log', 'log', %s)",
           json.dumps({"visibility_timeout": lease, "max_delivery_attempts": attempts, **common}),
           json.dumps({"lease_time": lease, "max_deliveries": attempts, **common}))


def send(db, *messages, queues=("jobs", "log"), partition="p", headers=None):
    each = "headers => %s) FROM jsonb_array_elements(%s) message"
    arguments = headers and json.dumps(headers), json.dumps(messages)
    if "jobs" in queues:
        db.sql("SELECT queen.enqueue('jobs', message, " + each, *arguments)
    if "log" in queues:
        db.sql("SELECT queen.push('log', message, %s, " + each, partition, *arguments)


def content_key(first_id, body):
    """The idempotency key of a message. Endpoints store these, so the formula must never change."""
    digest = bytearray(hashlib.sha256(first_id.encode() + body).digest()[:16])
    digest[6], digest[8] = digest[6] & 0x0f | 0x80, digest[8] & 0x3f | 0x80
    return str(uuid.UUID(bytes=bytes(digest)))


def dead(db):
    return db.sql("""SELECT q, message, attempts, error
        FROM unnest('{jobs,log}'::text[]) q, queen.search_dead(q) ORDER BY 1, 2""")


def next_attempts(db):
    """Takes what is ready."""
    return db.sql("""SELECT queue, attempt FROM queen.dequeue('jobs', 100)
        UNION ALL SELECT queue, attempt FROM queen.pop('log', max_partitions => 100, max_messages => 100)""")


def end_sessions(db):
    db.sql("""SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'queen'""")


def is_waiting(db):
    return db.sql("""SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND state = 'active'
        AND query LIKE 'CALL queen.worker_wait%' AND wait_event IS NOT NULL""")


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def children_named(name, parent):
    children = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            pid, _, rest = path.read_text(errors="replace").partition(f" ({name}) ")
            if rest and int(rest.split()[1]) == parent:
                children.append(int(pid))
    return children


def lines(path):
    """The complete lines of a file that may be growing."""
    return path.read_text(errors="replace").split("\n")[:-1] if path.exists() else []


class Worker:
    """queen work, in a directory of its own, for as long as the with block lasts."""

    def __init__(self, db, *arguments, **environment):
        self.temporary = tempfile.TemporaryDirectory(prefix="queen.")
        self.directory = Path(self.temporary.name)
        with open(self.directory / "out", "wb") as out, open(self.directory / "err", "wb") as err:
            self.process = subprocess.Popen(["queen", "work", *arguments], cwd=self.directory, stdout=out, stderr=err,
                                            env={**db.environment, **environment})

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.process.kill()
        self.process.wait()
        if kind:
            print("\n".join(line[:300] for name in ("out", "err") for line in lines(self.directory / name)[-10:]))
        with contextlib.suppress(OSError):  # a program may still be writing
            self.temporary.cleanup()

    def wait(self, condition):
        wait(lambda: condition() or self.process.poll() is not None)
        # a condition may hold only for a moment, such as a wait behind a pooler
        assert self.process.poll() is None or condition(), f"the worker has ended with status {self.process.returncode}"

    def log(self, least=0):
        self.wait(lambda: len(lines(self.directory / "out")) >= least)
        return [json.loads(line) for line in lines(self.directory / "out")]

    def outcomes(self, least=0):
        return sorted((row["queue"], row["attempt"], row["outcome"]) for row in self.log(least))

    def notes(self):
        return (self.directory / "err").read_text()

    def started(self, least):
        """The pids of the programs HELD, and of their children."""
        self.wait(lambda: len(lines(self.directory / "started")) >= least)
        return [int(pid) for line in lines(self.directory / "started") for pid in line.split()[1:]]

    def probe(self, path: str) -> tuple[int, str]:
        """Asks the health check, on the port that the worker has got for ANY_PORT."""
        sockets = set()
        for file in Path(f"/proc/{self.process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                sockets.add(os.readlink(file))
        [address] = {row[1] for row in map(str.split, lines(Path("/proc/net/tcp")))
                     if row[3] == "0A" and f"socket:[{row[9]}]" in sockets}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", int(address[-4:], 16))) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode().strip()

    def let_go(self):
        (self.directory / "go").touch()

    def end(self, status=0):
        equal(self.process.wait(PATIENCE), status)

    def stop(self, number=signal.SIGTERM):
        self.process.send_signal(number)
        self.end()


Request = collections.namedtuple("Request", "path headers body port")


class Endpoint(http.server.ThreadingHTTPServer):
    """answer(request) returns a status, or (status, headers, body), or None to hang up. The body may be an iterator."""
    request_queue_size = 128

    def __init__(self, answer=lambda request: 204, listens=True, tls=None):
        super().__init__(("127.0.0.1", 0), Responder, bind_and_activate=False)
        self.server_bind()
        self.answer, self.requests, self.listens = answer, [], False
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}/"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        if listens:
            self.listen()

    def listen(self):
        """Until then the port is taken, and refuses connections."""
        self.server_activate()
        self.listens = True
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *_):
        if self.listens:
            self.shutdown()
        self.server_close()


class Responder(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_POST(self):
        size = int(self.headers["Content-Length"] or 0)
        request = Request(self.path, self.headers, self.rfile.read(size), self.client_address[1])
        if len(request.body) < size:
            raise ConnectionError("the worker was killed")
        self.server.requests.append(request)
        answer = self.server.answer(request)
        if answer is None:
            raise ConnectionError("hanging up")
        status, headers, body = (answer, {}, b"") if isinstance(answer, int) else answer
        self.send_response_only(status)
        for header in {**headers, **({"Content-Length": len(body)} if isinstance(body, bytes) else {})}.items():
            self.send_header(*header)
        self.end_headers()
        for part in [body] if isinstance(body, bytes) else body:
            self.wfile.write(part)

    do_GET = do_POST
