from django.apps import AppConfig
from django.core import checks
from django.db.models.signals import pre_migrate

from ._setup import check_databases, prepare_database


class QueenConfig(AppConfig):
    name = "pg_queen.django"
    label = "queen"

    def ready(self) -> None:
        # A migration would run only once, and so miss the queues and databases that are added to TASKS later.
        pre_migrate.connect(prepare_database, sender=self)
        checks.register(check_databases, checks.Tags.database)
