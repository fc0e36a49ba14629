"""To a worker that imports this, every task is short, however slow the machine is."""

import time

from pg_queen._worker import leases, loop

loop.LONGEST_WAIT = loop._SHORT_WAIT = leases.Lease.heartbeat_interval = 3600


def rest_until_tasks_end(self, seconds, heeds_due=True):
    deadline = time.monotonic() + 10  # for a task that is meant to be long
    while any(it.is_open or it.on_release for it in self.tasks()) and time.monotonic() < deadline:
        time.sleep(0.01)
    rest(self, seconds, heeds_due)


rest, loop.Loop.rest = loop.Loop.rest, rest_until_tasks_end
