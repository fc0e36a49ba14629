"""The order of deliveries in a queue that one session has to itself. jobs.py calls this after its replay."""

import collections
import itertools
from collections.abc import Callable
from dataclasses import dataclass

from model import Violation
from queues import PRIORITIES

MAX_LEAD = 10


@dataclass
class Order:
    figures: collections.Counter
    crashed_between: Callable[[float, float], bool]

    def check(self, jobs: list):
        self.check_first_attempts(jobs)
        # a delivery that rolls back takes a turn that the history does not show, so each transaction is judged alone
        lanes = collections.defaultdict(list)
        for job in jobs:
            if job.put.delay is None:
                lanes[job.put.xid, job.put.priority, job.put.key].append(job)
        for lane in lanes.values():
            self.check_none_starves(lane)

    def check_first_attempts(self, jobs: list):
        """One session enqueues and dequeues, so no other hides a job by a lock. Only first attempts are judged: retries
        have an order of their own, and delayed jobs enter the queue at an unknown time."""
        firsts = {job.put.message_id: job.deliveries[0].take for job in jobs
                  if job.deliveries and job.deliveries[0].take.attempt == 1 and job.put.delay is None}
        calls = [job.put for job in jobs if job.put.message_id in firsts]
        calls += [delivery.take for job in jobs for delivery in job.deliveries]
        waiting = {}
        for _, statement in itertools.groupby(sorted(calls, key=lambda call: call.id), lambda c: (c.xid, c.began)):
            turns, judged = collections.Counter(), collections.Counter()
            for call in statement:
                if call.kind == "put":
                    waiting[call.message_id] = call
                    continue
                if put := waiting.pop(call.message_id, None):
                    for other in waiting.values():
                        # it may have been waiting for a retry, which a crash has forgotten
                        if not self.crashed_between(call.began, firsts[other.message_id].at):
                            self.check_not_passed(put, other, judged[put.priority, put.key],
                                                  turns[other.priority, other.key])
                    judged[call.priority, call.key] += 1
                turns[call.priority, call.key] += 1

    def check_not_passed(self, put, other, turns: int, other_turns: int):
        """A call has taken the job of put while the other one waited, after so many turns of their keys."""
        if other.priority != put.priority:
            passed = PRIORITIES.index(other.priority) < PRIORITIES.index(put.priority)
        else:
            passed = other.id < put.id if other.key == put.key else turns > other_turns
        if passed:
            raise Violation("job order", f"{put.message_id} of {put.queue} came before {other.message_id}")
        self.figures["jobs in order"] += 1

    def check_none_starves(self, jobs: list):
        """The jobs have one priority and key. Those that come back at once compete with the new ones."""
        calls = [(job.put, job) for job in jobs]
        calls += [(call, job) for job in jobs for d in job.deliveries for call in (d.take, d.end)
                  if call is not None and call.xid == job.put.xid]
        new, back = {}, {}  # the call since which each job waits
        lead = new_in_a_row = 0
        for call, job in sorted(calls, key=lambda pair: pair[0].id):
            # only the first requeue of a first attempt gives a job its place back
            requeues = (d.end for d in job.deliveries if d.end and d.end.kind == "requeue" and d.take.attempt == 1)
            if call.kind == "put" or call is next(requeues, None):
                new[call.message_id] = job.put
            elif call.kind == "requeue" or call.kind in ("reject", "postpone") and call.delay == 0:
                back[call.message_id] = call
            elif call.kind == "take" and new.pop(call.message_id, None):
                lead, new_in_a_row = max(lead - 1, 0), (new_in_a_row + 1 if back else 0)
                if new_in_a_row > MAX_LEAD:
                    raise Violation("job starves", f"{new_in_a_row} new jobs came before {list(back)} (call {call.id})")
            elif call.kind == "take" and (end := back.pop(call.message_id, None)):
                if passed := [other.message_id for other in back.values() if other.at < end.began]:
                    raise Violation("job starves", f"{job} came back later than {passed}, but went first")
                older = [put.message_id for put in new.values() if put.id < end.id]
                is_first_retry = end is job.deliveries[0].end and end.kind == "reject"
                lead, new_in_a_row = (lead + (not is_first_retry) if older else 0), 0
                if lead > MAX_LEAD:
                    raise Violation("job starves", f"{lead} redeliveries got ahead of {older} (call {call.id})")
                self.figures["leads of retries used up"] += lead == MAX_LEAD
