"""The guide's pages on steps, and how the code of each is run."""
import copy
import os
import re
import select
import shutil
import signal
import subprocess

from blocks import Block, blocks_of
from processes import Process
from project import BASH, TOP, Project
from servers import PATIENCE
from subjects import GO_VARIABLES, SUBJECTS, conda_python
from trial import Failure
from versions import need

import psycopg2.errors

ROLE = "shop"
RAILS = {"SHOP_DATABASE": "app", "RAILS_ENV": "production",
         "DATABASE_URL": "postgresql:///app?prepared_statements=false",     # for the pooler
         "RUBY_GC_HEAP_INIT_SLOTS": "1000000", "RUBY_GC_MALLOC_LIMIT": "64000000"}  # it starts faster

# The line that asks had_passed, with the block that it opens.
NEW_STEP = re.compile(r"^( +|\t+).*had_?passed.*\n(\1([ \t]|} else).*\n)*(\1(}|END IF;)\n)?",
                      re.IGNORECASE | re.MULTILINE)


class Application:
    """A page's code with its shop, in a directory of its own. Its files, workers and senders are the page's.

    The release "old" lacks the step that had_passed guards. Each session's application_name begins with its release.
    """

    runs_in_server = False

    def __init__(self, name: str, page: str, like: str, queue: str = "orders", order: str = "message",
                 command: int = 0) -> None:
        """`like` is the conformance subject with the same needs, and `order` finds the order in a row of list_jobs."""
        self.name, self.like, self.queue, self.order, self.command = name, SUBJECTS[like], queue, order, command
        self.page = TOP / "docs/guide" / page
        self.workers: dict[str, Process] = {}
        self.started = 0
        self.release = "old"
        self.sender: Process | None = None

    def install(self, port: int, payments: str) -> None:
        self.blocks = blocks_of(self.page.read_text("utf-8"))
        suite = self.blocks[0].suites[0]
        if suite == "node":
            need("npm")
        self.project = Project(python=conda_python()) if self.like.name == "django" else Project()
        self.project.install(suite)
        self.project.variables |= {"PGHOST": "127.0.0.1", "PGPORT": str(port), "PGUSER": ROLE, "PGDATABASE": "app",
                                   "PAYMENTS": payments, "no_proxy": "127.0.0.1"}
        if self.like.name == "django":  # a copy can keep its bytecode, which saves a third of each start
            library = shutil.copytree(TOP / "clients/python/src", self.project.scratch / "library")
            self.project.variables |= {"PYTHONPATH": str(library), "PYTHONDONTWRITEBYTECODE": ""}
        if suite == "ruby":
            self.project.variables |= RAILS
        shop = next(block for block in self.blocks if block.name == "sh project")
        if (done := self.project.run([*BASH, shop.text])).returncode:
            raise Failure(f"the shop cannot be set up\n{done.stderr}")
        self.write_files()

    def code_of(self, block: Block) -> str:
        return NEW_STEP.sub("", block.text) if self.release == "old" else block.text

    def write_files(self) -> None:
        for block in self.blocks:
            if block.path:
                released = copy.copy(block)
                released.lines = self.code_of(block).splitlines()
                self.project.write(released)

    def spawn(self, name: str, command: str, **streams: int) -> Process:
        return Process([*BASH, command], self.project.env | {"PGAPPNAME": name}, self.project.dir / f"{name}.log",
                       **streams)

    def start_worker(self) -> None:
        command = [block for block in self.blocks if block.name == "sh background"][self.command].text.strip()
        self.started += 1
        name = f"{self.release}_worker{self.started}"
        self.workers[name] = self.spawn(name, command)

    def check_running(self) -> None:
        for name, worker in self.workers.items():
            if worker.poll() is not None:
                raise Failure(f"{name} has ended by itself, with status {worker.returncode}")

    def kill(self, pids: list[int], count: int) -> None:
        """`pids` are the server's processes that are in a step."""
        for name in list(self.workers)[:count]:
            self.workers.pop(name).kill()

    def deploy(self) -> list[Process]:
        """Returns the old workers, which have got SIGTERM."""
        self.release = "new"
        self.write_files()
        old, self.workers = list(self.workers.values()), {}
        for worker in old:
            self.start_worker()
            worker.send_signal(signal.SIGTERM)
        return old

    def send(self, verb: str, order: int) -> str:
        self.sender = self.sender or self.spawn("sender", "./send", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.sender.stdin.write(f"{verb} {order}\n".encode())
        self.sender.stdin.flush()
        if not select.select([self.sender.stdout], [], [], PATIENCE)[0] or not (line := self.sender.stdout.readline()):
            raise Failure(f"the sender does not answer: {verb} {order}")
        return line.decode().strip()

    def disconnect(self) -> None:
        if self.sender:
            self.sender.kill()
            self.sender = None

    def last_words(self) -> str:
        """The ends of the logs, without the indented lines of stack traces."""
        words = ""
        for path in sorted(self.project.dir.glob("*.log")):
            lines = [line for line in path.read_text("utf-8", "replace").splitlines() if line[:1].strip()]
            words += "".join(f"\n    {path.stem}: {line[:300]}" for line in lines[-5:])
        return words

    def remove(self) -> None:
        self.disconnect()
        for worker in self.workers.values():
            worker.kill()
        self.project.remove()


class Go(Application):
    """Each release is compiled, with the race detector."""

    def write_files(self) -> None:
        super().write_files()
        self.project.variables |= GO_VARIABLES
        build = next(block for block in self.blocks if block.text.startswith("go build"))
        if (done := self.project.run([*BASH, build.text])).returncode:
            raise Failure(f"the shop does not compile\n{done.stderr}")


class SqlHandler(Application):
    """Its workers are processes of the server, and its deployments are migrations."""

    runs_in_server = True
    conn = None

    def install(self, port: int, payments: str) -> None:
        super().install(port, payments)
        self.port = port
        self.run("had_passed")

    def code_of(self, block: Block) -> str:
        naming = f"\nBEGIN\n    PERFORM set_config('application_name', '{self.release}', true);\n"
        return super().code_of(block).replace("\nBEGIN\n", naming, 1)

    def run(self, marker: str, order: int = 17) -> str:
        """Runs the page's block that has this text."""
        if not self.conn:
            self.conn = psycopg2.connect(host="127.0.0.1", port=self.port, user=ROLE, dbname="app")
        with self.conn, self.conn.cursor() as cursor:
            block = next(block for block in self.blocks if marker in block.text)
            cursor.execute(self.code_of(block).replace("17", str(order)))
            return cursor.fetchone()[0]

    def start_worker(self) -> None:
        pass

    def kill(self, pids: list[int], count: int) -> None:
        """The server restarts then."""
        os.kill(pids[0], signal.SIGKILL)

    def deploy(self) -> list[Process]:
        self.release = "new"
        self.run("had_passed")
        return []

    def send(self, verb: str, order: int) -> str:
        try:
            return self.run({"place": "queen.enqueue(", "approve": "queen.signal_by_key("}[verb], order)
        except psycopg2.errors.UndefinedObject:
            return "absent"

    def disconnect(self) -> None:
        if self.conn:
            self.conn.close()
            self.conn = None


LANGUAGES = {language.name: language for language in (
    SqlHandler("sql", "steps.md", like="python"),
    Application("python", "steps-python.md", like="django"),
    Application("asyncio", "steps-python.md", like="django", command=1),
    Application("django", "steps-django.md", like="django", queue="default", order="message #> '{args,0}'"),
    Application("node", "steps-node.md", like="node"),
    Go("go", "steps-go.md", like="go"),
    Application("rails", "steps-rails.md", like="activejob", queue="default",
                order="split_part(message #>> '{arguments,0,_aj_globalid}', '/', -1)"),
)}
