"""Draws handlers: lists of statements, which programs/interpreter.* run. README.md lists the statements."""
import itertools
from random import Random
from typing import Any

Statement = dict[str, Any]
MAX_DEPTH = 3


class Generator:
    def __init__(self, random: Random) -> None:
        self.random, self.numbers = random, itertools.count(1)

    def handler(self) -> list[Statement]:
        return self.statements(0, 4, 7)

    def statements(self, depth: int, least: int, most: int) -> list[Statement]:
        weights = {self.step: 3, self.signal: 3, self.sleep: 1, self.children: 2, self.side_by_side: 1,
                   self.nested: 1}
        if depth < MAX_DEPTH:
            weights |= {self.caught_step: 4, self.gate: 3, self.block: 4 if depth == 0 else 1, self.cleanup: depth / 2}
        kinds = self.random.choices(list(weights), list(weights.values()), k=self.random.randint(least, most))
        return [kind(depth + 1) for kind in kinds]

    def branch(self, depth: int) -> list[Statement]:
        return self.statements(depth, 0, 2) + [{"op": "return"}] * self.chance(0.1)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def named(self, op: str, **fields: object) -> Statement:
        return {"op": op, "name": f"{op} {next(self.numbers)}", **fields}

    def step(self, depth: int) -> Statement:
        return self.named("step", atomic=self.chance(0.5), attempts=self.random.choice([None] * 6 + [1, 2, 4]), tries=1,
                          catches_cancelled=False, hidden=False, branches=None)

    def caught_step(self, depth: int) -> Statement:
        step = self.step(depth) | {"branches": {"402": self.branch(depth), "other": self.branch(depth)}}
        if self.chance(0.15):
            # Each way begins with a call or the handler's end, which is what the dead letter names.
            calls = [self.step, self.sleep, self.children]
            step["hidden"] = True
            step["branches"]["402"].insert(0, self.random.choice(calls)(depth))
            step["branches"]["other"].insert(0, self.random.choice([*calls, lambda _: {"op": "return"}])(depth))
        elif not step["attempts"] and self.chance(0.5):
            step |= {"tries": self.random.randint(2, 3), "catches_cancelled": self.chance(0.5)}
        return step

    def side_by_side(self, depth: int) -> Statement:
        return {"op": "side by side", "names": [f"step {next(self.numbers)}" for _ in range(self.random.randint(2, 3))]}

    def nested(self, depth: int) -> Statement:
        return self.named("nested", names=self.side_by_side(depth)["names"])

    def signal(self, depth: int) -> Statement:
        return {"op": "signal", "name": self.random.choice(["approval", "item"])}

    def sleep(self, depth: int) -> Statement:
        return self.named("sleep")

    def children(self, depth: int) -> Statement:
        return self.named("children", count=self.random.randint(1, 3), on_failure=self.random.choice(["wait", "run"]))

    def gate(self, depth: int) -> Statement:
        return self.named("gate", old=self.statements(depth, 0, 1), new=self.statements(depth, 1, 2))

    def block(self, depth: int) -> Statement:
        block = {"op": "cancellable", "body": self.statements(depth, 2, 4)}
        return self.named("try", body=[block], cleanup=self.branch(depth)) if self.chance(0.8) else block

    def cleanup(self, depth: int) -> Statement:
        """In a block, this is a slip: the cancellation skips the cleanup, too."""
        return self.named("try", body=self.statements(depth, 1, 2), cleanup=self.branch(depth))
