"""`python3 shop.py CUSTOMER AMOUNT` makes a payment; `pg-queen work shop:app` sends receipts and books payments."""
import sys

import psycopg

import pg_queen

app = pg_queen.App()  # like psycopg.connect(), it finds the server through the PG* variables


def pay(customer: str, amount: str) -> None:
    with psycopg.connect() as conn:  # one transaction: the row, the job and the event, or none of them
        [(payment,)] = conn.execute(
            "INSERT INTO payments (customer, amount) VALUES (%s, %s) RETURNING id", [customer, amount])
        pg_queen.enqueue(conn, "receipts", {"to": customer, "amount": amount})
        pg_queen.push(conn, "payments", {"id": payment, "amount": amount}, partition=customer)


@app.work("receipts")
def send_receipt(job: pg_queen.Job) -> None:
    # A job may run twice, so give a real mail service job.idempotency_key.
    print(f"Thank you for {job.message['amount']}, {job.message['to']}")


@app.consume("payments", group="billing")
def book(event: pg_queen.Message) -> None:
    with psycopg.connect() as conn:  # the booking commits with the acknowledgement, so it happens exactly once
        conn.execute("INSERT INTO bookings (payment, amount) VALUES (%(id)s, %(amount)s)", event.message)
        event.ack(conn)


if __name__ == "__main__":
    pay(sys.argv[1], sys.argv[2])
