"""The steps and waits of a running job. They are written once, as coroutines that suspend only if is_async."""

from .steps import Framework, JobResult, Steps, Test, Work, supervise
from .store import RunStep, Suspended

__all__ = ["Framework", "JobResult", "RunStep", "Steps", "Suspended", "Test", "Work", "supervise"]
