"""What the tests of queen send --dry-run share. They need no server."""
import json
import os
import resource
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

from harness import PATIENCE, contains, tests

FOLDER = tempfile.TemporaryDirectory()


def run(name, content, *options, key=None, status=0, memory=None):
    """The name "-" is a pipe."""
    content = content if isinstance(content, bytes) else content.encode()
    if name != "-":
        Path(FOLDER.name, name).write_bytes(content)
    done = subprocess.run(["queen", "send", "q", name, "--dry-run", *options, *(["--key-from", key] if key else [])],
                          input=content if name == "-" else b"", cwd=FOLDER.name, capture_output=True, timeout=PATIENCE,
                          env={**os.environ, "PGHOST": FOLDER.name},
                          preexec_fn=memory and (lambda: resource.setrlimit(resource.RLIMIT_DATA, (memory, memory))))
    assert done.returncode == status, f"{name} {content[:200]!r} {options}: status {done.returncode}, {done.stderr!r}"
    return done


def column(name):
    return lambda *arguments, **options: [json.loads(line)[name] for line in run(*arguments,
                                                                                 **options).stdout.splitlines()]


messages, keys, lines = column("message"), column("key"), column("line")


def payloads(*arguments, **options):
    return [bytes.fromhex(text[2:]) for text in column("payload")(*arguments, **options)]


def notes(*arguments, **options):
    return run(*arguments, **options).stderr.decode()


def fails(parts, *arguments, status=1, **options):
    contains(notes(*arguments, status=status, **options), *parts)


def main():
    """As the harness's, but without a database for each test."""
    failed = False
    for function in tests:
        title = f"{Path(sys.argv[0]).stem.removesuffix('_test')}: {function.__doc__}"
        if os.environ.get("ONLY", "") in title:
            try:
                function()
                print("ok", title, flush=True)
            except Exception:
                failed = True
                print("not ok", title, traceback.format_exc(), sep=" ", flush=True)
    sys.exit(failed)
