"""The queues and their consumer groups, and how a message says what it is."""

import math
import os
import re
from dataclasses import dataclass, field, fields

GROUPS = ("auto", "ack", "nack", "lossy")  # consumer groups, by what their consumers do


@dataclass
class Queue:
    weight: int  # of what is pushed
    partitions: int
    options: dict
    groups: tuple = GROUPS
    trimmed: bool = False  # what its only group has consumed is deleted
    followed: bool = False  # partitions come and go: its messages are followed, not their offsets
    dropped: bool = False  # the queue is dropped and purged
    retention: float = math.inf  # messages that are older may be deleted
    window: float = 0.0  # of deduplication; without, nothing is pushed with a key
    drops: bool = False  # duplicates, silently, or as the configurer likes
    changed: dict = field(default_factory=dict)  # options that are changed meanwhile, to one of these values


COMPRESSIONS = ("none", "zstd:1", "zstd:9")

QUEUES = {
    # where the races are
    "hot": Queue(6, 4, {"lease_time": "1 s", "max_deliveries": 4, "retry_delay": "10 ms"}, (*GROUPS, "seek"),
                 changed={"lease_time": ("1 s", "1 s", "1.3 s"), "retry_delay": ("0", "10 ms", "40 ms"),
                          "compression": COMPRESSIONS}),
    # where many partitions share a commit
    "wide": Queue(2, 40, {"lease_time": "1 s", "max_deliveries": 2, "retry_delay": "20 ms", "compression": "none"},
                  changed={"lease_time": ("1 s", "1 s", "1.3 s"), "compression": COMPRESSIONS}),
    # followed queues have no dead letters: pops that roll back are deliveries, and some roll back often
    "razed": Queue(4, 3, {"max_deliveries": 1000}, ("auto",), followed=True, dropped=True),
    # partitions expire
    "mayfly": Queue(1, 40, {"max_deliveries": 1000, "completed_retention": 0}, ("auto",), followed=True),
    "aged": Queue(1, 2, {"max_deliveries": 1000, "retention": 0.3}, ("auto",), followed=True, retention=0.3),
    "brief": Queue(2, 3, {"max_deliveries": 1000, "completed_retention": 0, "dedup_window": "30 days"}, ("auto",),
                   trimmed=True, changed={"completed_retention": (0, 0, 0.1, "off"), "compression": COMPRESSIONS}),
    "keyed": Queue(0, 2, {"max_deliveries": 5, "dedup_window": 0.4}, ("auto",), window=0.4, drops=True,
                   changed={"dedup": ("drop", "drop", "error")}),
    "strict": Queue(0, 2, {"max_deliveries": 5, "lease_time": "1 s", "dedup_window": 0.4, "dedup": "error"}, ("ack",),
                    window=0.4),
}
PUSHED = tuple(name for name, queue in QUEUES.items() if queue.weight > 0)
FOLLOWED = tuple(name for name, queue in QUEUES.items() if queue.followed)
LASTING = tuple(name for name in PUSHED if not QUEUES[name].dropped)
CHANGED = tuple(name for name, queue in QUEUES.items() if queue.changed)
KEYED = tuple(name for name, queue in QUEUES.items() if queue.window > 0)

PRELOADED = "queen" in re.split(r"[, ]+", os.environ.get("PRELOAD") or "queen")
PRIORITIES = ("high", "medium", "low")
KEPT = 30 * 86400  # seconds: longer than any run
TUNED = "tuned"


@dataclass
class WorkQueue:
    weight: int = 0  # of what is enqueued and dequeued
    solo: bool = False  # one session has it to itself, so its order is known
    stubborn: bool = False  # that session gives some jobs back again and again
    edited: bool = False  # priorities are changed by SQL
    steered: bool = False  # its jobs are cancelled and run by their ids
    keys: float = 0.3  # the share of jobs that have a key,
    ttls: float = 0.0  # and of those that have a ttl of their own
    # the rest are its options, with times in seconds; those that are None or infinite are not set
    visibility_timeout: float = 1
    max_delivery_attempts: int = 4
    retry_delay: float = 0.01
    message_ttl: float = math.inf
    on_expiry: str = "delete"
    dedup_until: str = None  # without, no job has a dedup_key
    dedup_window: float = None
    keep_finished: float = None
    max_in_flight: float = math.inf
    max_in_flight_per_key: float = math.inf
    rate_limit: float = math.inf
    rate_interval: float = None
    rate_limit_per_key: float = math.inf
    rate_interval_per_key: float = None

    @property
    def options(self) -> dict:
        names = [f.name for f in fields(self)]
        return {name: getattr(self, name) for name in names[names.index("visibility_timeout"):]
                if getattr(self, name) not in (None, math.inf)}

    @property
    def limited(self) -> bool:
        return min(self.max_in_flight, self.max_in_flight_per_key, self.rate_limit, self.rate_limit_per_key) < math.inf


WORK_QUEUES = {name: queue for name, queue in {
    "work": WorkQueue(6, edited=True, ttls=0.1),
    # empty most of the time: what is put there lies behind the marks
    "idle": WorkQueue(1, edited=True, keys=0),
    # what nobody takes in time is deleted, or becomes a dead letter
    "fleeting": WorkQueue(2, message_ttl=1, max_delivery_attempts=2),
    "mortal": WorkQueue(1, message_ttl=1, on_expiry="dead"),
    "narrow": WorkQueue(2, keys=0.8, max_in_flight=8, max_in_flight_per_key=2),
    "metered": WorkQueue(2, keys=0.8, rate_limit=15, rate_interval=0.2, rate_limit_per_key=3,
                         rate_interval_per_key=0.1),
    "until done": WorkQueue(3, ttls=0.1, dedup_until="done", max_delivery_attempts=3),
    "until delivered": WorkQueue(3, dedup_until="delivered"),
    "until window": WorkQueue(3, dedup_until="window", dedup_window=1, max_delivery_attempts=2),
    "steered": WorkQueue(3, steered=True, ttls=0.2, keep_finished=KEPT, max_delivery_attempts=2),
    "steered until done": WorkQueue(2, steered=True, dedup_until="done", keep_finished=KEPT, max_delivery_attempts=3),
    # the limit of one key is changed all the time
    TUNED: WorkQueue(2, steered=True, keys=0.9, max_in_flight_per_key=2),
    "ordered": WorkQueue(solo=True, keys=0.7),
    "stubborn": WorkQueue(solo=True, stubborn=True, visibility_timeout=3600, max_delivery_attempts=100),
    "stubborn and narrow": WorkQueue(solo=True, stubborn=True, visibility_timeout=3600, max_delivery_attempts=100,
                                     max_in_flight=2),
}.items() if PRELOADED or not queue.limited}

MESSAGE_TX = "coalesce(message ->> 't', split_part(convert_from(payload, 'UTF8'), ' ', 1))::bigint"
MESSAGE_SEQ = "coalesce(message ->> 's', split_part(convert_from(payload, 'UTF8'), ' ', 2))::int"


def consumed(group: str) -> tuple:
    return tuple(name for name, queue in QUEUES.items() if group in queue.groups)
