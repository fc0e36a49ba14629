"""What the programs with_*.py share. ../interfaces/features.py says what they do."""
import json
import mmap
import os
import sys
import time
from collections.abc import Callable
from datetime import timedelta
from multiprocessing import get_context
from pathlib import Path
from typing import Any

FEATURE, BY_HAND = os.environ["FEATURE"], os.environ["BY_HAND"] == "1"
ITEMS = json.loads(Path(f"{os.environ['BYTES']}.json").read_text())
UNIT = {"send_many": 1000, "push_many": 1000, "send_flow": 20, "flows": 20}.get(FEATURE, 1)
SENDS = FEATURE.startswith(("send", "push"))  # otherwise, sending is not timed, and may share a commit
HOUR = timedelta(hours=1)
STEPS, DONE = [f"step {number}" for number in range(1, 6)], {"done": True}
PARTS = [f"part {number}" for number in range(19)]

INSERT = "INSERT INTO effects VALUES (%s)"
TAKE = ("SELECT message_id::text, receipt::text, message"
        " FROM queen.dequeue_many(%s, 10, NULL, '1 s', %s::uuid[], %s::uuid[])")
POP = ("SELECT lease::text, message"
       " FROM queen.pop('events', 'g', 10, max_partitions => 10, wait => '1 s', ack => %s::uuid[])")
COMPLETE = "SELECT queen.complete(%s::uuid, %s::uuid)"
LOAD_STEPS = "SELECT queen.load_steps(%s::uuid, %s::uuid)"
SAVE_STEP = "SELECT queen.save_step(%s::uuid, %s::uuid, %s, %s::jsonb)"

# By the job's number, and shared with the worker's processes. A system call would make an empty handler switch threads.
runs = mmap.mmap(-1, 10_000_000)


def handle(order: int, items: object = None) -> None:
    runs[order] += 1


def message(order: int) -> dict[str, Any]:
    return {"order": order, "items": ITEMS}


def messages(first: int) -> list[dict[str, Any]]:
    return [message(order) for order in range(first, first + UNIT)]


def partition(order: int) -> str:
    return f"customer-{order // UNIT % (10_000 if FEATURE == 'events' else 100)}"


def flow(bodies: list[Any], **fields: object) -> list[dict[str, Any]]:
    return [*({"message": body, "name": name, **fields} for body, name in zip(bodies, PARTS)),
            {"message": bodies[-1], "needs": PARTS, **fields}]


def call_by_hand(first: int) -> tuple[str, tuple[object, ...]]:
    """The statement that sends, with its parameters."""
    match FEATURE:
        case "send_keyed":
            return ("SELECT queen.enqueue('q', %s::jsonb, dedup_key => %s, delay => %s)",
                    (json.dumps(message(first)), f"order-{first}", HOUR))
        case "send_many":
            return "SELECT queen.enqueue_batch('q', %s::jsonb)", (json.dumps(messages(first)),)
        case "send_flow" | "flows":
            return ("SELECT message_id FROM queen.enqueue_flow(%s::jsonb)",
                    (json.dumps(flow(messages(first), queue="q")),))
        case "push" | "events":
            return "SELECT queen.push('events', %s::jsonb, %s)", (json.dumps(message(first)), partition(first))
        case "push_many":
            return "SELECT queen.push_batch('events', %s::jsonb, %s)", (json.dumps(messages(first)), partition(first))
    return "SELECT queen.enqueue('q', %s::jsonb)", (json.dumps(message(first)),)


def call_library(queen: Any, new_job: Any, connection: Any, first: int) -> Any:
    """`queen` is pg_queen or pg_queen.aio."""
    match FEATURE:
        case "send_keyed":
            return queen.enqueue(connection, "q", message(first), dedup_key=f"order-{first}", delay=HOUR)
        case "send_many":
            return queen.enqueue_many(connection, "q", messages(first))
        case "send_flow" | "flows":
            return queen.enqueue_flow(connection, [new_job(**job) for job in flow(messages(first))], queue="q")
        case "push" | "events":
            return queen.push(connection, "events", message(first), partition=partition(first))
        case "push_many":
            return queen.push_many(connection, "events", messages(first), partition=partition(first))
    return queen.enqueue(connection, "q", message(first))


def array(rows: list[Any], column: int) -> str:
    return "{%s}" % ",".join(row[column] for row in rows)


def loop_by_hand(cursor: Any, queue: str, run: Callable[[str, str, Any], object]) -> None:
    """For exactly once, `run` completes the job. Otherwise, the next take does."""
    done: list[Any] = []
    while True:
        cursor.execute(TAKE, [queue, array(done, 0), array(done, 1)])
        jobs = cursor.fetchall()
        for job in jobs:
            run(*job)
        done = [] if FEATURE == "once" else jobs


def unsaved(loaded: list[Any]) -> list[str]:
    """The steps that are yet to run, by the rows of LOAD_STEPS."""
    saved = {step["step"] for step in loaded[0][0]["steps"]}
    return [name for name in STEPS if name not in saved]


def serve(send: Callable[[range], object], work: Callable[[], object]) -> None:
    """`send` gets the first number of each call."""
    answers = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # for what the worker prints
    end = 0
    for line in sys.stdin:
        answer: object = None
        match line.split():
            case ["start"]:
                (worker := get_context("fork").Process(target=work)).start()
                answer = worker.pid
            case ["fill", first, count]:
                end = int(first) + int(count)
                send(range(int(first), end, UNIT))
            case ["wait", count]:
                while runs.find(b"\0", end - int(count), end) >= 0:
                    time.sleep(0.002)
                answer = [order for order, times in enumerate(runs[:end]) for _ in range(times)]
                runs[:end] = bytes(end)
        print(json.dumps(answer), file=answers, flush=True)
