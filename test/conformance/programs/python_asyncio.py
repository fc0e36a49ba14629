"""Coroutines for `pg-queen work`; as a program, the producer."""
import asyncio
import contextlib
import os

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


async def send_elsewhere(row, statement, commit):
    from sqlalchemy import exc, pool, text
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    # SQLAlchemy 1.4 has only asyncpg, whose prepared statements a pooler loses.
    queen, data = (create_async_engine(f"postgresql+asyncpg://:{os.environ['SERVER_PORT']}/{name}",
                                       poolclass=pool.NullPool) for name in ("", "postgres"))
    with contextlib.suppress(exc.IntegrityError):
        async with AsyncSession(queen) as session:
            await session.execute(text(statement), bind_arguments={"bind": data.sync_engine})
            await pg_queen.aio.enqueue(session, row["queue"], row["message"])
            await (session.commit() if commit else session.rollback())


async def produce():
    for rows, commit, elsewhere in transactions():
        if elsewhere:
            await send_elsewhere(rows[0], elsewhere, commit)
            continue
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
