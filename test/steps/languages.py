"""The languages under test: how each program is started and addressed, and what cannot happen in it."""
from collections.abc import Mapping

import subjects
from servers import TOP
from subjects import DEBIAN_PYTHON, GO_VARIABLES, SUBJECTS, Settings, Start, conda_python, go_program
from versions import CURRENT

PROGRAMS = f"{TOP}/test/steps/programs"
SEQUENTIAL = ("python", "django", "activejob")

# What a language lacks by its nature. The scenarios leave out nothing else.
LACKS = {
    "logs": {"django": "the framework has only tasks"},
    "own transactions": {"sql": "a call is one transaction, which the function can neither begin nor commit"},
    "exceptions for waits": {"sql": "a wait returns its outcome, so no loop can catch it"},
    "typed results": {"node": "results are JSON", "sql": "results are jsonb"},
    "a worker": {"sql": "the server calls the function, so there is no SIGTERM, and no round trip"},
    "waits side by side": dict.fromkeys(SEQUENTIAL, "a handler is in one place at a time"),
    "steps side by side": dict.fromkeys((*SEQUENTIAL, "sql"), "a handler is in one place at a time"),
    "goroutines": dict.fromkeys((*SEQUENTIAL, "asyncio", "node", "sql"), "only Go needs functions of its own for them"),
    "waits within a run": dict.fromkeys(
        ("node", "go"), "a wait begins once the handler has unwound, so a cancelled one takes another run"),
    "a signal's default value": {"sql": "the outcome tells a signal from a timeout"},
    "ids of any form": {"activejob": "it refuses any other than a job's as a wrong argument", "sql": "an id is a uuid"},
}

# Each has a queue of its name, in every language that can have it.
HANDLERS = """commit_in_step step_in_transaction wait_in_step caught_wait polling guard_clause result_types compensation
    three_tries alerting checkout pages branches siblings reminder two_items approval split part long_replay credit
    credit_in_step settle settle_late webhook forget count_steps place_order place_flow
    no_cleanup cleanup hasty single_charge race shared_name plain_refund generated""".split()
PIECES = "pieces"   # the queue of the generated handlers' children, which the scenario ends


class Language(subjects.Subject):
    def __init__(self, name: str, needs: str | None = None) -> None:
        """It needs to have installed what that subject of the conformance suite does."""
        super().__init__(name, name)
        self.like = SUBJECTS[needs or name]
        self.in_debian = self.like.in_debian

    def has(self, ability: str) -> bool:
        return self.name not in LACKS[ability]

    def missing(self) -> str | None:
        return self.like.missing()

    def message(self, handler: str, argument: object) -> object:
        return argument


class Python(Language):
    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        python, module = (DEBIAN_PYTHON, "python_threads") if self.in_debian else (conda_python(), "python_asyncio")
        return ([python, "-B", "-m", "pg_queen", "work", module, *settings.options()],
                {"PYTHONPATH": f"{TOP}/clients/python/src:{PROGRAMS}"})


class Django(Language):
    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return ([conda_python(), "-B", "-m", "django", "queen_worker", *settings.options(),
                 *(f"--queue={queue}" for queue in HANDLERS)],
                {"PYTHONPATH": f"{TOP}/clients/python/src:{PROGRAMS}", "DJANGO_SETTINGS_MODULE": "django_shop.settings",
                 "QUEUES": ",".join([*HANDLERS, PIECES])})

    def message(self, handler: str, argument: object) -> object:
        return {"task": f"django_shop.tasks.{handler}", "args": [argument]}


class Node(Language):
    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return (["node", f"{CURRENT.node_package()}/dist/cli.js", "work", f"{PROGRAMS}/node_worker.js",
                 *settings.options()], {"NODE_PATH": f"{TOP}/build/npm/node_modules"})


class Go(Language):
    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return [go_program(f"{PROGRAMS}/go_shop")], GO_VARIABLES


class ActiveJob(Language):
    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return ["/usr/bin/ruby", "-I", f"{TOP}/clients/ruby/lib", f"{PROGRAMS}/rails_app.rb", "events", *HANDLERS,
                *settings.options()], {}

    def message(self, handler: str, argument: object) -> object:
        return {"job_class": f"{handler.title().replace('_', '')}Job", "arguments": [argument]}


LANGUAGES = {language.name: language for language in (
    Python("python"), Python("asyncio", needs="django"), Django("django"), Node("node"), ActiveJob("activejob"),
    Go("go"), Language("sql", needs="program"))}
