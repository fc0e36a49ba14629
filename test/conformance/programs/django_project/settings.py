import os

from common import APPLICATION, QUEUES

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["pg_queen.django", "django_project"]
DATABASES = {alias: {"ENGINE": "django.db.backends.postgresql", "NAME": name}
             for alias, name in (("default", os.environ["PGDATABASE"]), ("elsewhere", "postgres"))}
TASKS = {"default": {"BACKEND": "pg_queen.django.QueenBackend", "QUEUES": ["undeclared", "limited", "idle98", *QUEUES],
                     "OPTIONS": APPLICATION}}
