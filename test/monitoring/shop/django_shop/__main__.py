import sys

import django
from django.utils.module_loading import import_string

django.setup()
for kind, order in map(str.split, sys.stdin):
    import_string(f"django_shop.tasks.{kind}").enqueue(order)
