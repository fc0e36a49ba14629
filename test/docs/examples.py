#!/usr/bin/python3 -B
"""Runs the examples of Markdown files as they are written, and compares what they print with what the files say.

examples.py [--pooled] [--must-fail] [--suite NAME] [FILE...]      by default README.md, docs/ and examples/README.md
examples.py --has FRAMEWORK       whether it works here, with its driver

Runs inside tools/with_server.sh. Each file has a database "app" of its own, with the extension in it, and a
directory in which the libraries of clients/ are installed; for Go, it is the module "shop". Its
blocks run in their order; the name of a fence says how:

    sql          by psql, which stops at the first error. A statement that ends with \\watch runs once
    console      statements after the prompt app=# (and its continuations), one psql session a block, with what psql
                 prints
    sh client    client programs such as pg_dump, by bash in an empty directory; it stops at the first error. They need
                 a session, so they bypass the pooler. $OLD is database app, $NEW another one with the extension
    sh project   by bash in the file's directory. A text block after it, with no other block between, is what it prints
    sh background   one command that keeps running, and exits with 0 after SIGTERM
    python       a program, with nothing on stderr. It prints the text block after it, or nothing
    javascript, ruby   the same. A program with a line "import …" is an ES module
    php laravel, java spring …    the same in a program of the framework: test/docs/frameworks has one for
                 each, where the block takes the place of the line "...". Without the framework the block is skipped,
                 but not in CI.

Comments, each on a line of its own, are steps or settings that readers do not see:

    <!-- role: NAME -->      the following blocks run as that role in database app, and not as a superuser
    <!-- suite: NAME… -->    the following blocks run only with --suite NAME, which test/clients/NAME.sh passes.
                             The default is "docs". DOCS_PYTHON, DOCS_NODE, DOCS_RUBY and DOCS_NODE_MODULES choose tools
    <!-- file: PATH -->      the next block, of any name, is written to that file; "append" adds it to the file
    <!-- run: COMMAND -->    like a block "sh project"
    <!-- env: NAME=VALUE --> sets a variable for the following programs
    <!-- until: QUERY -->    waits until the query returns true
    <!-- stop -->            stops the commands in the background, as the end of the file does

Blocks of other names and of none are not run. Compared is all that is printed, errors included, but for three things:
blanks at a line's end; a uuid, which stands for one other uuid throughout a file (so an answer that a document uses
again is used again); and a time or a duration with a fraction, which stands for any (with the blanks and dashes
around it: it has no fixed width).

--pooled      through pgbouncer in transaction mode, which gives each transaction a connection that nobody used before
--must-fail   the test of the test: each "## " section of a file runs by itself, and one block of it must fail
"""
import argparse
import contextlib
import difflib
import glob
import os
import re
import shutil
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time

from blocks import Block, Failure, blocks_of
from project import BASH, NODE, PYTHON, RUBY, TIMEOUT, TOP, Project

UNPACKED = os.path.join(TOP, "build", "unpacked", "usr")
FRAMES = os.path.join(TOP, "test", "docs", "frameworks")
UUID = re.compile(r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b")
TIME = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(?:\.\d+)?(?:[+-]\d\d(?::?\d\d)?|Z)?|\b\d\d:\d\d:\d\d\.\d+")
PROMPT = re.compile(r"^app=[*!]?# ")  # in a transaction, in a failed one
CONTINUED = re.compile(r"^app[-('\"$*][*!]?# ")
WATCH = re.compile(r"\\watch \d+")
JARS = ":".join(f"/usr/share/java/{jar}.jar" for jar in (
    "postgresql", "spring3-jdbc", "spring3-transaction", "spring3-beans", "spring3-core", "commons-logging"))
COMMANDS = {  # of the languages: how a program runs, and its file's suffix
    "python": ([PYTHON], ".py"),
    "javascript": ([NODE], ".cjs"),
    "ruby": ([RUBY], ".rb"),
    "php": (["/usr/bin/php"], ".php"),
    "java": (["/usr/bin/java", "-cp", JARS], ".java"),
}
FRAMEWORKS = {  # a program that ends well if the framework works
    "laravel": ["/usr/bin/php", "-r",
                "require 'Illuminate/Database/autoload.php'; exit((int) !extension_loaded('pdo_pgsql'));"],
    "spring": ["/usr/bin/javap", "-cp", JARS, "org.springframework.jdbc.core.JdbcTemplate", "org.postgresql.Driver",
               "org.apache.commons.logging.Log"],
}


class Uuids:
    """Which uuid of this run a uuid of the document stands for, and the reverse."""

    def __init__(self):
        self.real, self.written = {}, {}

    def substitute(self, text):
        return UUID.sub(lambda m: self.real.get(m.group(), m.group()), text)

    def learn(self, expected, printed):
        """The printed text in the document's uuids; those that are met for the first time are paired by their order."""
        wanted, got = UUID.findall(expected), UUID.findall(printed)
        if len(wanted) == len(got):
            for w, g in zip(wanted, got):
                if w not in self.real and g not in self.written:
                    self.real[w], self.written[g] = g, w
        return UUID.sub(lambda m: self.written.get(m.group(), m.group()), printed)


def comparable(text):
    if TIME.search(text):
        text = re.sub(r"-{3,}", "--", re.sub(r" +", " ", TIME.sub("<time>", text)))
    return [line.rstrip() for line in text.rstrip().split("\n")]


def compare(expected, printed, uuids):
    printed = uuids.learn(expected, printed)
    want, got = comparable(expected), comparable(printed)
    if want != got:
        raise Failure("\n".join(difflib.unified_diff(want, got, "written", "printed", lineterm="")))


def psql(*options):
    return ["psql", "-X", "-d", "app", *options]


def run_sql(block, uuids):
    text = WATCH.sub(";", uuids.substitute(block.text))
    done = subprocess.run(psql("-q", "-v", "ON_ERROR_STOP=1", "-f", "-"), input=text,
                          capture_output=True, text=True, timeout=TIMEOUT)
    if done.returncode != 0:
        raise Failure(done.stderr)


def statements(block):
    """(statement, what it prints) of a console block."""
    found = []
    for line in block.lines:
        if PROMPT.match(line):
            found.append(([PROMPT.sub("", line, count=1)], []))
        elif CONTINUED.match(line) and found and not found[-1][1]:
            found[-1][0].append(CONTINUED.sub("", line, count=1))
        elif found:
            found[-1][1].append(line)
        elif line.strip():
            raise Failure(f"a console block begins with a prompt: {line}")
    return [("\n".join(s), "\n".join(p)) for s, p in found]


def run_console(block, uuids):
    marker = "-- that was all --"
    session = subprocess.Popen(psql("-q"), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                               text=True)
    watchdog = threading.Timer(TIMEOUT, session.kill)
    watchdog.start()
    try:
        session.stdin.write("\\set QUIET off\n")
        for statement, expected in statements(block):
            printed = []
            session.stdin.write(f"{uuids.substitute(statement)}\n\\echo '{marker}'\n")
            session.stdin.flush()
            for line in session.stdout:
                if line.rstrip("\n") == marker:
                    break
                printed.append(line)
            else:
                raise Failure(f"psql has ended in: {statement}\n{''.join(printed)}")
            try:
                compare(expected, "".join(printed), uuids)
            except Failure as e:
                raise Failure(f"{statement}\n{e}") from None
    finally:
        watchdog.cancel()
        session.stdin.close()
        session.wait(timeout=TIMEOUT)


class Relay(socketserver.BaseRequestHandler):
    """Leads from a port to the server's Unix socket: JDBC knows no other way."""

    def handle(self):
        def copy(source, target):
            while data := source.recv(65536):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

        with socket.socket(socket.AF_UNIX) as server:
            server.connect(os.path.join(os.environ["PGHOST"], f".s.PGSQL.{os.environ['PGPORT']}"))
            back = threading.Thread(target=copy, args=(server, self.request))
            back.start()
            copy(self.request, server)
            back.join()


@contextlib.contextmanager
def relay():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield (f"jdbc:postgresql://127.0.0.1:{server.server_address[1]}/app?user={os.environ['PGUSER']}"
                   "&prepareThreshold=0")
        finally:
            server.shutdown()


def works(framework):
    try:
        return subprocess.run(FRAMEWORKS[framework], capture_output=True, timeout=TIMEOUT).returncode == 0
    except FileNotFoundError:
        return False


def run_program(block: Block, uuids: Uuids, project: Project) -> None:
    command, suffix = COMMANDS[block.name]
    text, variables = uuids.substitute(block.text), {}
    if block.framework:
        with open(os.path.join(FRAMES, block.framework + suffix), encoding="utf-8") as frame:
            text = re.sub(r"(?m)^ *\.\.\.\n", lambda _: uuids.substitute(block.text), frame.read())
    if block.name == "javascript" and re.search(r"(?m)^import ", text):
        suffix = ".mjs"
    program = project.dir / f"example{suffix}"
    program.write_text(text, "utf-8")
    with contextlib.ExitStack() as stack:
        if block.name == "java":
            variables["JDBC_URL"] = stack.enter_context(relay())
        done = project.run([*command, str(program)], **variables)
    if done.returncode != 0 or done.stderr:
        raise Failure(f"exit status {done.returncode}\n{done.stdout}{done.stderr}")
    compare(block.output or "", done.stdout, uuids)


def run_shell(block: Block, uuids: Uuids, project: Project) -> None:
    done = project.run([*BASH, uuids.substitute(block.text)])
    if done.returncode != 0:
        raise Failure(f"exit status {done.returncode}\n{done.stdout}{done.stderr}")
    if block.output is not None:
        compare(block.output, done.stdout, uuids)


def wait_until(block: Block, project: Project) -> None:
    end = time.monotonic() + TIMEOUT
    while True:
        done = project.run(psql("-qAt", "-c", block.text))
        if done.stdout.strip() == "t":
            return
        if done.returncode != 0 or time.monotonic() > end:
            raise Failure(f"waited in vain for: {block.text}{done.stdout}{done.stderr}")
        project.check_running()
        time.sleep(0.05)


def run_clients(block: Block, server: dict[str, str]) -> None:
    """Runs shell commands against the server itself, then drops the databases that they have created."""
    def query(statement: str, database: str = "postgres") -> set[str]:
        out = subprocess.check_output(["psql", "-XqAt", "-d", database, "-c", statement], text=True, env=server)
        return set(out.splitlines())

    databases = "SELECT quote_ident(datname) FROM pg_database"
    before = query(databases)
    try:
        if "app_template" in block.text:
            query("CREATE DATABASE app_template")
            query("CREATE EXTENSION queen", "app_template")
        if "$NEW" in block.text:
            query("CREATE DATABASE app_new")
            query("CREATE EXTENSION queen", "app_new")
        with tempfile.TemporaryDirectory() as where:
            done = subprocess.run([*BASH, block.text], capture_output=True, text=True,
                                  timeout=TIMEOUT, cwd=where, env={**server, "OLD": "app", "NEW": "app_new"})
    finally:
        for database in query(databases) - before:
            query(f"DROP DATABASE {database} WITH (FORCE)")
    if done.returncode != 0:
        raise Failure(f"exit status {done.returncode}\n{done.stdout}{done.stderr}")


def run_block(block: Block, uuids: Uuids, project: Project, server: dict[str, str]) -> None:
    match block.name:
        case "sql":
            run_sql(block, uuids)
        case "console":
            run_console(block, uuids)
        case "sh client":
            run_clients(block, server)
        case "sh project":
            run_shell(block, uuids, project)
        case "sh background":
            project.start(block)
        case "file" | "append":
            project.write(block)
        case "env":
            project.set_variable(block)
        case "until":
            wait_until(block, project)
        case "stop":
            project.stop()
        case _:
            run_program(block, uuids, project)


class Pooler:
    """pgbouncer in front of database app, where PGHOST then leads."""

    def __init__(self):
        self.dir = tempfile.mkdtemp(prefix="queen.")
        self.log = os.path.join(self.dir, "log")
        config = os.path.join(self.dir, "ini")
        with open(config, "w", encoding="utf-8") as out:
            out.write(f"""[databases]
app = host={os.environ['PGHOST']} port={os.environ['PGPORT']} dbname=app user={os.environ['PGUSER']}
[pgbouncer]
listen_addr =
listen_port = {os.environ['PGPORT']}
unix_socket_dir = {self.dir}
auth_type = any
pool_mode = transaction
server_lifetime = 0
ignore_startup_parameters = extra_float_digits
logfile = {self.log}
""")
        as_user = os.path.join(TOP, "tools", "as_user.sh")
        if os.getuid() == 0:
            shutil.chown(self.dir, subprocess.check_output([as_user, "--name"], text=True).strip())
        # a copy, because that user need not be able to read the checkout
        program = os.path.join(self.dir, "pgbouncer")
        shutil.copy(os.path.join(UNPACKED, "sbin", "pgbouncer"), program)
        self.process = subprocess.Popen([as_user, program, "-q", config], cwd=self.dir, stderr=subprocess.DEVNULL)
        os.environ["PGHOST"] = self.dir
        end = time.monotonic() + TIMEOUT
        while not os.path.exists(os.path.join(self.dir, f".s.PGSQL.{os.environ['PGPORT']}")):
            if self.process.poll() is not None or time.monotonic() > end:
                told = open(self.log).read() if os.path.exists(self.log) else ""
                raise Failure("pgbouncer does not start: " + told)
            time.sleep(0.05)

    def check(self):
        """Does a session get another connection for each transaction? Else this run proves nothing."""
        pids = subprocess.check_output(psql("-qAt", "-c", "SELECT pg_backend_pid()", "-c", "SELECT pg_backend_pid()"),
                                       text=True)
        if len(set(pids.split())) != 2:
            raise Failure(f"the pooler gave one connection to two transactions: {pids}")

    def stop(self):
        self.process.terminate()
        self.process.wait()
        shutil.rmtree(self.dir)


def fresh_database(server):
    """Database app as new, and no role but the bootstrap superuser's and PostgreSQL's own."""
    sql = ["DROP DATABASE IF EXISTS app WITH (FORCE)"]
    roles = subprocess.check_output(
        ["psql", "-XAt", "-d", "postgres", "-c", "SELECT quote_ident(rolname) FROM pg_roles WHERE oid >= 16384"],
        text=True, env=server).split("\n")
    sql += [f"DROP OWNED BY {role}; DROP ROLE {role}" for role in roles if role] + ["CREATE DATABASE app"]
    for database, statement in [*(("postgres", s) for s in sql), ("app", "CREATE EXTENSION queen")]:
        subprocess.run(["psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-d", database, "-c", statement],
                       check=True, env=server, stderr=subprocess.PIPE)


def switch_role(role: str, server: dict[str, str]) -> None:
    """Makes this the role of all new sessions in database app. SET ROLE would not last through the pooler."""
    subprocess.run(["psql", "-Xq", "-d", "postgres", "-c", f"ALTER DATABASE app SET role = {role}"],
                   check=True, env=server)


def run(name, blocks, server, pooled, suite="docs"):
    """Prints a line for each block; how many failed."""
    fresh_database(server)
    pooler, failed, uuids, project = None, 0, Uuids(), Project()
    project.install(suite)
    if any(block.name == "sh background" for block in blocks):
        blocks = [*blocks, Block("stop", blocks[-1].line, {})]
    how = "through a pooler in transaction mode" if pooled else "as it is written"
    try:
        if pooled:
            pooler = Pooler()
            pooler.check()
        for block in blocks:
            what = f"{name}:{block.line} {block.framework or block.name}, {how}"
            if block.framework and not os.environ.get("CI") and not works(block.framework):
                print(f"ok {what} # SKIP not available: {block.framework} or its driver", flush=True)
                continue
            if block.role:
                switch_role(block.role, server)
            try:
                run_block(block, uuids, project, server)
                if block.name not in ("file", "append", "env", "sh background"):  # those show nothing yet
                    print(f"ok {what}", flush=True)
            except (Failure, subprocess.TimeoutExpired) as e:
                failed += 1
                print(f"not ok {what}", *f"{e}\n{project.logs()}".rstrip().split("\n"), sep="\n    ", flush=True)
    finally:
        project.remove()
        if pooler is not None:
            pooler.stop()
            os.environ["PGHOST"] = server["PGHOST"]
    return failed


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--has", choices=FRAMEWORKS)
    parser.add_argument("--pooled", action="store_true")
    parser.add_argument("--must-fail", action="store_true")
    parser.add_argument("--suite", default="docs")
    parser.add_argument("files", nargs="*")
    options = parser.parse_args()
    if options.has:
        sys.exit(not works(options.has))
    if not options.files:
        os.chdir(TOP)
    if "QUEEN_SERVER_DATA" not in os.environ:
        sys.exit("examples.py drops databases and roles: run it inside tools/with_server.sh")
    os.environ.pop("PGDATABASE", None)  # an example says where it connects to
    server, failed, ran = dict(os.environ), 0, False
    manual = sorted(glob.glob("docs/**/*.md", recursive=True))
    for file in options.files or ["README.md", *manual, "examples/README.md"]:
        with open(file, encoding="utf-8") as source:
            text = source.read()
        if options.must_fail:
            line = 1
            for section in re.split(r"(?m)^(?=## )", text):
                blocks = blocks_of(section, line)
                line += section.count("\n")
                if not blocks:
                    continue
                title = section.split("\n", 1)[0].strip("# ")
                with open(os.devnull, "w", encoding="utf-8") as nowhere, contextlib.redirect_stdout(nowhere):
                    failures = run(file, blocks, server, options.pooled)
                ran = True
                failed += failures != 1
                print(f"{'ok' if failures == 1 else 'not ok'} noticed: {title}", flush=True)
        elif blocks := [block for block in blocks_of(text) if options.suite in block.suites]:
            failed += run(file, blocks, server, options.pooled, options.suite)
            ran = True
    if not ran:
        sys.exit(f"examples.py: no blocks of the suite {options.suite}")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
