"""Jobs that wait: on a job's page, in queen show, in counts and actions, and with queen work."""
# tier: more
import html
import json
import re

from harness import contains, equal, main, test, until
from site_harness import Site, add_role, address

HOSTILE = "<b id=x>\u202e"


def job(name, queue, *needs, **more):
    return {"name": name, "queue": queue, "message": {"of": name}, **({"needs": needs} if needs else {}), **more}


def add_flow(db, *jobs):
    return dict(db.sql("SELECT name, message_id::text FROM queen.enqueue_flow(%s)", json.dumps(jobs)))


def take(db, queue):
    return db.sql("SELECT message_id, receipt FROM queen.dequeue(%s, visibility => '1 hour')", queue)[0]


def await_detail(db, queue, id, text):
    assert until(lambda: text in db.value("SELECT wait_detail FROM queen.get_job(%s, %s)", queue, id))


def stuck_flow(db):
    """The report needs a ready job, and by way of another a dead one."""
    ids = add_flow(db, job("slow", "idle"), job("fetch", "parts"), job("sum", "sums", "fetch"),
                   job("report", "reports", "slow", "sum"), job("mail", "reports", "report"))
    db.sql("SELECT queen.fail(%s, %s, 'no such file')", *take(db, "parts"))
    await_detail(db, "sums", ids["sum"], "is dead")
    return ids


def part(page, id):
    """The markup from this element up to the next that has an id."""
    equal(page.status, 200)
    return page.body.split(f' id="{id}"')[1].split(' id="')[0]


def link(markup, label):
    found = re.search(f'href="([^"#]*)[^>]*>(<svg.*?</svg>|<b>)?{label}<', markup)
    return found and html.unescape(found[1])


def text(db, *arguments, **options):
    return db.queen(*arguments, "--format", "table", **options).stdout.decode()


def holdup(db, id, **options):
    return [each["name"] for each in db.rows("show", id, **options)[0]["held_up_by"]]


@test
def _(db):
    """the page and queen show lead past a ready job to a dead one, which can be retried there"""
    ids = stuck_flow(db)
    equal(holdup(db, ids["mail"]), ["report", "sum", "fetch"])
    contains(text(db, "show", ids["report"]), "Needs", "Needed by", "no such file", f"queen run parts {ids['fetch']}")
    contains(text(db, "status", "--fail-on", "never"), "queen ls sums --state waiting")
    with Site(db) as site:
        visitor = site.visitor()
        page = visitor.get(address("/message", id=ids["report"]))
        contains(part(page, "holdup"), ids["fetch"], ids["sum"], "no such file")
        contains(part(page, "needs"), ids["slow"], ids["sum"])
        contains(part(page, "steps"), "0 of 2 jobs completed")
        contains(part(page, "dependents"), ids["mail"])
        contains(part(visitor.get(link(part(page, "holdup"), "fetch")), "dependents"), ids["sum"])
        contains(visitor.outcome(visitor.confirm(link(page.body, "Retry that job"))).text, "1 dead letter")
        await_detail(db, "sums", ids["sum"], "0 of 1")
        equal(holdup(db, ids["report"]), ["slow"])

        plain = db.value("SELECT queen.enqueue('idle', '1')")
        assert 'id="flow"' not in visitor.get(address("/message", id=plain)).body
        assert "steps" not in db.rows("show", plain)[0]


@test
def _(db):
    """a dead job is found behind more needs than a search looks at, and the search of a long chain ends"""
    names = [f"n{n}" for n in range(1500)]
    ids = add_flow(db, *(job(name, "idle") for name in names), job("last", "parts"), job("all", "sums", *names, "last"))
    db.sql("SELECT queen.fail(%s, %s, 'broken')", *take(db, "parts"))
    await_detail(db, "sums", ids["all"], "is dead")
    equal(holdup(db, ids["all"]), ["last"])
    equal([row["name"] for row in db.rows("show", ids["all"], "--step", "needs")], [*names, "last"])
    equal([row["name"] for row in db.rows("show", ids["all"], "--step", "needs", "--only", "dead")], ["last"])
    contains(text(db, "show", ids["all"]), "1,501", "--step needs")
    contains(db.error("show", ids["all"], "--step", "other"), 'no step "other"')
    contains(db.error("show", ids["all"], "--only", "dead", status=2), "needs --step")

    ids = add_flow(db, *(job(names[n], "chain", *names[n + 1:60][:1]) for n in range(60)))
    equal(holdup(db, ids["n0"]), names[1:26])


@test
def _(db):
    """children and steps come in pages; names and results stay text, and are masked"""
    db.sql("SELECT queen.enqueue('albums', '1')")
    id, receipt = take(db, "albums")
    names = [HOSTILE, *(f"photo{n}" for n in range(1, 25))]
    secret = json.dumps("secret" + HOSTILE)
    db.sql("SELECT queen.enqueue_children(%s, %s, %s, %s, %s)", id, receipt, HOSTILE,
           json.dumps([job(name, "photos") for name in names]), json.dumps({"on_failure": "run"}))
    for n in range(20):
        db.sql("SELECT queen.save_step(%s, %s, %s, %s)", id, receipt, f"step{n}", secret)
    db.sql("SELECT queen.await_step(%s, %s, %s)", id, receipt, HOSTILE)
    db.sql("SELECT queen.complete(%s, %s, result => %s)", *take(db, "photos"), secret)
    db.sql("SELECT queen.fail(%s, %s, 'blurred')", *take(db, "photos"))
    await_detail(db, "albums", id, "2 of 25")

    # this parent goes on without a dead child
    equal(holdup(db, id), ["photo2"])
    equal(db.rows("show", id)[0]["jobs"][0]["result"], json.loads(secret))
    assert "\u202e" not in text(db, "show", id) + text(db, "show", id, "--step", HOSTILE)
    with Site(db) as site, Site(db, "--mask", "of") as masked:
        visitor, target, seen = site.visitor(), address("/message", id=id), []
        page = visitor.get(target)
        contains(page.text, "1 of 25 jobs completed, 1 ended otherwise", r"Children of <b id=x>\u202e", "secret<b")
        assert "<b id=x>" not in page.body and "\u202e" not in page.body and "step19" not in page.body
        contains(visitor.get(link(part(page, "steps"), "Next")).text, "step19")
        equal(re.findall(r"<b>(photo\d+)", part(visitor.get(link(page.body, "Dead")), "needs")), ["photo1"])
        for parameter in ("only", "jobs_after", "steps_after"):
            contains(part(visitor.get(f"{target}&{parameter}=x"), "flow"), "invalid")
        hidden = masked.visitor().get(target).text
        assert "photo2" in hidden and "secret" not in hidden and '"photo2"' not in hidden
        while target:
            children = part(visitor.get(target), "needs")
            seen += re.findall(r"<b>(photo\d+)", children)
            target = link(children, "Next")
        equal(seen, names[1:])


@test
def _(db):
    """a reader of one queue sees the flow as far as it may, and a consumer sees the job"""
    ids = stuck_flow(db)
    add_role(db, "clerk", "grant_reader(%s, 'sums')")
    add_role(db, "hand", "grant_consumer(%s)")
    db.sql("SELECT queen.collect()")
    clerk, hand = ({"PGUSER": role, "PGPASSWORD": f"{role}'s"} for role in ("clerk", "hand"))
    equal(holdup(db, ids["sum"], **clerk), ["fetch"])
    contains(db.error("show", ids["sum"], status=0, **hand), "needs the reader")
    for role in (clerk, hand):
        equal(db.rows("ls", **role)[-1]["waiting"], 1)
    with Site(db, "--login") as site:
        page = site.visitor("clerk").get(address("/message", id=ids["sum"]))
        contains(part(page, "holdup"), "fetch", "dead", "may not read")
        assert "href=\"/" not in part(page, "holdup") and "no such file" not in page.text
        visitor = site.visitor("hand")
        contains(visitor.get(address("/message", id=ids["sum"])).text, "which is dead", "reader right")
        assert 'id="flow"' not in visitor.get(address("/message", id=ids["slow"])).body
        contains(visitor.get("/messages").text, "Waiting 3")


@test
def _(db):
    """waiting jobs are counted, listed and cancelled"""
    stuck_flow(db)
    db.sql("SELECT queen.collect()")
    equal({row["queue"]: row["waiting"] for row in db.rows("ls")}, {"idle": 0, "parts": 0, "reports": 2, "sums": 1})
    equal([(row["waiting"], row["messages"]) for row in db.rows("show", "reports")], [(2, 2)])
    equal([row["wait_reason"] for row in db.rows("ls", "sums", "--state", "waiting")], ["needs_dead_job"])
    assert re.search(rb'queen_jobs_waiting{.*"reports".*} 2\n', db.queen("metrics").stdout)
    with Site(db) as site:
        visitor = site.visitor()
        contains(visitor.get("/").text, "Waiting3", "wait for dead ones")
        contains(visitor.get("/queue?name=reports").text, "Waiting2")
        contains(visitor.get("/queues").body, "queue=reports&amp;state=waiting")
        contains(visitor.get("/messages?queue=reports&state=waiting").text, "Waiting 2", "Cancel all")
        assert "Waiting" not in visitor.get("/messages?queue=idle").text
    for command in ("purge", "drop"):
        contains(text(db, command, "reports", "--dry-run"), "2 waiting")
    contains(text(db, "cancel", "reports", "--all", "--yes"), "Cancelled 2 jobs")


@test
def _(db):
    """running a waiting job says that this ends its wait, and asks first"""
    ids = stuck_flow(db)
    for more in ([], [ids["mail"]], ["--message", "2"]):
        contains(db.error("run", "reports", ids["report"], *more, status=2), "--yes")
    contains(text(db, "run", "reports", ids["report"], "--yes"), "ended its wait")
    with Site(db) as site:
        visitor = site.visitor()
        target = link(visitor.get(address("/message", id=ids["mail"])).body, "End the wait and run now")
        contains(visitor.get(target).text, "ends the wait of 1 waiting job", "0 of 1 have ended")
        contains(part(visitor.outcome(visitor.confirm(target)), "steps"), "timed out")


@test
def _(db):
    """a dead job that goes back to waiting counts as retried"""
    ids = add_flow(db, job("a", "parts"), job("b", "parts"), job("c", "sums", "a", "b"), job("d", "sums", "a", "b"))
    db.queen("cancel", "parts", ids["a"])
    assert until(lambda: db.value("SELECT count(*) FROM queen.search_dead('sums')") == 2)
    contains(text(db, "run", "sums", ids["c"]), "waits again")
    db.queen("dead", "sums", ids["d"], "--retry")
    equal(len(db.rows("ls", "sums", "--state", "waiting")), 2)


@test
def _(db):
    """queen work --until-empty runs a flow to its end, through a retry, and leaves a job that cannot go on"""
    names = [f"n{n}" for n in range(8)]
    db.sql("""SELECT queen.create_queue(q, 'work', '{"retry_delay": 0}') FROM unnest('{q0,q1}'::text[]) q""")
    ids = add_flow(db, *(job(name, f"q{n % 2}", *names[:n]) for n, name in enumerate(names)),
                   job("never", "idle"), job("left", "q0", "never"))
    add_role(db, "laborer", "grant_consumer(%s)")
    done = db.rows("work", "q0", "q1", "--until-empty", "--", "sh", "-c", '[ "$QUEEN_ATTEMPT" -gt 1 ]',
                   PGUSER="laborer", PGPASSWORD="laborer's")
    equal([row["message_id"] for row in done if row["outcome"] == "completed"], [ids[name] for name in names])
    equal([row["message_id"] for row in db.rows("ls", "q0")], [ids["left"]])


main()
