import os

import requests
from django.db import connection, models


class OutOfStock(Exception):
    pass


class Order(models.Model):
    class Meta:
        db_table = "orders"

    def act(self, step, key=None, response=None):
        with connection.cursor() as cursor:
            cursor.execute("SELECT act(%s, %s, %s, %s)", [self.pk, step, key, getattr(response, "status_code", None)])
            [outcome] = cursor.fetchone()
        if response is not None:
            response.raise_for_status()
        if outcome == "out of stock":
            raise OutOfStock("no blue ones")
        if outcome == "error":
            raise RuntimeError("a passing error")

    def pay(self, step, key):
        service = os.environ.get("PAYMENTS")
        self.act(step, key, service and requests.post(f"{service}/{step}/{self.pk}/{key}"))

    def charge(self, key):
        self.pay("charge", key)

    def invoice(self):
        self.act("invoice")

    def check_fraud(self):
        self.act("fraud")

    def remind(self):
        self.act("remind")

    def ship(self):
        self.act("ship")

    def refund(self, key):
        self.pay("refund", key)
