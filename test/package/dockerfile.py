"""dockerfile.py CONTEXT SUITE MAJOR: runs the steps of the Dockerfile without Docker, then "image.sh test".

Each stage is a fresh system (tools/fresh.sh), in which "image.sh base" stands in for PostgreSQL's image. An unknown
instruction is an error. DEB_BUILD_OPTIONS and BASE_USER are passed as build arguments. An image whose user is not root
is an operator's, and gets "image.sh operator" instead.
"""
import contextlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from string import Template

HERE = Path(__file__).resolve().parent
context, suite, major = Path(sys.argv[1]), sys.argv[2], sys.argv[3]
arguments = {"PG_MAJOR": major, "SUITE": suite, "DEB_BUILD_OPTIONS": os.environ.get("DEB_BUILD_OPTIONS", ""),
             "BASE": f"postgres:{major}-{suite}", "BASE_USER": os.environ.get("BASE_USER", "root")}
cleanup = contextlib.ExitStack()


def run(steps: list[str], files: Path, *options: str) -> Path:
    """Runs the steps on a fresh system that has the files in /srv, and returns that system."""
    variables = f"export PG_MAJOR={major} PATH=$PATH:/usr/lib/postgresql/{major}/bin"
    command = [str(HERE / "../../tools/fresh.sh"), f"--suite={suite}", f"--srv={files}", "--keep", "--limit=7200",
               *options, "; ".join(["set -e", "cd /", variables, *steps])]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as fresh:
        for line in fresh.stdout or []:
            if line.startswith("kept: "):
                system = Path(line.removeprefix("kept: ").strip())
            else:
                print(line, end="", flush=True)
    cleanup.callback(subprocess.run, ["rm", "-rf", "--one-file-system", system])
    if fresh.returncode != 0:
        sys.exit("a step has failed")
    return system


def copy(words: list[str], stages: dict[str, Path], files: Path) -> str:
    """Puts the sources of a COPY among the files, and returns the step that takes them to their place."""
    source = stages[words.pop(0).removeprefix("--from=")] if words[0].startswith("--") else context
    folder = Path(tempfile.mkdtemp(dir=files))
    for pattern in words[:-1]:
        if pattern == ".":
            shutil.copytree(source, folder, symlinks=True, dirs_exist_ok=True)
        else:
            subprocess.run(["cp", "-t", folder, *source.glob(pattern.lstrip("/"))], check=True)
    target = shlex.quote(words[-1])
    return f"mkdir -p {target}; find /srv/{folder.name} -mindepth 1 -maxdepth 1 -exec mv -t {target} {{}} +"


def main() -> None:
    ignored = context / ".dockerignore"
    for pattern in ignored.read_text().split() if ignored.exists() else []:
        subprocess.run(["rm", "-rf", *context.glob(pattern)], check=True)
    text = re.sub(r"^#.*\n|\\\n", "", (context / "Dockerfile").read_text(), flags=re.M)
    head, *sections = re.split(r"^FROM ", text, flags=re.M)
    declared = {name: arguments[name] for name in re.findall(r"^ARG (\w+)", head, re.M)}
    base = run(["/srv/image.sh base"], HERE)
    stages: dict[str, Path] = {}

    for section in sections:
        first, *lines = filter(None, section.splitlines())
        image, _, name = Template(first).substitute(declared).partition(" AS ")
        assert image == f"postgres:{major}-{suite}", f"there is no stand-in for {image}"
        files = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        steps, command, user = [], ["postgres"], arguments["BASE_USER"]
        for line in lines:
            match line.split(" ", 1):
                case "ARG", declaration:
                    variable = declaration.partition("=")[0]
                    steps.append(f"export {variable}={shlex.quote(arguments[variable])}")
                case "COPY", words:
                    steps.append(copy(words.split(), stages, files))
                case "USER", word:
                    user = Template(word).substitute(arguments)
                case "RUN", script:
                    assert user == "root", f"{user} cannot install packages"
                    steps.append(f"/bin/sh -c {shlex.quote(script)}")
                case "CMD", array:
                    command = json.loads(array)
                case _:
                    sys.exit(f"unknown instruction: {line}")
        stages[name] = run(steps, files, f"--base={base}")
        print(f"ok the steps of stage {len(stages)} run", flush=True)
    assert user == arguments["BASE_USER"], f"the image runs as {user}"
    test = "test" if user == "root" else "operator"
    run([shlex.join(["/srv/image.sh", test, *command])], HERE, f"--base={stages[name]}", "--online=true")


with cleanup:
    main()
