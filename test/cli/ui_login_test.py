"""queen ui where visitors log in as database roles. Roles outlast a test's database, so each test has its own."""
# tier: more
import os
import tempfile
from pathlib import Path

from harness import Pooler, Postgres, contains, equal, main, test, until
from site_harness import PAUSE, Site, add_role, address, fill, is_paused, sessions

ADMIN = "grant_admin(%s)"
PUBLIC = "https://ops.example.com"


@test
def own_rights(db):
    """each visitor has their own connection and rights, and is told which right is missing"""
    db.sql("SELECT queen.create_queue('mail', 'work')")
    add_role(db, "ann", ADMIN)
    add_role(db, "bob", "grant_producer(%s)")
    with Site(db, "--login") as site:
        equal((site.token, sessions(db)), ("", 0))
        ann, bob = site.visitor("ann"), site.visitor("bob")
        refused = bob.confirm(PAUSE)
        equal(refused.status, 403)
        contains(refused.text, "bob@", "needs the admin right")
        contains(site.log(), 'role "bob", pause on queue "mail": error: permission denied')
        contains(ann.outcome(ann.confirm(PAUSE)).text, "ann@", 'Paused queue "mail".')
        equal(sessions(db, "usename NOT IN ('ann', 'bob')"), 0)


@test
def tenants(db):
    """a visitor sees and changes only the queues of their tenant"""
    add_role(db, "shop", ADMIN)
    db.sql("ALTER ROLE shop SET queen.tenant = '6f1c9a52-31c8-4f4e-9c1d-2b7a0e4f8d10'")
    shop = {"user": "shop", "password": "shop's"}
    db.sql("SELECT queen.create_queue('mail', 'work'), queen.create_queue('payroll', 'work')")
    db.sql("SELECT queen.create_queue('mail', 'work')", **shop)
    with Site(db, "--login") as site:
        visitor = site.visitor("shop")
        equal([link for link, answer in visitor.crawl("/").items() if "payroll" in answer.body], [])
        equal(visitor.get(address("/action", do="cancel-jobs", queue="payroll", all="yes")).status, 404)
        visitor.confirm(PAUSE)
    equal((is_paused(db), is_paused(db, **shop)), (False, True))


@test
def no_credentials(db):
    """neither the process's passwords nor the server's trust let a visitor in"""
    add_role(db, "cat", ADMIN)
    with tempfile.NamedTemporaryFile("w") as file:
        print("*:*:*:*:cat's", file=file, flush=True)
        with Site(db, "--login", "-d", f"dbname={db.name} user=cat password='cat\\'s'", PGUSER="cat",
                  PGPASSWORD="cat's", PGPASSFILE=file.name) as site:
            stranger = site.stranger()
            attempts = (("cat", ""), ("cat", "\0"), ("cat", "wrong"), ("", "cat's"), ("\0", "cat's"),
                        ("postgres", "cat's"), ("none", "cat's"), ("x user=cat", "cat's"))
            answers = [stranger.log_in(role, password) for role, password in attempts]
            equal({(answer.status, answer.text) for answer in answers}, {(401, answers[0].text)})
            equal((stranger.cookie, stranger.get("/?token=").status), (None, 401))
            contains(site.log(), 'login of "postgres" from 127.0.0.1 failed: the server did not ask for the password')
            site.visitor("cat")


@test
def ending(db):
    """a session ends with its logout, its time, and its password"""
    db.sql("SELECT queen.create_queue('mail', 'work')")
    add_role(db, "dan", ADMIN)
    with Site(db, "--login") as site:
        visitor = site.visitor("dan")
        cookie = visitor.cookie
        equal(visitor.post("/logout", {}).status, 403)
        contains(visitor.post("/logout", visitor.form(PAUSE)).headers["Set-Cookie"], "Max-Age=0")
        equal(visitor.get(PAUSE, Cookie=cookie).status, 401)
        assert until(lambda: sessions(db) == 0, 30)

        with Site(db, "--login", "--session-time", "1ms") as brief:
            hasty = brief.visitor("dan")
            assert until(lambda: hasty.get(PAUSE).status == 401, 30)

        visitor = site.visitor("dan")
        db.sql("ALTER ROLE dan PASSWORD 'new'")
        db.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'dan'")
        assert until(lambda: sessions(db) == 0)
        contains(visitor.get(PAUSE).text, "no longer accepts your login")
        db.sql("ALTER ROLE dan PASSWORD %s", "dan's")
        equal(visitor.get(PAUSE).status, 401)


@test
def throttle(db):
    """guessing is throttled for each client, and does not lock the role's owner out"""
    add_role(db, "eve")
    with Site(db, "--public-url", PUBLIC) as site:
        def status(role, password, client):
            return site.stranger().log_in(role, password, X_Forwarded_For=client).status

        # what precedes the proxy's own entry is the client's invention
        equal([status("eve", "guess", f"198.51.100.{n}, 192.0.2.1") for n in range(6)], [401] * 5 + [429])
        equal(status("eve", "eve's", "192.0.2.1"), 429)
        equal([status("eve", "eve's", "192.0.2.2") for _ in range(6)], [303] * 6)
        equal([status(f"role{n}", "", "192.0.2.3") for n in range(21)], [401] * 20 + [429])
        equal([status("fay", "", f"203.0.113.{n}") for n in range(101)], [401] * 100 + [429])


@test
def full_server(db):
    """a server without a free connection does not end a login"""
    add_role(db, "ida", ADMIN)
    with Site(db, "--login") as site:
        visitor = site.visitor("ida")
        db.sql("ALTER ROLE ida CONNECTION LIMIT 0")
        db.sql("SELECT pg_terminate_backend(pid, 180000) FROM pg_stat_activity WHERE usename = 'ida'")
        equal([visitor.get("/").status for _ in range(2)], [503, 503])
        db.sql("ALTER ROLE ida CONNECTION LIMIT -1")
        equal(visitor.get("/").status, 200)


@test
def proxy(db):
    """behind a proxy, links have the prefix, the cookie is secure, and only the public origin may post"""
    fill(db)
    add_role(db, "gus", ADMIN)
    with Site(db, "--public-url", "https://OPS.example.com:443/queen/") as site:
        equal(site.address, f"{PUBLIC}/queen/")
        visitor = site.stranger()
        equal(visitor.log_in("gus", "gus's", Origin=f"http://127.0.0.1:{site.port}").status, 403)
        answer = visitor.log_in("gus", "gus's", Host="ops.example.com")
        equal(answer.headers["Location"], "/queen/")
        contains(answer.headers["Set-Cookie"], "__Secure-queen", "; Path=/queen;", "; Secure")
        equal(visitor.get("/queen/", Host="example.com").status, 421)
        # the proxy may take the prefix off, or not
        equal([visitor.get(target).status for target in ("/queen", "/queen" + PAUSE, PAUSE)], [200] * 3)
        links = visitor.crawl("/queen/")
        equal([link for link in links if not link.startswith("/queen/")], [])
        contains({link.partition("?")[0] for link in links}, "/queen/message", "/queen/action", "/queen/logout")


@test
def pooled(db):
    """a login works through a pooler, unless that would give the visitor another role"""
    add_role(db, "hal", ADMIN)
    server = Postgres()
    os.environ["PGPORT"] = db.environment["PGPORT"] = str(server.port)
    with tempfile.TemporaryDirectory() as directory:
        pooler = Pooler(directory, server)
        pooler.stop()
        Path(directory, "roles").write_text('"hal" "hal\'s"\n', encoding="utf-8")
        ini = Path(directory, "pgbouncer.ini")
        own = f"[databases]\nown = host={os.environ['PGHOST']} port={server.port} dbname={db.name}"
        ini.write_text(ini.read_text(encoding="utf-8").replace("[databases]", own)
                       .replace("auth_type = any", "auth_type = scram-sha-256"), encoding="utf-8")
        pooler.start()
        try:
            through = ["--login", "-h", "127.0.0.1", "-p", str(pooler.port)]
            with Site(db, *through, "-d", "own") as site:
                contains(site.visitor("hal").get("/").text, "hal@own")
            with Site(db, *through) as site:
                equal(site.stranger().log_in("hal", "hal's").status, 401)
                contains(site.log(), 'the connection belongs to role "postgres"')
        finally:
            pooler.stop()


main()
