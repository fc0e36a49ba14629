"""A running queen ui, and visitors who speak HTTP to it without a browser."""
import contextlib
import html
import http.client
import os
import re
import socket
import subprocess
import tempfile
import urllib.parse
from pathlib import Path

import psycopg2

from harness import PATIENCE, equal, until


def address(path, **parameters):
    return path + "?" + urllib.parse.urlencode(parameters, doseq=True)


PAUSE = address("/action", do="pause", queue="mail")


class Answer:
    def __init__(self, response):
        self.status, self.headers = response.status, response.headers
        self.body = response.read().decode()
        self.text = html.unescape(re.sub(r"<[^>]*>", "", self.body))

    def field(self, name):
        return html.unescape(re.search(f'name="{name}" value="([^"]*)"', self.body)[1])


class Visitor:
    def __init__(self, site):
        self.site, self.cookie = site, None

    def request(self, method, target, body=None, **headers):
        """A header's name has _ for -, and None leaves it out."""
        headers = {"Cookie": self.cookie, **headers}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.site.port, timeout=PATIENCE)) as link:
            link.request(method, target, body,
                         {name.replace("_", "-"): value for name, value in headers.items() if value is not None})
            answer = Answer(link.getresponse())
        if "Set-Cookie" in answer.headers:
            self.cookie = answer.headers["Set-Cookie"].split(";")[0]
        return answer

    def get(self, target, **headers):
        return self.request("GET", target, **headers)

    def post(self, target, fields, **headers):
        return self.request("POST", target, urllib.parse.urlencode(fields), **{"Origin": self.site.origin, **headers})

    def form(self, target):
        page = self.get(target)
        equal(page.status, 200)
        return {"csrf": page.field("csrf"), "shown": page.field("shown")}

    def confirm(self, target, **typed):
        return self.post(target, {**self.form(target), **typed})

    def outcome(self, answer):
        """The page to which an action has returned."""
        assert answer.status == 303, answer.text
        return self.get(answer.headers["Location"])

    def crawl(self, *start):
        """{link: answer} for all that links lead to, with one link for each path, queue and set of parameters."""
        waiting, shapes, answers = list(start), set(), {}
        while waiting:
            link = html.unescape(waiting.pop())
            path, _, query = link.partition("?")
            shape = (path, *((name, name in ("do", "queue", "name") and value)
                             for name, value in sorted(urllib.parse.parse_qsl(query))))
            if shape not in shapes:
                shapes.add(shape)
                answers[link] = self.get(link)
                waiting += re.findall(r' (?:href|src|action|formaction)="(/[^"#]*)', answers[link].body)
        return answers

    def log_in(self, role, password, **headers):
        return self.post("/login", {"role": role, "password": password}, **headers)


class Site:
    """For a with statement, at whose end the program must stop with status 0."""

    def __init__(self, database, *arguments, listen="0", **environment):
        if "--timeout" not in arguments:
            arguments += ("--timeout", str(PATIENCE))
        self.errors = tempfile.NamedTemporaryFile()
        self.process = subprocess.Popen(["queen", "ui", "--listen", listen, *arguments], stdout=subprocess.PIPE,
                                        stderr=self.errors, env={**database.environment, **environment}, text=True)
        self.address = self.process.stdout.readline().strip()
        assert self.address, self.log()
        self.port = int(re.search(r"listening on \S+:(\d+)", self.log())[1])
        self.origin = re.match(r"\w+://[^/]+", self.address)[0]
        self.token = self.address.partition("token=")[2]

    def __enter__(self):
        return self

    def __exit__(self, *failure):
        self.process.terminate()
        self.process.communicate(timeout=PATIENCE)
        assert self.process.returncode == 0, f"status {self.process.returncode}, {self.log()}"

    def log(self):
        return Path(self.errors.name).read_text(encoding="utf-8")

    def stranger(self):
        return Visitor(self)

    def visitor(self, role=None):
        """With the token, or as a role of add_role."""
        visitor = Visitor(self)
        equal((visitor.log_in(role, f"{role}'s") if role else visitor.get(f"/?token={self.token}")).status, 303)
        return visitor

    def connect(self):
        return socket.create_connection(("127.0.0.1", self.port), timeout=PATIENCE)


def fill(database):
    """Both kinds of queue, with a waiting message and a failed one each, and a timer."""
    database.sql("""SELECT queen.create_queue('mail', 'work'), queen.create_queue('orders', 'log')""")
    database.sql("""SELECT queen.enqueue_batch('mail', '[{"to": "ann"}, {"to": "bob"}]'), queen.push('orders', '{}')""")
    database.sql("SELECT queen.fail(message_id, receipt, 'no such address') FROM queen.dequeue('mail')")
    database.sql("SELECT queen.nack(lease, error => 'no such product') FROM queen.pop('orders', 'billing')")
    database.sql("SELECT queen.schedule('mail', 'reminder', '{}', delay => '1 day')")


def is_paused(database, **connection):
    return database.value("SELECT paused FROM queen.describe_queues('mail')", **connection)


def add_role(database, name, *grants):
    """A role that the server asks for its password, "NAME's". A grant is a call with %s for the role."""
    def is_asked():
        try:
            return not database.value("SELECT true", user=name)
        except psycopg2.OperationalError:
            return True

    database.sql(f"CREATE ROLE {name} LOGIN PASSWORD %s", f"{name}'s")
    for grant in grants:
        database.sql(f"SELECT queen.{grant}", name)
    rules = Path(os.environ["QUEEN_SERVER_DATA"], "pg_hba.conf")
    rules.write_text(f"local all {name} scram-sha-256\n" + rules.read_text(encoding="utf-8"), encoding="utf-8")
    database.sql("SELECT pg_reload_conf()")
    assert until(is_asked)


@contextlib.contextmanager
def locked(database, query):
    """Another transaction holds the locks of this statement."""
    with contextlib.closing(psycopg2.connect(dbname=database.name)) as session:
        session.cursor().execute(query)
        yield


def sessions(database, condition="true"):
    return database.value("SELECT count(*) FROM pg_stat_activity "
                          f"WHERE application_name = 'queen ui' AND datname = current_database() AND {condition}")
