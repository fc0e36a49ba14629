"""The scenarios, and which of them a run plays with which subject."""
import collections
import os
import random

import declaring
import handling
import holding
import isolating
import resting
import stopping
import stream
import surviving
from subjects import Subject

# These need the whole server, so their subjects take each step together.
FIRST, LAST = surviving.stalled_commit, stream.stream

# Those that can share a worker come first. Connections are counted before a handler has any of its own.
SCENARIOS = {scenario.__name__: scenario for scenario in (
    FIRST, handling.transaction, holding.connections, handling.trace, handling.poison, handling.undecodable,
    handling.failing_event, handling.numbers, handling.separate_broker,
    handling.fail, handling.retry, handling.postpone, handling.framework_retry, handling.defaults,
    declaring.saved_options, holding.long_work, holding.cancel, isolating.context, isolating.bad_jobs,
    isolating.time_limit, isolating.hung_cancelled, surviving.lease_runs_out, isolating.bad_queue, surviving.blocked,
    surviving.outage, surviving.retry_in_outage, surviving.waiting_send, isolating.locked,
    resting.blocked_takes_nothing,

    resting.full_rests,
    stopping.stop, stopping.stop_busy, stopping.stop_cancelled, stopping.stop_in_outage, declaring.view,
    isolating.postponed_partition, surviving.killed, handling.consumer_right, declaring.chosen_options,
    stopping.stop_timeout, stopping.stop_once, stopping.stop_deaf, stopping.quiet, holding.crash,
    isolating.crash_beside, surviving.witnessed, surviving.paused_pooler,
    surviving.small_pool, surviving.lost_answer, surviving.silence, surviving.blocked_log, declaring.foreign_rules,
    declaring.cron, declaring.open_creation, declaring.health, declaring.outdated, LAST)}

QUICK_SUBJECTS = ["program", "python"]
QUICK_SCENARIOS = """transaction connections trace poison undecodable fail retry postpone defaults long_work cancel
    stop consumer_right stop_timeout crash stream""".split()

NOT_SAMPLED = {(name, scenario) for name in QUICK_SUBJECTS for scenario in QUICK_SCENARIOS}
# Each library has its own code for these defaults, so the sample leaves out no subject.
EVERYWHERE = ("separate_broker", "foreign_rules")

Plan = dict[Subject, list[str]]


def whole(subjects: list[Subject], scenarios: list[str]) -> Plan:
    return {subject: [name for name, scenario in SCENARIOS.items()
                      if name in scenarios and all(map(subject.has, getattr(scenario, "needs", ())))]
            for subject in subjects}


def sample(plan: Plan, size: int) -> Plan:
    """Gives each scenario to so many subjects, those with the fewest so far. Only SEED draws another sample."""
    chance, drawn = random.Random(os.environ.get("SEED") or "1"), collections.defaultdict(set)
    for name in (name for name in SCENARIOS if name not in EVERYWHERE):
        able = [subject for subject in plan if name in plan[subject] and (subject.name, name) not in NOT_SAMPLED]
        able.sort(key=lambda subject: (len(drawn[subject]), chance.random()))
        for subject in able[:size]:
            drawn[subject].add(name)
    return {subject: [name for name in names if name in drawn[subject] or name in EVERYWHERE]
            for subject, names in plan.items()}


def left_out(plan: Plan) -> list[str]:
    """The subjects and scenarios that have no part in it."""
    played = {name for names in plan.values() for name in names}
    return [subject.name for subject in plan if not plan[subject]] + [name for name in SCENARIOS if name not in played]
