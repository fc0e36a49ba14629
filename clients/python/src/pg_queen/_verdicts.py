"""What a handler raises to choose the outcome."""

from __future__ import annotations

from ._encoding import Duration, seconds

_LONGEST_DELAY = 365 * 24 * 3600


def _delay(duration: Duration) -> float:
    """A delay out of range would be refused by the server, and the outcome with it."""
    return min(max(seconds(duration), 0), _LONGEST_DELAY)


class Retry(Exception):
    """This attempt has failed; make the next one after the delay, or after that of the queue."""

    __module__ = "pg_queen"

    def __init__(self, delay: Duration | None = None, reason: str = "") -> None:
        super().__init__(reason)
        self.delay = None if delay is None else _delay(delay)


class Postpone(Exception):
    """Deliver this again after the delay, without using up an attempt."""

    __module__ = "pg_queen"
    reason = ""

    def __init__(self, delay: Duration, reason: str = "") -> None:
        super().__init__(delay)
        self.reason = str(reason)
        self.delay = _delay(delay)


class Fail(Exception):
    """This cannot succeed: make it a dead letter now."""

    __module__ = "pg_queen"

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)


class Cancelled(Exception):
    """The job was cancelled. A step or wait in Job.cancellable raises this, so that the handler can clean up."""

    __module__ = "pg_queen"
