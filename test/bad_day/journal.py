"""The service that the day's handlers call. It plays each job's part, and records all runs outside the database."""
import dataclasses
import math
import select
import socket
import time
from collections.abc import Callable

from jobs import KINDS, kind_of
from service import DONE, Answer, Delivery, Service


@dataclasses.dataclass
class Death:
    worker: str
    pid: int | None     # if only this process of the worker's pool has died
    at: float = dataclasses.field(default_factory=time.monotonic)
    held: dict[str, float] | None = None    # for how long the worker had held each of its jobs, once that is known

    def hits(self, run: Delivery) -> bool:
        return run.worker == self.worker and self.pid in (None, run.pid)


class Journal(Service):
    def __init__(self, crash: Callable[[Delivery], None]) -> None:
        super().__init__()
        self.crash = crash
        self.running: dict[socket.socket, Delivery] = {}
        self.doomed: list[Delivery] = []    # runs that are about to crash
        self.workers: set[str] = set()      # those that have begun a run
        self.deaths: list[Death] = []
        self.stops: dict[str, float] = {}   # when each worker got SIGTERM

    def deliver(self, run: Delivery, client: socket.socket) -> None:
        kind, earlier = kind_of(run.name), self.begin(run, client)
        if len(earlier) < kind.crashes:
            self.doomed.append(run)
            if stays(client, kind.seconds):
                self.crash(run)
                stays(client, math.inf)
            self.doomed.remove(run)
        elif stays(client, (KINDS["plain"] if earlier else kind).seconds):
            # a crash is to meet as many neighbours as the worker has slots
            while any(other.worker == run.worker for other in self.doomed):
                if not stays(client, 0.1):
                    return self.end(client, None)
            failed = sum(other.answer is not None for other in earlier)
            self.end(client, kind.answer(failed))
        self.end(client, None)

    def begin(self, run: Delivery, client: socket.socket) -> list[Delivery]:
        """Returns the job's earlier runs. Those that were abandoned end first, however late their threads notice."""
        with self.changed:
            gone = abandoned([client, *self.running], 0)
            for other in gone:
                self.end(other, None)
            earlier = self.deliveries(run.name)
            if client in gone:
                run.ended = run.began
            else:
                run.began, self.running[client] = time.monotonic(), run
            self.by_name[run.name].append(run)
            self.workers.add(run.worker)
            return earlier

    def end(self, client: socket.socket, answer: Answer | None) -> None:
        with self.changed:
            if run := self.running.pop(client, None):
                run.answer, run.ended = answer, time.monotonic()
                self.last_active = run.ended
                if run.answer == DONE:
                    self.succeeded.add(run.name)

    def runs(self) -> list[Delivery]:
        with self.changed:
            return sorted((run for runs in self.by_name.values() for run in runs), key=lambda run: run.began)


def abandoned(clients: list[socket.socket], seconds: float) -> list[socket.socket]:
    """Waits up to so long for handlers to hang up."""
    poll = select.poll()
    for client in clients:
        poll.register(client, select.POLLIN)
    ready = dict(poll.poll(None if seconds == math.inf else seconds * 1000))
    return [client for client in clients if client.fileno() in ready]


def stays(client: socket.socket, seconds: float) -> bool:
    return not abandoned([client], seconds)
