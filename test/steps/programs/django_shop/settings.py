import os

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["pg_queen.django", "django_shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"],
                         "CONN_MAX_AGE": None}}
TASKS = {"default": {"BACKEND": "pg_queen.django.QueenBackend",
                     "QUEUES": ["default", *os.environ["QUEUES"].split(",")]}}
