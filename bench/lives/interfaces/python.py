"""Python: the library with psycopg 3, asyncio and SQLAlchemy, the backend for Django, and the broker for Celery."""
import sys

from ..servers import PYTHON_PACKAGES, TOP
from .features import FEATURES, Interface

ALL = {feature.key for feature in FEATURES}


def interface(name: str, program: str, features: set[str], queue: str = "q") -> Interface:
    return Interface(name, features, lambda: [sys.executable, "-m", f"lives.programs.with_{program}"],
                     lambda: {"PYTHONPATH": f"{PYTHON_PACKAGES}:{TOP}/bench"}, queue)


INTERFACES = [
    interface("Python", "psycopg", ALL),
    interface("asyncio", "asyncio", ALL),
    # Where no session takes part, the cost is Python's.
    interface("SQLAlchemy", "sqlalchemy", ALL - {"work", "events", "flows", "steps"}),
    interface("Django", "django", ALL - {"send_many", "events"}, "default"),
    interface("Celery", "celery",
              {"send", "send_keyed", "send_many", "send_flow", "work", "insert", "flows"}, "celery"),
]
