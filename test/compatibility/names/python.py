"""python.py MODULE…: prints the facts of the modules' public names."""
import dis
import importlib
import inspect
import re
import sys
from inspect import Parameter

# These have no underscore, but only kombu and the library use them.
INTERNAL = re.compile(r"\.Transport\.|\.job_options|"
                      r"Backend\.(connection|database|import_tasks|queue_options|result_|savepoint|task_)")
# Only the library or the framework creates these.
RECEIVED = {"Delivery", "Job", "JobInfo", "Message", "QueenTask", "Transport"}


def describe_function(name, function):
    print(name, "is", "async" if inspect.iscoroutinefunction(function) else "callable")
    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        if parameter.kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD):
            print(name, "takes", parameter.kind.description)
        elif parameter.name != "self":
            if parameter.kind != Parameter.KEYWORD_ONLY:
                print(name, "takes", parameter.name, "at", position)
            if parameter.kind != Parameter.POSITIONAL_ONLY:
                print(name, "takes", parameter.name, "by name")
            if parameter.default is Parameter.empty:
                print(name, "requires", parameter.name)
            else:
                print(name, "defaults", parameter.name, "to", re.sub(r"<.*>", "an object", repr(parameter.default)))


def describe_class(name, cls):
    for base in cls.__mro__[1:]:
        if issubclass(base, Exception) or base.__name__ in RECEIVED:
            print(name, "is a", base.__name__)
    for base in (base for base in cls.__mro__ if base.__module__.startswith("pg_queen")):
        steps = dis.get_instructions(base.__init__) if inspect.isfunction(vars(base).get("__init__")) else []
        attributes = [step.argval for step in steps if step.opname == "STORE_ATTR"]
        for member in {*vars(base), *inspect.get_annotations(base), *attributes}:
            if not member.startswith("_") or member in ("__enter__", "__aenter__"):
                describe(f"{name}.{member}", getattr(cls, member, None))
            elif member in ("__init__", "__new__") and cls.__name__ not in RECEIVED:
                describe_function(name, cls)


def describe(name, value):
    if INTERNAL.search(name):
        return
    print(name)
    if inspect.isclass(value):
        describe_class(name, value)
    elif inspect.isfunction(value) or inspect.ismethod(value):
        describe_function(name, value)


for module in map(importlib.import_module, sys.argv[1:]):
    for public in module.__all__:
        describe(f"{module.__name__}.{public}", getattr(module, public))
