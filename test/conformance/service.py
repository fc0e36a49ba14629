"""The HTTP service that every handler calls. It records each delivery, and holds it or tells the handler what to do."""
import collections
import contextlib
import dataclasses
import http.server
import json
import math
import socket
import threading
import time
from typing import NamedTuple

DELAY = 1   # seconds, of RETRY and POSTPONE


class Answer(NamedTuple):
    """A handler maps these as `queen work --url` does."""
    status: int
    body: bytes = b""
    retry_after: int | None = None


DONE = Answer(204)
RAISE = Answer(500, b"no \xff amount \0 given")     # PostgreSQL stores neither of these bytes in a text
RETRY = Answer(500, b"busy", DELAY)
POSTPONE = Answer(429, b"slow down", DELAY)
FAIL = Answer(422, b"no such customer")


@dataclasses.dataclass
class Delivery:
    name: str
    key: str | None
    attempt: str | None
    trace: tuple[str | None, str | None]
    worker: str             # the path of its WORK_URL
    pid: int | None         # of the process in which the handler runs
    inherited: str | None   # the message whose handler has left something in this one's context
    body: str = ""
    began: float = dataclasses.field(default_factory=time.monotonic)
    ended: float = math.inf
    answer: Answer | None = None    # stays None if the handler hangs up
    answered: float = 0     # when the answer had left, which on a busy machine can be seconds after the end

    @property
    def open(self) -> bool:
        return self.ended == math.inf


class Service(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.changed = threading.Condition()
        self.by_name: dict[str, list[Delivery]] = collections.defaultdict(list)
        self.succeeded: set[str] = set()
        self.in_progress = 0
        self.last_active = time.monotonic()
        self.answers: dict[str, Answer] = {}    # by name; all others get DONE
        self.held: set[str] = set()
        self.allowance = math.inf               # after so many more answers, all deliveries are held
        threading.Thread(target=self.serve_forever, args=(60,), daemon=True).start()

    def deliveries(self, name: str) -> list[Delivery]:
        with self.changed:
            return list(self.by_name.get(name, ()))

    def busy_with(self, name: str) -> bool:
        return any(delivery.open for delivery in self.deliveries(name))

    def hold(self, *names: str) -> None:
        with self.changed:
            self.held.update(names)

    def release(self, *names: str) -> None:
        with self.changed:
            self.held.difference_update(names)
            self.changed.notify_all()

    def allow(self, answers: float) -> None:
        with self.changed:
            self.allowance = answers
            self.changed.notify_all()

    def reset(self) -> None:
        self.answers.clear()
        self.release(*self.held)
        self.allow(math.inf)

    def deliver(self, delivery: Delivery, client: socket.socket) -> None:
        with self.changed:
            self.by_name[delivery.name].append(delivery)
            self.in_progress += 1
            while not hung_up(client):
                if delivery.name not in self.held and self.allowance > 0:
                    self.allowance -= 1
                    delivery.answer = self.answers.get(delivery.name, DONE)
                    break
                self.changed.wait(0.05)
            if delivery.answer == DONE:
                self.succeeded.add(delivery.name)
            self.in_progress -= 1
            delivery.ended = self.last_active = time.monotonic()


def hung_up(client: socket.socket) -> bool:
    try:
        return not client.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except BlockingIOError:
        return False
    except ConnectionError:
        return True


class Request(http.server.BaseHTTPRequestHandler):
    server: Service
    protocol_version = "HTTP/1.1"
    wbufsize = -1   # head and body in one packet

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):  # the worker was killed
            super().handle()

    def finish(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().finish()

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"] or -1)
        body = self.rfile.read(max(length, 0))
        if len(body) != length:
            raise ConnectionAbortedError
        header = self.headers.get
        delivery = Delivery(json.loads(body)["name"], header("Idempotency-Key"), header("Queen-Attempt"),
                            (header("traceparent"), header("tracestate")), self.path[1:],
                            int(header("Handler-Pid", 0)) or None, header("Inherited"), body.decode())
        self.server.deliver(delivery, self.connection)
        if not delivery.answer:
            raise ConnectionAbortedError
        self.send_response_only(delivery.answer.status)
        if delivery.answer.retry_after:
            self.send_header("Retry-After", str(delivery.answer.retry_after))
        self.send_header("Content-Length", str(len(delivery.answer.body)))
        self.end_headers()
        self.wfile.write(delivery.answer.body)
        with contextlib.suppress(OSError):
            self.wfile.flush()
            if self.close_connection:   # the handler may read to the end
                self.connection.shutdown(socket.SHUT_WR)
        delivery.answered = time.monotonic()
