"""Scenarios for what a handler is told, and what becomes of its answer."""
import json

from service import DELAY, DONE, FAIL, POSTPONE, RAISE, RETRY, Answer
from trial import EVENTS, GROUP, HOUR, JOBS, Failure, Trial, needs

TRACE = {"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
         "tracestate": "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE"}
DAY = 86400
LIMITED = {"role": "consumer", "extra_queue": "undeclared", "stop_timeout": 1}  # one worker for several scenarios


def transaction(t: Trial) -> None:
    t.work()
    rolled_back, committed = ([f"{queue}-{label}" for queue in t.queues] for label in ("rolled-back", "committed"))
    t.send(rolled_back, commit=False)
    t.send(committed)
    t.drain()
    t.check(t.once(committed) and not any(t.counts(rolled_back).values()),
            "a message is delivered if its transaction commits, and not if that rolls back",
            t.counts(rolled_back + committed))


@needs("a separate broker")
def separate_broker(t: Trial) -> None:
    """A job that was sent before the commit would outlast its failure. SQLAlchemy commits in a random order."""
    write = """DO $$ BEGIN CREATE TEMP TABLE orders (n int UNIQUE INITIALLY DEFERRED) ON COMMIT DROP;
        INSERT INTO orders VALUES (1), ({}); END $$"""
    labels = ["undeclared-plain", "undeclared-atomic"]
    t.sql("SELECT queen.pause('undeclared')")
    for label in labels:
        t.send([f"{label}-rolled-back"], commit=False, elsewhere=write.format(2))
        for n in range(4):
            t.send([f"{label}-refused{n}"], elsewhere=write.format(1))
        t.send([label], elsewhere=write.format(2))
    found = set(t.jobs("state", "undeclared"))
    t.sql("SELECT queen.purge_queue('undeclared'), queen.resume('undeclared')")
    t.check(found == set(labels), "a job follows the commit in another database, and not a rollback or a failed commit",
            found ^ set(labels))


def trace(t: Trial) -> None:
    t.work()
    traced, plain = ([f"{queue}-{label}" for queue in t.queues] for label in ("traced", "plain"))
    t.send(traced, headers=TRACE)
    t.drain()
    t.send(plain)
    t.drain()
    found = [{delivery.trace for name in names for delivery in t.service.deliveries(name)} for names in (traced, plain)]
    t.check(found == [{tuple(TRACE.values())}, {(None, None)}],
            "the handler gets the trace context of its own message", found)


def surround(t: Trial, label: str) -> tuple[list[str], list[str]]:
    """The names of a message of each kind, and of those together with their neighbours."""
    return ([f"{queue}-{label}" for queue in t.queues],
            [f"{queue}-{label}{suffix}" for queue in t.queues for suffix in ("-before", "", "-after", "-last")])


def check_neighbours(t: Trial, bad: list[str], names: list[str], what: str) -> None:
    good = [name for name in names if name not in bad]
    t.check(set(t.dead()) == set(bad) and t.once(good), what, (t.dead(), t.counts(names)))


def poison(t: Trial) -> None:
    t.work()
    t.configure(attempts=3)
    bad, names = surround(t, "poison")
    t.service.answers.update(dict.fromkeys(bad, RAISE))
    t.send(names)
    t.drain()
    check_neighbours(t, bad, names, "a message that always fails becomes a dead letter, and its neighbours run once")
    attempts = [[delivery.attempt for delivery in t.service.deliveries(name)] for name in bad]
    t.check(attempts == [["1", "2", "3"]] * len(bad), "it had its three attempts, and the handler knew which", attempts)
    t.check(all("amount" in (error or "") and "given" in error for error in t.dead().values()),
            "its error is recorded, although that has a NUL and invalid UTF-8", t.dead())
    t.wait_for("the worker's log says why it failed", lambda: "amount" in t.log())
    if EVENTS in t.queues:
        t.check(t.service.deliveries("events-poison")[-1].ended < t.service.deliveries("events-poison-after")[0].began,
                "its partition has waited for it")

    for queue in t.queues:
        t.sql("SELECT queen.retry_dead(%s, before => 'infinity', out_of_order => true)", queue)
    t.drain()
    t.check(set(t.dead()) == set(bad) and min(t.counts(bad).values()) > 3, "it fails again after retry_dead", t.dead())
    t.service.answers.update(dict.fromkeys(bad, DONE))
    for queue in t.queues:
        t.sql("SELECT queen.retry_dead(%s, before => 'infinity', out_of_order => true)", queue)
    t.drain()
    t.check(t.service.succeeded >= set(bad) and not t.dead(), "it succeeds after retry_dead", t.dead())
    keys = [{delivery.key for delivery in t.service.deliveries(name)} for name in names]
    t.check(len(set.union(*keys) - {None, ""}) == sum(map(len, keys)) == len(names),
            "each message has an idempotency key of its own, which stays through all that", keys)


def undecodable(t: Trial) -> None:
    t.work()
    if t.lacks("decoding"):
        t.sql("SELECT queen.enqueue_bytes(%s, '{\"name\": \"jobs-bytes\"}')", JOBS)
        t.drain()
        return t.check(t.once(["jobs-bytes"]), "a job of bytes is passed on as it is")
    t.sql("SELECT queen.enqueue(%s, '[\"jobs-foreign\"]'), queen.enqueue_bytes(%s, 'jobs-binary \\377\\000')",
          JOBS, JOBS)
    bad = ["jobs-foreign", "jobs-binary"]
    good = ["jobs-decodable"]
    t.send(good)
    t.drain()
    check_neighbours(t, bad, good, "a job that cannot be decoded becomes a dead letter, and the worker goes on")
    t.check(all(attempts == 1 and error for attempts, error in t.dead("attempts, error").values()),
            "it does so at once, with an error", t.dead("attempts, error"))


def waits_until_skipped(t: Trial, label: str, what: str) -> None:
    """The partition has a message that fails. Its limit is the server's, and only the delays are short."""
    def attempts() -> int:
        rows = t.sql("SELECT attempts FROM queen.list_blocked(%s)", EVENTS)
        return rows[0][0] or 0 if rows else 0

    behind = f"events-{label}-after"
    t.send([behind])
    t.wait_for("it has failed seven times", lambda: attempts() > 6 or t.dead())
    limit = options(t, EVENTS, GROUP)["max_deliveries"]
    t.check(not t.dead() and not t.service.deliveries(behind) and limit == ("unlimited", "server"), what,
            (t.dead(), limit))
    t.sql("SELECT queen.skip(%s, %s, 'customer')", EVENTS, GROUP)
    t.drain()
    t.check(t.once([behind]), "the next one follows once it is skipped", t.counts([behind]))
    t.sql("SELECT queen.delete_dead(%s, before => 'infinity')", EVENTS)


@needs("logs")
def failing_event(t: Trial) -> None:
    t.work()
    t.sql("SELECT queen.configure(%s, %s)", EVENTS,
          json.dumps({"max_deliveries": None, "retry_delay": 0.1, "encrypted": False}))
    t.service.answers["events-failing"] = RAISE
    t.send(["events-failing"])
    waits_until_skipped(t, "failing", "by default, a partition waits at an event that fails")
    unreadable = {"encrypted": {"queen_codec": "unknown", "json": "AAAA"}, "foreign": ["events-foreign"]}
    for label, message in unreadable.items() if t.subject.has("decoding") else ():
        t.sql("SELECT queen.push(%s, %s, 'customer')", EVENTS, json.dumps(message))
        waits_until_skipped(t, label, f"it waits at an event that cannot be read, being {label}")


@needs("logs")
def numbers(t: Trial) -> None:
    t.work()
    exact = ("1234567890123456789", "12345678.123456789012")
    t.sql("SELECT queen.push(%s, %s, 'customer')", EVENTS,
          f'{{"name": "events-numbers", "account": {exact[0]}, "amount": {exact[1]}}}')
    t.drain()
    [delivery] = t.service.deliveries("events-numbers")
    t.check(all(number in delivery.body for number in exact), "numbers arrive with all their digits", delivery.body)


def fail(t: Trial) -> None:
    t.work()
    bad, names = surround(t, "hopeless")
    t.service.answers.update(dict.fromkeys(bad, FAIL))
    t.send(names)
    t.drain()
    t.check(set(t.dead()) == set(bad) and t.once(names) and all("no such customer" in e for e in t.dead().values()),
            "fail makes a dead letter at once, with the handler's reason", (t.dead(), t.counts(names)))


def put_off(t: Trial, label: str, answer: Answer, attempts: list[str], what: str) -> None:
    """The queues have no retry delay of their own. A slow machine can only lengthen the time that is checked."""
    t.work()
    names = t.begin(label)
    t.service.answers.update(dict.fromkeys(names, answer))
    t.service.allow(0)
    behind = [f"{EVENTS}-{label}-after"] if EVENTS in t.queues else []
    t.send(behind)
    for name in names:  # one by one, so that each gets this answer exactly once
        t.service.hold(*names, *behind)
        t.service.release(name)
        t.service.allow(1)
        t.wait_for(f"{name} is answered", lambda: not t.service.allowance)
    t.service.reset()
    t.drain()
    found = [t.service.deliveries(name) for name in names]
    t.check(all([delivery.attempt for delivery in deliveries] == attempts
                and deliveries[1].began - deliveries[0].ended > 0.9 * DELAY for deliveries in found), what, found)
    if behind:
        t.check(t.service.deliveries(behind[0])[0].began > found[-1][-1].ended, "its partition has waited for it")


def retry(t: Trial) -> None:
    put_off(t, "retried", RETRY, ["1", "2"], "retry delivers again after the handler's delay, as the next attempt")


@needs("postponing")
def postpone(t: Trial) -> None:
    put_off(t, "postponed", POSTPONE, ["1", "1"], "postpone delivers again after the delay, as the same attempt")


@needs("a framework's retries")
def framework_retry(t: Trial) -> None:
    t.work()
    t.configure(attempts=1)     # the framework's own limit is three
    [name] = t.occupy("jobs-framework")
    job = t.jobs("message_id")[name]
    t.service.answers[name] = RETRY._replace(retry_after=HOUR)
    t.service.release(name)
    for attempt in (1, 2):
        t.wait_for("the attempt is recorded", lambda: t.jobs("state").get(name) not in ("ready", "running"))
        found = t.jobs("message_id, state, attempts, strpos(last_error, 'busy') > 0")
        t.check(found == {name: (job, "retrying", attempt, True)},
                f"a framework's retry {attempt} is the same job, with a failed attempt and its error", found)
        t.sql("SELECT queen.run_job(%s, %s)", JOBS, job)
    t.drain()
    t.check(t.dead("message_id, attempts") == {name: (job, 3)}, "after the framework's last, it is a dead letter",
            t.dead("message_id, attempts"))


def outlive(t: Trial, queue: str, seconds: int) -> None:
    """Lets a job fail until its retry delays add up to so much. run_job skips them."""
    name, waited = f"{queue}-failing", 0.0

    def enough() -> bool:
        nonlocal waited
        jobs = t.jobs("message_id, state, date_part('epoch', run_at - now())", queue)
        if t.sql("SELECT 1 FROM queen.search_dead(%s)", queue):
            raise Failure(f"a job that fails is retried for {seconds} s\n    it was dead after {waited:.0f} s")
        if name in jobs and jobs[name][1] in ("retrying", "scheduled"):
            waited += jobs[name][2]
            t.sql(f"SELECT queen.{'cancel_job' if waited > seconds else 'run_job'}(%s, %s)", queue, jobs[name][0])
        return waited > seconds

    t.service.answers[name] = RAISE
    t.send([name])
    t.wait_for("the job has been retried for long enough", enough)


@needs("retry defaults")
def defaults(t: Trial) -> None:
    t.work()
    outlive(t, "defaults", 2 * DAY)
    t.say("ok", "by default, a job is retried for days")
    found = options(t, "idle0")["max_delivery_attempts"]
    t.check(found == (3, "application"), "what the application has declared stays", found)
    for queue, source in (("idle1", "application"), ("idle2", "admin")):
        found = options(t, queue)
        t.check((found["retry_delay_max"], found["max_delivery_attempts"]) == (("00:00:01", source), (25, "server")),
                f"an {source}'s short retry_delay_max stays, beside the default attempts", found)


def options(t: Trial, queue: str, group: str | None = None) -> dict[str, tuple[object, str]]:
    """Each option's value, and who chose it."""
    rows = t.sql("SELECT name, value, source FROM queen.list_options(%s, %s)", queue, group)
    return {name: (value, source) for name, value, source in rows}


def consumer_right(t: Trial) -> None:
    t.work(**LIMITED)
    bad, names = surround(t, "limited")
    t.service.answers.update(dict.fromkeys(bad, FAIL))
    t.send(names)
    t.drain()
    check_neighbours(t, bad, names, "a role with only the consumer right can work")
    if not t.lacks("retry defaults"):
        outlive(t, "undeclared", 60)
        t.say("ok", "it may not declare the queue, and still does not give a job up within a minute")
