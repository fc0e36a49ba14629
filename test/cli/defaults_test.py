"""The defaults of 1.4, and what keeps the scripts of 1.2 working."""
# tier: more
from harness import contains, equal, main, test
from reading import fails, keys, lines, notes
from workers import Endpoint, create, send


@test
def retries(db):
    """--defaults 1.4 and QUEEN_DEFAULTS choose the standard retries, unless an option says otherwise"""
    for n, (options, variable, attempts) in enumerate([
            ([], "", 5), (["--defaults=1.4"], "", 25), ([], "1.4", 25), (["--defaults=1.3"], "1.4", 5),
            (["--retries=queue"], "1.4", 5)]):
        db.sql("SELECT queen.enqueue(%s, '1')", queue := f"jobs{n}")
        db.queen("work", queue, "--until-empty", *options, "--", "true", QUEEN_DEFAULTS=variable)
        equal(db.value("SELECT value FROM queen.list_options(%s) WHERE name ^@ 'max_deliver'", queue), attempts)


@test
def unlimited(db):
    """--retries unlimited holds for the worker's group, and --start latest leaves out the backlog"""
    db.sql("SELECT queen.push('events', '1')")
    equal(db.rows("work", "events", "-g", "g", "--until-empty", "--retries=unlimited", "--start=latest",
                  "--", "false"), [])
    equal(db.value("SELECT value FROM queen.list_options('events', 'g') WHERE name = 'max_deliveries'"), "unlimited")
    contains(db.error("work", "events", "--start=now", "--", "true", status=2), "earliest", "latest")


@test
def unknown(db):
    """an unknown version is refused"""
    contains(db.error("work", "jobs", "--defaults=1.5", "--", "true", status=2), "1.5", "1.4")
    contains(db.error("work", "jobs", "--", "true", status=2, QUEEN_DEFAULTS="yes"), "yes", "QUEEN_DEFAULTS")


@test
def corrected(db):
    """with the defaults of 1.4 a corrected job gets a new idempotency key, and without them there is a warning"""
    for options, distinct, warnings in ([], 1, 1), (["--defaults=1.4"], 2, 0), (["--idempotency-key=id"], 1, 0):
        job = db.value("SELECT queen.enqueue('jobs', '1')")
        with Endpoint(lambda request: 422) as endpoint:
            work = "work", "jobs", "--until-empty", "--url", endpoint.url, *options
            equal(db.error(*work, status=0).count("--defaults 1.4"), warnings)
            db.queen("run", "jobs", job, "--message", "2")
            db.queen(*work)
        equal(len({request.headers["Idempotency-Key"] for request in endpoint.requests}), distinct)


@test
def gone(db):
    """--on-410 retry retries"""
    create(db)
    send(db, 1)
    answers = iter([410, 200])
    with Endpoint(lambda request: next(answers)) as endpoint:
        rows = db.rows("work", "jobs", "--until-empty", "--on-410", "retry", "--url", endpoint.url)
    equal([row["outcome"] for row in rows], ["failed", "completed"])


@test
def omitted_cells(db):
    """a script that describes its table may omit last cells, but a file that is cut off is refused"""
    text, described = "id,name,note\n1,Ann,vip\n2,Bob\n3,Eve\n", ("--input=csv", "--header-line=1")
    equal(lines("-", text, *described), [2, 3, 4])
    contains(notes("-", text, *described), "2 rows with fewer cells")
    equal(lines("-", text, *described, "--skip-bad"), [2])
    fails(["line 4", "cut off"], "-", text[:-2], *described)
    fails(["line 5", "lack its quotes"], "-", text + "a second line\n", *described)


@test
def exact_keys(db):
    """a key that loses its .0 is noted once, and --exact-keys keeps it"""
    for text, kind in ("id,name\n7.0,Ann\n8.0,Bob\n", "--input=csv"), ("7.0 Ann\n8.0 Bob\n", "--input=lines"):
        equal(keys("-", text, kind, key="1"), ["7", "8"])
        equal(notes("-", text, kind, key="1").count("--exact-keys"), 1)
        equal(keys("-", text, kind, "--exact-keys", key="1"), ["7.0", "8.0"])


@test
def last_row(db):
    """a last row without its first cell is refused only if it has a sum"""
    for first, second, total in [("25.00", "9.50", "34.5"), ("1.025,00 €", "-25,50 €", "999,50 €"),
                                 ("$1,025.00", "($925.00)", "$100"), ("9.50 EUR", "25 EUR", "34.50"),
                                 ("USD 10", "USD 30", "40"), ("100", "\u221230", "70"), ("5", "-5", "0.00"),
                                 ("9:45", "0:30", "10:15")]:
        text = f"coupon;order_id;amount\nSPRING;4711;{first}\nWELCOME;4712;{second}\n"
        equal(lines("a.csv", text + ";4713;12.00\n"), [2, 3, 4])
        fails(["line 4", "totals"], "a.csv", text + f";2;{total}\n")
    text = "coupon,id,time,shipping\nSPRING,1,09:15,0\nWELCOME,2,10:00,4.90\n,3,11:30,4.90\n"
    contains(notes("a.csv", text), "so it is a message")


main()
