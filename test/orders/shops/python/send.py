import sys

import orders
from pg_queen import NoSuchJob
from shop import Session

for line in sys.stdin:
    verb, order = line.split()
    with Session.begin() as session:
        try:
            answer = getattr(orders, verb)(session, int(order))
        except NoSuchJob:
            answer = "absent"
    print(answer, flush=True)
