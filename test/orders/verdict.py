"""Compares what the shop and the payment service have recorded with what the senders did and were told."""
import dataclasses
import json
import re
from collections import Counter
from typing import NamedTuple

from plans import STEPS, Order

ANSWERS = {"early": {"signalled"}, "first": {"signalled"}, "between": {"kept"}, "racing": {"kept", "signalled"},
           "second": {"signalled"}, "late": {"kept", "finished"}, "refused": {"signalled"}}


class Call(NamedTuple):
    order: int
    step: str           # or "cancel"
    outcome: str
    key: str | None
    transaction: str
    session: str        # its application_name
    place: int          # in the log
    is_exposed: bool    # to a later kill or crash

    @property
    def is_old(self) -> bool:
        return self.session.startswith("old")


def calls_in(log: str, calm_from: int) -> list[Call]:
    return [Call(*json.loads(found[1]), found.start(), found.start() < calm_from)
            for found in re.finditer(r"LOG:  shop: (.*)", log)]


@dataclasses.dataclass
class Record:
    """All that is known of an order."""

    order: Order
    events: list[str]           # the steps that took effect
    calls: list[Call]
    states: list[str]           # of its finished jobs
    is_cancelled: bool          # cancel_job has found its job unfinished
    money: list[str] | None     # the payment service's book; a SQL handler has none

    def __str__(self) -> str:
        history = ", ".join(f"{call.step} {call.outcome}{' (old)' * call.is_old}" for call in self.calls)
        return (f"order {self.order.id}, approval {self.order.moment}, told {self.order.answers}, cancellation "
                f"{self.order.cancellation or 'none'}, ended {self.states}, money {self.money}, events {self.events}, "
                f"calls: {history}")

    @property
    def commits_each_step(self) -> bool:
        return self.money is not None

    def may_be_undone(self, call: Call) -> bool:
        """A SQL handler's error rolls back all steps of its call."""
        return call.is_exposed or any(other.outcome == "error" and other.transaction == call.transaction
                                      for other in self.calls)

    def lasting_calls(self) -> list[Call]:
        """Those of which a replay must know, even if they have failed."""
        return [call for call in self.calls if self.commits_each_step or not self.may_be_undone(call)]

    def was_sold_out(self) -> bool:
        return any(call.outcome == "out of stock" for call in self.calls)


def ends_once(record: Record) -> bool:
    steps = " ".join(record.events)
    return bool(re.fullmatch("(charge|invoice) (fraud )?(remind )?(ship|refund)", steps)
                or record.is_cancelled and steps in ("", "refund"))


def money_fits(record: Record) -> bool:
    if record.money is None:
        return True
    if "invoice" in record.events:
        return record.money in ([], ["void"])
    if "charge" in record.events:
        return record.money == ["taken" if "ship" in record.events else "returned"]
    return record.money in ([], ["void"], ["returned"])


def does_as_told(record: Record) -> bool:
    order, events = record.order, record.events
    first, *duplicates = order.answers or [None]
    is_approved = order.moment not in ("late", "never", "refused")
    if "signalled" in duplicates or "ship" in events and not is_approved:
        return False
    if record.is_cancelled:
        return order.timeouts > 0 or "remind" not in events
    return (first in ANSWERS.get(order.moment, {None}) and ("remind" in events) == (order.timeouts > 0)
            and ("ship" in events or not is_approved or record.was_sold_out()))


def stops_when_cancelled(record: Record) -> bool:
    """A step that has begun may end. In the SQL handler, only the charge, the waits and shipping are cancellable."""
    moment, steps = record.order.cancellation, [call.step for call in record.calls]
    if moment == "before the charge":
        return steps == ["cancel"]
    if not record.is_cancelled or moment.startswith("just after"):
        return True
    later = set(steps[len(steps) - steps[::-1].index("cancel"):])
    return later <= ({"refund"} if record.commits_each_step else {"invoice", "fraud", "remind", "refund"})


def ends_in_its_state(record: Record) -> bool:
    if not record.is_cancelled or "ship" in record.events:
        return record.states == ["completed"]
    cancelled_at = max(call.place for call in record.calls if call.step == "cancel")
    if any(call.step == "refund" and call.place < cancelled_at for call in record.lasting_calls()):
        return record.states == ["completed"]
    if record.order.timeouts == 2 or record.was_sold_out():     # the refund may have another reason
        return record.states in (["completed"], ["cancelled"])
    return record.states == ["cancelled"]


def had_passed(record: Record) -> bool:
    """Whether old code is known to have reached the first wait."""
    waited_at = record.order.waited_at
    return (any(call.is_old and call.step in ("remind", "ship", "refund") for call in record.lasting_calls())
            or waited_at is not None and all(call.is_old for call in record.calls if call.place < waited_at))


def must_be_checked(record: Record) -> bool:
    """Whether new code has taken the payment, and gone on to the first wait."""
    payments = [call for call in record.calls if call.step in ("charge", "invoice")]
    went_on = not record.is_cancelled or record.order.waited_at is not None or "ship" in record.events
    return bool(payments) and not payments[-1].is_old and went_on


def runs_new_step_if_due(record: Record) -> bool:
    if had_passed(record):
        return all(call.step != "fraud" for call in record.calls)
    return "fraud" in record.events or not must_be_checked(record)


def stays_refunded(record: Record) -> bool:
    steps = [call.step for call in record.lasting_calls()]
    return "refund" not in steps or "ship" not in steps[steps.index("refund"):]


def repeats_with_reason(record: Record) -> bool:
    return all(record.may_be_undone(earlier)
               for step in STEPS for earlier in [call for call in record.calls if call.step == step][:-1])


def keys_of(record: Record) -> set[str | None]:
    return {call.key for call in record.calls if call.step in ("charge", "refund")}


def missed_cases(records: list[Record]) -> list[str]:
    """What the promises are about must have happened."""
    planned = sum(bool(record.order.cancellation) for record in records)
    cases = {
        "most cancellations come before the job's end": 2 * sum(record.is_cancelled for record in records) > planned,
        "new code replays an order that had passed the new step":
            any(had_passed(record) and record.calls[-1].session.startswith("new") for record in records),
        "an order runs the new step": any(map(must_be_checked, records)),
        "a 402 is replayed": any(record.order.waited_at for record in records if "invoice" in record.events),
    }
    return [case for case, has_happened in cases.items() if not has_happened]


def judge(records: list[Record]) -> dict[str, list[str]]:
    """The orders that break each promise."""
    owners = Counter(key for record in records for key in keys_of(record))
    promises = {
        "each order is charged or invoiced once, and then shipped or refunded once": ends_once,
        "the payment service keeps the money of shipped orders, and no other": money_fits,
        "approvals and reminders take effect as their senders were told": does_as_told,
        "a cancelled order goes on only to its refund": stops_when_cancelled,
        "an order that has met its cancellation ends as cancelled, and each other as completed": ends_in_its_state,
        "an order runs the new step unless it had passed that line": runs_new_step_if_due,
        "each charge has its own key, in all attempts and in its refund": lambda record: (
            len(keys_of(record)) <= 1 and all(key and owners[key] == 1 for key in keys_of(record))),
        "no order is shipped once its refund has begun": stays_refunded,
        "only failures, kills and the crash repeat a step": repeats_with_reason,
    }
    return {promise: [str(record) for record in records if not holds(record)] for promise, holds in promises.items()
            } | {"the day has each case": missed_cases(records)}
