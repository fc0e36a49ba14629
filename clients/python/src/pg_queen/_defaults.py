"""The option "defaults", which programs still pass and which does nothing."""

import os


def check_defaults(value: object) -> None:
    """Without a value, checks QUEEN_DEFAULTS. Raises ValueError for any but the accepted one."""
    source = "defaults"
    if value is None:
        source, value = "QUEEN_DEFAULTS", os.environ.get("QUEEN_DEFAULTS") or None
    if value is not None and str(value) != "1.4":
        raise ValueError(f"{source} cannot be {value!r}: the option is no longer needed, so remove it")
