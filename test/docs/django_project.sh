#!/usr/bin/env bash
# django_project.sh: the project that the guide's consumer for Django assumes, in the current directory.
set -euo pipefail

django-admin startproject mysite .
python manage.py startapp shop
cat >>mysite/settings.py <<'END'
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "app"}}
INSTALLED_APPS += ["shop"]
END
cat >>shop/models.py <<'END'
class Invoice(models.Model):
    amount = models.IntegerField()

    class Meta:
        db_table = "invoices"
END
