"""Tells who has called, where Celery and kombu pass nothing that would."""

from __future__ import annotations

import sys
from types import FrameType


def name_of(frame: FrameType) -> tuple[str | None, str]:
    return frame.f_globals.get("__name__"), frame.f_code.co_name


def is_called_by(module: str, function: str) -> bool:
    frame: FrameType | None = sys._getframe(1)
    while frame and name_of(frame) != (module, function):
        frame = frame.f_back
    return frame is not None
