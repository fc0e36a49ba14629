"""When a failed call or connection is tried again."""

from __future__ import annotations

import random


def backoff(failures: int, longest: float = 5.0) -> float:
    """Returns the seconds until the next try. Workers that lost the server together do not return together."""
    return min(0.05 * (1 << min(max(failures - 1, 0), 20)), longest) * random.uniform(0.5, 1)
