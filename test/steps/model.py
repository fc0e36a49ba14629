"""Says what a generated handler must see. It runs the handler once from top to bottom, and knows nothing of replays.

On its way, it draws what happens to the job, and notes that as a list of turns.
"""
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, NoReturn

from generator import Statement
from shop import ATTEMPTS

Event = tuple[Any, ...]     # the name of a method of generated.Play, and its arguments
DECLINED = 402


@dataclass
class Turn:
    """The events wake the job. It runs, mostly once, and comes to rest."""
    deployed: bool      # the code calls had_passed
    corrected: bool     # it no longer branches on a hidden status
    events: list[Event] = field(default_factory=list)
    answers: dict[str, list[dict[str, Any]]] = field(default_factory=dict)     # for each call of a step's work
    stop: int | None = None         # the handler postpones the job once it has seen so much
    seen: list[Any] | None = None   # None if the handler need not run
    runs: int = 1
    may_repeat: bool = False        # the server may try a failed call again in a new session
    state: str = ""
    error: str = ""                 # a part of the dead letter's


class End(Exception):
    """The job has no further turn."""


class Return(Exception):
    pass


class Cancelled(Exception):
    pass


class Model:
    def __init__(self, handler: list[Statement], random: Random, lacks: Callable[[str], bool]) -> None:
        self.random, self.lacks = random, lacks
        self.rolls_back = lacks("own transactions")     # an error that escapes undoes the whole run
        self.stops = random.choice([1, 1, 0.5, 0.2])    # without a stop, a run does several new things in a row
        self.turns = [Turn(deployed=self.chance(0.2), corrected=False)]
        self.seen: list[Any] = []
        self.bookings: list[str] = []
        self.late: list[Event] = []             # for the next stop
        self.early: dict[str, int] = {}         # the first turn in which a signal of that name is for the next wait
        self.failed_attempts = 0
        self.in_run: set[str] = set()           # the steps whose work this run has done
        self.limited, self.attempts_left = "", 0    # the last step with its own attempts
        self.is_failure_unsaved = False
        self.is_gate_open = False               # the server knows of no call after the last gate
        self.blocks = 0
        self.has_asked = False                  # for cleanup
        self.is_cancelled = self.has_met_cancellation = False
        self.skipped = ""                       # a step in a block that may have been meant as the cleanup
        self.is_skip_unsure = False             # concurrent branches have met the cancellation
        self.last_work: dict[str, Any] | None = None    # its answer, if it could cancel the job in this turn
        self.other_way = ""                     # the error of a replay that cannot see what this run saw
        try:
            try:
                self.run(handler)
            except (Return, Cancelled):
                pass
            if self.skipped:
                self.end("dead or cancelled" if self.is_skip_unsure else "dead", "" if self.is_skip_unsure else
                         f'step "{self.skipped}" is inside a cancellable block, so the cancellation has skipped it')
            self.may_have_been_cancelled()
            self.end("cancelled" if self.has_met_cancellation else "completed")
        except End:
            pass

    @property
    def turn(self) -> Turn:
        return self.turns[-1]

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def run(self, statements: list[Statement]) -> None:
        for statement in statements:
            getattr(self, "op_" + statement["op"].replace(" ", "_"))(statement)

    # ---- between two runs ----

    def end(self, state: str, error: str = "") -> NoReturn:
        self.turn.state, self.turn.error, self.turn.seen = state, error, list(self.seen)
        if self.rolls_back and state == "dead":
            self.bookings = [name for name in self.bookings if name not in self.in_run]
        raise End

    def commit_run(self) -> None:
        if self.rolls_back and self.in_run.intersection(self.bookings):
            self.failed_attempts = 0
        self.in_run = set()

    def stray(self) -> None:
        self.turn.state, self.turn.error, self.other_way = "dead", self.other_way, ""

    def run_again(self) -> None:
        """Without an event."""
        self.commit_run()
        self.turn.runs += 1
        self.last_work = None
        if self.other_way:
            self.stray()
            raise End

    def rest(self, state: str) -> None:
        """Ends the turn, and begins the next."""
        self.turn.state, self.turn.seen, self.last_work = state, list(self.seen), None
        self.failed_attempts += state == "retrying"
        is_undone = self.rolls_back and state == "retrying"
        deploys = not (self.is_gate_open or is_undone) and self.chance(0.25)
        self.turns.append(Turn(self.turn.deployed or deploys, self.turn.corrected))
        if not is_undone:
            self.commit_run()
            if self.other_way:
                self.die_and_recover(state)

    def die_and_recover(self, state: str) -> None:
        """The replay strays. Once the code is corrected, a retry must go on along the first way."""
        self.turn.events.append(("nudge",) if state == "waiting" else ("run",))
        self.stray()
        if state == "retrying":     # the retry would restart the step's attempts
            raise End
        self.turns.append(Turn(self.turn.deployed, corrected=True))
        if state == "waiting":
            self.turn.events.append(("run",))
            self.rest(state)

    def stop(self) -> None:
        self.turn.stop = len(self.seen)
        self.resume("scheduled")

    def resume(self, state: str, may_cancel: bool = True) -> None:
        self.rest(state)
        self.turn.events += self.late
        self.late = []
        if may_cancel and self.turns[-2].state != "dead":
            self.may_cancel()
        self.turn.events.append(("run",))

    def see(self, *what: object) -> None:
        self.is_gate_open = False
        self.note(*what)

    def note(self, *what: object) -> None:
        self.seen.append(list(what))
        if self.chance(self.stops):
            self.stop()

    def may_cancel(self) -> bool:
        if self.is_cancelled or not self.chance(0.2 if self.has_asked else 0.01):
            return False
        self.is_cancelled = True
        self.turn.events.append(("cancel",))
        if not self.has_asked:
            self.turn.state = "cancelled"
            raise End
        return True

    # ---- steps ----

    def may_have_been_cancelled(self) -> None:
        """The work of the last step cancels the job, as anybody could while that runs.

        This is drawn afterwards, since a job that comes to rest without having met it would be woken again.
        """
        if self.last_work and not self.is_cancelled and self.chance(0.25):
            self.last_work["cancels"] = self.is_cancelled = True
        self.last_work = None

    def come_to_call(self) -> None:
        self.is_failure_unsaved = False
        self.has_asked |= self.blocks > 0
        if not self.blocks:
            self.skipped = ""

    def begin(self, step: str = "") -> None:
        """A new step or an unfinished wait."""
        self.come_to_call()
        if not self.blocks:
            return
        self.may_have_been_cancelled()
        if self.is_cancelled:
            if step and self.has_met_cancellation and not self.lacks("a worker"):
                self.skipped = self.skipped or step     # the server does not learn of this call
            else:
                self.is_gate_open = False
            self.late = [event for event in self.late if event[0] == "signal"]     # its children are cancelled
            self.has_met_cancellation = True
            raise Cancelled

    def answer(self, name: str, **answer: object) -> None:
        self.turn.answers.setdefault(name, []).append(answer)
        self.in_run.add(name)

    def succeed(self, name: str) -> object:
        value = self.random.choice([f"turn {len(self.turns)}"] * 4 + [None, False, 0, {"list": [1, "two"]}])
        self.answer(name, value=value)
        self.bookings.append(name)
        if not self.rolls_back:
            self.failed_attempts = 0
        return value

    def can_have_outage(self) -> bool:
        """After a rollback, a last attempt's failure is saved without a way, which a replay is then free to choose."""
        return self.failed_attempts + 1 < ATTEMPTS and not (
            self.rolls_back and self.other_way and self.limited in self.in_run)

    def fail_attempt(self, name: str, status: int | None) -> None:
        self.answer(name, error=status or "outage")
        if not self.rolls_back:
            return self.resume("retrying")
        self.turn.may_repeat = status is None
        if status is None and self.limited in self.in_run:
            self.turn.may_repeat = False
            if self.limited not in self.bookings:
                self.in_run.remove(self.limited)    # the server saves its last failure after the rollback
            elif not self.attempts_left:
                self.end("dead", "an outage")
            self.attempts_left -= 1
        self.in_run.remove(name)
        undone = {step: answers for step, answers in self.turn.answers.items() if step in self.in_run}
        self.resume("retrying", may_cancel=status is not None)  # a step with its own attempts begins a run
        self.turn.answers = undone

    def have_trouble(self, step: Statement, follows_failure: bool) -> None:
        """The run may end before the step or its failure is saved, and so the step runs again."""
        name, trouble = step["name"], self.random.choice(["outage", "postponement", "stop", None, None, None, None])
        if trouble == "outage" and self.can_have_outage():
            self.fail_attempt(name, None)
        elif trouble == "postponement" and not self.rolls_back:
            self.answer(name, error="postponement")
            self.resume("scheduled")
        elif (trouble == "stop" and step["branches"] and step["tries"] == 1
              and not (follows_failure and self.rolls_back)):
            self.answer(name, error=DECLINED)
            self.seen.append([name, "failed", "402"])
            self.turn.stop = len(self.seen)
            try:
                self.resume("scheduled")
            finally:
                self.seen.pop()

    def op_step(self, step: Statement) -> None:
        name, follows_failure = step["name"], self.is_failure_unsaved
        self.is_gate_open &= self.rolls_back or not follows_failure     # a saved failure names the next call
        fails = self.chance(0.8 if step["branches"] else 0.05 if step["attempts"] else 0)
        if step["attempts"]:
            self.begin(name)
            if self.rolls_back:
                self.run_again()    # to commit the step's limit
            failures = step["attempts"] - 1 if fails else self.random.randrange(step["attempts"])
            self.limited, self.attempts_left = name, step["attempts"] - failures - 1
            for _ in range(failures):
                self.fail_attempt(name, DECLINED)
                self.begin(name)
            self.failed_attempts = 0    # they were the step's own
        elif not step["catches_cancelled"]:
            self.begin(name)
            self.have_trouble(step, follows_failure)
        for _ in range(step["tries"]):
            try:
                self.begin(name)
            except Cancelled:
                if not step["catches_cancelled"]:
                    raise
                status = None
                continue
            status = self.random.choice([DECLINED, DECLINED, 409]) if fails else None
            value = self.answer(name, error=status) if fails else self.succeed(name)
            if self.has_asked and not (step["atomic"] or self.rolls_back):
                self.last_work = self.turn.answers[name][-1]
            if not fails:
                return self.see(name, value)
            fails = self.chance(0.6)
        if not step["branches"]:
            self.end("dead", "declined")
        self.compensate(step, status)

    def compensate(self, step: Statement, status: int | None) -> None:
        self.seen.append([step["name"], "failed", "402" if status == DECLINED else "other"])
        if status:
            self.is_failure_unsaved, self.is_gate_open = True, False
        if step["attempts"] and not (step["hidden"] or self.rolls_back) and self.chance(self.stops / 2):
            self.is_failure_unsaved = False     # a last attempt's failure is saved at a postponement, too
            self.stop()
        way, other = step["branches"]["402"], step["branches"]["other"]
        if status == DECLINED and step["hidden"] and not (self.other_way or self.turn.corrected):
            instead = f'"{other[0]["name"]}"' if "name" in other[0] else "its end"
            self.other_way = (f'after the failure of step "{step["name"]}", an earlier run went on to '
                              f'"{way[0]["name"]}", but this one to {instead}')
        self.run(way if status == DECLINED else other)

    def do_or_replace(self, names: list[str]) -> list[object]:
        values: list[object] = []
        for name in names:
            if self.chance(0.5):
                self.answer(name, error=DECLINED)
                name = f"instead of {name}"
            values.append([name, self.succeed(name)])
        return values

    def op_side_by_side(self, statement: Statement) -> None:
        try:
            self.begin(statement["names"][0])
        except Cancelled:
            self.is_skip_unsure |= not self.lacks("steps side by side")
            raise
        self.see(*self.do_or_replace(statement["names"]))

    def op_nested(self, outer: Statement) -> None:
        self.begin(outer["name"])
        values = self.do_or_replace(outer["names"])
        self.is_gate_open &= self.rolls_back
        if self.can_have_outage() and self.chance(0.4):
            self.fail_attempt(outer["name"], None)
            self.begin(outer["name"])
        self.see(outer["name"], [values, self.succeed(outer["name"])])

    # ---- waits ----

    def wait(self) -> None:
        """Afterwards, the caller adds the events that end the wait."""
        try:
            self.begin()
            self.is_gate_open = False
            while True:
                self.rest("waiting")
                if self.may_cancel() and self.blocks:
                    self.begin()
                if not (self.turn.events or self.chance(self.stops / 3)):
                    return
                self.turn.events.append(("nudge",))
        except Cancelled:
            if self.lacks("waits within a run"):
                self.run_again()
            raise

    def op_sleep(self, sleep: Statement) -> None:
        self.wait()
        self.turn.events.append(("run",))
        self.see(sleep["name"])

    def op_signal(self, signal: Statement) -> None:
        name, value = signal["name"], f"signal {len(self.seen)}"
        self.late = [event for event in self.late if event[:2] != ("signal", name)]    # this wait would get it
        # In any other turn, a signal could wake the job ahead of the turn's own events.
        turns = [n for n in range(self.early.get(name, 0), len(self.turns))
                 if n == 0 or ("run",) in self.turns[n].events]
        if turns and self.chance(0.4):
            answer = "kept" if name in self.early else "signalled"
            self.early[name] = self.random.choice(turns)
            self.turns[self.early[name]].events.append(("signal", name, value, answer))
            self.come_to_call()
            return self.see(name, value)
        try:
            self.wait()
        finally:
            self.early[name] = len(self.turns)
        if self.chance(0.5):
            self.turn.events.append(("signal", name, value, "signalled"))
            self.may_cancel()
            return self.see(name, value)
        self.turn.events.append(("run",))
        self.late += [("signal", name, "late", "too_late")] * self.chance(0.6)
        self.see(name, None)

    def op_children(self, children: Statement) -> None:
        self.wait()
        name = children["name"]
        states = self.random.choices(["completed", "dead", "unfinished"], [2, 1, 2], k=children["count"])
        self.turn.events += [("end_child", name, n, state) for n, state in enumerate(states) if state != "unfinished"]
        if "unfinished" in states or ("dead" in states and children["on_failure"] == "wait"):
            self.turn.events += [("settle",), ("run",)]
        for n, state in enumerate(states):
            if state != "completed":
                self.late += [("retry_child", name, n)] * (state == "dead")
                self.late += [("end_child", name, n, self.random.choice(["completed", "dead"])), ("settle",)]
        self.see(name, [[state, f"child {n}" if state == "completed" else None] for n, state in enumerate(states)])

    # ---- the other statements ----

    def op_gate(self, gate: Statement) -> None:
        has_passed = not self.turn.deployed
        self.seen.append([gate["name"], has_passed])
        self.is_gate_open |= has_passed
        self.run(gate["old" if has_passed else "new"])

    def op_cancellable(self, block: Statement) -> None:
        self.blocks += 1
        try:
            self.run(block["body"])
        finally:
            self.blocks -= 1

    def op_try(self, statement: Statement) -> None:
        try:
            self.run(statement["body"])
        except Cancelled:
            self.note(statement["name"], "cancelled")
            self.run(statement["cleanup"])

    def op_return(self, statement: Statement) -> None:
        raise Return
