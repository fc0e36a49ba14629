"""The directory in which a page's programs run, with the libraries of clients/ as if they were installed there."""
import contextlib
import json
import os
import shlex
import shutil
import signal
import subprocess
import tempfile
import tomllib
from pathlib import Path

from blocks import Block, Failure

TOP = Path(__file__).resolve().parents[2]
CLIENTS = TOP / "clients"
NPM = TOP / "build/npm/node_modules"
DEBIAN_NODE = TOP / "build/unpacked/usr/share/nodejs"
TIMEOUT = int(os.environ.get("PG_TEST_TIMEOUT_DEFAULT", 180))  # seconds, after which a block has hung
PYTHON = os.environ.get("DOCS_PYTHON", "/usr/bin/python3")
NODE = os.environ.get("DOCS_NODE", "node")
RUBY = os.environ.get("DOCS_RUBY", "/usr/bin/ruby")
BASH = ["bash", "-euo", "pipefail", "-c"]


def search_path(name: str, *first: object) -> str:
    return ":".join(filter(None, [*map(str, first), os.environ.get(name)]))


class Project:
    def __init__(self, directory: Path | None = None, python: str = PYTHON) -> None:
        self.python = python
        self.scratch = Path(tempfile.mkdtemp(prefix="queen."))
        self.dir, self.bin = directory or self.scratch / "project", self.scratch / "bin"
        self.dir.mkdir(exist_ok=True)
        self.bin.mkdir()
        self.background: list[tuple[subprocess.Popen[bytes], Path]] = []
        self.variables: dict[str, str] = {}

    def install(self, suite: str) -> None:
        chosen = [Path(os.environ[name]).parent for name in ("DOCS_PYTHON", "DOCS_NODE", "DOCS_RUBY")
                  if "/" in os.environ.get(name, "")]
        self.variables = {
            "TOP": str(TOP),
            "PATH": search_path("PATH", self.bin, *chosen),
            "PYTHONPATH": search_path("PYTHONPATH", CLIENTS / "python/src"),
            "PYTHONDONTWRITEBYTECODE": "1",
            "RUBYLIB": search_path("RUBYLIB", CLIENTS / "ruby/lib"),
            "NODE_PATH": str(DEBIAN_NODE),
        }
        self.install_python()
        for program in CLIENTS.glob("ruby/exe/*") if suite == "ruby" else ():
            self.install_command(program.name, RUBY, program)
        if suite in ("node", "codecs"):
            self.install_node()
        if suite in ("go", "codecs"):
            self.install_go()

    @property
    def env(self) -> dict[str, str]:
        return {**os.environ, **self.variables}

    def install_command(self, name: str, *command: object) -> None:
        (self.bin / name).write_text(f'#!/bin/sh\nexec {shlex.join(map(str, command))} "$@"\n')
        (self.bin / name).chmod(0o755)

    def install_python(self) -> None:
        self.install_command("python", self.python)
        self.install_command("python3", self.python)
        for manifest in CLIENTS.glob("python/pyproject.toml"):
            for name, entry in tomllib.loads(manifest.read_text("utf-8"))["project"].get("scripts", {}).items():
                module, function = entry.split(":")
                script = self.scratch / name
                script.write_text(f"import sys\nfrom {module} import {function}\nsys.exit({function}())\n")
                self.install_command(name, self.python, script)

    def install_node(self) -> None:
        # A copy, because Node looks for a package's dependencies beside its real path.
        modules = self.dir / "node_modules"
        package = modules / "pg-queen"
        shutil.copytree(TOP / "build/node/dist", package / "dist")  # see tools/need_npm.sh
        shutil.copy(CLIENTS / "node/package.json", package)
        for source in os.environ.get("DOCS_NODE_MODULES", f"{NPM}:{DEBIAN_NODE}").split(":"):
            for module in Path(source).absolute().glob("*"):
                if module.name != ".bin" and not os.path.lexists(modules / module.name):
                    (modules / module.name).symlink_to(module)
            self.variables["PATH"] += f":{Path(source).absolute()}/.bin"
        programs = json.loads((package / "package.json").read_text("utf-8")).get("bin", {})
        for name, program in ({package.name: programs} if isinstance(programs, str) else programs).items():
            self.install_command(name, NODE, package / program)
        (modules / ".bin").symlink_to(self.bin)  # for npx

    def install_go(self) -> None:
        programs = subprocess.check_output([TOP / "tools/need_go.sh"], text=True).strip()
        # With the flag of the other tests, they share their compiled packages.
        self.variables |= {"PATH": f"{programs}:{self.variables['PATH']}", "GOFLAGS": "-race -buildvcs=false"}
        shutil.copy(CLIENTS / "go/go.sum", self.dir)
        shutil.copy(CLIENTS / "go/go.mod", self.dir)
        self.run(["go", "mod", "edit", "-module=shop", "-require=pg-queen.internal/queen@v0.0.0",
                  f"-replace=pg-queen.internal/queen={CLIENTS}/go"]).check_returncode()

    def write(self, block: Block) -> None:
        file = self.dir / block.path
        file.parent.mkdir(parents=True, exist_ok=True)
        with open(file, "a" if block.name == "append" else "w", encoding="utf-8") as out:
            out.write(block.text)

    def set_variable(self, block: Block) -> None:
        name, _, value = block.text.strip().partition("=")
        self.variables[name] = value

    def run(self, command: list[str], **variables: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT,
                              cwd=self.dir, env=self.env | variables)

    def start(self, block: Block) -> None:
        log = self.scratch / f"{block.line}.log"
        with open(log, "wb") as out:  # bash replaces itself with a single command, which then gets the signals
            process = subprocess.Popen([*BASH, block.text.strip()], stdin=subprocess.DEVNULL, stdout=out, stderr=out,
                                       cwd=self.dir, env=self.env | {"PYTHONFAULTHANDLER": "1"},
                                       start_new_session=True)
        self.background.append((process, log))

    def logs(self) -> str:
        return "".join(log.read_text("utf-8", "replace")[-8000:] for _, log in self.background)

    def check_running(self) -> None:
        for process, _ in self.background:
            if process.poll() is not None:
                logs = self.logs()
                self.kill()  # so that it is reported once
                raise Failure(f"a command in the background has ended with status {process.returncode}\n{logs}")

    def stop(self) -> None:
        try:
            self.check_running()
            for process, _ in self.background:
                process.terminate()
            for process, _ in self.background:
                try:
                    process.wait(TIMEOUT)
                except subprocess.TimeoutExpired:
                    os.killpg(process.pid, signal.SIGABRT)  # Python then prints its stacks
                if process.wait() != 0:
                    raise Failure(f"exit status {process.returncode} after SIGTERM\n{self.logs()}")
        finally:
            self.kill()

    def kill(self) -> None:
        while self.background:
            process, _ = self.background.pop()
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def remove(self) -> None:
        self.kill()
        shutil.rmtree(self.scratch)
