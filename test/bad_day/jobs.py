"""The jobs of a day. A job's name says what it does: QUEUE-NUMBER-KIND, and perhaps -once or -urgent."""
import random
from typing import NamedTuple

from service import DONE, FAIL, RAISE, RETRY, Answer

JOBS, LIMITED = "jobs", "limited"
KEYS = 200
OPTIONS = {JOBS: {"max_in_flight_per_key": 1}, LIMITED: {"max_in_flight": 2}}


class Kind(NamedTuple):
    count: int = 0          # of 10,000 jobs
    seconds: float = 0.01   # of its first run
    failures: tuple[Answer, ...] = ()
    crashes: int = 0

    def answer(self, answered: int) -> Answer:
        """What a run is told after so many others were answered."""
        if FAIL in self.failures:
            return FAIL
        return self.failures[answered] if answered < len(self.failures) else DONE


KINDS = {
    "plain": Kind(),
    "chain": Kind(200),
    "flow": Kind(200),
    "failing": Kind(200, failures=(RAISE,)),
    "framework": Kind(100, failures=(RETRY, RETRY)),
    "hopeless": Kind(20, failures=(FAIL,)),
    "slow": Kind(50, seconds=2),
    "blocking": Kind(3, seconds=40),
    "crashing": Kind(2, seconds=3, crashes=1),
    "deadly": Kind(1, seconds=3, crashes=3),
    # these are started just before each event, so that it meets them
    "long": Kind(seconds=50),
    "frameworklate": Kind(seconds=15, failures=(RETRY,)),
    "chainlate": Kind(seconds=15),
    "flowlate": Kind(seconds=15),
}

# What follows a job has that job's name, and one of these suffixes. The values are kinds.
FLOW_PARTS = {"child1": "plain", "child2": "failing", "last": "failing"}
SEQUELS = {"next": "plain", **FLOW_PARTS}


def kind_of(name: str) -> Kind:
    return KINDS[SEQUELS.get(name.split("-")[-1], name.split("-")[2])]


def queue_of(name: str) -> str:
    return name.partition("-")[0]


def key_of(name: str) -> str:
    """Children and the next step of a chain are sent without a key, so they share none."""
    return name if name.endswith("-next") or "-child" in name else f"customer{int(name.split('-')[1]) % KEYS}"


def draw(count: int, seed: str, harmless: bool) -> list[str]:
    """Jobs that crash or block come in the first two thirds, so that the day need not wait for their leases."""
    chance, kinds = random.Random(seed), ["plain"] * count
    for label, kind in KINDS.items():
        early = kind.crashes or label == "blocking"
        if early and harmless:
            continue
        free = [n for n in range(count * 2 // 3 if early else count) if kinds[n] == "plain"]
        for n in chance.sample(free, kind.count if early else kind.count * count // 10_000):
            kinds[n] = label
    return [f"{LIMITED if chance.random() < 0.1 else JOBS}-{n}-{label}"
            + ("-once" if label in ("plain", "slow") and chance.random() < 0.3 else "")
            for n, label in enumerate(kinds)]


def witnesses(first: int) -> list[str]:
    kinds = [(LIMITED, "long"), (JOBS, "frameworklate"), (JOBS, "chainlate"), (JOBS, "flowlate")]
    return [f"{queue}-{n}-{label}-urgent" for n, (queue, label) in enumerate(kinds, first)]
