import contextlib

import django
from django.db import IntegrityError, connections, transaction

from common import transactions

django.setup()

from django_project.tasks import deliver  # noqa: E402

for rows, commit, elsewhere in transactions():
    alias = "elsewhere" if elsewhere else "default"
    with contextlib.suppress(IntegrityError if elsewhere else ()), transaction.atomic(alias):
        if elsewhere:
            connections[alias].cursor().execute(elsewhere)
        for row in rows:
            priority = 1 if row["options"].pop("priority", None) else 0
            deliver.using(queue_name=row["queue"], priority=priority, **row["options"]).enqueue(row["message"])
        transaction.set_rollback(not commit, alias)
    connections.close_all()
