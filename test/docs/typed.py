#!/usr/bin/env python3
"""Types README.md in order, as a new user would, on the machine that this runs on.

typed.py DIRECTORY      the user's own project, where files are written and workers run

The page installs packages and restarts a server, so this is for fresh systems only: test/docs/typed.sh makes one.
Prints a line for each block and stops at the first that fails, because the next ones build on it.
"""
import re
import subprocess
import sys
import time
from pathlib import Path

from blocks import Block, Failure, blocks_of
from project import BASH, TIMEOUT, Project


def run(command: str, typed: str = "") -> None:
    done = subprocess.run([*BASH, command], input=typed, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    if done.returncode != 0:
        raise Failure(f"exit status {done.returncode}\n{done.stdout}")


def run_until_it_answers(block: Block, project: Project) -> None:
    project.start(block)
    end = time.monotonic() + 3 * TIMEOUT
    while not re.search(r"Hello, Ann|http://\S*token=", project.logs()):
        project.check_running()
        if time.monotonic() > end:
            raise Failure(f"neither a greeting nor an address\n{project.logs()}")
        time.sleep(0.2)
    project.stop()


def main() -> None:
    project = Project(Path(sys.argv[1]))
    for block in blocks_of(Path("README.md").read_text("utf-8"), names=("sh", "sql", "file", "sh background")):
        what = f"README.md:{block.line} {block.name}, typed on a fresh system"
        try:
            match block.name:
                case "sh":
                    run(block.text)
                case "sql":
                    run("make psql", "\\set ON_ERROR_STOP\n" + block.text)
                case "file":
                    project.write(block)
                    continue
                case _:
                    run_until_it_answers(block, project)
        except (Failure, subprocess.TimeoutExpired) as error:
            print(f"not ok {what}", *str(error).rstrip().split("\n")[-50:], sep="\n    ", flush=True)
            sys.exit(1)
        print(f"ok {what}", flush=True)


if __name__ == "__main__":
    main()
