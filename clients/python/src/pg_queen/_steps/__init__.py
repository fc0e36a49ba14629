"""The steps and waits of a running job. They are written once, as coroutines that suspend only if is_async."""

from .hooks import Framework, Test, Work
from .limits import to_limits
from .steps import JobResult, Steps, supervise
from .store import RunStep, Suspended

__all__ = ["Framework", "JobResult", "RunStep", "Steps", "Suspended", "Test", "Work", "supervise", "to_limits"]
