"""The library with psycopg's async classes. ../interfaces/features.py says what the program does."""
import asyncio
import json
from contextlib import nullcontext
from importlib import import_module
from typing import Any

from psycopg import AsyncConnection

from .python_features import (BY_HAND, COMPLETE, DONE, FEATURE, INSERT, LOAD_STEPS, POP, SAVE_STEP, SENDS, STEPS, TAKE,
                              array, call_by_hand, call_library, handle, serve, unsaved)

queen, aio = import_module("pg_queen"), import_module("pg_queen.aio")
loop = asyncio.new_event_loop()
sender = loop.run_until_complete(AsyncConnection.connect(autocommit=True))


async def send(firsts: range) -> None:
    async with nullcontext() if SENDS else sender.transaction():
        for first in firsts:
            if BY_HAND:
                await (await sender.execute(*call_by_hand(first))).fetchall()
            else:
                await call_library(aio, queen.NewJob, sender, first)


async def insert(connection: Any, message: Any) -> object:
    await connection.execute(INSERT, [message["order"]])
    return DONE


async def work_by_hand() -> None:
    own = await AsyncConnection.connect(autocommit=True)
    cursor = own.cursor()

    async def query(statement: str, *parameters: object) -> list[Any]:
        await cursor.execute(statement, parameters)
        return await cursor.fetchall()

    async def run(job_id: str, receipt: str, message: Any) -> None:
        if FEATURE == "insert":
            await insert(own, message)
        elif FEATURE == "once":
            async with own.transaction():
                await insert(own, message)
                await own.execute(COMPLETE, [job_id, receipt])
        elif FEATURE == "steps":
            for name in unsaved(await query(LOAD_STEPS, job_id, receipt)):
                await cursor.execute(SAVE_STEP, [job_id, receipt, name, json.dumps(DONE)])
        elif FEATURE == "transactions":
            for name in unsaved(await query(LOAD_STEPS, job_id, receipt)):
                async with own.transaction():
                    await cursor.execute(SAVE_STEP, [job_id, receipt, name, json.dumps(await insert(own, message))])
        handle(**message)

    done: list[Any] = []
    while FEATURE == "events":
        done = await query(POP, array(done, 0))
        for _, message in done:
            handle(**message)
    while True:
        jobs = await query(TAKE, "q", array(done, 0), array(done, 1))
        for job in jobs:
            await run(*job)
        done = [] if FEATURE == "once" else jobs


def work() -> None:
    app = queen.App("")
    pool = import_module("psycopg_pool").AsyncConnectionPool(open=False, kwargs={"autocommit": FEATURE == "insert"})

    async def run(job: Any, connection: Any = None) -> None:
        if FEATURE == "insert":
            async with pool.connection() as connection:
                await insert(connection, job.message)
        elif FEATURE == "once":
            await insert(connection, job.message)
        elif FEATURE == "steps":
            for name in STEPS:
                await job.step_async(name, lambda: DONE)
        elif FEATURE == "transactions":
            for name in STEPS:
                await job.transaction_async(name, lambda connection: insert(connection, job.message), using=pool)
        handle(**job.message)

    async def main() -> None:
        async with pool:
            await queen.Worker(app).run_async()

    if FEATURE == "events":
        app.consume("events", group="g")(run)
    else:
        app.work("q", transaction=pool if FEATURE == "once" else None)(run)
    asyncio.run(main())


serve(lambda firsts: loop.run_until_complete(send(firsts)), (lambda: asyncio.run(work_by_hand())) if BY_HAND else work)
