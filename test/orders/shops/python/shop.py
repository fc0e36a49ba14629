from failures import OutOfStock, insist  # noqa: F401
from sqlalchemy import create_engine, text
from sqlalchemy.orm import sessionmaker

Session = sessionmaker(create_engine("postgresql+psycopg2:///app"))


def act(session, order, step, key=None):
    insist(session.scalar(text("SELECT act(:order, :step, :key)"), {"order": order, "step": step, "key": key}))
    session.commit()  # out of habit


def charge(session, order, key):
    act(session, order, "charge", key)


def remind(session, order):
    act(session, order, "remind")


def ship(session, order):
    act(session, order, "ship")


def refund(session, order):
    act(session, order, "refund")
