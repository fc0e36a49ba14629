"""describe.py TREE: prints the facts of the program in PATH, which was built from TREE. PGDATABASE has queues.sql."""
import contextlib
import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import psycopg2

from facts import describe_output, describe_row, describe_value, run, with_ids
from harness import PATIENCE
from scrapes import get, series
from site_harness import Site

HERE = Path(__file__).parent
ENVIRONMENT = {**os.environ, "LC_ALL": "C.UTF-8"}


def lines_of(name):
    return [line for line in (HERE / name).read_text().splitlines() if line and not line.startswith("#")]


@contextlib.contextmanager
def running(line):
    """A command that goes on until it is interrupted."""
    # A shell's background job ignores SIGINT, and newer versions of timeout then do not pass it on.
    command = ["env", "--default-signal=INT", "timeout", "--foreground", str(PATIENCE), "queen", *line.split()]
    with subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate()
    print(f"queen {line}: exits with {process.returncode} after SIGINT")


def describe_options():
    for command in re.findall(r"^  ([a-z-]+)  ", run(ENVIRONMENT, "--help"), re.M):
        text = run(ENVIRONMENT, f"{command} --help")
        for letter, name, value, help in re.findall(r"^  (?:(-.),|   ) (--[\w-]+)(=?)(.*(?:\n {20}.*)*)", text, re.M):
            print(f"queen {command} {name}: takes {'a' if value else 'no'} value")
            if letter:
                print(f"queen {command} {name}: is also {letter}")
            if default := re.search(r"\(default:?\s+([^\s,;)]+)", help):
                print(f"queen {command} {name}: defaults to {default[1]}")


def describe_metrics():
    # Many series appear only in trouble. The program is compiled from this file, which has them all.
    source = Path(sys.argv[1], "monitoring/queen_exporter.yaml").read_text()
    for family, body in re.findall(r"^(\w+):\n((?:[ #].*\n)*)", source, re.M):
        for name, usage in re.findall(r'- (\w+): \{ usage: "(\w+)"', body):
            print(f"metrics {family}: {name} is a {usage.lower()}")
    with running("metrics --listen 0") as server:
        served = get(int(re.search(r":(\d+)/", server.stderr.readline())[1]))[1]
    for subject, text in ("queen metrics", run(ENVIRONMENT, "metrics")), ("GET /metrics", served):
        for name, labels in series(text):
            if re.match(r"queen_(queue_\w+_messages$|scrape)", name):
                print(f"{subject}: {name}", *(f"{subject}: {name} by {label}" for label, _ in labels), sep="\n")


def describe_addresses(ids):
    with Site(SimpleNamespace(environment=ENVIRONMENT)) as site:
        visitor = site.visitor()
        for address in lines_of("addresses.txt"):
            answer = visitor.get(with_ids(address, ids))
            print(f"GET {address}: answers {answer.status} {answer.headers.get_content_type()}")
            if "download" in address:
                describe_output(f"GET {address}", answer.body)
            elif re.match(r"/(messages?|dead|schedules)\?", address):
                print(f"GET {address}: shows", sorted(set(re.findall(r'"((?:job|log)_\w+)"', answer.text))))


def describe_commands(ids):
    for queue, name in ("mail", "job_ready"), ("orders", "log_waiting"):
        with running(f"tail {queue} --search {name}") as tail:
            describe_row(f"queen tail {queue}: ", json.loads(tail.stdout.readline()))
    for line in lines_of("commands.txt"):
        if line.startswith("work "):
            continue
        if line.endswith(" [csv]"):
            line = line.removesuffix(" [csv]")
            describe_output(f"queen {line}", run(ENVIRONMENT, f"{line} --format csv", **ids))
        describe_output(f"queen {line}", run(ENVIRONMENT, line, input='{"n": 1}\n', **ids))
    run(ENVIRONMENT, "import --queue copy --new-ids", input=run(ENVIRONMENT, "export mail"))


def describe_work() -> None:
    for line in lines_of("commands.txt"):
        if line.startswith("work "):
            describe_output(f"queen {line}", run(ENVIRONMENT, line))


def describe_variables(cursor):
    """What a program gets from queen work."""
    cursor.execute("""SELECT queen.enqueue('job', '1', key => 'k', headers => '{"traceparent": "t"}'),
        queen.push('event', '1')""")
    for queue in "job", "event":
        done = subprocess.run(["queen", "work", queue, "-n", "1", "--", "env"], text=True, timeout=PATIENCE,
                              env={name: value for name, value in ENVIRONMENT.items() if re.match("PG|PATH", name)},
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        for name, value in re.findall(r"^(QUEEN_\w+|TRACE\w+)=(.*)", done.stdout, re.M):
            describe_value(f"queen work {queue}: ${name}", value, name != "QUEEN_HEADERS")


def main():
    session = psycopg2.connect()
    session.autocommit = True
    cursor = session.cursor()
    cursor.execute("""SELECT message ->> 'is', message_id FROM queen.list_jobs('mail') WHERE message ? 'is'
        UNION SELECT message ->> 'is', message_id FROM queen.list_messages('orders') WHERE message ? 'is'""")
    ids = dict(cursor)
    # makes this session a worker that holds a job
    cursor.execute("SELECT queen.enqueue('busy', '1')")
    cursor.execute("SELECT queen.dequeue('busy', 1, '1 h')")
    cursor.execute("SELECT queen.collect()")
    describe_options()
    describe_metrics()
    describe_addresses(ids)
    describe_commands(ids)
    cursor.execute("ALTER EXTENSION queen UPDATE")  # a worker waits for it
    describe_work()
    describe_variables(cursor)


main()
