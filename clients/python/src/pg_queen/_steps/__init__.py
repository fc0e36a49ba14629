"""The steps and waits of a running job. They are written once, as coroutines that suspend only if is_async."""

from .cancellation import Block
from .in_tests import Test
from .limits import to_limits
from .steps import Framework, JobResult, Steps, Work, supervise
from .store import RunStep, Suspended

__all__ = ["Block", "Framework", "JobResult", "RunStep", "Steps", "Suspended", "Test", "Work", "supervise", "to_limits"]
