"""The library with sessions of SQLAlchemy on psycopg2. ../interfaces/features.py says what the program does."""
import json
from importlib import import_module
from typing import Any

import psycopg

from .python_features import (BY_HAND, COMPLETE, DONE, FEATURE, LOAD_STEPS, SAVE_STEP, SENDS, STEPS, call_by_hand,
                              call_library, handle, loop_by_hand, serve, unsaved)

queen, sqlalchemy, orm = map(import_module, ["pg_queen", "sqlalchemy", "sqlalchemy.orm"])
senders, sessions = (orm.sessionmaker(sqlalchemy.create_engine("postgresql+psycopg2://")) for _ in range(2))


def send(firsts: range) -> None:
    for together in zip(firsts) if SENDS else [firsts]:
        with senders.begin() as session:
            for first in together:
                if BY_HAND:
                    session.connection().exec_driver_sql(*call_by_hand(first)).fetchall()
                else:
                    call_library(queen, queen.NewJob, session, first)


def insert(session: Any, message: Any) -> object:
    session.execute(sqlalchemy.text("INSERT INTO effects VALUES (:order)"), message)
    return DONE


def work_by_hand() -> None:
    # A session always has a transaction, so the takes get a connection of their own.
    cursor = psycopg.connect(autocommit=True).cursor()

    def run(job_id: str, receipt: str, message: Any) -> None:
        if FEATURE == "transactions":
            for name in unsaved(cursor.execute(LOAD_STEPS, [job_id, receipt]).fetchall()):
                with sessions.begin() as session:
                    result = json.dumps(insert(session, message))
                    session.connection().exec_driver_sql(SAVE_STEP, (job_id, receipt, name, result))
        else:
            with sessions.begin() as session:
                insert(session, message)
                if FEATURE == "once":
                    session.connection().exec_driver_sql(COMPLETE, (job_id, receipt))
        handle(**message)

    loop_by_hand(cursor, "q", run)


def run(job: Any, session: Any = None) -> None:
    if FEATURE == "insert":
        with sessions.begin() as session:
            insert(session, job.message)
    elif FEATURE == "once":
        insert(session, job.message)
    else:
        for name in STEPS:
            job.transaction(name, lambda session: insert(session, job.message), using=sessions)
    handle(**job.message)


def work() -> None:
    app = queen.App("")
    app.work("q", transaction=sessions if FEATURE == "once" else None)(run)
    queen.Worker(app).run()


serve(send, work_by_hand if BY_HAND else work)
