import json
import os
import urllib.request

BOOK = 'INSERT INTO bookings ("order", what) VALUES (%s, %s)'


def reach(order, point, attempt):
    """Returns when the test lets the handler go on."""
    body = json.dumps({"name": f"{order} {point}"}).encode()
    urllib.request.urlopen(urllib.request.Request(os.environ["WORK_URL"], body, {"Queen-Attempt": attempt})).close()
