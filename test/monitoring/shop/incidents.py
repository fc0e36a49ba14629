"""The handlers of on_call.py, each named like its queue. They go wrong while the file "broken" exists."""
import os
import random
import time

import pg_queen

app = pg_queen.App()
chance = random.Random(1)


def is_broken() -> bool:
    return os.path.exists("broken")


def fail_if(condition: bool) -> None:
    if condition and is_broken():
        raise ValueError("no tax rate")


def hang() -> None:
    while is_broken():
        time.sleep(1)


app.work("always")(lambda job: fail_if(job.type == "invoice"))
app.work("some")(lambda job: fail_if(job.message % 10 < 3))
app.work("random")(lambda job: fail_if(chance.random() < 0.3))
app.work("slow")(lambda job: time.sleep(1 if is_broken() else 0.05))
app.work("cron")(lambda job: hang())
app.work("flow")(lambda job: hang() if job.message == "part" else None)
app.work("retries")(lambda job: fail_if(job.message % 100 == 0 and job.attempt == 1))
app.work("nightly")(lambda job: time.sleep(7200 if job.type == "backup" else 0))
app.consume("events", group="billing")(lambda message: fail_if(True))
for queue in ("killed", "frozen", "dismissed", "deployed", "crashed", "zero", "delayed"):
    app.work(queue)(lambda job: time.sleep(0.1))
app.cron("cron", "refresh", "@every 5s", {}, skip_while="unfinished")
