"""The producer of the subjects that have none of their own."""
import contextlib

import psycopg2
from psycopg2.extras import Json

from common import transactions

for rows, commit, _ in transactions():
    with contextlib.closing(psycopg2.connect("")) as conn, conn.cursor() as cursor:
        for row in rows:
            if row["partition"]:
                cursor.execute("SELECT queen.push(%s, %s, %s, headers => %s)",
                               [row["queue"], Json(row["message"]), row["partition"], Json(row["options"]["headers"])])
            else:
                cursor.execute("SELECT queen.enqueue_many(%s, %s)",
                               [row["queue"], Json([{"message": row["message"], **row["options"]}])])
        if commit:
            conn.commit()
