"""A stream of messages, during which a worker is killed, and its two successors lose the server and the pooler."""
import collections
import itertools
import math
import time
from collections.abc import Callable

from holding import idle
from outage import refusing
from servers import PATIENCE, Pooler, Postgres
from service import DONE
from trial import EVENTS, Each, Trial

PARTITIONS = 10


def partition(name: str) -> str:
    return f"customer{int(name.rpartition('-')[2]) % PARTITIONS}"


class Stream:
    """That of one subject. Each fault meets a part of it, with one message of each kind held for sure."""

    def __init__(self, trial: Trial, part: int) -> None:
        self.t, self.part = trial, part
        self.patience = PATIENCE + part / 10
        self.numbers = itertools.count()
        self.sent: list[str] = []
        self.held: list[str] = []
        self.logged = 0     # the length of the workers' log before the fault

    def send(self, count: int, hold: bool = False) -> list[str]:
        names = [f"{queue}-stream-{n}" for n in itertools.islice(self.numbers, count) for queue in self.t.queues]
        if hold:
            self.t.service.hold(*names)
        self.sent += names
        self.t.send(names, partition)
        return names

    def start(self) -> None:
        self.t.work(processes=0)
        self.t.leases_ended.clear()
        self.t.work(processes=2 if self.t.lacks("concurrency") else 1)

    def approach(self) -> None:
        """Works off a third of a part, and then holds every delivery until all subjects are that far."""
        t = self.t
        self.held = self.send(1, hold=True)
        t.reach(*self.held)
        t.service.allow(self.part * len(t.queues) // 3)
        self.send(self.part - 1)
        t.wait_for("the stream flows", lambda: not t.service.allowance, self.patience)
        t.disconnect()
        self.logged = len(t.log())

    def flow(self) -> None:
        self.t.service.allow(math.inf)

    def kill(self) -> None:
        self.flow()
        self.t.crash()
        self.release()
        self.t.work(processes=2)
        self.t.wait_for("the stream has ended", self.t.drained, self.patience)
        self.t.check(min(self.t.counts(self.held).values()) > 1, "after kill -9, other workers repeat unfinished work")

    def release(self) -> None:
        self.t.service.release(*self.held)

    def suffer(self, refused: set[str]) -> None:
        self.t.wait_for("a worker tries to reconnect", lambda: self.t.subject.name in refused)
        self.t.wait_for("a worker logs the outage", lambda: "connect" in self.t.log()[self.logged:].lower())

    def resume(self, fault: str) -> None:
        t = self.t
        t.wait_for(f"what was done during {fault} is recorded", lambda: not set(self.held) & set(t.leased()))
        self.drain()
        t.check(t.once(self.held), f"work that ends during {fault} is recorded afterwards", t.counts(self.held))

    def drain(self) -> None:
        """An outage may leave leases that no worker knows of, which are ended when nothing has happened for a while.

        If that hits a worker that is merely slow, it only excuses some more duplicates.
        """
        def drained() -> bool:
            nonlocal quiet
            if not t.service.in_progress and time.monotonic() > max(began, t.service.last_active) + quiet:
                t.end_leases()
                quiet *= 2
            return t.drained()

        t, began, quiet = self.t, time.monotonic(), 1.0
        t.wait_for("the stream has ended", drained, self.patience)

    def spare_pooler(self, log: list[str]) -> None:
        dropped = [line for line in log if f" {self.t.subject.name}/(nouser)@" in line and "unexpected eof" in line]
        self.t.check(not dropped, "it hangs up on no cancel request, which can crash pgbouncer 1.18", dropped)

    def judge(self) -> None:
        t, deliveries = self.t, {name: self.t.service.deliveries(name) for name in self.sent}
        lost = [name for name in self.sent if name not in t.service.succeeded]
        t.check(not lost and not t.dead(), f"none of {len(self.sent)} messages is lost or dead", (lost, t.dead()))
        repeated = {name for name in self.sent if len(deliveries[name]) > 1}
        t.check(repeated <= t.leases_ended, "only those are repeated whose lease a fault has left behind",
                sorted(repeated - t.leases_ended))
        keys = {(name, delivery.key) for name in self.sent for delivery in deliveries[name]}
        t.check(len(keys) == len({key for _, key in keys}) == len(self.sent), "each keeps its own idempotency key")
        if EVENTS not in t.queues:
            return
        partitions = collections.defaultdict(list)
        for name in self.sent:
            if name.startswith(EVENTS):
                partitions[partition(name)].append(name)
        early = [name for names in partitions.values() for before, name in itertools.pairwise(names)
                 if deliveries[name][0].began < min(d.ended for d in deliveries[before] if d.answer == DONE)]
        t.check(not early, "no message of a log begins before its predecessor has succeeded", early)
        overlaps = [(a, b) for names in partitions.values() for a, b in itertools.pairwise(
                        sorted((d for name in names for d in deliveries[name]), key=lambda d: d.began))
                    if b.began < a.ended and not {a.name, b.name} & t.leases_ended]
        t.check(not overlaps, "no partition is worked by two at once", overlaps)


def stream(trials: list[Trial], each: Each, server: Postgres, pooler: Pooler | None, messages: int) -> None:
    """The subjects take each step together, so that they share the restarts. One that fails drops out."""
    def together(*steps: Callable[[Stream], None]) -> None:
        def take(trial: Trial) -> None:
            for step in steps:
                step(streams[trial])
        trials[:] = each(trials, take)

    def outage(fault: str, victim: Postgres | Pooler, *mode: str) -> None:
        together(Stream.approach)
        together(Stream.flow)
        victim.stop(*mode)
        together(Stream.release)
        if victim is (pooler or server):    # a pooler without a server lets its clients wait
            with refusing(victim.port) as refused:
                together(lambda stream: stream.suffer(refused))
        victim.start()
        together(lambda stream: stream.resume(fault))

    trials = list(trials)
    streams = {trial: Stream(trial, math.ceil(messages / (4 if pooler else 3))) for trial in trials}
    together(Stream.start, Stream.approach, Stream.kill)
    outage("a restart of the server", server, "fast")
    outage("a crash of the server", server, "immediate")
    if pooler:
        outage("a restart of the pooler", pooler)
    seen = len(pooler.log()) if pooler else 0
    together(Stream.judge, lambda stream: idle(stream.t))
    if pooler:
        together(lambda stream: stream.spare_pooler(pooler.log()[seen:]))
