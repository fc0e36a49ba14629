"""queen ui with a token: who is served, the limits of a request, its connections, and how it stops."""
# tier: more
import contextlib
import http.client
import os
import re
import select
import subprocess
import tempfile
import types
from concurrent.futures import ThreadPoolExecutor

from harness import contains, equal, main, test, until
from servers import AS_USER
from site_harness import PAUSE, Answer, Site, Visitor, address, fill, is_paused, locked, sessions

RETRY = address("/action", do="retry-dead", queue="mail", all="yes")
ALL_QUEUES = "LOCK queen.queues"


def raw(site, request):
    with site.connect() as link:
        link.sendall(request)
        response = http.client.HTTPResponse(link)
        response.begin()
        return Answer(response)


@test
def token(db):
    """nothing is shown or done without the token, or with a wrong one"""
    fill(db)
    with Site(db) as site:
        form = site.visitor().form(PAUSE)
        stranger = site.stranger()
        for guess in ("", site.token[:-1], site.token + "0", site.token + "%00", site.token.upper()):
            equal(stranger.get(f"/queues?token={guess}").status, 401)
            equal(stranger.post("/login", {"token": guess}).status, 401)
        for page in ("/", "/dead?queue=mail", PAUSE, "/nowhere"):
            answer = stranger.get(page, Cookie=f"queen-{site.port}={site.token}")
            equal((answer.status, db.name in answer.body, "no such" in answer.body), (401, False, False))
        equal(stranger.post(PAUSE, form).status, 401)
        equal((stranger.cookie, is_paused(db)), (None, False))


@test
def exchange(db):
    """the token is exchanged for a cookie that is not the token, and a shared link survives the login"""
    fill(db)
    with Site(db) as site:
        answer = site.stranger().get(f"{PAUSE}&token={site.token}")
        equal((answer.status, answer.headers["Location"]), (303, PAUSE))
        contains(answer.headers["Set-Cookie"], f"queen-{site.port}=", "; HttpOnly", "; SameSite=Lax")
        assert site.token not in answer.headers["Set-Cookie"]

        colleague = site.stranger()
        submit = re.search(r'method="post" action="([^"]*)"', colleague.get(PAUSE).body)[1]
        contains(colleague.outcome(colleague.post(submit, {"token": site.token})).text, 'Pause queue "mail"')
        # another port of the host can set a cookie of the same name
        equal(colleague.get(PAUSE, Cookie=f"queen-{site.port}=other; a=b; {colleague.cookie}").status, 200)


@test
def given_token(db):
    """a token from a file or a variable is used and not printed, and a short one is refused"""
    secret = "a token with & in it"
    with tempfile.NamedTemporaryFile("w") as file:
        print(secret, end="\r\n", file=file, flush=True)
        for arguments, environment in ((["--token-file", file.name], {}), ([], {"QUEEN_UI_TOKEN": secret})):
            with Site(db, *arguments, **environment) as site:
                equal(site.address, f"http://127.0.0.1:{site.port}/")
                equal(site.stranger().get(address("/", token=secret)).status, 303)
    contains(db.error("ui", status=2, QUEEN_UI_TOKEN=""), "the token has 0 characters")
    contains(db.error("ui", "--token-file", "/dev/null", status=2), "the token has 0 characters")
    contains(db.error("ui", "--token-file", file.name), "could not open file", file.name)


def other_user(db):
    """a cookie is of no use to another user of the machine"""
    fill(db)
    with Site(db) as site:
        script = ("import http.client, sys; link = http.client.HTTPConnection('127.0.0.1', int(sys.argv[1]));"
                  "link.request('GET', sys.argv[2], headers={'Cookie': sys.argv[3]}); print(link.getresponse().status)")
        command = ["/usr/bin/python3", "-c", script, str(site.port), PAUSE, site.visitor().cookie]
        equal([subprocess.check_output(prefix + command, cwd="/") for prefix in ([], [AS_USER])], [b"200\n", b"401\n"])


if os.geteuid() == 0:   # nobody else can become another user
    test(other_user)


@test
def host(db):
    """another Host is refused, even with the token; a tunnel's port is not"""
    fill(db)
    with Site(db) as site:
        visitor = site.visitor()
        for name in ("other.example", f"other.example:{site.port}", "127.0.0.1.example", "localhost.example", ""):
            answer = visitor.get(f"{PAUSE}&token={site.token}", Host=name)
            equal((answer.status, answer.headers["Content-Type"]), (421, "text/plain; charset=utf-8"))
        for name in ("localhost:9", "LOCALHOST", "[::1]:9"):
            equal(visitor.get(PAUSE, Host=name).status, 200)


@test
def forgery(db):
    """a form needs both our origin and the session's CSRF token, and GET changes nothing"""
    fill(db)
    with Site(db) as site:
        visitor = site.visitor()
        form = visitor.form(PAUSE)
        for origin in (None, "null", "http://127.0.0.1:9", "http://other.example", site.origin + "0"):
            equal(visitor.post(PAUSE, form, Origin=origin).status, 403)
            equal(site.stranger().post("/login", {"token": site.token}, Origin=origin).status, 403)
        for csrf in ("", site.token, site.visitor().form(PAUSE)["csrf"]):
            equal(visitor.post(PAUSE, {**form, "csrf": csrf}).status, 403)
        equal(visitor.get(PAUSE, Sec_Fetch_Site="same-site", Sec_Fetch_Dest="image").status, 403)
        equal(visitor.get(PAUSE, Sec_Fetch_Site="cross-site", Sec_Fetch_Dest="document").status, 200)
        equal(visitor.request("PUT", PAUSE).status, 405)
        equal(is_paused(db), False)
        equal((visitor.post(PAUSE, form).status, is_paused(db)), (303, True))


@test
def headers(db):
    """every answer has the headers of safety, and is neither compressed nor cut into ranges"""
    fill(db)
    with Site(db) as site:
        visitor = site.visitor()
        page = visitor.get(PAUSE, Accept_Encoding="gzip, br", Range="bytes=0-1,0-1")
        style = visitor.get(re.search(r'stylesheet" href="([^"]*)"', page.body)[1])
        equal((page.status, page.headers["Content-Encoding"], page.headers["Cache-Control"]), (200, None, "no-store"))
        contains(style.headers["Cache-Control"], "immutable")
        for answer in (page, style, site.stranger().get("/"), visitor.get("/nowhere"), visitor.get("/?" + "a" * 9000)):
            contains(answer.headers["Content-Security-Policy"], "default-src 'none'", "frame-ancestors 'none'")
            assert "unsafe" not in answer.headers["Content-Security-Policy"]
            equal(answer.headers["X-Content-Type-Options"], "nosniff")
        for path in ("/assets/", "/assets/layout.html", "/assets/../../../etc/passwd", "/assets/none.css"):
            equal(visitor.get(path).status, 404)


@test
def too_large(db):
    """a request that is too large is refused before it is read"""
    fill(db)
    with Site(db) as site:
        visitor = site.visitor()
        head = f"Host: 127.0.0.1:{site.port}\r\nOrigin: {site.origin}\r\nCookie: {visitor.cookie}\r\n"
        for request, status in ((f"POST {PAUSE} HTTP/1.1\r\n{head}Content-Length: {2**24 + 1}\r\n\r\n", 413),
                                (f"POST {PAUSE} HTTP/1.1\r\n{head}Content-Length: {2**64}\r\n\r\n", 413),
                                (f"POST /login HTTP/1.1\r\n{head}Content-Length: 9000\r\n\r\n", 413),
                                (f"POST {PAUSE} HTTP/1.1\r\n{head}Content-Length: -1\r\n\r\n", 400),
                                (f"POST {PAUSE} HTTP/1.1\r\n{head}Transfer-Encoding: chunked\r\n\r\n", 411),
                                (f"GET /?{'a' * 9000} HTTP/1.1\r\n{head}\r\n", 414),
                                (f"GET /?{'a' * 100000}", 414),
                                (f"GET / HTTP/1.1\r\n{head}A: {'b' * 33000}\r\n\r\n", 431),
                                (f"GET / HTTP/1.1\r\n{head}" + "A: b\r\n" * 10000 + "\r\n", 431)):
            answer = raw(site, request.encode())
            equal((answer.status, answer.text != ""), (status, True))
        # a browser reads the answer only when it has sent everything
        equal(site.stranger().post("/login", {"token": "a" * 2**24}).status, 413)
        form = visitor.form(PAUSE)
        contains(visitor.post(PAUSE, {**form, "shown": "a&" * 20000}).text, "more than 10000 fields")
        equal(visitor.get(PAUSE, Range="bytes=" + "-," * 4000 + "-").status, 200)
        equal(visitor.get(PAUSE, Range="bytes=" + "0" * 8000 + "-").status, 200)
        equal(is_paused(db), False)


@test
def slow_clients(db):
    """clients that never finish their requests make room for one that does"""
    fill(db)
    with Site(db) as site, contextlib.ExitStack() as stack:
        visitor = site.visitor()
        login = "POST /login HTTP/1.1\r\nHost: localhost\r\nOrigin: http://localhost\r\nContent-Length: 9\r\n\r\n"
        slow = [stack.enter_context(site.connect()) for _ in range(200)]
        for link in slow:
            link.sendall(login.encode())
        equal(visitor.get(PAUSE).status, 200)
        equal(slow[0].recv(100), b"")
        # had they run into their time limit instead, these would be gone too
        equal(select.select(slow[-100:], [], [], 0)[0], [])
        assert until(lambda: len(os.listdir(f"/proc/{site.process.pid}/task")) <= 130)


@test
def endless_head(db):
    """a client is dropped if its head never ends, although it keeps sending"""
    with Site(db) as site, site.connect() as link:
        link.sendall(b"GET / HTTP/1.1\r\nA: ")
        assert until(lambda: link.send(b"a") and select.select([link], [], [], 0.2)[0])


@test
def time_limit(db):
    """a statement that takes too long is cancelled, and the page says so"""
    fill(db)
    with Site(db, "--timeout", "1s") as site:
        visitor = site.visitor()
        with locked(db, ALL_QUEUES):
            contains(visitor.get(RETRY).text, "took too long", "1 s", "--timeout")
            equal(sessions(db, "wait_event_type = 'Lock'"), 0)
        assert until(lambda: visitor.get(RETRY).status == 200)


@test
def one_part(db):
    """a part that takes too long leaves the rest of its page"""
    fill(db)
    with Site(db, "--timeout", "1s") as site, locked(db, "LOCK queen.log_timers"):
        visitor = site.visitor()
        # on a busy machine, the other statements of the page may need a second try
        assert until(lambda: (page := visitor.get("/schedules?queue=mail")).status == 200
                     and "took too long" in page.text)


def fill_download(db):
    """More than the sockets hold, so that the program waits for us."""
    db.sql("SELECT queen.create_queue('mail', 'work')")
    db.sql("SELECT queen.enqueue('mail', to_jsonb(repeat('a', 10000))) FROM generate_series(1, 3000)")
    db.sql("SELECT queen.fail(message_id, receipt, 'boom') FROM queen.dequeue('mail', 3000)")


def begin_download(site, version="1.1"):
    with site.connect() as link:
        link.sendall(f"GET /dead/download?queue=mail&format=ndjson HTTP/{version}\r\n"
                     f"Host: localhost\r\nCookie: {site.visitor().cookie}\r\n\r\n".encode())
        response = http.client.HTTPResponse(link)
        response.begin()
        return response


def assert_broken(response):
    with contextlib.suppress(ConnectionResetError):
        raise AssertionError(f"got {len(response.read())} bytes as if they were all")


@test
def abandoned_download(db):
    """a download that nobody reads gives its connection back, and does not delay a stop"""
    fill_download(db)
    with Site(db) as site:
        for _ in range(5):   # one more than the pool has
            begin_download(site).close()
        equal(begin_download(site).read().count(b"\n"), 3000)
        stalled = begin_download(site, "1.0")
        site.process.terminate()
        equal(site.process.wait(), 0)
        assert_broken(stalled)


@test
def broken_download(db):
    """a download that loses its connection does not look complete"""
    fill_download(db)
    with Site(db, "--timeout", "0") as site:
        for version in ("1.1", "1.0"):
            response = begin_download(site, version)
            db.sql("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'queen ui'")
            assert_broken(response)
        contains(site.log(), "a download has failed")


@test
def pool(db):
    """many requests share four connections, and one that the server has ended is not used again"""
    fill(db)
    with Site(db, "--timeout", "0") as site, ThreadPoolExecutor(12) as threads:
        visitor = site.visitor()
        with locked(db, ALL_QUEUES):
            answers = [threads.submit(visitor.get, RETRY) for _ in range(12)]
            assert until(lambda: sessions(db, "wait_event_type = 'Lock'") >= 4)
            assert until(lambda: len(os.listdir(f"/proc/{site.process.pid}/task")) > 12)
        equal({answer.result().status for answer in answers}, {200})
        assert until(lambda: sessions(db) <= 4, 30)
        db.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'queen ui'")
        assert until(lambda: sessions(db) == 0)
        equal(visitor.get(RETRY).status, 200)


@test
def stop(db):
    """a stop lets an action finish, and waits neither for a slow page nor for a silent client"""
    fill(db)
    with Site(db, "--timeout", "0") as site, ThreadPoolExecutor(2) as threads, site.connect():
        visitor = site.visitor()
        form = visitor.form(PAUSE)
        with locked(db, ALL_QUEUES):
            action, page = threads.submit(visitor.post, PAUSE, form), threads.submit(visitor.get, RETRY)
            assert until(lambda: sessions(db, "wait_event_type = 'Lock'") == 2)
            site.process.terminate()
            equal(page.result().status, 503)
        equal((action.result().status, site.process.wait(), is_paused(db)), (303, 0, True))


@test
def closed_log(db):
    """an action reports its outcome although nobody reads the log any more"""
    fill(db)
    with subprocess.Popen(["queen", "ui", "--listen", "0"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          env=db.environment, text=True) as process:
        try:
            process.stdout.readline()
            origin, port, first = re.match(r"(\S+:(\d+))(\S+)", process.stdout.readline()).groups()
            process.stdout.close()
            visitor = Visitor(types.SimpleNamespace(origin=origin, port=int(port)))
            visitor.get(first)
            contains(visitor.outcome(visitor.confirm(PAUSE)).text, 'Paused queue "mail".')
        finally:
            process.terminate()


@test
def start(db):
    """bad options, a port that is taken and a missing database are reported at the start"""
    for arguments, message in ((["--listen", "a:b"], "--listen"), (["--listen", ""], "--listen"),
                               (["--listen", "65536"], "--listen"), (["--listen", ":80"], "--listen"),
                               (["--listen", "0.0.0.0:0"], "needs --public-url"),
                               (["--public-url", "example.com"], "--public-url"),
                               (["--public-url", "https://"], "--public-url"),
                               (["--public-url", 'https://a/"b'], "--public-url"),
                               (["--public-url", "https://a//b"], "--public-url"),
                               (["--login", "--token-file", "f"], "--token-file has no use"),
                               (["--session-time", "0"], "--session-time")):
        contains(db.error("ui", *arguments, status=2), message)
    contains(db.error("ui", "-d", "none", status=3), '"none" does not exist')
    with Site(db) as site:
        contains(db.error("ui", "--listen", str(site.port)), "Address already in use")


main()
