"""What the tests of the program share. A test is a function that gets a new database; its docstring is its title."""
import itertools
import json
import os
import pty
import subprocess
import sys
import traceback
from pathlib import Path

import psycopg2

sys.path.append(str(Path(__file__).parents[1] / "conformance"))
from servers import PATIENCE, Pooler, Postgres, until  # noqa: E402, F401

tests = []
numbers = itertools.count(1)


def test(function):
    tests.append(function)
    return function


class Database:
    def __init__(self):
        self.name = f"test{next(numbers)}"
        self.environment = {**os.environ, "PGDATABASE": self.name, "LC_ALL": "C.UTF-8"}
        self.sql(f"CREATE DATABASE {self.name}", dbname="postgres")
        self.sql("CREATE EXTENSION queen")

    def sql(self, query, *arguments, **connection):
        """The rows of a statement, in a session of its own."""
        session = psycopg2.connect(**{"dbname": self.name, **connection})
        try:
            session.autocommit = True
            cursor = session.cursor()
            cursor.execute(query, arguments or None)
            return cursor.fetchall() if cursor.description else []
        finally:
            session.close()

    def value(self, query, *arguments, **connection):
        return self.sql(query, *arguments, **connection)[0][0]

    def claim_version(self, version, extension="queen"):
        """Changes only the catalog's note of the version, which is all that the program looks at."""
        self.sql("UPDATE pg_extension SET extversion = %s WHERE extname = %s", version, extension)

    def queen(self, *arguments, input=b"", status=0, **environment):
        """Runs the program, which must end with this status. stdout and stderr are bytes."""
        done = subprocess.run(["queen", *arguments], input=input.encode() if isinstance(input, str) else input,
                              capture_output=True, env={**self.environment, **environment}, timeout=PATIENCE)
        assert done.returncode == status, f"queen {arguments}: status {done.returncode}, {done.stderr[-2000:]!r}"
        return done

    def rows(self, *arguments, **options):
        """What the program prints into a pipe."""
        return [json.loads(line) for line in self.queen(*arguments, **options).stdout.splitlines()]

    def error(self, *arguments, status=1, **options):
        return self.queen(*arguments, status=status, **options).stderr.decode()


def ask(db, *arguments, answer, meanwhile=lambda: None):
    """Runs the program on a terminal, and answers its question. Returns its status and all that it has printed."""
    pid, terminal = pty.fork()
    if pid == 0:
        os.execvpe("sh", ["sh", "-c", *arguments], db.environment)
    seen = b""
    try:
        while not seen.endswith(b"[y/N] "):
            seen += os.read(terminal, 4096)
        meanwhile()
        os.write(terminal, answer)
        while chunk := os.read(terminal, 4096):
            seen += chunk
    except OSError:     # the program has ended
        pass
    os.close(terminal)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), seen.decode()


def equal(got, expected):
    assert got == expected, f"got {got!r:.2000}, expected {expected!r:.2000}"


def contains(text, *parts):
    for part in parts:
        assert part in text, f"no {part!r} in {text!r:.2000}"


def main():
    failed = False
    for function in tests:
        title = f"{Path(sys.argv[0]).stem.removesuffix('_test')}: {function.__doc__}"
        if os.environ.get("ONLY", "") not in title:
            continue
        try:
            database = Database()
            try:
                function(database)
            finally:
                # which frees its background workers
                database.sql(f"DROP DATABASE {database.name} WITH (FORCE)", dbname="postgres")
            print("ok", title, flush=True)
        except Exception:
            failed = True
            print("not ok", title, flush=True)
            print(traceback.format_exc(), flush=True)
    sys.exit(failed)
