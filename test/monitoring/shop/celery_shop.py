import os
import sys

from celery import Celery

import kombu_queen  # noqa: F401  (an installed package needs no import)

app = Celery(broker="queen://")


def handle(order: str) -> None:
    if os.path.exists(order):
        raise ValueError("no tax rate")


for kind in ("invoice", "receipt", "refund", "report", "welcome"):
    app.task(name=f"celery_shop.{kind}")(handle)

if __name__ == "__main__":
    for kind, order in map(str.split, sys.stdin):
        app.tasks[f"celery_shop.{kind}"].delay(order)
