"""The option "defaults": a version of queen, whose safer values apply to the options that are left out."""

import os
from collections.abc import Mapping

# docs/reference/defaults.md lists these for all libraries.
_BY_VERSION: Mapping[str, Mapping[str, object]] = {
    "1.3": {},
    "1.4": {"dedup_scope": "task", "reset_retries": True},
}


def defaults_of(version: object) -> Mapping[str, object]:
    """Without a version, QUEEN_DEFAULTS decides. Raises ValueError for an unknown one."""
    source = "defaults"
    if version is None:
        source, version = "QUEEN_DEFAULTS", os.environ.get("QUEEN_DEFAULTS") or "1.3"
    if str(version) not in _BY_VERSION:
        raise ValueError(f"{source} must be {' or '.join(map(repr, _BY_VERSION))}, not {version!r}")
    return _BY_VERSION[str(version)]
