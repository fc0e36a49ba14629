"""The page of queen ui that confirms an action."""
# tier: quick
import json

from harness import contains, equal, main, test
from site_harness import PAUSE, Site, address

RETRY = address("/action", do="retry-dead", queue="mail", all="yes")


def kill(db, count, queue="mail"):
    """The ids of so many new dead jobs."""
    db.sql("SELECT queen.create_queue(%s, 'work')", queue)
    db.sql("SELECT queen.enqueue(%s, jsonb_build_object('n', n)) FROM generate_series(1, %s) n", queue, count)
    return [row[0] for row in db.sql(
        "SELECT message_id::text, queen.fail(message_id, receipt, 'boom') FROM queen.dequeue(%s, %s)", queue, count)]


def dead(db, queue="mail"):
    return db.value("SELECT count(*) FROM queen.search_dead(%s)", queue)


@test
def counted(db):
    """it shows the count and the SQL, does no more than it has shown, and returns with the outcome, once"""
    kill(db, 3)
    with Site(db) as site:
        visitor = site.visitor()
        target = RETRY + "&back=%2Fdead%3Fqueue%3Dmail"
        contains(visitor.get(target).text, "3 dead letters", "SELECT queen.retry_dead('mail'")
        form = visitor.form(target)
        kill(db, 2)
        done = visitor.post(target, form)
        equal((done.headers["Location"], dead(db)), ("/dead?queue=mail", 2))
        for page in (site.visitor().get("/"), visitor.get("/", X_Queen_Refresh="1")):
            assert "Retried" not in page.text
        contains(visitor.outcome(done).text, "Retried 3 dead letters.")
        assert "Retried" not in visitor.outcome(done).text
        contains(site.log(), 'role "postgres", retry-dead on queue "mail": Retried 3 dead letters.')

        again = visitor.outcome(visitor.post(target, {**form, "csrf": visitor.form(PAUSE)["csrf"]}))
        contains(again.body, 'class="notice warning"', "Nothing was changed.")
        equal(dead(db), 2)


@test
def out_of_order(db):
    """a retry behind newer messages must be accepted, and no filter may be empty"""
    db.sql("SELECT queen.push('orders', to_jsonb(n)) FROM generate_series(1, 2) n")
    db.sql("SELECT queen.nack(lease, dead => true) FROM queen.pop('orders', '<b>')")
    with Site(db) as site:
        visitor = site.visitor()
        target = address("/action", do="retry-dead", queue="orders", all="yes")
        refused = visitor.post(target, visitor.form(target))
        equal((refused.status, dead(db, "orders")), (422, 1))
        contains(refused.text, 'yes for "Even behind newer messages"', "queen.seek('orders', '<b>', 0")
        for name, value in ("group", ""), ("containing", "{ }"), ("headers", "{}"):
            contains(visitor.get(address("/action", do="discard-dead", queue="orders", **{name: value})).text,
                     "must not be empty")
        outcome = visitor.outcome(visitor.post(target, {**visitor.form(target), "out_of_order": "yes"}))
        contains(outcome.text, "Retried 1 dead letter.")


@test
def way_back(db):
    """it returns only to one of the pages"""
    kill(db, 1)
    with Site(db) as site:
        visitor = site.visitor()
        for back, location in (("https://other.example/", "/"), ("//other.example", "/"), ("/\\other.example", "/"),
                               ("javascript:alert(1)", "/"), ("/logout", "/"), ("/action\r\nA: b", "/"),
                               ("/action?a=\r\nA: b", "/action?a=%0D%0AA%3A%20b")):
            target = address("/action", do="pause", queue="mail", back=back)
            contains(visitor.get(target).body, f'href="{location}">Back')
            equal(visitor.confirm(target).headers["Location"], location)
            login = site.stranger().post(address("/login", back=back), {"token": site.token})
            equal(login.headers["Location"], location)


@test
def selection(db):
    """several ids add up; a missing, empty, repeated or unknown filter selects nothing"""
    ids = kill(db, 3)
    with Site(db) as site:
        visitor = site.visitor()
        csrf = visitor.form(PAUSE)["csrf"]
        for query in ("", "&id=", "&error=", "&eror=boom&all=yes", "&error=a&error=boom"):
            target = "/action?do=discard-dead&queue=mail" + query
            equal((query, visitor.get(target).status), (query, 400))
            assert visitor.post(target, {"csrf": csrf, "shown": "queue=mail" + query}).status in (400, 422)
        equal([visitor.get(target).status for target in ("/action", "/action?do=none&queue=mail")], [400, 400])
        equal(dead(db), 3)
        contains(visitor.outcome(visitor.confirm(address("/action", do="discard-dead", queue="mail", id=ids[:2]))).text,
                 "Discarded 2 dead letters.")


@test
def inputs(db):
    """what is typed shows in the SQL, survives an error, and may be large"""
    job, = kill(db, 1)
    target = address("/action", do="correct", queue="mail", id=job)
    with Site(db) as site:
        visitor = site.visitor()
        contains(visitor.confirm(target, message='{"n": 7}', preview="yes").text, """message => '{"n": 7}'""")
        for typed in ({"message": '{"n": </textarea>'}, {"message": '{"n": 8}', "delay": "soon"}):
            refused = visitor.confirm(target, **typed)
            equal(refused.status, 422)
            contains(refused.text, 'invalid value "soon"' if "delay" in typed else "invalid input syntax",
                     typed["message"])
        equal(dead(db), 1)

        message = {"text": "ü\u202e" * 500000}
        equal(visitor.confirm(target, message=json.dumps(message, ensure_ascii=False)).status, 303)
        equal(db.value("SELECT message FROM queen.dequeue('mail')"), message)


@test
def text(db):
    """names and messages stay text, and hidden characters show"""
    name = "<b a='\">&amp;{{>flash}}{{csrf}}\u202e %41+"
    job, = kill(db, 1, name)
    with Site(db) as site:
        visitor = site.visitor()
        target = address("/action", do="pause", queue=name)
        for page in (visitor.get(target), visitor.outcome(visitor.confirm(target))):
            contains(page.body, "&lt;b a=&apos;&quot;&gt;&amp;amp;{{&gt;flash}}{{csrf}}\\u202e %41+")
        visitor.confirm(address("/action", do="discard-dead", queue=name, id=job))
        equal(dead(db, name), 0)
        contains(visitor.get("/action?do=%1B%FF%00").text, 'unknown action "\\x1b\\xff')


main()
