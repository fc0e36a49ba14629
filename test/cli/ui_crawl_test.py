"""Every page that links lead to, under the conditions in which parts of it cannot work."""
# tier: more
import contextlib
import http.client
import os
import re
import subprocess
import tempfile

from harness import Pooler, Postgres, contains, equal, main, test
from servers import AS_USER
from site_harness import PAUSE, Site, add_role, fill, is_paused

START = ("/", "/queue?name=mail", "/queue?name=orders", "/messages?queue=mail", "/dead?queue=mail",
         "/schedules?queue=mail")


def crawl(visitor, *statuses):
    """The pages. The target of a form is asked for without its fields, which may be refused."""
    answers = visitor.crawl(*START)
    equal([(link, answer.status, answer.text.split()[:80]) for link, answer in answers.items()
           if answer.status not in (200, 303, *statuses) and link not in ("/action", "/logout")], [])
    return {link: answer for link, answer in answers.items() if answer.status == 200 and "/assets/" not in link}


def with_problems(pages):
    return [link for link, page in pages.items() if 'warning problem"' in page.body]


@test
def read_only(db):
    """with --read-only all pages show, none offers an action, none is done, and the server would refuse a write"""
    fill(db)
    with Site(db, "--read-only") as site:
        visitor = site.visitor()
        pages = crawl(visitor)
        equal(with_problems(pages), [])
        equal([link for link, page in pages.items() if re.search(r'/action\?|name="do"', page.body)], [])
        equal(visitor.get(PAUSE).status, 403)

        arguments, result = db.sql("SELECT pg_get_function_arguments(f), pg_get_function_result(f) "
                                   "FROM to_regproc('queen.describe_queues') f")[0]
        db.sql(f"""CREATE TABLE written (n int);
                   ALTER FUNCTION queen.describe_queues RENAME TO described;
                   CREATE FUNCTION queen.describe_queues({arguments}) RETURNS {result} LANGUAGE sql
                   AS 'INSERT INTO public.written VALUES (1); SELECT * FROM queen.described($1)'""")
        contains(visitor.get("/queue?name=mail").text, "in a read-only transaction")


@test
def read_only_form(db):
    """with --read-only, a form with a valid CSRF token is refused too, as is its preview"""
    fill(db)
    add_role(db, "ann", "grant_admin(%s)")
    with Site(db, "--read-only", "--login") as site:
        visitor = site.visitor("ann")
        for more in {}, {"preview": "yes"}:
            answer = visitor.post(PAUSE, {"csrf": visitor.get("/").field("csrf"), "shown": "queue=mail", **more})
            contains(answer.text, "these pages are read-only")
            equal((answer.status, is_paused(db)), (403, False))


@test
def few_rights(db):
    """a role with few rights or none gets no page that fails for another reason"""
    fill(db)
    for role, *grants in (("bob", "grant_consumer(%s, 'mail')"), ("cat", "grant_admin(%s, 'orders')"), ("dan",)):
        add_role(db, role, *grants)
    with Site(db, "--login") as site:
        for role in ("bob", "cat", "dan"):
            contains(crawl(site.visitor(role), 403, 404), "/")


@test
def reader(db):
    """a reader gets every page whole, and only the buttons of the queues and rights that it has besides"""
    def buttons(pages):
        return {button for page in pages.values() for button in re.findall(r"do=([\w-]+)[^\"]*?queue=(\w+)", page.body)}

    fill(db)
    db.sql("SELECT queen.collect()")
    add_role(db, "eve", "grant_reader(%s)")
    with Site(db, "--login") as site:
        pages = crawl(site.visitor("eve"))
        contains({link.partition("?")[0] for link in pages}, "/type", "/workers", "/message", "/dead/download")
        equal(with_problems(pages), [])
        equal([link for link, page in pages.items() if re.search(r'/action\?|name="do"|admin right', page.body)], [])
        db.sql("SELECT queen.grant_admin('eve', 'orders'), queen.grant_producer('eve', 'mail')")
        db.sql("REVOKE EXECUTE ON FUNCTION queen.configure FROM eve")
        visitor = site.visitor("eve")
        offered = buttons({link: visitor.get(link) for link in START})
        equal({action for action, queue in offered if queue == "mail"}, {"cancel-job"})
        equal([(action, "orders") in offered for action in ("pause", "configure")], [True, False])


@test
def heads(db):
    """one header may take most of the 32 kB, and HEAD gets the status of GET, no body, and uses nothing up"""
    fill(db)
    with Site(db) as site:
        visitor = site.visitor()
        equal(visitor.get("/", Cookie=f"a={'x' * 30000}; {visitor.cookie}").status, 200)
        equal(visitor.confirm(PAUSE).status, 303)
        for target in ("/", "/assets/queen.css", "/dead/download?queue=mail&format=csv"):
            with site.connect() as link:
                link.sendall(f"HEAD {target} HTTP/1.1\r\nHost: localhost\r\nCookie: {visitor.cookie}\r\n\r\n".encode())
                head, _, body = link.makefile("rb").read().partition(b"\r\n\r\n")
                equal((head.split()[1], body), (b"200", b""))
        contains(visitor.get("/").text, 'Paused queue "mail".')
    with subprocess.Popen(["queen", "metrics", "--listen", "127.0.0.1:0"], env=db.environment, text=True,
                          stderr=subprocess.PIPE) as metrics:
        try:
            client = http.client.HTTPConnection(re.search(r"//(\S+)/metrics", metrics.stderr.readline())[1])
            client.request("HEAD", "/metrics")
            equal(client.getresponse().status, 200)
        finally:
            metrics.terminate()


@test
def pooled(db):
    """pages and actions work through a pooler in transaction mode"""
    fill(db)
    server = Postgres()
    os.environ["PGPORT"] = db.environment["PGPORT"] = str(server.port)
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        pooler = Pooler(directory, server)
        stack.callback(pooler.stop)
        for arguments in (["--read-only"], []):
            visitor = stack.enter_context(Site(db, "-h", "127.0.0.1", "-p", str(pooler.port), *arguments)).visitor()
            equal(with_problems(crawl(visitor)), [])
        contains(visitor.outcome(visitor.confirm(PAUSE)).text, 'Paused queue "mail".')


@test
def standby(db):
    """a standby without the preloaded library shows the pages, and says why it cannot act"""
    fill(db)
    folder = os.path.dirname(os.environ["QUEEN_SERVER_DATA"])

    def run(*command):
        subprocess.run([AS_USER, *command], cwd=folder, check=True)

    run("pg_basebackup", "-h", folder, "-p", os.environ["PGPORT"], "-U", "postgres", "-D", "standby",
        "-RN", "-c", "fast")
    run("pg_ctl", "-s", "-D", "standby", "-l", "standby.log", "-o", "-p 1 -c shared_preload_libraries=", "start")
    try:
        with Site(db, "-p", "1") as site:
            visitor = site.visitor()
            equal([link for link in crawl(visitor) if link.startswith("/action")], [])
            contains(visitor.get(PAUSE).text, "this server is a standby, on which nothing can be changed")
    finally:
        run("pg_ctl", "-s", "-D", "standby", "-m", "immediate", "stop")


main()
