"""The producer of the subjects that have none of their own."""
import contextlib

import psycopg2
from psycopg2.extras import Json

from common import transactions

for rows, commit in transactions():
    with contextlib.closing(psycopg2.connect("")) as conn, conn.cursor() as cursor:
        for row in rows:
            arguments = [row["queue"], Json(row["message"]), Json(row["headers"])]
            if row["partition"]:
                cursor.execute("SELECT queen.push(%s, %s, headers => %s, partition => %s)",
                               [*arguments, row["partition"]])
            else:
                cursor.execute("SELECT queen.enqueue(%s, %s, headers => %s)", arguments)
        if commit:
            conn.commit()
