"""What befalls each order, drawn from a seed."""
import dataclasses
import itertools
import random

# When the approval is sent. "between" and "racing" follow the first timeout at once, but only the former is sure to
# come before the second wait. "late" follows the second timeout. "refused" sends false at the first wait.
MOMENTS = ("early", "first", "between", "racing", "second", "late", "never", "refused")
STEPS = ("charge", "invoice", "fraud", "remind", "ship", "refund")

# When an order is cancelled, and the moments of approval that lead it there. The two that are "just after" race with
# the workers.
CANCELLATIONS = {
    "before the charge": ("never",),
    "just after placing": ("never",),
    "in charge": ("early", "never"),
    "in invoice": ("early", "never"),
    "in remind": ("never",),
    "in ship": ("early", "first", "second"),
    "in refund": ("first", "never"),
    "at the first wait": ("never",),
    "at the second wait": ("never",),
    "backoff of charge": ("early", "never"),
    "backoff of ship": ("early", "first", "second"),
    "backoff of refund": ("first", "never"),
    "with the approval": ("first", "second"),
    "just after the approval": ("first", "second"),
}


@dataclasses.dataclass
class Order:
    id: int
    moment: str
    sends: int                          # how often it is placed, and how often approved
    troubles: dict[str, list[str]]      # how the first calls of a step end; a "late error" comes after its effect
    parks_after: int | None             # after so many timeouts, its wait lasts until the new step is deployed
    cancellation: str = ""
    timeouts: int = 0
    answers: list[str] = dataclasses.field(default_factory=list)   # to its approvals
    waited_at: int | None = None        # the place in the server's log at which it was first seen waiting


def draw_troubles(chance: random.Random) -> dict[str, list[str]]:
    troubles = {step: ["error"] * chance.choices((0, 1, 2), (85, 12, 3))[0] for step in STEPS}
    # The card works again, and the stock is back, when a later step is retried.
    if chance.random() < 0.15:
        troubles["charge"].append("declined")
    elif chance.random() < 0.1:
        troubles["charge"].append("late error")
    if chance.random() < 0.25:
        troubles["ship"].append("out of stock")
        troubles["refund"] += chance.choice(([], [], ["error"], ["late error"]))
    return troubles


def plan_cancellation(order: Order, cancellation: str, chance: random.Random) -> None:
    order.cancellation, order.moment = cancellation, chance.choice(CANCELLATIONS[cancellation])
    step = cancellation.split()[-1]
    if cancellation.startswith("backoff"):  # its only one
        order.troubles = {name: [] for name in STEPS} | {step: ["error" if step == "ship" else "late error"]}
    if step == "invoice":
        order.troubles["charge"] = ["declined"]
    if step == "refund":
        order.troubles["ship"] = ["out of stock"]


def draw(count: int, seed: str) -> list[Order]:
    chance = random.Random(seed)
    orders = [Order(1001 + n, MOMENTS[n % len(MOMENTS)], chance.choice((1, 1, 2)), draw_troubles(chance),
                    chance.choices((None, 0, 1), (90, 5, 5))[0]) for n in range(count)]
    for order, cancellation in zip(chance.sample(orders, count // 10), itertools.cycle(CANCELLATIONS)):
        plan_cancellation(order, cancellation, chance)
    chance.shuffle(orders)
    return orders
