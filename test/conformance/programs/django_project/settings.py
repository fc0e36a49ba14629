import os

from common import QUEUES

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["pg_queen.django", "django_project"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
TASKS = {"default": {"BACKEND": "pg_queen.django.QueenBackend", "QUEUES": ["undeclared", "limited", "idle98", *QUEUES]}}
