"""The model of jobs must accept what queen may do, and name what is wrong with every other history."""

from expectations import expect, finish
from jobs import Call, History, Place
from queues import WorkQueue


def check(*calls, places=None, now=1000, crashes=(), exact=False, **options):
    """Call number n runs from n to n + 0.1 in a transaction of its own, and sees all before it. Unless places are
    given, the jobs that have no acknowledge or cancel are in queen.messages."""
    made = []
    for n, (kind, job, changed) in enumerate(calls):
        fields = {"id": n, "kind": kind, "queue": "q", "message_id": job, "xid": n, "snapshot": f"{n}:{n}:",
                  "began": n, "at": n + 0.1, "committed": n + 0.2, "content": job, "priority": "medium",
                  "on_duplicate": "drop", "receipt": "r", "attempt": 1, "until": n + 5, "expires_at": 9999}
        made.append(Call(**fields | changed))
    if places is None:
        ended = {call.message_id for call in made if call.kind in ("acknowledge", "cancel") and call.done}
        places = [Place(job, "messages") for job in {call.message_id for call in made} - ended]
    History({"q": WorkQueue(**options)}, crashes, exact).check(made, places, now)


def calls_of(kind: str):
    return lambda job="a", **changed: (kind, job, changed)


put, refuse, take, ack, reject, requeue, hide, cancel = map(calls_of, (
    "put", "refuse", "take", "acknowledge", "reject", "requeue", "change_visibility", "cancel"))


def case(invariant: str | None, what: str, *calls, **arguments):
    expect(invariant, what, lambda: check(*calls, **arguments))


def keyed(job="a", **changed):
    return put(job, **{"dedup_key": "k"} | changed)


def replacing(job="b", **changed):
    return keyed(job, on_duplicate="replace", **changed)


def dead(attempts: int, at: float = 50) -> list:
    return [Place("a", "dead", at, attempts)]


ONLY_B = [Place("b", "messages")]
DONE, DELIVERED = {"dedup_until": "done"}, {"dedup_until": "delivered"}
WINDOW = {"dedup_until": "window", "dedup_window": 4}

# ---- ends ----

case(None, "a job is retried and completed", put(), take(), reject(), take(attempt=2), hide(until=9), ack())
case("job invented", "a job runs that was rolled back", take())
case("job invented", "a job waits that was rolled back", places=ONLY_B)
case("job vanished", "a job is gone", put(), places=[])
case(None, "a job is gone after its ttl", put(ttl=5), places=[])
case("job vanished", "a job is gone before its ttl", put(ttl=5), places=[], now=4)
case("job vanished", "a delayed job is gone before its ttl", put(ttl=5, delay=5), places=[], now=9)
case("attempts", "a job is dead by age alone", put(), places=dead(0))
case("job vanished", "a job is gone despite on_expiry", put(), places=[], message_ttl=5, on_expiry="dead")
case(None, "a job is dead by on_expiry", put(), places=dead(0), message_ttl=5, on_expiry="dead")
case("attempts", "a job is dead before its ttl", put(), places=dead(0, 3), message_ttl=5, on_expiry="dead")
case("job vanished", "an exhausted job has expired", put(ttl=5), take(), places=[], max_delivery_attempts=1)
case("job vanished", "a job has expired, but its duplicate had no ttl", keyed(ttl=5), keyed(), places=[], **DONE)
case("job ends twice", "a completed job is still there", put(), take(), ack(), places=[Place("a", "messages")])
case("job ends twice", "a job is a timer and a message", put(), places=[Place("a", "timers"), Place("a", "messages")])
case("job ends twice", "a completed job runs again", put(), take(), ack(), take(attempt=2))
case("job ends twice", "a cancelled job runs", put(), cancel(), take())
case(None, "a cancel that came too late", put(), cancel(done=False), take())

# ---- deliveries ----

case("job content", "another job's message", put(), take(content="b"))
case("job content", "another priority", put(), take(priority="high"))
case("job shared", "two workers have a job", put(), take(), take(attempt=2))
case("job shared", "a heartbeat is ignored", put(), take(until=2.5), hide(until=9), take(attempt=2))
case("job shared", "a retry comes early", put(), take(), reject(), take(attempt=2), retry_delay=5)
case(None, "a requeued job comes again, uncounted", put(), take(), requeue(), take())
case("attempts", "an attempt is not counted", put(), take(), reject(), take())
case(None, "rollbacks are counted", put(), take(attempt=3))
case("attempts", "rollbacks are counted without shared memory", put(), take(attempt=3), exact=True)
case("attempts", "an attempt too many", put(), take(attempt=5))
case("attempts", "dead too soon", put(), take(), places=dead(1))
case("receipt", "a valid receipt is refused", put(), take(), ack(done=False))
case(None, "an expired receipt is refused", put(), take(until=1.5), ack(done=False))
case(None, "an expired receipt works", put(), take(until=1.5), ack())
case("receipt", "even after the next delivery", put(), take(until=1.5), take(attempt=2, receipt="s"), ack())
case(None, "a receipt lasts in the transaction that took the job", put(), take(until=1.5), ack(xid=1))
for late in ack(xid=2), hide(xid=2):
    case(None, f"but its place is free before {late[0]}", put(), put("b"), take(until=2.5), take("b", until=3.5), late,
         max_in_flight=1)
case("receipt", "a receipt works twice", put(), take(), reject(), ack())
case("receipt", "an old receipt works", put(), take(until=2), take(attempt=2, receipt="s"), ack(began=1.9))
case("job time", "a delayed job comes early", put(delay=5), take())
case("job time", "an expired job comes", put(), take(expires_at=0.5))
case("job time", "a ttl is shortened", put(ttl=9), take(expires_at=5))

# ---- duplicates ----

case(None, "a duplicate of a running job, then a new job", keyed(), take(), keyed(), ack(), keyed("b"), **DONE)
case("duplicate dropped", "dropped for another key", keyed(), keyed(dedup_key="other"), **DONE)
case("duplicate dropped", "dropped instead of replacing", keyed(), replacing("a"), **DONE)
case("duplicate dropped", "refused for another key", keyed(), refuse(dedup_key="other"), **DONE)
case("duplicate dropped", "dropped for a completed job", keyed(), take(), ack(), keyed(), **DONE)
case(None, "dropped while the job is being completed", keyed(), take(), ack(), keyed(snapshot="2:3:2"), **DONE)
case(None, "dropped for a completed job in the window", keyed(), take(), ack(), keyed(), **WINDOW)
case("duplicate dropped", "dropped for a cancelled job", keyed(), cancel(), keyed(), **WINDOW)
case("duplicate dropped", "dropped for a dead job", keyed(), take(attempt=4), reject(), keyed(), **WINDOW)
case("duplicate dropped", "dropped after the window", keyed(), keyed(began=9), **WINDOW)
case("duplicate dropped", "dropped for a delivered job", keyed(), take(), keyed(), **DELIVERED)
case(None, "dropped for a requeued job", keyed(), take(), requeue(), keyed(), **DELIVERED)
case("duplicate added", "added beside a waiting job", keyed(), keyed("b"), take(), **DONE)
case("duplicate added", "added beside a running job", keyed(), take(), keyed("b"), ack(), **DONE)
case(None, "added beside a running job that has expired", keyed(), take(expires_at=1.5), keyed("b"), ack(), **DONE)
case(None, "added beside a last attempt whose heartbeat is open", keyed(), take(attempt=4, until=2.5),
     hide(until=9, committed=3.5), keyed("b", snapshot="2:3:2"), ack(), **DONE)
case("duplicate added", "added beside an earlier attempt whose heartbeat is open", keyed(), take(until=2.5),
     hide(until=9, committed=3.5), keyed("b", snapshot="2:3:2"), ack(), **DONE)
case("duplicate added", "added beside a running last attempt", keyed(), take(attempt=4), keyed("b"), ack(), **DONE)
case(None, "added for later beside a running job", keyed(), take(), keyed("b", delay=9), ack(), **DONE)
case(None, "added beside a job that a crash revived", keyed(), keyed("b"), take(), crashes=[(1.5, 1.6)], **DONE)
case("duplicate added", "added beside a delayed job", keyed(delay=2), keyed("b"), take(), **DELIVERED)
case("duplicate added", "added in the window", keyed(), take(), ack(), keyed("b"), **WINDOW)
case(None, "a waiting job is replaced", keyed(), replacing(), places=ONLY_B, **DONE)
case("job vanished", "a job is gone, and the next did not replace it", keyed(), keyed("b"), places=ONLY_B, **DONE)
case("job vanished", "replaced after the window", keyed(), replacing(began=9), places=ONLY_B, **WINDOW)
case("job vanished", "replaced after its delivery", keyed(), take(), replacing(), places=ONLY_B, **DELIVERED)
case(None, "a replaced job is completed", keyed(), take(), replacing(), ack(), **DONE)
case("replaced", "a replaced job is retried", keyed(), take(), replacing(), reject(), take(attempt=2), **DONE)
case("survivor", "a job starts before its duplicate commits", keyed(), keyed(committed=9), take(), **DONE)
case(None, "a job gets the time and priority of its duplicate", keyed(delay=99), keyed(priority="high"),
     take(priority="high"), **DONE)
case("job content", "a job keeps its lower priority", keyed(delay=99), keyed(priority="high"), take(), **DONE)
case("job time", "a job keeps its later time", keyed(delay=99), keyed(), places=[Place("a", "timers", 99)], **DONE)
case(None, "a chain goes on", keyed(), take(), keyed(content="b"), ack(xid=2), keyed("b", xid=2), **DONE)
case("chain", "a chain ends", keyed(), take(), keyed(content="b"), ack(xid=2), **DONE)

# ---- verdicts and steering ----

postpone, fail, cancelling, run, look, wait, limit = map(calls_of, (
    "postpone", "fail", "cancelling", "run", "look", "wait", "configure_key"))
case(None, "postponing uses no attempt", put(), take(), postpone(delay=0), take(), exact=True)
case("attempts", "postponing uses an attempt", put(), take(), postpone(delay=0), take(attempt=2), exact=True)
POSTPONED = (keyed(), take(), postpone(delay=0))
case("duplicate dropped", "dropped for a postponed job", *POSTPONED, keyed(), take(), requeue(), **DELIVERED)
case(None, "dropped for a job that was postponed, then requeued", *POSTPONED, take(), requeue(), keyed(), **DELIVERED)
case("duplicate dropped", "dropped for a requeued retry", keyed(), take(), reject(), take(attempt=2), requeue(),
     keyed(), **DELIVERED)
case("job shared", "a postponed job comes early", put(), take(), postpone(delay=5), take())
case("job shared", "a worker's own delay is ignored", put(), take(), reject(delay=5), take(attempt=2))
case(None, "a ttl ends during a retry delay", put(ttl=5), take(), reject(delay=9), places=dead(1))
case(None, "a job has more attempts of its own", put(most=6), take(attempt=5))
case("attempts", "a job's own maximum is ignored", put(most=1), take(), reject(), take(attempt=2))
case(None, "a job is given up", put(), take(), fail(), places=dead(1))
case("failed", "a job that was given up runs", put(), take(), fail(), take(attempt=2, at=9))
case("failed", "a job that was given up stays", put(), take(), fail())
case("job vanished", "a job that was given up has expired", put(ttl=5), take(), fail(), places=[])
case(None, "a dead job runs again", put(), take(), fail(), run(attempt=0), take())
case("attempts", "a revived job keeps its attempts", put(), take(), fail(), run(attempt=1))
case("attempts", "a retrying job loses its attempts", put(), take(), reject(), run(attempt=0), exact=True)
case(None, "a delayed job runs now", put(delay=99), run(attempt=0), take())
case("job shared", "a running job is made ready", put(), take(), run())
case("job ends twice", "a completed job is made ready", put(), take(), ack(), run())
case("job shared", "a lease is revoked without force", put(), take(), cancel())
case(None, "a lease is revoked by force", put(), take(), cancel(force=True), ack(done=False))
case("receipt", "a revoked receipt works", put(), take(), cancel(force=True), reject())
case(None, "a cancelled delivery is completed", put(), take(), cancelling(), ack())
case(None, "a heartbeat ends a cancelled job", put(), take(), cancelling(), hide(done=False), ack(done=False),
     places=[])
case("receipt", "cancelling revokes a lease", put(), take(), cancelling(), ack(done=False))
case("cancelled", "a cancelled job is extended", put(), take(), cancelling(), hide())
case("cancelled", "a cancelled job is retried", put(), take(), cancelling(), reject(), take(attempt=2))
case("cancelled", "a cancelled job is revived", put(), take(), cancelling(), fail(), run(attempt=0))
case(None, "a job is taken while it is being cancelled", put(), cancelling(), take(snapshot="1:2:1"))
case("job ends twice", "a completed job is being cancelled", put(), take(), ack(), cancelling())
case("duplicate dropped", "dropped for a job that is cancelling", keyed(), take(), cancelling(), keyed(), **DONE)
DIED, REVIVE = (keyed(), take(), fail()), run(attempt=0)
B_DONE = (keyed("b"), take("b"), ack("b"))
case(None, "dropped for a revived job", *DIED, *B_DONE, REVIVE, keyed(), take(), **DONE)
case("duplicate added", "added beside a revived job", *DIED, REVIVE, keyed("b"), take(), **DONE)
case("duplicate added", "a revived job leaves a key that is free again", *DIED, *B_DONE, REVIVE, keyed("c"), take(),
     **DONE)
case(None, "a revived job runs without a key that is taken", *DIED, keyed("b"), REVIVE, keyed("b"), take("b"),
     ack("b"), keyed("c"), take(), **DONE)
KEYLESS = (*DIED, keyed("b"), REVIVE, take(), reject(delay=9))
case(None, "a job without its key takes it when it is run early", *KEYLESS, take("b"), ack("b"), run(), keyed(), **DONE)
case("duplicate dropped", "a job without its key takes it unasked", *KEYLESS, take("b"), ack("b"),
     keyed("c"), take("c"), ack("c"), keyed(), **DONE)
case("duplicate added", "a job that is run early takes another's key", *KEYLESS, run(), keyed(), take("b"), **DONE)
case("duplicate added", "a revived job takes another's key", *DIED, keyed("b"), REVIVE, keyed(), take("b"), **DONE)
case("duplicate added", "added beside a job that is revived later", keyed(), keyed("b"), take(), fail(), REVIVE, **DONE)
case("duplicate dropped", "dropped for a dead job that is revived later", *DIED, keyed(), REVIVE, **DONE)
case("job vanished", "a revived job is gone", *DIED, REVIVE, places=[], **DONE)
case(None, "a revived job is replaced", *DIED, REVIVE, replacing(), places=ONLY_B, **DONE)
case(None, "a job dies and is revived while its replacement is open", keyed(), take(), replacing(),
     fail(snapshot="2:3:2"), run(attempt=0, snapshot="2:4:2"), places=ONLY_B, **DONE)
case("job vanished", "a job is gone that was revived after its replacement", keyed(), take(), replacing(),
     fail(snapshot="2:3:2"), REVIVE, places=ONLY_B, **DONE)
case("job vanished", "a revived job is gone for a replacement that found it dead", *DIED, replacing(),
     run(attempt=0, snapshot="3:4:3"), places=ONLY_B, **DONE)
case("replaced", "a revived job runs after its replacement", *DIED, REVIVE, replacing(), take(), **DONE)
case("duplicate dropped", "dropped for a job that was given up", keyed(), take(), fail(), keyed(), places=dead(1),
     **DONE)
case("job announced", "wait_any overlooks a job", put(), wait(done=False))

# ---- the history, and looking ----


def finished(state: str = "completed", **changed) -> dict:
    row = Place("a", "finished", **{"attempts": 2, "state": state, "result": "x", "failures": 1} | changed)
    return {"places": [row], "keep_finished": 9999}


LIFE = (put(), take(), reject(), take(attempt=2), ack(result="x"))
case(None, "a job's history", *LIFE, **finished())
case("history", "a finished job is not recorded", *LIFE, keep_finished=9999)
case("history", "a job is recorded unasked", *LIFE, places=finished()["places"])
case("history", "a waiting job is recorded", put(), places=[Place("a", "messages"), Place("a", "finished")],
     keep_finished=9999)
case("history", "another end is recorded", *LIFE, **finished("cancelled"))
case("history", "an expired job is recorded as cancelled", put(ttl=5), **finished("cancelled", failures=0))
case("history", "another result is recorded", *LIFE, **finished(result="y"))
case("history", "a failure is not recorded", *LIFE, **finished(failures=0))
case(None, "a job is seen in each state", put(delay=2), look(state="scheduled"), look(state="ready"), take(),
     look(state="running"), ack(), look(state="absent"))
case("job seen", "a job is seen twice", put(), look(state="ready and dead"))
case("job seen", "a waiting job is not seen", put(), look(state="absent"))
case("job seen", "a finished job is not seen", *LIFE, look(state="absent"), **finished())
case("job seen", "a running job is seen as ready", put(), take(), look(state="ready"))
case("job seen", "a delayed job is seen as ready", put(delay=9), look(state="ready"))
case("job seen", "a completed job is seen as running", put(), take(), ack(), look(state="running"))

# ---- limits and order ----

TWO = (put(key="x"), put("b", key="x"), take(key="x"))
case("in flight", "too many in a queue", *TWO, take("b", key="x"), max_in_flight=1)
case("in flight", "too many of a key", *TWO, take("b", key="x"), max_in_flight_per_key=1)
case(None, "a place is free again", *TWO, reject(), take("b", key="x"), max_in_flight=1)
case(None, "other keys have their own places", put(key="x"), put("b", key="y"), take(key="x"), take("b", key="y"),
     max_in_flight_per_key=1)
case(None, "a key has a higher limit", limit(key="x", most=2), *TWO, take("b", key="x"), max_in_flight_per_key=1)
case("in flight", "a key's lower limit is ignored", limit(key="x", most=1), *TWO, take("b", key="x"),
     max_in_flight_per_key=2)
case("in flight", "a key keeps a limit that was removed", limit(key="x", most=2), limit(key="x"), *TWO,
     take("b", key="x"), max_in_flight_per_key=1)
case("in flight", "a held key is delivered", limit(key="x", most=0), *TWO, max_in_flight_per_key=1)
case("rate", "too fast in a queue", *TWO, take("b", key="x"), rate_limit=1, rate_interval=2)
case("rate", "too fast for a key", *TWO, take("b", key="x"), rate_limit_per_key=1, rate_interval_per_key=2)
case(None, "a slow call may lie in the next interval", *TWO, take("b", key="x", at=9), rate_limit=1, rate_interval=2)
case("job order", "a later job first", put(), put("b"), take("b"), take(), solo=True)
case(None, "a later job before a retry", put(), put("b"), take("b"), take(attempt=2), solo=True)
case("job order", "a lower priority first", put(), put("b", priority="high"), take(), take("b", priority="high"),
     solo=True)
TURNS = (put(key="x"), put("b", key="x"), put("c", key="y"), take(key="x"))
SAME_CALL = {"xid": 3, "began": 3}
case(None, "keys take turns", *TURNS, take("c", key="y", **SAME_CALL), take("b", key="x", **SAME_CALL), solo=True)
case("job order", "a key gets two turns", *TURNS, take("b", key="x", **SAME_CALL), take("c", key="y"), solo=True)


def solo_case(invariant: str | None, what: str, *calls):
    case(invariant, what, *((kind, job, changed | {"xid": 0}) for kind, job, changed in calls), solo=True)


AGAIN = (postpone(delay=0), take())
CONTEST = (put(), put("b"), put("c"), take())
solo_case(None, "a job gets ten ahead, and then takes turns", *CONTEST, *AGAIN * 10, take("b"), *AGAIN)
solo_case("job starves", "a postponed job gets eleven ahead", *CONTEST, *AGAIN * 10, take("b"), *AGAIN * 2)
solo_case("job starves", "a requeued job always keeps its place", *CONTEST, *(requeue(), take()) * 12)
solo_case(None, "a job that is alone comes again and again", put(), take(), *AGAIN * 12)
solo_case("job starves", "a postponed job passes another", *CONTEST, take("b"), postpone("b", delay=0), *AGAIN)
solo_case("job starves", "a retry waits behind a backlog", put(), take(), reject(delay=0),
          *(call(str(n)) for call in (put, take) for n in range(11)))

finish("jobs.py", "job_order.py")
