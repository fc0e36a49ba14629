"""What must be true of the jobs of work queues. Like model.py, it needs no database: checker.py feeds it one
snapshot of the calls that committed, and of the places where jobs are.

No check assumes that anything is fast. That a call came after a commit is known from the call's snapshot, and times
only bound a call: it took effect between began and at."""

import bisect
import collections
import math
from dataclasses import dataclass, field

from job_order import Order
from model import MICROSECOND, Violation
from queues import PRIORITIES, WorkQueue

JOB_INVARIANTS = {
    "job invented": "no job exists or runs that was not enqueued, or that was rolled back",
    "job content": "a job comes with its own message and key, and the highest priority that its producers asked for",
    "job vanished": "a job that is gone was completed, cancelled, replaced, dead, or expired by a chosen ttl",
    "job ends twice": "a job is in one place, and after its end in none",
    "job shared": "a job is not delivered while a worker has it, or before its retry",
    "receipt": "a receipt works while its job is hidden, and never after its verdict or the next delivery",
    "attempts": "attempts are counted unless postponed; none beyond the maximum, and no job dies early",
    "job time": "a job is due when its earliest producer asked, and is not delivered before that or after its ttl",
    "duplicate dropped": "a job is dropped or refused only for the one that holds its dedup_key",
    "duplicate added": "a job is added only if its dedup_key is free, or if it replaces the holder",
    "survivor": "a job does not start while the producer of its duplicate is open",
    "chain": "a job that enqueues its next run under its own dedup_key, and is then completed, has a next run",
    "replaced": "a job that was replaced is not delivered again",
    "cancelled": "a cancelled job is not delivered, extended or revived afterwards",
    "failed": "a job that its worker has given up is not delivered until somebody revives it",
    "history": "the history has each finished job once, with its end, its result and its failed attempts",
    "job seen": "a job is seen in exactly one state, and in one that it can have had",
    "job announced": "wait_any names a queue that has a ready job",
    "in flight": "no more jobs are in flight than a limit allows, in a queue or for a key",
    "rate": "no more jobs are delivered than a rate allows, in a queue or for a key",
    "job order": "higher priorities go first, then the jobs of a key in their order; keys take turns",
    "job starves": "within a priority and key, neither new jobs nor those that come back get more than ten ahead",
}
ENDS = {"acknowledge": "completed", "cancel": "cancelled"}  # the state after each kind of end
KEY_PATIENCE = 1  # seconds for which a revived job waits for the producer that has locked its dedup_key
CLOCK_DRIFT = 0.002  # seconds: rates go by the monotonic clock, and the history by the wall clock


@dataclass
class Call:
    """A row of soak.jobs with its transaction's xid and commit time. A call that returns several jobs has several."""

    id: int
    kind: str  # the method of History that replays it
    queue: str
    message_id: str
    xid: int
    snapshot: str
    began: float
    at: float
    committed: float  # nobody else sees the call before that
    done: bool = True
    content: str = None
    priority: str = None
    key: str = None
    dedup_key: str = None
    on_duplicate: str = None
    delay: float = None
    ttl: float = None
    receipt: str = None
    attempt: int = None
    until: float = None
    expires_at: float = None
    via: str = None
    most: int = None
    result: str = None
    force: bool = None
    state: str = None

    @property
    def due(self) -> float:
        """The job of a put is not due before that."""
        return self.began + (self.delay or 0)

    def sees(self, other: "Call") -> bool:
        """Had the other call taken effect for this one before it began? False proves nothing."""
        if other.xid == self.xid:
            return other.id < self.id
        _, xmax, running = self.snapshot.split(":")
        return other.xid < int(xmax) and str(other.xid) not in running.split(",")


@dataclass
class Place:
    """A row of queen's tables that holds a job."""

    message_id: str
    table: str  # messages, timers, dead or finished
    at: float = None  # when a timer is due, or a dead letter died
    attempts: int = None  # of a dead letter or a finished job
    state: str = None  # the rest is of a finished job
    result: str = None
    failures: int = 0  # attempts that it records as failed


@dataclass
class Delivery:
    take: Call
    until: float  # no other worker gets the job before that
    held_until: float  # it is in flight at least until then
    shortest: float  # no snapshot shows an earlier end of its visibility
    end: Call = None


@dataclass
class Job:
    put: Call
    queue: WorkQueue
    duplicates: list = field(default_factory=list)  # the puts that were dropped for it
    tenures: list = field(default_factory=list)  # of its dedup_key
    deliveries: list = field(default_factory=list)
    attempts: int = 0
    end: Call = None
    death: Place = None
    failed: Call = None  # the fail that it has not been revived from
    revivals: list = field(default_factory=list)  # the runs before which it may have been dead
    deaths: list = field(default_factory=list)  # (the verdict that killed it, the run that revived it)
    run_at: float = math.inf  # when it was first told to run now
    runs: list = field(default_factory=list)
    cancellings: list = field(default_factory=list)  # the calls that cancelled it while somebody had it
    looks: list = field(default_factory=list)

    def __str__(self):
        return f"job {self.put.message_id} of {self.put.queue}"

    @property
    def puts(self) -> tuple:
        return (self.put, *self.duplicates)

    @property
    def due(self) -> float:
        return min(self.run_at, *(put.due for put in self.puts))

    @property
    def max_attempts(self) -> int:
        return self.put.most or self.queue.max_delivery_attempts

    @property
    def successors(self) -> list:
        return [tenure.end for tenure in self.tenures if tenure.end is not None]

    @property
    def killed_by(self) -> Call | None:
        """The verdict since which it is dead."""
        last = self.deliveries[-1].end if self.deliveries else None
        return last if self.failed or self.attempts >= self.max_attempts and last and last.kind == "reject" else None

    def ended_by(self, *kinds: str) -> list:
        return [d.end for d in self.deliveries if d.end and d.end.kind in kinds]

    def was_cancelled_for(self, call: Call) -> bool:
        return any(call.sees(cancelling) for cancelling in self.cancellings)

    def ttl(self, put: Call) -> float:
        """Infinite unless the producer or the queue chose one."""
        return put.ttl or self.queue.message_ttl

    def expiry(self, put: Call) -> float:
        """The earliest time at which this producer accepts that the job expires."""
        return min(put.due, self.run_at) + self.ttl(put) - MICROSECOND

    def was_waiting_for(self, call: Call) -> bool:
        """Can no worker have had it during the call, not even in a transaction that rolled back?"""
        if self.put.xid == call.xid:
            return not any(call.sees(d.take) for d in self.deliveries)
        return call.at < self.run_at and all(call.at < put.due for put in self.puts if put.id < call.id)

    def was_lapsing_for(self, call: Call, delivery: Delivery) -> bool:
        """May the call have seen the job expire during this delivery, or the lease of its last attempt end? The worker
        can still complete an expired job, and may have extended the lease in a transaction that is not committed."""
        is_open = delivery.take.began < call.at and not (delivery.end and call.sees(delivery.end))
        is_last = delivery.take.attempt >= self.max_attempts
        ends = min(delivery.take.expires_at, delivery.shortest if is_last else math.inf)
        return is_open and ends <= call.at + MICROSECOND

    def was_delivered_for(self, call: Call) -> bool:
        """A requeue of the first attempt makes the job new again, even if that attempt was postponed before."""
        delivered = False
        for d in self.deliveries:
            if not (d.end and d.end.kind == "requeue"):
                delivered |= call.sees(d.take)
            elif d.take.attempt == 1 and d.end.began < call.at:
                delivered = False
        return delivered


@dataclass(eq=False)
class Tenure:
    """A job has taken its dedup_key, when it was added or revived."""

    job: Job
    start: Call
    is_certain: bool = True  # not if the history leaves open whether the key was free
    rivals: list = field(default_factory=list)  # the revivals of other jobs with the key since
    end: Call = None  # the call that gave the key to another job


class History:
    def __init__(self, queues: dict, crashes: list, exact: bool):
        """crashes: (a time before, a time after); each makes the server forget the deliveries that rolled back.
        exact: it does not count those at all."""
        self.queues = queues
        self.crashes = crashes
        self.exact = exact
        self.jobs = {}
        self.tenures = collections.defaultdict(list)  # (queue, dedup_key) -> those of which one is the current one
        self.refusals = []
        self.key_limits = collections.defaultdict(list)  # (queue, key) -> the calls of configure_key
        self.figures = collections.Counter()

    def check(self, calls: list, places: list, now: float):
        """calls are in the order of their ids. now is after the snapshot."""
        for call in calls:
            if call.via and call.done:
                self.figures[f"by {call.via}"] += 1
            if call.kind in ("put", "configure_key"):
                getattr(self, call.kind)(call)
            else:
                getattr(self, call.kind)(self.job(call.message_id), call)
        found = collections.defaultdict(list)
        for place in places:
            job = self.job(place.message_id)
            found[place.message_id].append(place)
            if place.table == "dead":
                job.death = place
        by_queue = collections.defaultdict(list)
        for message_id, job in self.jobs.items():
            by_queue[job.put.queue].append(job)
            kept = [place for place in found[message_id] if place.table == "finished"]
            live = [place for place in found[message_id] if place.table != "finished"]
            self.check_fate(job, live, kept, now)
            self.check_history(job, live, kept, now)
            self.check_cancelled(job)
            for look in job.looks:
                self.check_look(job, look, live, now)
            self.check_deliveries(job)
            self.check_duplicates(job)
            for tenure in job.tenures:
                self.check_tenure(tenure)
        for job, call in self.refusals:
            self.check_holds_key(job, call)
        for name, jobs in by_queue.items():
            self.check_limits(self.queues[name], jobs)
            if self.queues[name].solo:
                Order(self.figures, self.crashed_between).check(jobs)

    def job(self, message_id: str) -> Job:
        if message_id not in self.jobs:
            raise Violation("job invented", f"{message_id} was rolled back or never enqueued")
        return self.jobs[message_id]

    def crashed_between(self, begin: float, end: float) -> bool:
        return any(before < end and after > begin for before, after in self.crashes)

    # ---- replaying calls: one method for each kind ----

    def put(self, call: Call):
        if holder := self.jobs.get(call.message_id):
            tenure = next((t for t in self.tenures[call.queue, call.dedup_key] if t.job is holder), None)
            if tenure is None or call.on_duplicate != "drop":
                raise Violation("duplicate dropped",
                                f"call {call.id} with dedup_key {call.dedup_key} and {call.on_duplicate} "
                                f"returned {holder}")
            self.confirm(tenure)
            holder.duplicates.append(call)
            last = holder.deliveries[-1] if holder.deliveries else None
            if last and last.end:
                last.until = min(last.until, call.began)  # it may cut the retry delay short
            self.figures[f"jobs dropped until {holder.queue.dedup_until}"] += 1
            return
        job = self.jobs[call.message_id] = Job(call, self.queues[call.queue])
        self.figures["enqueued"] += 1
        if call.dedup_key is not None:
            job.tenures.append(Tenure(job, call))
            self.confirm(job.tenures[-1])

    def confirm(self, tenure: Tenure):
        """This one is the current one, so its start has ended all others."""
        tenures = self.tenures[tenure.job.put.queue, tenure.job.put.dedup_key]
        for other in tenures:
            other.end = tenure.start if other is not tenure else None
        tenure.is_certain = True
        tenures[:] = [tenure]

    def reclaim(self, job: Job, call: Call, was_dead: bool):
        """A revived job takes its dedup_key back if that is free, and otherwise runs without it."""
        tenures = self.tenures[call.queue, job.put.dedup_key]
        others = [tenure for tenure in tenures if tenure.job is not job]
        has_it = not others and tenures[0].is_certain
        gets_it = was_dead and all(self.why_key_is_free(tenure.job, call) for tenure in others)
        job.tenures.append(Tenure(job, call, is_certain=False))
        tenures[:] = [*others, job.tenures[-1]]
        for tenure in others:
            tenure.rivals.append(call)
        if (has_it or gets_it) and call.at - call.began < KEY_PATIENCE:
            self.confirm(job.tenures[-1])
            self.figures["dedup keys taken back"] += was_dead

    def refuse(self, job: Job, call: Call):
        """An enqueue has raised 23505, and named the job."""
        self.refusals.append((job, call))
        self.figures["jobs refused"] += 1

    def take(self, job: Job, call: Call):
        self.check_alive(job, call)
        if job.failed:
            raise Violation("failed", f"{job} was delivered (call {call.id}) after call {job.failed.id}")
        if job.deliveries and call.at < job.deliveries[-1].until - MICROSECOND:
            raise Violation("job shared",
                            f"{job} came {job.deliveries[-1].until - call.at:.6f} s early (call {call.id})")
        if not job.attempts < call.attempt <= (job.attempts + 1 if self.exact else math.inf):
            raise Violation("attempts", f"{job} has attempt {call.attempt} after {job.attempts} (call {call.id})")
        if call.attempt > job.max_attempts:
            raise Violation("attempts", f"{job} has attempt {call.attempt} (call {call.id})")
        job.attempts = call.attempt
        job.deliveries.append(Delivery(call, call.until, call.until, call.until))
        self.figures["dequeued again"] += call.attempt > 1

    def acknowledge(self, job: Job, call: Call):
        if self.end_delivery(job, call):
            self.finish(job, call, "completed")

    def reject(self, job: Job, call: Call):
        if delivery := self.end_delivery(job, call):
            delivery.until = call.began + (job.queue.retry_delay if call.delay is None else call.delay)

    def postpone(self, job: Job, call: Call):
        if delivery := self.end_delivery(job, call):
            delivery.until = call.began + call.delay
            job.attempts -= 1
            self.figures["jobs postponed"] += 1

    def fail(self, job: Job, call: Call):
        if self.end_delivery(job, call):
            job.failed = call

    def requeue(self, job: Job, call: Call):
        if delivery := self.end_delivery(job, call):
            delivery.until = call.began
            job.attempts -= 1

    def change_visibility(self, job: Job, call: Call):
        if delivery := self.use_receipt(job, call):
            if call.began <= delivery.held_until + MICROSECOND:  # or else another job may have had its place
                delivery.held_until = call.until
            delivery.until = call.until
            delivery.shortest = min(delivery.shortest, call.until)
        elif job.cancellings and job.deliveries[-1].take.receipt == call.receipt:
            self.revoke(job, call)

    def cancel(self, job: Job, call: Call):
        if call.done:
            if not call.force:
                self.check_not_held(job, call)
            self.revoke(job, call)
            self.finish(job, call, "cancelled")

    def cancelling(self, job: Job, call: Call):
        if job.end is not None and call.sees(job.end):
            self.check_alive(job, call)
        job.cancellings.append(call)

    def run(self, job: Job, call: Call):
        """run_job or retry_dead has made the job ready. call.attempt is how many it has had by then."""
        self.check_alive(job, call)
        self.check_not_held(job, call)
        was_dead = job.failed is not None or job.attempts >= job.max_attempts
        # deliveries that rolled back, or its ttl, may have killed it unseen
        may_have_died = was_dead or not self.exact or job.expiry(job.put) <= call.at
        if (was_dead or call.attempt < job.attempts) and not (call.attempt == 0 and may_have_died):
            raise Violation("attempts", f"{job} has {call.attempt} attempts after {job.attempts} (call {call.id})")
        self.figures["jobs revived"] += was_dead
        if job.deliveries:
            job.deliveries[-1].until = min(job.deliveries[-1].until, call.began)
        if job.killed_by:
            job.deaths.append((job.killed_by, call))
        if call.attempt == 0 and may_have_died:
            job.revivals.append(call)
            if job.put.dedup_key is not None:
                self.reclaim(job, call, was_dead or job.attempts > 0 or call.via == "retry_dead")
        elif job.tenures and not (job.tenures[-1].is_certain and job.tenures[-1].end is None):
            self.reclaim(job, call, False)  # it may have run without its key, and gets another chance
        job.attempts, job.failed = min(job.attempts, call.attempt), None
        job.run_at = min(job.run_at, call.began)
        job.runs.append(call)

    def look(self, job: Job, call: Call):
        job.looks.append(call)

    def wait(self, job: Job, call: Call):
        """The only user of a queue has committed the job, and has then asked wait_any."""
        if not call.done:
            raise Violation("job announced", f"{job} was ready, and wait_any did not say so (call {call.id})")

    def configure_key(self, call: Call):
        self.key_limits[call.queue, call.key].append(call)

    @staticmethod
    def check_not_held(job: Job, call: Call):
        if job.deliveries and (last := job.deliveries[-1]).end is None and call.at < last.until - MICROSECOND:
            raise Violation("job shared", f"{job}: {call.kind} took it from its worker (call {call.id})")

    @staticmethod
    def revoke(job: Job, call: Call):
        if job.deliveries and (last := job.deliveries[-1]).end is None:
            last.end, last.held_until = call, min(last.held_until, call.began)

    def check_alive(self, job: Job, call: Call):
        if job.end is not None:
            raise Violation("job ends twice", f"{job}: {call.kind} after {job.end.kind} (call {call.id})")

    def finish(self, job: Job, call: Call, how: str):
        self.check_alive(job, call)
        job.end = call
        self.figures[f"jobs {how}"] += 1

    def use_receipt(self, job: Job, call: Call) -> Delivery | None:
        """The delivery, if the call has acted on it."""
        delivery = next((d for d in reversed(job.deliveries) if d.take.receipt == call.receipt), None)
        is_open = delivery is not None and delivery.end is None
        if not call.done:
            ends_it = call.kind == "change_visibility" and job.cancellings
            if is_open and call.at < delivery.until - MICROSECOND and not (ends_it or self.may_be_replaced(job)):
                raise Violation("receipt", f"{job}: {call.kind} refused a valid receipt (call {call.id})")
            return None
        if not is_open or delivery is not job.deliveries[-1]:
            raise Violation("receipt", f"{job}: {call.kind} took a receipt that had ended (call {call.id})")
        self.figures["late receipts"] += call.began > delivery.until
        if call.kind == "change_visibility" and job.was_cancelled_for(call):
            raise Violation("cancelled", f"{job} was extended (call {call.id})")
        return delivery

    def end_delivery(self, job: Job, call: Call) -> Delivery | None:
        if delivery := self.use_receipt(job, call):
            delivery.end = call
            delivery.held_until = min(delivery.held_until, call.began)  # its own transaction can use the place at once
        return delivery

    # ---- each job, when all of its calls are known ----

    def check_fate(self, job: Job, places: list, kept: list, now: float):
        if len(places) + (job.end is not None) > 1:
            raise Violation("job ends twice",
                            f"{job} is in {[place.table for place in places]} after {job.end and job.end.kind}")
        if job.death is not None:
            self.check_death(job)
        elif places and places[0].table == "timers":
            latest = min(put.at + (put.delay or 0) for put in job.puts)
            if not job.due - MICROSECOND <= places[0].at <= latest + MICROSECOND:
                raise Violation("job time", f"{job} is due {places[0].at - job.due:.3f} s after it should be")
        elif not places and job.end is None:
            if not (ends := self.unseen_ends(job, now)):
                raise Violation("job vanished", f"{job} is gone after {job.attempts} attempts (call {job.put.id}) "
                                                f"and {len(job.deaths)} revivals; "
                                                f"its history says {[row.state for row in kept]}")
            self.figures["jobs cancelled while held" if ends[0] == "cancelled" else f"jobs {ends[0]}"] += 1
        elif places and job.failed:
            raise Violation("failed", f"{job} is still in its queue after call {job.failed.id}")

    def unseen_ends(self, job: Job, now: float) -> list:
        """How it may have ended without a call of its own."""
        expired = (all(job.expiry(put) <= now for put in job.puts) and job.queue.on_expiry == "delete"
                   and job.attempts < job.max_attempts and not job.failed)
        ends = {"cancelled": job.cancellings, "replaced": self.may_be_replaced(job), "expired": expired}
        return [end for end, is_possible in ends.items() if is_possible]

    def check_history(self, job: Job, live: list, kept: list, now: float):
        is_due = job.queue.keep_finished is not None and not live and job.death is None
        if len(kept) != is_due:
            raise Violation("history", f"{job} has {len(kept)} rows, and is in {[place.table for place in live]}")
        for row in kept:
            if row.state not in ([ENDS[job.end.kind]] if job.end else self.unseen_ends(job, now)):
                raise Violation("history", f"{job} is recorded as {row.state} after {job.end and job.end.kind}")
            if row.state == "completed" and (row.attempts, row.result) != (job.attempts, job.end.result):
                raise Violation("history", f"{job} was completed by attempt {job.attempts} with {job.end.result}, "
                                           f"not by {row.attempts} with {row.result}")
            if row.failures != len(failures := job.ended_by("reject", "fail")):
                raise Violation("history", f"{job} has failed {len(failures)} times, not {row.failures}")
            self.figures["jobs in the history"] += 1

    @staticmethod
    def check_cancelled(job: Job):
        for call in (*(delivery.take for delivery in job.deliveries), *job.runs):
            if job.was_cancelled_for(call):
                raise Violation("cancelled", f"{job}: {call.kind} after its cancellation (call {call.id})")

    def check_look(self, job: Job, look: Call, live: list, now: float):
        ends = [ENDS[job.end.kind]] if job.end else []
        if job.queue.keep_finished is None and not live:
            ends.append("absent")
        if job.end and look.sees(job.end):
            possible = ends[-1:]
        elif any(look.sees(d.take) and look.at < min(d.shortest, d.held_until) - MICROSECOND for d in job.deliveries):
            possible = ["running"]
        elif look.at < job.due - MICROSECOND and not job.end and not self.may_be_replaced(job):
            possible = ["scheduled"]
        else:
            possible = ["ready", "running", "retrying", "dead", *ends, *self.unseen_ends(job, now)]
            # a job that has expired is shown as such until its burial
            possible += ["expired"] * (job.expiry(job.put) <= look.at)
            possible += ["scheduled"] * bool(job.put.delay or job.ended_by("postpone"))
        if look.state not in possible:
            raise Violation("job seen", f"{job} was seen as {look.state}, not as one of {possible} (call {look.id})")

    def check_death(self, job: Job):
        exhausted = job.death.attempts >= job.max_attempts
        # the producer of a duplicate may not have agreed to the deletion, nor a worker that has asked for a retry
        is_kept = job.queue.on_expiry == "dead" or job.duplicates or job.ended_by("reject", "postpone")
        expired = job.expiry(job.put) <= job.death.at and is_kept
        if job.death.attempts < job.attempts or not (exhausted or expired or job.failed):
            raise Violation("attempts", f"{job} died with {job.death.attempts} attempts; {job.attempts} were made")
        how = "failed" if job.failed else "dead" if exhausted else "dead by ttl"
        self.figures[f"jobs {how}"] += 1

    def check_deliveries(self, job: Job):
        for take in (delivery.take for delivery in job.deliveries):
            where = f"{job} (call {take.id})"
            if (take.queue, take.content, take.key) != (job.put.queue, job.put.content, job.put.key):
                raise Violation("job content", f"{where} came from {take.queue} as {take.content} with key {take.key}")
            # a job that runs, or may be running, when its duplicate comes keeps its priority
            served = [job.put] + [put for put in job.duplicates if take.sees(put) and job.was_waiting_for(put)]
            highest, lowest = (min(PRIORITIES.index(put.priority) for put in of) for of in (job.puts, served))
            if not (job.queue.edited or highest <= PRIORITIES.index(take.priority) <= lowest):
                raise Violation("job content", f"{where} has priority {take.priority}")
            if take.at < job.due - MICROSECOND:
                raise Violation("job time", f"{where} came {job.due - take.at:.6f} s before it was due")
            if take.began > take.expires_at + MICROSECOND:
                raise Violation("job time", f"{where} came {take.began - take.expires_at:.6f} s after it had expired")
            if take.expires_at < (expiry := job.due + job.ttl(job.put) - MICROSECOND) < math.inf:
                raise Violation("job time", f"{where} expires {expiry - take.expires_at:.6f} s early")

    def check_duplicates(self, job: Job):
        for put in job.duplicates:
            self.check_holds_key(job, put)
            for take in (delivery.take for delivery in job.deliveries):
                if take.xid != put.xid and put.at < take.began and take.at < put.committed:
                    raise Violation("survivor", f"{job} started (call {take.id}) before call {put.id} had committed")
            if (job.end is not None and (job.end.kind, job.end.xid) == ("acknowledge", put.xid)
                    and job.queue.dedup_until == "done" and not job.cancellings):
                if not any((other.xid, other.content) == (put.xid, put.content) for other in job.successors):
                    raise Violation("chain", f"{job} was completed, and its next run (call {put.id}) was dropped")
                self.figures["jobs chained"] += 1

    def check_holds_key(self, job: Job, call: Call):
        """The call has found the job in its way. Had that given up its key before?"""
        is_other = (job.put.queue, job.put.dedup_key) != (call.queue, call.dedup_key)
        if reason := "has another key" if is_other else self.why_key_is_free(job, call):
            raise Violation("duplicate dropped", f"call {call.id} gave way to {job}, which {reason}")

    @staticmethod
    def why_key_is_free(job: Job, call: Call) -> str | None:
        """None if the job may have held its dedup_key during the call."""
        until = job.queue.dedup_until
        deaths = [job.killed_by, *(death for death, revival in job.deaths if call.at < revival.began)]
        if job.end is not None and call.sees(job.end) and (until, job.end.kind) != ("window", "acknowledge"):
            return f"had ended by {job.end.kind}"
        if job.was_cancelled_for(call):
            return "was cancelled"
        if any(death and call.sees(death) for death in deaths):
            return "was dead"
        if until == "delivered" and job.was_delivered_for(call):
            return "had been delivered"
        if until == "window" and call.began > job.put.at + job.queue.dedup_window + MICROSECOND:
            return "was older than the window"
        return None

    @staticmethod
    def may_be_replaced(job: Job) -> bool:
        def follows_revival(put: Call) -> bool:
            """A replacement that was open from before the death until the revival counts as coming after both."""
            return all(put.id > revival.id or not (put.sees(death) or revival.sees(put))
                       for death, revival in job.deaths[-1:])

        put = next((put for put in job.successors if put.on_duplicate == "replace" and follows_revival(put)), None)
        if put is None:
            return False
        if job.queue.dedup_until == "window":
            return put.began < job.put.at + job.queue.dedup_window + MICROSECOND
        return job.queue.dedup_until == "done" or not job.was_delivered_for(put)

    def check_tenure(self, tenure: Tenure):
        """Another job was added or revived with this one's key. If this one still held it, it must be replaced."""
        job, put = tenure.job, tenure.end
        if put is None or not tenure.is_certain or any(cancelling.began < put.at for cancelling in job.cancellings):
            return
        # what follows its next revival does not show that it was alive
        revival = min((run.id for run in job.revivals if run.id > tenure.start.id), default=math.inf)
        later = [call for d in job.deliveries for call in (d.take, d.end)
                 if call is not None and call.began > put.at and call.id < revival]
        for rival in (put, *tenure.rivals):
            # a job that has used up its attempts by rollbacks holds no key, but a crash gives them back
            if later and self.crashed_between(rival.began, later[0].at):
                return
            if any(job.was_lapsing_for(rival, d) for d in job.deliveries if d.take.id > tenure.start.id):
                return
        if job.queue.dedup_until == "delivered":
            held = job.was_waiting_for(put) and bool(later)
        elif job.queue.dedup_until == "window":
            completed = job.end is not None and job.end.kind == "acknowledge" and put.sees(job.end)
            held = put.at < job.put.began + job.queue.dedup_window - MICROSECOND and (completed or bool(later))
        elif put.delay and put.on_duplicate == "drop":
            held = job.was_waiting_for(put) and bool(later)  # a running job does not stand for a later one
        else:
            held = bool(later)
        if held and put.on_duplicate != "replace":
            raise Violation("duplicate added", f"call {put.id} added a job while {job} held the key")
        for call in later:
            if held and call.kind == "take" and call.sees(put):
                raise Violation("replaced", f"{job} was delivered (call {call.id}) after call {put.id} had replaced it")

    # ---- each queue ----

    def check_limits(self, queue: WorkQueue, jobs: list):
        by_key = collections.defaultdict(list)
        for job in jobs:
            if job.put.key is not None:
                by_key[job.put.key].append(job)
        name = jobs[0].put.queue
        self.check_in_flight(name, jobs, queue.max_in_flight, [])
        self.check_rate(name, jobs, queue.rate_limit, queue.rate_interval)
        for key, of_key in by_key.items():
            self.check_in_flight(f"key {key} of {name}", of_key, queue.max_in_flight_per_key,
                                 self.key_limits[name, key])
            self.check_rate(f"key {key} of {name}", of_key, queue.rate_limit_per_key, queue.rate_interval_per_key)

    @staticmethod
    def limit_for(take: Call, of_queue: float, settings: list) -> float:
        """The highest limit that may have held during the call. settings are calls of configure_key."""
        limits = []
        for index in range(bisect.bisect(settings, take.at, key=lambda call: call.began) - 1, -1, -1):
            limits.append(of_queue if settings[index].most is None else settings[index].most)
            if take.sees(settings[index]):
                return max(limits)
        return max([of_queue, *limits])

    def check_in_flight(self, name: str, jobs: list, of_queue: float, settings: list):
        if of_queue == math.inf:
            return
        limits = {d.take.id: self.limit_for(d.take, of_queue, settings) for job in jobs for d in job.deliveries}
        if barred := [take for take, limit in limits.items() if limit == 0]:
            raise Violation("in flight", f"{name} was held, and had jobs delivered: calls {barred}")
        changes = [change for job in jobs for d in job.deliveries if d.take.at < d.held_until - MICROSECOND
                   for change in ((d.take.at, 1, d.take.id), (d.held_until - MICROSECOND, -1, d.take.id))]
        held = set()
        for _, change, take in sorted(changes):
            (held.add if change > 0 else held.remove)(take)
            if change < 0:
                continue
            # a slow call may have taken its place under an earlier limit, before the others that it is counted with
            if len(held) > (limit := max(limits[other] for other in held)):
                raise Violation("in flight", f"{name} had {len(held)} of {limit}: calls {sorted(held)}")
            self.figures["in-flight limits reached"] += len(held) == limit
            self.figures["limits of keys used"] += len(held) > of_queue

    def check_rate(self, name: str, jobs: list, limit: float, interval: float):
        if limit == math.inf:
            return
        takes = sorted((d.take for job in jobs for d in job.deliveries), key=lambda take: take.began)
        for first, take in enumerate(takes):
            end = take.began + interval - CLOCK_DRIFT
            within = [t.id for t in takes[first:bisect.bisect(takes, end, key=lambda t: t.began)] if t.at < end]
            if len(within) > limit:
                raise Violation("rate", f"{name} had {len(within)} of {limit} in {interval} s: calls {within}")
            self.figures["rates reached"] += len(within) == limit
