"""queen ui --mask."""
# tier: more
import json

from harness import contains, equal, main, test
from site_harness import Site, address

SECRET = "Hunter"
FIELDS = {"order": "in plain sight", "user": {"Password_1": [{'"]}': SECRET}]}, "url": f"/?password={SECRET}"}
MESSAGES = [
    {"job_class": "PasswordJob", "job_id": "1", "arguments": [FIELDS]},
    {"task": "pickled", "task_id": "2", "args": "()", "kwargs": f"{{'password': '{SECRET}'}}", "body": SECRET},
    {"password": SECRET * 400},  # a list cuts it
]
HEADERS = json.dumps({"kombu": {"headers": {"argsrepr": SECRET}}})
ERROR = f'no account "{SECRET}"\n  at log_in({SECRET})'


def fill(db):
    db.sql("""SELECT queen.create_queue('mail', 'work', '{"keep_finished": "1 day"}'),
                     queen.create_queue('orders', 'log', '{"retry_delay": "1 hour"}')""")
    for end in ("complete(message_id, receipt, to_jsonb(%s::text))", "fail(message_id, receipt, %s)",
                "retry(message_id, receipt, '1 hour', %s)"):
        for message in MESSAGES + MESSAGES[:1] * 2:
            db.sql("SELECT queen.enqueue('mail', %s, headers => %s)", json.dumps(message), HEADERS)
        db.sql("SELECT queen.enqueue_bytes('mail', %s)", json.dumps(SECRET).encode())
        db.sql(f"SELECT queen.{end} FROM queen.dequeue('mail', 10)", ERROR)
    for queue in ("mail", "orders"):
        db.sql("SELECT queen.schedule(%s, 'once', %s, delay => '1 day')", queue, json.dumps(FIELDS))
        db.sql("SELECT queen.declare_cron(%s, 'yearly', '0 0 1 1 *', %s)", queue, json.dumps(FIELDS))
    db.sql("SELECT queen.push('orders', %s, headers => %s)", json.dumps(FIELDS), HEADERS)
    db.sql("SELECT queen.nack(lease, error => %s) FROM queen.pop('orders', 'billing')", ERROR)
    db.sql("SELECT queen.collect()")


def everything(db, *arguments):
    """{link: body} of all pages, confirmations and downloads."""
    with Site(db, *arguments, PGOPTIONS="-c queen.failing_after=0") as site:
        visitor = site.visitor()
        answers = visitor.crawl("/", "/messages?queue=mail&state=retrying")
        links = [f"/dead/download?queue=mail&format={ending}" for ending in ("csv", "ndjson")]
        for (job,) in db.sql("SELECT DISTINCT ON (state, message) message_id FROM queen.list_jobs('mail')"):
            links += [f"/message?id={job}", f"/message?id={job}&download=yes"]
        answers.update({link: visitor.get(link) for link in links})
    equal([link for link, answer in answers.items() if answer.status >= 500], [])
    return {link: answer.body for link, answer in answers.items()}


def having(pages, text):
    return [link for link, body in pages.items() if text in body or text.encode().hex() in body]


@test
def fields(db):
    """a masked field is on no page and in no download, and the rest of its message is shown"""
    fill(db)
    pages = everything(db, "--mask", "token, PASSW")
    equal(having(pages, SECRET), [])
    equal({link.partition("?")[0] for link in having(pages, "in plain sight")},
          {"/messages", "/message", "/dead", "/dead/download", "/schedules", "/cron", "/action"})
    contains(pages["/messages"], "PasswordJob", "no account")
    letter = json.loads(pages["/dead/download?queue=mail&format=ndjson"].splitlines()[0])
    equal(letter["message"]["arguments"], [{**FIELDS, "user": {"Password_1": "[masked]"}, "url": "[masked]"}])


@test
def pairs(db):
    """a value is masked if the string beside it has the name, even where a list cuts that off"""
    def arguments(secret):
        return [[["token", secret], ["page", 2]], ["--password", secret, "-v"], {"name": "password", "value": secret},
                {"val": secret, "more": {"value": 3}, "header": "X-Token"}, {"name": "page", "value": 4}]

    job = db.value("SELECT queen.enqueue('mail', %s)", json.dumps(arguments([SECRET])))
    pairs = ({"value": SECRET * 400, "header": "token"}, repr([("token", SECRET)]), json.dumps(["token", SECRET]))
    for message in pairs:
        db.sql("SELECT queen.enqueue('mail', %s)", json.dumps(message))
    with Site(db, "--mask", "passw,token") as site:
        equal(json.loads(site.visitor().get(f"/message?id={job}&download=yes").body), arguments("[masked]"))
        page = site.visitor().get("/messages?queue=mail").body
    equal(("4 shown" in page, SECRET in page), (True, False))


@test
def all_masked(db):
    """with --mask all no content or error is shown, but types are"""
    fill(db)
    pages = everything(db, "--mask", "all")
    equal([having(pages, text) for text in (SECRET, "in plain sight", "no account", "do=correct")], [[]] * 4)
    contains(pages["/messages"], "PasswordJob")


@test
def errors(db):
    """the values in an error are masked also where it is cut, and in the text of a problem"""
    for queue in "abcdef":
        db.sql("SELECT queen.enqueue_batch(%s, '[1, 2, 3, 4, 5]')", queue)
        db.sql("SELECT queen.retry(message_id, receipt, '0', %s) FROM queen.dequeue(%s, 5)",
               f"LoginError: password={SECRET}" if queue == "b" else f'no account "{f"{SECRET} " * 200}"', queue)
    db.sql("SELECT queen.collect()")
    with Site(db, "--mask", "passw", PGOPTIONS="-c queen.failing_after=0") as site:
        pages = {link: site.visitor().get(link).text
                 for link in ("/?problems=all", "/types", "/messages", "/messages?queue=b&state=failed",
                              "/action?do=cancel-jobs&queue=a&all=yes")}
        contains(site.visitor().get("/messages?cause=password%3Dguess").text, "cannot be searched")
    contains(pages["/?problems=all"], "queue f", "LoginError: [masked]")
    equal(having(pages, SECRET), [])


@test
def searches(db):
    """no search or action tells whether a guess is right, but an id finds its job"""
    fill(db)
    job = db.value("SELECT message_id FROM queen.list_jobs('mail', 'dead', order_by => 'oldest')")
    with Site(db, "--mask", "arguments") as site:
        visitor = site.visitor()
        discard = address("/action", do="discard-dead", queue="mail", all="yes")
        form = visitor.form(discard)
        for name, guess in (("search", "a"), ("error", "a"), ("containing", "1"), ("headers", "1"), ("matching", "1")):
            for target in ("/dead?queue=mail", "/dead/download?queue=mail&format=csv", discard):
                equal(visitor.get(f"{target}&{name}={guess}").status, 403)
            for sent in ({name: guess}, {"shown": f"queue=mail&{name}={guess}"}):
                equal(visitor.post(discard, {**form, **sent, "preview": "yes"}).status, 403)
        for name in ("search", "error"):
            contains(visitor.get(f"/messages?{name}={SECRET}").text, "cannot be searched")
        equal(visitor.get(address("/action", do="correct", queue="mail", id=job)).status, 403)
        failed = address("/action", do="cancel-jobs", queue="mail", state="retrying, dead", cause="(any)")
        contains(visitor.get(failed).text, "12 jobs")
        for search in (job, job[-8:]):
            contains(visitor.get(f"/messages?search={search}").text, 'PasswordJob "[masked]"', "1 shown")
    for value in ("a,,b", "pass*"):
        contains(db.error("ui", "--mask", value, status=2), "invalid value")


main()
