"""What the subjects in Python share: how they talk to the harness."""
import contextlib
import contextvars
import ctypes
import json
import os
import select
import socket
import sys
from typing import NamedTuple
from urllib.parse import urlsplit

QUEUES = os.environ.get("QUEUES", "jobs").split(",")
RULES = os.environ.get("RULES", "").split()
APPLICATION = {"application": name} if (name := os.environ.get("APPLICATION")) else {}
SERVICE = urlsplit(os.environ["WORK_URL"])

tenant = contextvars.ContextVar("tenant", default=None)


class Response(NamedTuple):
    status: int
    retry_after: int | None
    text: str   # with NUL and lone surrogates, if the body has such bytes


def transactions():
    """Yields what the harness wants sent, and tells it when that is done."""
    for line in sys.stdin:
        request = json.loads(line)
        yield request["rows"], request["commit"], request["elsewhere"]
        print(flush=True)


@contextlib.contextmanager
def session_elsewhere(statement, commit, queen_url=None):
    """A session of SQLAlchemy that writes to another database, which is its default one unless queen's is given."""
    from sqlalchemy import create_engine, exc, orm, pool, text  # slow, and most scenarios do without

    data = create_engine("postgresql:///postgres", poolclass=pool.NullPool)
    default = create_engine(queen_url, poolclass=pool.NullPool) if queen_url else data
    with orm.Session(default) as session, contextlib.suppress(exc.IntegrityError):
        session.execute(text(statement), bind_arguments={"bind": data})
        yield session
        session.commit() if commit else session.rollback()


def is_flow(name):
    return "FLOWS" in os.environ and "-flow" in name and "-child" not in name


def decode(message):
    return {**message, "name": message["name"]}


def request(message, key, attempt, headers):
    body = json.dumps(message, default=str)
    fields = {"Content-Length": len(body), "Idempotency-Key": key, "Queen-Attempt": attempt,
              "traceparent": headers.get("traceparent"), "tracestate": headers.get("tracestate"),
              "Handler-Pid": os.getpid(), "Inherited": tenant.get()}
    tenant.set(message["name"])
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items() if value is not None)
    return f"POST {SERVICE.path} HTTP/1.0\r\n{head}\r\n{body}".encode()


def parse(response):
    head, _, body = response.partition(b"\r\n\r\n")
    status, *lines = head.decode().split("\r\n")
    retry_after = dict(line.split(": ") for line in lines).get("Retry-After")
    return Response(int(status.split()[1]), retry_after and int(retry_after), body.decode(errors="surrogateescape"))


def post(request, signalled=lambda: False):
    """Hangs up, and raises, as soon as the handler is signalled."""
    name = tenant.get()
    if "-forking" in name:
        leave_child()
    with socket.create_connection((SERVICE.hostname, SERVICE.port)) as connection:
        connection.sendall(request)
        if "-blocking" in name:
            block_until_readable(connection)
        while not select.select([connection], [], [], 0.05)[0]:
            if "-deaf" not in name and signalled():
                raise InterruptedError("the handler was signalled")
        with connection.makefile("rb") as stream:
            return parse(stream.read())


def leave_child():
    if os.fork() == 0:
        ctypes.PyDLL(None).sleep(3600)  # time.sleep would let the parent's greenlets go on here
        os._exit(0)


class PollFd(ctypes.Structure):
    _fields_ = [("fd", ctypes.c_int), ("events", ctypes.c_short), ("revents", ctypes.c_short)]


def block_until_readable(connection):
    """A call through PyDLL keeps the interpreter lock, so no other thread or greenlet runs."""
    readable = 1    # POLLIN, which eventlet may have removed from select
    while ctypes.PyDLL(None).poll(ctypes.byref(PollFd(connection.fileno(), readable)), 1, -1) < 1:
        pass
