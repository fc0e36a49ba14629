# These tests need Django's runner: test/clients/django.sh, or "manage.py test" here.
collect_ignore_glob = ["*"]
