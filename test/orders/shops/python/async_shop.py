import os

import httpx
from failures import OutOfStock, insist  # noqa: F401
from psycopg_pool import AsyncConnectionPool

pool = AsyncConnectionPool("dbname=app", kwargs={"prepare_threshold": None}, open=False)
http = httpx.AsyncClient(timeout=None)


async def act(conn, order, step, key=None, response=None):
    cursor = await conn.execute("SELECT act(%s, %s, %s, %s)", [order, step, key, response and response.status_code])
    if response:
        response.raise_for_status()
    insist(*await cursor.fetchone())


async def pay(conn, order, step, key):
    service = os.environ.get("PAYMENTS")
    await act(conn, order, step, key, service and await http.post(f"{service}/{step}/{order}/{key}"))


async def charge(conn, order, key):
    await pay(conn, order, "charge", key)


async def invoice(conn, order):
    await act(conn, order, "invoice")


async def check_fraud(conn, order):
    await act(conn, order, "fraud")


async def remind(conn, order):
    await act(conn, order, "remind")


async def ship(conn, order):
    await act(conn, order, "ship")


async def refund(conn, order, key):
    await pay(conn, order, "refund", key)
