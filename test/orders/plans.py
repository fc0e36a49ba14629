"""What befalls each order, drawn from a seed."""
import dataclasses
import random

# When the approval is sent. "between" and "racing" follow the first timeout at once, but only the former is sure to
# come before the second wait. "late" follows the second timeout.
MOMENTS = ("early", "first", "between", "racing", "second", "late", "never")
STEPS = ("charge", "remind", "ship", "refund")


@dataclasses.dataclass
class Order:
    id: int
    moment: str
    sends: int                          # how often it is placed, and how often approved
    troubles: dict[str, list[str]]      # how the first calls of a step end
    timeouts: int = 0
    answers: list[str] = dataclasses.field(default_factory=list)   # to its approvals


def draw(count: int, seed: str) -> list[Order]:
    chance = random.Random(seed)
    orders = []
    for n in range(count):
        troubles = {step: ["error"] * chance.choices((0, 1, 2), (85, 12, 3))[0] for step in STEPS}
        if chance.random() < 0.25:
            # The stock is back when the refund is retried.
            troubles["ship"].append("out of stock")
            troubles["refund"] += ["error"] * chance.randint(0, 1)
        orders.append(Order(1001 + n, MOMENTS[n % len(MOMENTS)], chance.choice((1, 1, 2)), troubles))
    chance.shuffle(orders)
    return orders
