"""How long failed messages and failed connections are tried again."""

from __future__ import annotations

import random

# The delays double from 2 seconds to a day, so the last attempt comes after about nine days.
WORK_DEFAULTS: dict[str, object] = {
    "max_delivery_attempts": 25,
    "retry_delay_base": "2 seconds",
    "retry_delay_max": "1 day",
    "retry_jitter": 20,
}

# A whole partition waits, so the delay stays short; the last delivery comes after about three days.
LOG_DEFAULTS: dict[str, object] = {
    "max_deliveries": 1000,
    "retry_delay_base": "1 second",
    "retry_delay_max": "5 minutes",
    "retry_jitter": 20,
}


def undeclared_delay(attempt: int, is_log: bool) -> float:
    """Spreads the server's default of five attempts, which would be over in 15 seconds, over days or an hour."""
    delays = (5, 60, 600, 3600) if is_log else (15, 600, 6 * 3600, 48 * 3600)
    return delays[min(attempt, len(delays)) - 1] * random.uniform(0.8, 1)


def backoff(failures: int, longest: float = 5.0) -> float:
    """Returns the seconds until the next try. Workers that lost the server together do not return together."""
    return min(0.05 * (1 << min(max(failures - 1, 0), 20)), longest) * random.uniform(0.5, 1)
