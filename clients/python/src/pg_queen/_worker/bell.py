"""How the worker's threads wake each other."""

from __future__ import annotations

import threading
import time


class Bell:
    """Wakes one thread, and remembers a ring that comes before the wait.

    An Event cannot be set in a signal handler, and in Python 3.11, SimpleQueue.get may sleep forever if its timeout
    is very short. A bare lock has neither fault.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def ring(self) -> None:
        try:
            self._lock.release()
        except RuntimeError:  # it has been rung already
            pass

    def wait_until(self, moment: float) -> None:
        """The moment is one of time.monotonic, or infinite. The wait may end early."""
        self._lock.acquire(timeout=min(max(moment - time.monotonic(), 0), 3600))
