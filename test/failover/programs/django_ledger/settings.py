import os

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["pg_queen.django", "django_ledger"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
TASKS = {"default": {"BACKEND": "pg_queen.django.QueenBackend", "QUEUES": ["default", "jobs", "whole"]}}
