import sys

import orders
from shop import Session

for line in sys.stdin:
    verb, order = line.split()
    with Session.begin() as session:
        answer = getattr(orders, verb)(session, int(order))
    print(answer, flush=True)
