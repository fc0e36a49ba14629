"""The workers under test: what each needs, how it is started, and what it cannot do."""
import os
import shutil
import subprocess
import tempfile
import threading
import uuid
from collections.abc import Mapping
from typing import NamedTuple

from servers import TOP

PROGRAMS = f"{TOP}/test/conformance/programs"
BUILT = tempfile.TemporaryDirectory(prefix="queen.")    # its own, because several runs may share the checkout
DEBIAN_PYTHON = "/usr/bin/python3"
PYTHON = {"PYTHONPATH": f"{TOP}/clients/python/src:{PROGRAMS}"}

# What a worker cannot do by its nature. The scenarios leave out nothing else.
PLAIN_SQL, CELERY = ("go", "java", "php"), ("celery", "celery_threads")
LACKS = {
    "logs": dict.fromkeys((*CELERY, "django"), "the framework has only tasks")
    | dict.fromkeys(PLAIN_SQL, "the example works only jobs"),
    "concurrency": dict.fromkeys(PLAIN_SQL, "the example takes one job at a time"),
    "decoding": dict.fromkeys(("program", *PLAIN_SQL), "it passes every message on as it is"),
    "retry defaults": {"program": "it leaves the options of a queue to its operator"}
    | dict.fromkeys(CELERY, "a task's own options decide on its retries"),
    "postponing": dict.fromkeys(CELERY, "Celery counts every retry"),
    "a stop timeout": dict.fromkeys(CELERY, "whoever runs the worker sends SIGQUIT instead"),
    "ending work early": {"celery_threads": "this pool of Celery's waits for its threads"},
}

needing, needed = threading.Lock(), dict[str, str]()

Start = tuple[list[str], dict[str, str]]    # a command, and what it needs in its environment


class Settings(NamedTuple):
    role: str = "worker"
    concurrency: int = 4
    stop_timeout: int = 3600
    extra_queue: str = "defaults"   # a work queue without options of the operator's

    @property
    def work_queues(self) -> list[str]:
        return ["jobs", self.extra_queue, *(f"idle{n}" for n in range(98))]

    def options(self) -> list[str]:
        return ["--concurrency", str(self.concurrency), "--stop-timeout", str(self.stop_timeout)]

    def variables(self) -> dict[str, str]:
        return {"QUEUES": ",".join(self.work_queues), "CONCURRENCY": str(self.concurrency),
                "STOP_TIMEOUT": str(self.stop_timeout)}


def succeeds(*command: str) -> bool:
    try:
        return subprocess.run(command, capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


def need(what: str) -> str:
    """What tools/need_WHAT.sh prints. It runs once, although several subjects ask for it at the same time."""
    with needing:
        if what not in needed:
            needed[what] = subprocess.check_output([f"{TOP}/tools/need_{what}.sh"], text=True).strip()
        return needed[what]


class Subject:
    in_debian = True    # so CI has all that it needs, and may not skip it

    def __init__(self, name: str, title: str, tier: str = "more") -> None:
        assert tier in ("quick", "more", "long"), f"no suite runs the tier {tier}"
        self.name, self.title, self.tier = name, title, tier

    def has(self, ability: str) -> bool:
        return self.name not in LACKS[ability]

    def missing(self) -> str | None:
        """What is not installed, and cannot be had by `build`."""
        return None

    def build(self) -> None:
        pass

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        raise NotImplementedError

    def producer(self) -> Start:
        return [DEBIAN_PYTHON, "-B", f"{PROGRAMS}/sql_producer.py"], {}


class Program(Subject):
    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return [os.environ["QUEEN_PROGRAM"], "work", "events", *settings.work_queues, "--group", "billing",
                "--concurrency", str(settings.concurrency), "--stop-timeout", f"{settings.stop_timeout}s",
                "--timeout", "1h", "--url", environment["WORK_URL"]], {}


class Python(Subject):
    """On Debian's packages alone."""

    def __init__(self, name: str, title: str, module: str, tier: str) -> None:
        super().__init__(name, title, tier)
        self.module = module

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return ([DEBIAN_PYTHON, "-B", "-m", "pg_queen", "work", f"{self.module}:app", *settings.options()],
                settings.variables() | PYTHON)

    def producer(self) -> Start:
        return [DEBIAN_PYTHON, "-B", "-m", self.module], PYTHON


class Node(Subject):
    in_debian = False
    path = {"NODE_PATH": f"{TOP}/build/npm/node_modules"}

    def missing(self) -> str | None:
        return None if shutil.which("npm") else "npm"

    def build(self) -> None:
        need("npm")

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return (["node", f"{TOP}/build/node/dist/cli.js", "work", f"{PROGRAMS}/node_worker.js"],
                settings.variables() | self.path | {"BATCHES": "1" if self.name == "node_batch" else ""})

    def producer(self) -> Start:
        return ["node", f"{PROGRAMS}/node_producer.js"], self.path


class ActiveJob(Subject):
    command = ["/usr/bin/ruby", "-I", f"{TOP}/clients/ruby/lib", f"{PROGRAMS}/rails_app.rb"]

    def missing(self) -> str | None:
        gems = "%w[pg railties activejob activerecord].each { |name| gem name }"
        return None if succeeds("/usr/bin/ruby", "-e", gems) else "Rails"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return [*self.command, "work", "events", *settings.work_queues, *settings.options(), "--batch-size", "10"], {}

    def producer(self) -> Start:
        return [*self.command, "produce"], {}


def conda_python() -> str:
    return f"{need('conda')}/python"


class Django(Subject):
    in_debian = False
    variables = PYTHON | {"DJANGO_SETTINGS_MODULE": "django_project.settings"}

    def missing(self) -> str | None:
        return None if shutil.which("micromamba") else "micromamba"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return ([conda_python(), "-B", "-m", "django", "queen_worker", *settings.options(),
                 *(f"--queue={queue}" for queue in settings.work_queues)], settings.variables() | self.variables)

    def producer(self) -> Start:
        return [conda_python(), "-B", "-m", "django_project.producer"], Settings().variables() | self.variables


class Celery(Subject):
    """Debian's, with its default pool of processes."""
    pool = "prefork"

    def python(self) -> str:
        return DEBIAN_PYTHON

    def missing(self) -> str | None:
        return None if succeeds(DEBIAN_PYTHON, "-c", "import celery") else "Celery"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return [self.python(), "-B", "-m", "celery", "--app", "celery_app", "worker", "--without-mingle",
                "--hostname", f"{uuid.uuid4()}@test", "--pool", self.pool, "--concurrency", str(settings.concurrency),
                "--queues", ",".join(settings.work_queues)], PYTHON

    def producer(self) -> Start:
        return [self.python(), "-B", "-m", "celery_app"], PYTHON


class CondaCelery(Celery):
    in_debian = False
    pool = "threads"

    def python(self) -> str:
        return conda_python()

    def missing(self) -> str | None:
        return None if shutil.which("micromamba") else "micromamba"


class Go(Subject):
    in_debian = False   # pgx 5 is only in unstable
    root = f"{TOP}/build/go"    # see tools/need_go.sh

    def missing(self) -> str | None:
        return None if os.access(f"{self.root}/usr/bin/go", os.X_OK) else "Go with pgx 5"

    def build(self) -> None:
        """Debian's packages of Go libraries are found in GOPATH mode."""
        subprocess.run([f"{self.root}/usr/bin/go", "build", "-o", f"{BUILT.name}/worker", "."],
                       cwd=f"{TOP}/examples/go", check=True,
                       env={**os.environ, "GO111MODULE": "off", "CGO_ENABLED": "0", "GOFLAGS": "-buildvcs=false",
                            "GOPATH": f"{self.root}/usr/share/gocode", "GOCACHE": f"{self.root}/cache"})

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return [f"{BUILT.name}/worker", *settings.work_queues], settings.variables()


class Java(Subject):
    driver = "/usr/share/java/postgresql.jar"

    def missing(self) -> str | None:
        return None if os.path.exists("/usr/bin/javac") and os.path.exists(self.driver) else "Java with JDBC"

    def build(self) -> None:
        subprocess.run(["/usr/bin/javac", "-J-XX:TieredStopAtLevel=1", "-d", BUILT.name,
                        f"{TOP}/examples/java/Worker.java"], check=True)

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        url = "jdbc:postgresql://{PGHOST}:{PGPORT}/{PGDATABASE}?user={PGUSER}".format_map(environment)
        return (["/usr/bin/java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{self.driver}:{BUILT.name}",
                 "Worker", *settings.work_queues], settings.variables() | {"JDBC_URL": url})


class Php(Subject):
    def missing(self) -> str | None:
        absent = "exit(count(array_diff(['pgsql', 'pcntl', 'sockets', 'curl'], get_loaded_extensions())));"
        return None if succeeds("/usr/bin/php", "-r", absent) else "PHP with pgsql and curl"

    def worker(self, settings: Settings, environment: Mapping[str, str]) -> Start:
        return ["/usr/bin/php", f"{TOP}/examples/php/worker.php", *settings.work_queues], settings.variables()


# The tier long has variants of other subjects, which the suite conformance_pooled leaves out.
SUBJECTS = {subject.name: subject for subject in (
    Program("program", "queen work", tier="quick"),
    Python("python", "Python, threads", "python_threads", tier="quick"),
    Python("asyncio", "Python, asyncio", "python_asyncio", tier="long"),
    Python("python_batch", "Python, batches", "python_batches", tier="long"),
    Celery("celery", "Celery, processes"),
    CondaCelery("celery_threads", "Celery, threads", tier="long"),
    Django("django", "Django"),
    Node("node", "Node"),
    Node("node_batch", "Node, batches", tier="long"),
    ActiveJob("activejob", "Active Job"),
    Go("go", "Go"),
    Java("java", "Java"),
    Php("php", "PHP"),
)}
