"""Where the workers come from: this checkout, or a release."""
import functools
import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path

from servers import TOP

BUILT = tempfile.TemporaryDirectory(prefix="queen.")    # its own, because several runs may share the checkout
os.chmod(BUILT.name, 0o755)     # for the poolers' user


def scratch_directory() -> str:
    return tempfile.mkdtemp(dir=BUILT.name)


def once(function: Callable[..., str]) -> Callable[..., str]:
    """Like functools.cache, but also if several subjects ask at the same time."""
    cached, lock = functools.cache(function), threading.Lock()

    def call(*arguments: object) -> str:
        with lock:
            return cached(*arguments)
    return call


@once
def need(what: str) -> str:
    """What tools/need_WHAT.sh prints."""
    return subprocess.check_output([f"{TOP}/tools/need_{what}.sh"], text=True).strip()


class Version:
    def tree(self) -> str:
        return TOP

    def program(self) -> str:
        return os.environ["QUEEN_PROGRAM"]

    def node_package(self) -> str:
        need("npm")
        return f"{TOP}/build/node"


class Release(Version):
    """From git's history."""

    def __init__(self, number: str) -> None:
        self.number = number
        self.commit = dict(map(str.split, Path(TOP, "sql/released/COMMITS").read_text().splitlines()))[number]
        self.git = ["git", "-C", TOP, "-c", f"safe.directory={TOP}"]

    def is_in_history(self) -> bool:
        return bool(shutil.which("git")) and not subprocess.call([*self.git, "cat-file", "-e", self.commit],
                                                                 stderr=subprocess.DEVNULL)

    @once
    def tree(self) -> str:
        tree = scratch_directory()
        subprocess.run(["tar", "-x", "-C", tree], input=subprocess.check_output([*self.git, "archive", self.commit]),
                       check=True)
        return tree

    @once
    def program(self) -> str:
        return subprocess.check_output(
            [f"{self.tree()}/tools/with_program.sh", "printenv", "QUEEN_PROGRAM"], text=True).strip()

    @once
    def node_package(self) -> str:
        need("npm")
        package = f"{self.tree()}/clients/node"
        os.symlink(f"{TOP}/build/npm/node_modules", f"{package}/node_modules")
        subprocess.run([f"{package}/node_modules/.bin/tsc", "--noCheck", "-p", package], check=True)
        return package


CURRENT, RELEASED = Version(), Release("1.4")
