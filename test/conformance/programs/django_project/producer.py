import django
from django.db import connection, transaction

from common import transactions

django.setup()

from django_project.tasks import deliver  # noqa: E402

for rows, commit in transactions():
    with transaction.atomic():
        for row in rows:
            priority = 1 if row["options"].pop("priority", None) else 0
            deliver.using(queue_name=row["queue"], priority=priority, **row["options"]).enqueue(row["message"])
        transaction.set_rollback(not commit)
    connection.close()
