"""Coroutines for `pg-queen work`; as a program, the producer."""
import asyncio
import contextlib

import psycopg

import pg_queen.aio
from common import SERVICE, leave_child, parse, post, request, transactions
from python_threads import make_app, obey


async def handle(job):
    name = job.message["name"]
    if "-forking" in name:
        leave_child()
    if "-blocking" in name:
        return obey(post(request(job.message, job.idempotency_key, job.attempt, job.headers)))
    if "-deaf" not in name:
        return await deliver(job)
    task = asyncio.ensure_future(deliver(job))
    while not task.done():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.shield(task)


async def deliver(job):
    reader, writer = await asyncio.open_connection(SERVICE.hostname, SERVICE.port)
    try:
        writer.write(request(job.message, job.idempotency_key, job.attempt, job.headers))
        obey(parse(await reader.read()))
    finally:
        writer.close()


async def produce():
    for rows, commit in transactions():
        async with await psycopg.AsyncConnection.connect(prepare_threshold=None) as conn:
            for row in rows:
                if row["partition"]:
                    await pg_queen.aio.push(conn, row["queue"], row["message"], partition=row["partition"],
                                            **row["options"])
                else:
                    await pg_queen.aio.enqueue(conn, row["queue"], row["message"], **row["options"])
            if not commit:
                await conn.rollback()


app = make_app(handle)

if __name__ == "__main__":
    asyncio.run(produce())
