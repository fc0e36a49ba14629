import os

import httpx
from failures import OutOfStock, insist  # noqa: F401
from sqlalchemy import create_engine, text
from sqlalchemy.orm import sessionmaker

Session = sessionmaker(create_engine("postgresql+psycopg2:///app"))
http = httpx.Client(timeout=None)


def act(session, order, step, key=None, response=None):
    outcome = session.scalar(text("SELECT act(:order, :step, :key, :status)"),
                             {"order": order, "step": step, "key": key, "status": response and response.status_code})
    if response:
        response.raise_for_status()
    insist(outcome)
    session.commit()  # out of habit


def pay(session, order, step, key):
    service = os.environ.get("PAYMENTS")
    act(session, order, step, key, service and http.post(f"{service}/{step}/{order}/{key}"))


def charge(session, order, key):
    pay(session, order, "charge", key)


def invoice(session, order):
    act(session, order, "invoice")


def check_fraud(session, order):
    act(session, order, "fraud")


def remind(session, order):
    act(session, order, "remind")


def ship(session, order):
    act(session, order, "ship")


def refund(session, order, key):
    pay(session, order, "refund", key)
