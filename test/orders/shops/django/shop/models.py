from django.db import connection, models


class OutOfStock(Exception):
    pass


class Order(models.Model):
    class Meta:
        db_table = "orders"

    def act(self, step, key=None):
        with connection.cursor() as cursor:
            cursor.execute("SELECT act(%s, %s, %s)", [self.pk, step, key])
            [outcome] = cursor.fetchone()
        if outcome == "out of stock":
            raise OutOfStock("no blue ones")
        if outcome == "error":
            raise RuntimeError("a passing error")

    def charge(self, key):
        self.act("charge", key)

    def remind(self):
        self.act("remind")

    def ship(self):
        self.act("ship")

    def refund(self):
        self.act("refund")
