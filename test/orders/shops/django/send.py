import os
import sys

import django
from pg_queen import NoSuchJob

os.environ["DJANGO_SETTINGS_MODULE"] = "mysite.settings"
django.setup()
from shop import models, tasks  # noqa: E402

for line in sys.stdin:
    verb, order = line.split()
    try:
        print(getattr(tasks, verb)(models.Order(pk=int(order))), flush=True)
    except NoSuchJob:
        print("absent", flush=True)
