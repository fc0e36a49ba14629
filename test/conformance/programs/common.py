"""What the subjects in Python share: how they talk to the harness."""
import json
import os
import select
import socket
import sys
from typing import NamedTuple
from urllib.parse import urlsplit

QUEUES = os.environ.get("QUEUES", "jobs").split(",")
SERVICE = urlsplit(os.environ["WORK_URL"])


class Response(NamedTuple):
    status: int
    retry_after: int | None
    text: str   # with NUL and lone surrogates, if the body has such bytes


def transactions():
    """Yields what the harness wants sent, and tells it when that is done."""
    for line in sys.stdin:
        request = json.loads(line)
        yield request["rows"], request["commit"]
        print(flush=True)


def decode(message):
    return {"name": message["name"]}


def request(message, key, attempt, headers):
    body = json.dumps(message)
    fields = {"Content-Length": len(body), "Idempotency-Key": key, "Queen-Attempt": attempt,
              "traceparent": headers.get("traceparent"), "tracestate": headers.get("tracestate")}
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items() if value is not None)
    return f"POST / HTTP/1.0\r\n{head}\r\n{body}".encode()


def parse(response):
    head, _, body = response.partition(b"\r\n\r\n")
    status, *lines = head.decode().split("\r\n")
    retry_after = dict(line.split(": ") for line in lines).get("Retry-After")
    return Response(int(status.split()[1]), retry_after and int(retry_after), body.decode(errors="surrogateescape"))


def post(request, signalled=lambda: False):
    """Hangs up, and raises, as soon as the handler is signalled."""
    with socket.create_connection((SERVICE.hostname, SERVICE.port)) as connection:
        connection.sendall(request)
        while not select.select([connection], [], [], 0.05)[0]:
            if signalled():
                raise InterruptedError("the handler was signalled")
        with connection.makefile("rb") as stream:
            return parse(stream.read())
