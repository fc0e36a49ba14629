"""The workers under test: what each needs, how it is started, and what it cannot do."""
import os
import shlex
import shutil
import subprocess
import uuid
from collections.abc import Mapping
from typing import NamedTuple

from servers import TOP
from versions import CURRENT, Version, need, once, scratch_directory

PROGRAMS = f"{TOP}/test/conformance/programs"
DEBIAN_PYTHON = "/usr/bin/python3"
GO_VARIABLES = {"GORACE": "halt_on_error=1 atexit_sleep_ms=0"}  # a data race ends the process, with status 66

PLAIN_SQL, RAILS, NODE = ("java", "php"), ("activejob", "activejob_13"), ("node", "node_batch")
GREENLETS = ("celery_gevent", "celery_eventlet")
CELERY = ("celery", "celery_prefork", "celery_threads", "celery_solo", *GREENLETS)
PYTHON = ("python", "asyncio", "python_batch", "django")

# What a worker cannot do by its nature. The scenarios leave out nothing else.
LACKS = {
    "logs": dict.fromkeys((*CELERY, "django"), "the framework has only tasks")
    | dict.fromkeys(PLAIN_SQL, "the example works only jobs"),
    "concurrency": dict.fromkeys((*PLAIN_SQL, "celery_solo"), "it runs one job at a time"),
    "decoding": dict.fromkeys(("program", *PLAIN_SQL), "it passes every message on as it is"),
    "own handlers": dict.fromkeys(("program", *PLAIN_SQL), "the application's code runs behind a URL"),
    "retry defaults": dict.fromkeys(CELERY, "a task's own options decide on its retries"),
    "the queue's retries": dict.fromkeys(CELERY, "only Celery retries a task that has raised"),
    "a framework's retries": dict.fromkeys(("program", *PYTHON, *NODE, "go", *PLAIN_SQL),
                                           "all its retries are queen's"),
    "sending": dict.fromkeys(("program", *PYTHON, *NODE, *RAILS, *PLAIN_SQL),
                             "it has no chains, and handlers send on the application's connections"),
    "cron rules": dict.fromkeys(("program", *PLAIN_SQL), "rules are declared apart from the worker")
    | dict.fromkeys(CELERY, "Celery has beat"),
    "a separate broker": dict.fromkeys(("program", *PLAIN_SQL), "it sends in SQL, whose transaction has one database")
    | dict.fromkeys((*NODE, "go"), "it sends on the connection that it is given, and watches no other"),
    "one broker connection": dict.fromkeys(GREENLETS, "under this pool, Celery opens another for its remote control"),
    "a blocked log": dict.fromkeys(GREENLETS, "a write that blocks stops all greenlets, as any blocking code does"),
    "postponing": dict.fromkeys(CELERY, "Celery counts every retry"),
    "a stop timeout": dict.fromkeys(CELERY, "whoever runs the worker sends SIGQUIT instead"),
    "ending work early": dict.fromkeys(("celery_threads", "celery_solo"), "this pool of Celery's waits for its tasks"),
    "a witness": dict.fromkeys(PLAIN_SQL, "the example keeps to the simplest worker")
    | dict.fromkeys(("program", "go"), "no handler can keep it from calling"),
    "blocking handlers": dict.fromkeys(("program", "celery", "celery_prefork"), "they run in other processes")
    | {"go": "its runtime preempts them"},
    "a version check": dict.fromkeys(PLAIN_SQL, "the example keeps to the simplest worker"),
    "being quiet": dict.fromkeys(PLAIN_SQL, "the example keeps to the simplest worker"),
    "health checks": {},
    "abandoning a handler": {"celery_solo": "the task runs in the worker's main thread"},
}

Start = tuple[list[str], dict[str, str]]    # a command, and what it needs in its environment


class Settings(NamedTuple):
    role: str = "worker"
    concurrency: int = 4
    stop_timeout: int = 3600
    extra_queue: str = "defaults"   # a work queue without options of the operator's
    port: int | None = None         # in place of the trial's
    rules: str = ""                 # the names of its cron rules
    application: str = ""           # in place of the library's default name
    version: Version = CURRENT
    untuned: bool = False           # with the worker's own defaults, and on two work queues
    program_slots: int = 0          # of an untuned `queen work`, which by default has one

    @property
    def work_queues(self) -> list[str]:
        return ["jobs", self.extra_queue, *(f"idle{n}" for n in range(0 if self.untuned else 98))]

    def tuning(self, *options: object) -> list[str]:
        return [] if self.untuned else list(map(str, options))

    def options(self) -> list[str]:
        return self.tuning("--concurrency", self.concurrency, "--stop-timeout", self.stop_timeout)

    def variables(self) -> dict[str, str]:
        return {"QUEUES": ",".join(self.work_queues), "RULES": self.rules, "APPLICATION": self.application,
                **dict(zip(("CONCURRENCY", "STOP_TIMEOUT"), self.tuning(self.concurrency, self.stop_timeout)))}


def succeeds(*command: str) -> bool:
    try:
        return subprocess.run(command, capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


def python_path(version: Version) -> dict[str, str]:
    return {"PYTHONPATH": f"{version.tree()}/clients/python/src:{PROGRAMS}"}


class Subject:
    in_debian = True    # so CI has all that it needs, and may not skip it
    has_libpq_hosts = True  # it reads a list of hosts from PGHOST and PGPORT

    def __init__(self, name: str, title: str) -> None:
        self.name, self.title = name, title

    def has(self, ability: str) -> bool:
        return self.name not in LACKS[ability]

    def missing(self) -> str | None:
        """What is not installed, and cannot be fetched or built."""
        return None

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        raise NotImplementedError

    def producer(self, version: Version) -> Start:
        return [DEBIAN_PYTHON, "-B", f"{PROGRAMS}/sql_producer.py"], {}


class Program(Subject):
    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        options = settings.tuning("--concurrency", settings.concurrency, "--stop-timeout", f"{settings.stop_timeout}s")
        if settings.program_slots:
            options += ["--concurrency", str(settings.program_slots)]
        options += settings.tuning("--on-429", "pause-key")
        return [settings.version.program(), "work", "events", *settings.work_queues, "--group", "billing", *options,
                "--url", environment["WORK_URL"]], {}


class Python(Subject):
    """On Debian's packages alone."""

    def __init__(self, name: str, title: str, module: str) -> None:
        super().__init__(name, title)
        self.module = module

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return ([DEBIAN_PYTHON, "-B", "-m", "pg_queen", "work", f"{self.module}:app", *settings.options()],
                python_path(settings.version))

    def producer(self, version: Version) -> Start:
        return [DEBIAN_PYTHON, "-B", "-m", self.module], python_path(version)


class Node(Subject):
    in_debian = has_libpq_hosts = False

    def missing(self) -> str | None:
        return None if shutil.which("npm") else "npm"

    def variables(self, version: Version) -> dict[str, str]:
        return {"NODE_PATH": f"{TOP}/build/npm/node_modules", "PG_QUEEN": f"{version.node_package()}/dist",
                "BATCHES": "1" if self.name == "node_batch" else ""}

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        command = [f"{settings.version.node_package()}/dist/cli.js", "work"] if self.name == "node_batch" else []
        return ["node", *command, f"{PROGRAMS}/node_worker.js"], self.variables(settings.version)

    def producer(self, version: Version) -> Start:
        return ["node", f"{PROGRAMS}/node_producer.js"], self.variables(version)


class ActiveJob(Subject):
    def ruby(self) -> str:
        return "/usr/bin/ruby"

    def command(self, version: Version) -> list[str]:
        return [self.ruby(), "-I", f"{version.tree()}/clients/ruby/lib", f"{PROGRAMS}/rails_app.rb"]

    def missing(self) -> str | None:
        gems = "%w[pg railties activejob activerecord].each { |name| gem name }"
        return None if succeeds("/usr/bin/ruby", "-e", gems) else "Rails"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return [*self.command(settings.version), "work", "events", *settings.work_queues, *settings.options(),
                *settings.tuning("--batch-size", 10)], {}

    def producer(self, version: Version) -> Start:
        return [*self.command(version), "produce"], {}


class NewerActiveJob(ActiveJob):
    def ruby(self) -> str:
        return need("ruby")

    def missing(self) -> str | None:
        return None if succeeds(f"{TOP}/tools/need_ruby.sh") else "Debian 13's Ruby"


def conda_python() -> str:
    return f"{need('conda')}/python"


class Django(Subject):
    in_debian = False
    variables = {"DJANGO_SETTINGS_MODULE": "django_project.settings"}

    def missing(self) -> str | None:
        return None if shutil.which("micromamba") else "micromamba"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        queues = [f"--queue={queue}" for queue in settings.work_queues]
        return ([conda_python(), "-B", "-m", "django", "queen_worker", *settings.options(), *queues],
                self.variables | python_path(settings.version))

    def producer(self, version: Version) -> Start:
        return ([conda_python(), "-B", "-m", "django_project.producer"],
                Settings().variables() | self.variables | python_path(version))


class Celery(Subject):
    """Debian's."""

    def __init__(self, name: str, pool: str) -> None:
        super().__init__(name, "Celery, processes" if name == "celery" else f"Celery, {pool}")
        self.pool = pool

    def python(self) -> str:
        return DEBIAN_PYTHON

    def missing(self) -> str | None:
        return None if succeeds(DEBIAN_PYTHON, "-c", "import celery") else "Celery"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        # several solo workers stand in for one with several slots, so none may hoard jobs
        slots = (settings.concurrency,) if self.has("concurrency") else (1, "--prefetch-multiplier", 1)
        return [self.python(), "-B", "-m", "celery", "--app", "celery_app", "worker", "--pool", self.pool,
                "--hostname", f"{uuid.uuid4()}@test", "--queues", ",".join(settings.work_queues),
                *settings.tuning("--without-mingle", "--concurrency", *slots)], python_path(settings.version)

    def producer(self, version: Version) -> Start:
        return [self.python(), "-B", "-m", "celery_app"], python_path(version)


class CondaCelery(Celery):
    in_debian = False

    def python(self) -> str:
        return conda_python()

    def missing(self) -> str | None:
        return None if shutil.which("micromamba") else "micromamba"


@once
def go_program(directory: str) -> str:
    program = f"{scratch_directory()}/{os.path.basename(directory)}"
    subprocess.run([f"{need('go')}/go", "build", "-race", "-buildvcs=false", "-o", program, "."],
                   cwd=directory, check=True)
    return program


class Go(Subject):
    in_debian = False   # its Go is too old

    def missing(self) -> str | None:
        return None if succeeds(f"{TOP}/tools/need_go.sh") else "Go"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return [go_program(f"{PROGRAMS}/go_app")], GO_VARIABLES

    def producer(self, version: Version) -> Start:
        return [go_program(f"{PROGRAMS}/go_app"), "produce"], GO_VARIABLES


class Java(Subject):
    has_libpq_hosts = False
    driver = "/usr/share/java/postgresql.jar"

    def missing(self) -> str | None:
        return None if os.path.exists("/usr/bin/javac") and os.path.exists(self.driver) else "Java with JDBC"

    @once
    def build(self, version: Version) -> str:
        classes = scratch_directory()
        subprocess.run(["/usr/bin/javac", "-J-XX:TieredStopAtLevel=1", "-cp", self.driver, "-d", classes,
                        f"{version.tree()}/examples/java/Worker.java"], check=True)
        return classes

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        url = "jdbc:postgresql://{PGHOST}:{PGPORT}/{PGDATABASE}?user={PGUSER}".format_map(environment)
        return ["/usr/bin/java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp",
                f"{self.driver}:{self.build(settings.version)}", "Worker", *settings.work_queues], {"JDBC_URL": url}


class Php(Subject):
    def missing(self) -> str | None:
        absent = "exit(count(array_diff(['pgsql', 'pcntl', 'sockets', 'curl'], get_loaded_extensions())));"
        return None if succeeds("/usr/bin/php", "-r", absent) else "PHP with pgsql and curl"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return ["/usr/bin/php", f"{settings.version.tree()}/examples/php/worker.php", *settings.work_queues], {}


class Command(Subject):
    """A worker from outside this project, which takes its settings from the environment."""
    in_debian = False

    def __init__(self, command: str, lacks: list[str]) -> None:
        super().__init__("command", command)
        for ability in lacks:
            LACKS[ability][self.name] = "as --lacks says"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        # it runs in a directory of its own
        return [os.path.abspath(word) if word.startswith("./") else word for word in shlex.split(self.title)], {}


SHIPPED = ["program", "python", "django", "celery", "node", "activejob", "go"]
SUBJECTS = {subject.name: subject for subject in (
    Program("program", "queen work"),
    Python("python", "Python, threads", "python_threads"),
    Python("asyncio", "Python, asyncio", "python_asyncio"),
    Python("python_batch", "Python, batches", "python_batches"),
    Celery("celery", "prefork"),
    *(CondaCelery(f"celery_{pool}", pool) for pool in ("prefork", "threads", "solo", "gevent", "eventlet")),
    Django("django", "Django"),
    Node("node", "Node"),
    Node("node_batch", "Node, batches"),
    ActiveJob("activejob", "Active Job"),
    NewerActiveJob("activejob_13", "Active Job, Debian 13"),
    Go("go", "Go"),
    Java("java", "Java"),
    Php("php", "PHP"),
)}


def available(names: list[str], among: Mapping[str, Subject] = SUBJECTS) -> list[Subject]:
    """Reports the others as skipped."""
    found = []
    for subject in map(among.get, names):
        if not (os.environ.get("CI") and subject.in_debian) and (missing := subject.missing()):
            print(f"ok {subject.name} # SKIP not available: {missing}", flush=True)
        else:
            found.append(subject)
    return found
