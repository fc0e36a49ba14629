"""Keeps the dedup keys of different tasks apart, or warns that they have met."""

import functools
import hashlib

from pg_queen._encoding import to_choice, to_name
from pg_queen.errors import warn

_LONGEST_KEY = 255


def scoped_key(key: str, scope: str, path: str) -> str:
    if to_choice(scope, "task", "queue") == "queue":
        return key
    full = f"{path}:{to_name(key)}"
    return full if len(full.encode()) <= _LONGEST_KEY else hashlib.sha256(full.encode()).hexdigest()


@functools.lru_cache(maxsize=1000)
def tasks_with_key(database: str, queue: str, key: str) -> set[str]:
    """Those that this process has lately seen with the key. The caller adds to the set."""
    return set()


def warn_of_shared_key(paths: set[str]) -> None:
    warn(
        f"the tasks {' and '.join(sorted(paths))} have the same dedup_key, so one counts as a duplicate of the other."
        ' Set "defaults": "1.4" or dedup_scope="task" to keep them apart, or dedup_scope="queue" if that is intended'
    )
