SECRET_KEY = "only for tests"
INSTALLED_APPS = ["pg_queen.django", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "app",
                         "CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True}}
TASKS = {"default": {"BACKEND": "pg_queen.django.QueenBackend"}}
