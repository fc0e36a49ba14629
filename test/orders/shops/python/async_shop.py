from failures import OutOfStock, insist  # noqa: F401
from psycopg_pool import AsyncConnectionPool

pool = AsyncConnectionPool("dbname=app", kwargs={"prepare_threshold": None}, open=False)


async def act(conn, order, step, key=None):
    cursor = await conn.execute("SELECT act(%s, %s, %s)", [order, step, key])
    insist(*await cursor.fetchone())


async def charge(conn, order, key):
    await act(conn, order, "charge", key)


async def remind(conn, order):
    await act(conn, order, "remind")


async def ship(conn, order):
    await act(conn, order, "ship")


async def refund(conn, order):
    await act(conn, order, "refund")
