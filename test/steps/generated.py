"""The scenario `generated`: it leads generated handlers through their turns, and compares each run with the model."""
import json
import os
import re
import time
from collections import Counter, defaultdict
from random import Random
from typing import Any

from generator import Generator
from languages import PIECES
from model import Model, Turn
from servers import PATIENCE
from shop import Shop
from trial import Failure

SEED, FIRST = int(os.environ.get("SEED", 1)), int(os.environ.get("FIRST", 0))
COUNT = int(os.environ.get("COUNT", 40))
AT_ONCE = 12
QUEUE = "generated"


class Runs:
    """What the handlers have reported in the server's log, by order and turn."""

    def __init__(self) -> None:
        self.read_bytes = os.path.getsize(os.environ["QUEEN_SERVER_LOG"])
        self.of: dict[tuple[str, int], list[dict[str, Any]]] = defaultdict(list)

    def read(self, orders: set[str]) -> None:
        with open(os.environ["QUEEN_SERVER_LOG"], "rb") as log:
            log.seek(self.read_bytes)
            lines = b"".join(log.read().rpartition(b"\n")[:2])
        self.read_bytes += len(lines)
        for order, run in re.findall(r"LOG:  run of (\S+) (.*)\n", lines.decode("utf-8", "replace")):
            if order in orders:
                self.of[order, json.loads(run)["turn"]].append(json.loads(run))


class Play:
    """One job with its model."""

    def __init__(self, t: Shop, number: int, receipts: dict[str, str]) -> None:
        random = Random(f"{SEED} {number}")
        self.t, self.number, self.receipts = t, number, receipts
        self.handler = Generator(random).handler()
        self.model = Model(self.handler, random, t.lacks)
        self.order, self.id, self.index, self.deadline = t.new_order(), "", -1, 0.0

    @property
    def turn(self) -> Turn:
        return self.model.turns[self.index]

    def begin_turn(self) -> None:
        """In one transaction, so that the job wakes only after all events."""
        self.index += 1
        self.deadline = time.monotonic() + PATIENCE
        world = {"turn": self.index, "handler": self.handler, "deployed": self.turn.deployed, "stop": self.turn.stop,
                 "answers": self.turn.answers}
        text = json.dumps(world).replace('"hidden": true', f'"hidden": {json.dumps(not self.turn.corrected)}')
        self.t.sql("""BEGIN; INSERT INTO worlds VALUES (%s, %s)
            ON CONFLICT ("order") DO UPDATE SET world = excluded.world""", self.order, text)
        try:
            self.id = self.id or self.t.enqueue(QUEUE, self.order)
            for event, *arguments in self.turn.events:
                getattr(self, event)(*arguments)
        finally:
            self.t.sql("COMMIT")

    def judge_turn(self, state: str, error: str | None, runs: list[dict[str, Any]]) -> None:
        turn = self.turn
        if turn.may_repeat:
            runs = runs[:turn.runs]
        if turn.seen is not None:
            self.expect("the number of runs", len(runs), turn.runs)
            self.expect("what the run has seen", runs[-1]["seen"], turn.seen)
        self.expect("the work that was done", sorted(name for run in runs for name in run["ran"]),
                    sorted(name for name, answers in turn.answers.items() for _ in answers))
        if state not in turn.state.split(" or "):
            self.expect("the job's state", state, turn.state)
        if turn.error not in (error or "").replace("has a cancellable context", "is inside a cancellable block"):  # Go
            self.expect("the dead letter's error", error, turn.error)

    def expect(self, what: str, found: object, expected: object) -> None:
        if json.dumps(found, sort_keys=True) != json.dumps(expected, sort_keys=True):    # false is not 0
            raise Failure(f"{what}\n    found:    {json.dumps(found)}\n    expected: {json.dumps(expected)}")

    def describe(self, failure: Exception) -> str:
        job = self.t.sql("SELECT state, last_error FROM queen.get_job(%s, %s)", QUEUE, self.id)
        turns = [f"turn {number}: {turn.events}, {turn.answers}{', deployed' * turn.deployed} -> {turn.state}"
                 for number, turn in enumerate(self.model.turns[:self.index + 1])]
        return "\n    ".join([f"SEED={SEED} FIRST={self.number} COUNT=1, turn {self.index}: {failure}",
                              f"job: {job!s:.600}", f"handler: {json.dumps(self.handler)}", *turns])

    # ---- the model's events ----

    def run(self) -> None:
        self.t.sql("SELECT queen.run_job(%s, %s)", QUEUE, self.id)

    def cancel(self) -> None:
        self.t.sql("SELECT queen.cancel_job(%s, %s)", QUEUE, self.id)

    def signal(self, name: str, value: str, expected: str) -> None:
        answer = self.t.value("SELECT queen.signal_job(%s, %s, %s, %s, %s)", QUEUE, self.id, name, json.dumps(value),
                              json.dumps({"keep": expected == "kept"}))
        self.expect(f"the answer to the signal {name}", answer, expected)

    def nudge(self) -> None:
        """A signal of any name makes a waiting job replay."""
        self.signal(f"nudge {self.index}", "", "signalled")

    def child(self, step: str, number: int) -> str:
        return self.t.sql("SELECT message_id::text FROM queen.list_steps(%s, %s, %s) ORDER BY 1", QUEUE, self.id,
                          json.dumps({"step": step, "only": "jobs"}))[number][0]

    def end_child(self, step: str, number: int, state: str) -> None:
        def is_delivered() -> bool:     # dequeue passes a job that a background process has locked
            self.receipts.update(
                self.t.sql("SELECT message_id::text, receipt::text FROM queen.dequeue(%s, 1000)", PIECES))
            return child in self.receipts

        child = self.child(step, number)
        self.t.wait_for(f"child {number} of {step} is delivered to handler {self.number}", is_delivered)
        self.t.sql(f"SELECT queen.{'complete' if state == 'completed' else 'fail'}(%s, %s, %s)", child,
                   self.receipts.pop(child), json.dumps(f"child {number}"))

    def retry_child(self, step: str, number: int) -> None:
        self.t.sql("SELECT queen.run_job(%s, %s)", PIECES, self.child(step, number))

    def settle(self) -> None:
        """Tells the parents of their children's ends now, and not in the background."""
        self.t.sql("SELECT queen.fire_timers()")


def advance(play: Play, state: str, error: str | None, runs: list[dict[str, Any]], has_run: bool) -> bool:
    """Returns whether the job has ended. A job may still wait as before the turn, or report its run after it waits."""
    if state in ("ready", "running") or (state == "waiting" and not has_run):
        if time.monotonic() > play.deadline:
            raise Failure(f"waited in vain until the job {'rests' if has_run else 'runs'}")
        return False
    play.judge_turn(state, error, runs)
    has_ended = play.turn is play.model.turns[-1]
    if has_ended:
        play.expect("the bookings", sorted(play.t.bookings(play.order)), sorted(play.model.bookings))
    else:
        play.begin_turn()
    return has_ended


def generated(t: Shop) -> None:
    runs, numbers, receipts = Runs(), list(range(FIRST, FIRST + COUNT)), {}
    plays: list[Play] = []
    failures: list[str] = []
    counts: Counter[str] = Counter()

    def poll() -> bool:
        """Returns whether a job has ended."""
        have_run = {play for play in plays if len(runs.of[play.order, play.index]) >= play.turn.runs}
        states = t.sql("""SELECT state, last_error FROM unnest(%s::uuid[]) WITH ORDINALITY AS it (id, n)
            LEFT JOIN queen.get_job(%s, it.id) ON true ORDER BY n""", [play.id for play in plays], QUEUE)
        runs.read({play.order for play in plays})
        for play, (state, error) in zip(list(plays), states):
            try:
                if advance(play, state, error, runs.of[play.order, play.index], play in have_run):
                    counts.update({state: 1, "runs": play.index + 1})
                    plays.remove(play)
            except Failure as failure:
                failures.append(play.describe(failure))
                plays.remove(play)
        return len(plays) < len(states)

    while plays or numbers:
        while numbers and len(plays) < AT_ONCE:
            plays.append(Play(t, numbers.pop(0), receipts))
            plays[-1].begin_turn()
        t.wait_for("a generated job ends", poll, patience=2 * PATIENCE, pause=0.02)
    if failures:
        shortest, *others = sorted(failures, key=len)
        raise Failure("\n    ".join([f"{len(failures)} of {COUNT} handlers differ from the model", shortest,
                                     *(other.partition("\n")[0] for other in others[:20])]))
    t.say("ok", f"{COUNT} handlers see in each run what the model says, and have each effect once: {dict(counts)}")
