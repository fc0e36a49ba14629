"""Judges a day by its journal. The database is only asked which jobs it calls dead, and which a dead worker held."""
import collections
import itertools
import math
from collections.abc import Callable

import jobs
from fleet import Fleet
from journal import Death, Journal
from service import DONE, FAIL, Delivery

STOP_TIMEOUT = 25   # the default of all workers that have one
UNRECORDED = 100    # a worker that has started so many jobs since one ended has had time to record that
UNSTARTED = 2       # seconds from a take to the handler's call, on a slow machine


def was_cut_short(journal: Journal, run: Delivery, before: float = float("inf")) -> bool:
    """Whether the run's process died, perhaps with the outcome unrecorded, or gave the job back when it had to stop."""
    def is_recent(death: Death) -> bool:
        return sum(other.worker == run.worker and run.ended < other.began < death.at
                   for other in journal.runs()) < UNRECORDED

    died = any(death.hits(run) and death.at < before and is_recent(death) for death in journal.deaths)
    return died or max(run.ended, run.answered) > journal.stops.get(run.worker, math.inf) + STOP_TIMEOUT - 1


def repeats(journal: Journal) -> list[tuple[Delivery, Delivery]]:
    """Consecutive runs of a job, of which the first has not asked for a retry."""
    return [(run, again) for runs in journal.by_name.values() for run, again in itertools.pairwise(runs)
            if run.answer in (DONE, FAIL, None) or again.began < run.ended]


def beyond(limit: int, runs: list[Delivery], group: Callable[[str], str]) -> list[list[Delivery]]:
    """The runs that were in progress, each time that a group had too many."""
    in_progress, found = collections.defaultdict(list), []
    for run in (run for run in runs if run.ended > run.began):
        together = [other for other in in_progress[group(run.name)] if other.ended > run.began] + [run]
        in_progress[group(run.name)] = together
        if len(together) > limit:
            found.append(together)
    return found


def was_just_taken(journal: Journal, name: str) -> bool:
    """Whether a worker died between taking the job and its handler's call. The server may finish a take after that."""
    return any(death.held and -0.5 < death.held.get(name, math.inf) < UNSTARTED for death in journal.deaths)


def is_rightly_dead(journal: Journal, name: str) -> bool:
    if not (runs := journal.deliveries(name)):
        return "-once" in name and was_just_taken(journal, name)
    return runs[-1].answer == FAIL or "-once" in name and was_cut_short(journal, runs[-1])


def too_early(journal: Journal, flow: str) -> list[Delivery]:
    """The runs of a flow's parts that began before the part that they follow had succeeded."""
    order = [("", "-child1"), ("", "-child2"), ("-child1", "-last"), ("-child2", "-last")]
    return [run for need, part in order for run in journal.deliveries(flow + part)
            if not any(other.answer == DONE and other.ended <= run.began for other in journal.deliveries(flow + need))]


def judge(fleet: Fleet, dawn: float) -> dict[str, int]:
    """Reports each promise, and returns the day's figures."""
    def describe(*runs: Delivery) -> str:
        return "; ".join(f"{run.name} on {run.worker} from {run.began - dawn:.2f} to {run.ended - dawn:.2f} s, "
                         f"{run.answer.status if run.answer else 'abandoned'}" for run in runs)

    def promise(what: str, breaches: list[str]) -> int:
        t.failures += bool(breaches)
        t.say("not ok" if breaches else "ok", "\n    ".join([what, *breaches[:5]]))
        return len(breaches)

    t, journal, runs = fleet.t, fleet.journal, fleet.journal.runs()
    dead = {name: error for queue in jobs.OPTIONS for name, error in t.dead_jobs(queue).items()}
    lost = [name for name in fleet.expected() if name not in journal.succeeded and name not in dead]
    wrongly_dead = [name for name in dead if not is_rightly_dead(journal, name)]
    repeated = repeats(journal)
    wrongly_repeated = [(run, again) for run, again in repeated
                        if again.began < run.ended or not was_cut_short(journal, run, again.began)]
    of = {queue: [run for run in runs if jobs.queue_of(run.name) == queue] for queue in jobs.OPTIONS}
    excesses = (beyond(jobs.OPTIONS[jobs.JOBS]["max_in_flight_per_key"], of[jobs.JOBS], jobs.key_of)
                + beyond(jobs.OPTIONS[jobs.LIMITED]["max_in_flight"], of[jobs.LIMITED], jobs.queue_of))
    promise("the queues are empty", [f"{left} jobs are left"] if (left := fleet.unfinished()) else [])
    promise("workers end only when they are told to, and then with 0", fleet.mishaps)
    if fleet.has_flows:
        promise("no part of a flow starts too early",
                [describe(run) for flow in fleet.flows() for run in too_early(journal, flow)])
    return {
        "jobs": len(fleet.expected()), "flows": len(fleet.flows()), "runs": len(runs), "crashes": len(journal.deaths),
        "repeated": len(repeated), "dead": len(dead),
        "lost": promise("no job is lost", lost),
        "wrongly dead": promise("no job is wrongly dead", [
            f"{describe(*journal.deliveries(name)) or name}: {dead[name]!r:.200}" for name in wrongly_dead]),
        "over a limit": promise("no limit is exceeded", [describe(*together) for together in excesses]),
        "wrongly repeated": promise("a job runs twice only if its own process died or gave it back",
                                    [describe(*pair) for pair in wrongly_repeated]),
    }
