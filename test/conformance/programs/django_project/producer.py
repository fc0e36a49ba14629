import django
from django.db import connection, transaction

from common import transactions

django.setup()

from django_project.tasks import deliver  # noqa: E402

for rows, commit in transactions():
    with transaction.atomic():
        for row in rows:
            deliver.using(queue_name=row["queue"], **row["options"]).enqueue(row["message"])
        transaction.set_rollback(not commit)
    connection.close()
