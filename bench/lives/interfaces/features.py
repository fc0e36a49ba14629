"""What is timed, and what an interface's program must do for it. ../applications.py has the commands.

The program gets FEATURE, BYTES and BY_HAND, which is "1" or empty. Message number n is {"order": n, "items": ITEMS},
or a task with these two arguments. ITEMS is the array in the file BYTES.json of the working directory.

`fill FIRST COUNT` sends COUNT messages, and each call commits. These features time that:

    send          a call for each job
    send_keyed    the same, with the dedup key "order-n" and a delay of an hour
    send_many     a call for 1,000 jobs
    send_flow     a call for a flow of 20 jobs, of which the last needs the others
    push          a call for each event, to the log `events` and the partition "customer-(n % 100)"
    push_many     a call for 1,000 events, to the partition "customer-(FIRST / 1000 % 100)" of the call's first one

The others time the worker, so `fill` may send as it likes, and the same on both sides:

    work          the handler does nothing
    insert        it runs INSERT INTO effects VALUES (n), on a connection that the framework provides
    once          the same, in the transaction that completes the job
    events        a call of an empty handler for each event, in the group `g`. The partition is "customer-(n % 10000)"
    flows         empty jobs, sent as in send_flow
    steps         five steps that return {"done": true}
    transactions  five steps, each of which commits with that INSERT

By hand is what a competent user writes with the framework's own connection and queen's SQL, without the library.
On one connection, a worker takes ten jobs (Rails: five), or the events of ten partitions, and completes them with the
next take. For exactly once, it gives each job a transaction, with the INSERT and queen.complete. For steps, it calls
queen.load_steps, and queen.save_step for each.
"""
from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

SMALL, LARGE = 200, 100_000
LOG, GROUP = "events", "g"


class Feature(NamedTuple):
    name: str
    key: str  # FEATURE
    first: int  # the messages of the turn that warms up
    size: int = SMALL
    unit: int = 1  # the messages of one call
    inserts: int = 0  # for each job

    @property
    def sends(self) -> bool:
        return self.key.startswith(("send", "push"))

    @property
    def uses_log(self) -> bool:
        return self.key.startswith(("push", "events"))


FEATURES = [
    Feature("send a job", "send", 200),
    Feature("send a job of 100 kB", "send", 20, LARGE),
    Feature("send with a key and a delay", "send_keyed", 200),
    Feature("send 1,000 jobs at once", "send_many", 2000, unit=1000),
    Feature("send a flow of 20", "send_flow", 400, unit=20),
    Feature("push an event", "push", 200),
    Feature("push 1,000 events at once", "push_many", 2000, unit=1000),
    Feature("work empty jobs", "work", 500),
    Feature("work jobs of 100 kB", "work", 40, LARGE),
    Feature("a job with an INSERT", "insert", 200, inserts=1),
    Feature("the same exactly once", "once", 200, inserts=1),
    Feature("events of 10,000 partitions", "events", 10_000),
    Feature("work flows of 20", "flows", 400, unit=20),
    Feature("a job of five steps", "steps", 50),
    Feature("five steps in transactions", "transactions", 50, inserts=5),
]


class Interface(NamedTuple):
    name: str
    features: Collection[str]  # the keys of those that its guide or reference shows
    command: Callable[[], list[str]]
    environment: Callable[[], Mapping[str, str]] = dict
    queue: str = "q"
