"""The option "defaults": a version of queen, whose safer values apply to the options that are left out."""

import os
from collections.abc import Mapping
from typing import Any, Literal, TypedDict

from .errors import warn


class StepOptions(TypedDict, total=False):
    """An App has them for all its handlers, and each can override them."""

    strict_steps: bool
    save_failures: bool
    reset_attempts: bool
    stop_between_steps: bool
    wake_on: Literal["step", "any"]
    on_child_failure: Literal["run", "wait"]


# For each option of steps, the values of 1.3 and 1.4.
STEP_CHOICES: Mapping[str, tuple[object, object]] = {
    "strict_steps": (False, True),
    "save_failures": (False, True),
    "reset_attempts": (False, True),
    "stop_between_steps": (False, True),
    "wake_on": ("step", "any"),
    "on_child_failure": ("run", "wait"),
}

# docs/reference/defaults.md lists these for all libraries.
_BY_VERSION: Mapping[str, Mapping[str, object]] = {
    "1.3": {},
    "1.4": {
        "dedup_scope": "name",
        "duplicates": "flow",
        "reset_retries": True,
        **{option: safer for option, (_, safer) in STEP_CHOICES.items()},
    },
}

# What the process's last App has named. Functions such as enqueue_flow belong to no App, and follow this.
_version_of_app: str | None = None

_traps_met: set[tuple[str, str]] = set()


def defaults_of(version: object) -> Mapping[str, object]:
    """Without a version, QUEEN_DEFAULTS decides. Raises ValueError for an unknown one."""
    source = "defaults"
    if version is None:
        source, version = "QUEEN_DEFAULTS", os.environ.get("QUEEN_DEFAULTS") or "1.3"
    if str(version) not in _BY_VERSION:
        raise ValueError(f"{source} must be {' or '.join(map(repr, _BY_VERSION))}, not {version!r}")
    return _BY_VERSION[str(version)]


def choose_app_defaults(version: str | None) -> Mapping[str, object]:
    global _version_of_app
    chosen = defaults_of(version)
    _version_of_app = version or _version_of_app
    return chosen


def app_defaults() -> Mapping[str, object]:
    return defaults_of(_version_of_app)


def step_options(inherited: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """An option that nobody has chosen is left out: it works as in 1.3, and warns of its trap."""
    for option, value in given.items():
        if option not in STEP_CHOICES:
            raise TypeError(f"unexpected keyword argument {option!r}")
        if value not in STEP_CHOICES[option]:
            raise ValueError(f"{option} must be {' or '.join(map(repr, STEP_CHOICES[option]))}, not {value!r}")
    return {option: value for option, value in {**inherited, **given}.items() if option in STEP_CHOICES}


def warn_of_trap(queue: str, option: str, text: str) -> None:
    if (queue, option) not in _traps_met:
        _traps_met.add((queue, option))
        safer = f"{option}={_BY_VERSION['1.4'][option]!r}"
        warn(f'in queue {queue!r}, {text}. Choose {safer}, which the defaults of "1.4" include')
