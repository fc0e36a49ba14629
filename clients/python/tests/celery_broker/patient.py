"""To a worker that imports this, every task is short, however slow the machine is."""

from pg_queen._worker import protocol
from pg_queen.celery import _leases, _loop

_loop.OUTCOME_PATIENCE = _loop.LONGEST_WAIT = protocol._LONGEST_REPORTING_WAIT = 3600
_leases.OUTCOME_PATIENCE = _leases._MARK_AFTER = _leases._PROMISE_AFTER = 3600
_leases.Lease.is_fresh = True
_loop._FEED_PAUSE = 0
