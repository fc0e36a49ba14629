"""The application of run.py. As a program, it plays one of its parts."""
import os
import sys
import time

import django
from celery import Celery, chord
from django.conf import settings

settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "CONN_MAX_AGE": 600,
    "OPTIONS": {"application_name": "django"}}})
django.setup()
from django.db import connection  # noqa: E402

app = Celery("shop", broker="queen://", backend="queen://")
app.conf.task_acks_late = "ACKS_LATE" in os.environ


def note(text):
    with open(os.environ["JOURNAL"], "a") as journal:
        journal.write(text + "\n")


def query():
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")


@app.task(name="page")
def page(book, number):
    time.sleep(0.4)
    note(f"page {book} {number}")
    return number


@app.task(name="bind")
def bind(pages, book):
    note(f"book {book}")
    return pages


@app.task(name="order")
def order(name):
    query()
    time.sleep(6)
    mail.delay(name)


@app.task(name="mail")
def mail(name):
    query()
    note(f"mail {name}")


def print_books():
    results = [chord(page.s(book, it) for it in range(20))(bind.s(book)) for book in range(20)]
    note("sent")
    sys.exit([it.get(600) for it in results] != [list(range(20))] * 20)


def serve_requests():
    """Forks after loading, as gunicorn does, and then stays idle."""
    for process in range(16):
        if os.fork() == 0:
            for request in range(6):
                query()
                order.delay(f"{process} {request}")
            break
    time.sleep(600)


if __name__ == "__main__":
    {"books": print_books, "web": serve_requests}[sys.argv[1]]()
