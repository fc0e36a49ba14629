"""queen signal, --forget, saved failures on display, and the results of queen work."""
# tier: quick
import base64
import hmac
import html
import json
import re
import sys
import urllib.parse

from harness import contains, equal, main, test, until
from scrapes import series
from site_harness import Site, address, locked
from workers import Endpoint

SEALED = {"queen_codec": "aes", "json": "AAAA"}
# prints what its message says, and otherwise its needs
SPEAKER = ["--", sys.executable, "-c", """if True:
    import json, os, sys
    message = json.load(sys.stdin)
    if "say" in message:
        print(message["say"] * message.get("times", 1) + message.get("then", ""))
    elif "QUEEN_NEEDS_FILE" in os.environ:
        print(open(os.environ["QUEEN_NEEDS_FILE"]).read())"""]


def enqueue(db, key=None):
    return db.value("SELECT queen.enqueue('orders', '{}', dedup_key => %s)::text", key)


def take(db, queue="orders"):
    taken = []
    assert until(lambda: taken.extend(db.sql("SELECT message_id, receipt FROM queen.dequeue(%s, 1, '1 h')", queue))
                 or taken)
    return taken[0]


def await_step(db, job, name, options=None):
    return db.sql("SELECT * FROM queen.await_step(%s, %s, %s, NULL, %s)", *job, name, options)[0]


def die_of(db, step, failures=1):
    id = enqueue(db)
    job = take(db)
    db.sql("SELECT queen.save_step(%s, %s, 'charge')", *job)
    db.sql("""SELECT queen.save_step(%s, %s, %s, '{"error": "OutOfStock: <blue>"}', jsonb_build_object('failure', n))
        FROM generate_series(1, %s) n""", *job, step, failures)
    db.sql("SELECT queen.fail(%s, %s, %s)", *job, step + " has failed")
    return id


def standing(db, id):
    return (db.value("SELECT state FROM queen.get_job('orders', %s)", id),
            [step for step, in db.sql("SELECT step FROM queen.list_steps('orders', %s)", id)])


def add_flow(db, messages, **connection):
    """A job in "parts" for each message, and one in "sums" that needs them all."""
    jobs = [{"queue": "parts", "name": name, "message": message} for name, message in messages.items()]
    jobs.append({"queue": "sums", "name": "sum", "message": {}, "needs": list(messages)})
    return db.value("SELECT message_id FROM queen.enqueue_flow(%s) WHERE name = 'sum'", json.dumps(jobs), **connection)


def work(db, *arguments):
    return db.queen("work", "--until-empty", *arguments).stderr.decode()


def results_in(needs):
    return {name: job["result"] for name, job in needs.items()}


def results_of_parts(db):
    return {job["name"]: job["result"] for job in await_step(db, take(db, "sums"), "needs")[1]["jobs"]}


@test
def signal(db):
    """a producer signals by id or by dedup key, and the status tells what became of it"""
    db.sql("CREATE ROLE shop LOGIN; SELECT queen.grant_producer('shop')")
    id = enqueue(db, "order-17")
    equal(await_step(db, take(db), "approval")[0], "waiting")
    by_key = ["signal", "-U", "shop", "orders", "--key", "order-17"]
    contains(db.rows(*by_key, "approval", "--dry-run")[0]["sql"], "queen.signal_by_key('orders', 'order-17'")
    equal(db.rows(*by_key, "approval", '{"by": "ann"}')[0]["count"], 1)
    contains(db.error(*by_key, "approval", status=5), "already has")
    contains(db.rows(*by_key, "approval", "2", "--keep")[0]["outcome"], "Kept")
    db.queen("signal", "-U", "shop", "orders", id, "paid")
    db.queen("signal", "orders", id[-8:], "packed", "--", "-1")
    job = take(db)
    equal([await_step(db, job, "approval"), await_step(db, job, "approval", '{"round": 2}'),
           await_step(db, job, "paid"), await_step(db, job, "packed")],
          [("signalled", {"by": "ann"}), ("signalled", 2), ("signalled", None), ("signalled", -1)])
    contains(db.queen("show", id, "--format", "table").stdout.decode(), "approval#2")
    contains(db.error(*by_key, "note", "yes", status=2), "not valid JSON")
    db.sql("SELECT queen.complete(%s, %s)", *job)
    for target in ([id], ["--dedup-key", "order-17"]):
        contains(db.error("signal", "orders", *target, "approval"), "--missing-ok")
        equal(db.rows("signal", "orders", *target, "approval", "--missing-ok")[0]["count"], 0)
    contains(db.error("signal", "orders", "order-17", "approval", status=2), "--key")
    for wrong in ([id], ["--key", "k", id, "approval", "1"], ["--key", "", "approval"], [id, ""]):
        db.error("signal", "orders", *wrong, status=2)


@test
def forget(db):
    """--forget deletes a step's failures and retries, by id, by filter and with a correction"""
    one, two, three, other = (die_of(db, step) for step in ("ship", "ship", "pack", "mail"))
    retry = ["dead", "orders", "--retry"]
    for selection in ([one], ["--all"], [one, "--merge", '{"a": 1}']):
        contains(db.error(*retry, *selection, "--forget", "shp"), 'saved failure of step "shp"', "Nothing was changed")
    db.queen(*retry, one, "--forget", "ship", "--dry-run")
    equal(standing(db, one), ("dead", ["charge", "ship"]))
    db.queen(*retry, one, "--forget", "ship")
    equal([standing(db, one), standing(db, two)], [("ready", ["charge"]), ("dead", ["charge", "ship"])])
    db.queen(*retry, "--error", "ship", "--forget", "ship")
    db.queen(*retry, three, "--forget", "pack", "--merge", '{"colour": "red"}')
    equal([standing(db, two), standing(db, three)], [("ready", ["charge"])] * 2)
    equal(standing(db, other), ("dead", ["charge", "mail"]))
    db.error("dead", "orders", other, "--forget", "mail", status=2)
    db.error("dead", "orders", other, "--discard", "--forget", "mail", status=2)
    db.sql("SELECT queen.create_queue('events', 'log')")
    contains(db.error("dead", "events", "--retry", "--all", "--forget", "mail", status=2), "work queue")


@test
def failures_on_display(db):
    """queen show and the job's page have a saved failure's error, and the page can forget it"""
    id, numbered = die_of(db, "ship", 2), die_of(db, "item#3", 2)
    assert re.search(r"ship +failure +failed +OutOfStock: <blue>\n",
                     db.queen("show", id, "--format", "table").stdout.decode())
    equal(db.rows("show", id)[0]["steps"][1]["result"], {"error": "OutOfStock: <blue>"})
    page = address("/message", queue="orders", id=id)
    with Site(db, "--mask", "all") as site:
        assert "blue" not in site.visitor().get(page).body
    with Site(db) as site:
        visitor = site.visitor()
        body = visitor.get(page).body
        contains(body, '<li class="warning">', "<p>OutOfStock: &lt;blue&gt;</p>", "<b>ship#2</b>")
        equal(body.count("Forget this"), 1)
        visitor.outcome(visitor.confirm(html.unescape(re.search(r'href="([^"]*)">Forget this', body)[1])))
        equal(visitor.get(address("/message", queue="orders", id=numbered)).body.count("Forget this"), 1)
    equal(standing(db, id), ("ready", ["charge"]))


@test
def program_results(db):
    """a program's JSON reaches the job that needs it, and any other answer makes a dead letter of a needed job"""
    add_flow(db, {"whole": {"say": '{\n  "a": "é"\n}'}, "last": {"say": 'working\n[1, 2]'}, "none": {"say": ""},
                  "chatty": {"say": "working\n", "times": 300000, "then": "5"},
                  "sealed": {**SEALED, "say": json.dumps(SEALED)}})
    contains(work(db, "parts", *SPEAKER), "working\n[1, 2]\n")
    needs = json.loads(work(db, "sums", *SPEAKER))
    equal({job["state"] for job in needs.values()}, {"completed"})
    equal(results_in(needs), {"whole": {"a": "é"}, "last": [1, 2], "chatty": 5, "sealed": SEALED, "none": None})
    for message, fault in [({"say": "done"}, "is not JSON"), ({"say": '"\\u0000"'}, "cannot store"),
                           ({"say": "1e-99999"}, "its answer"), ({"say": "0." + "1" * 20000}, "its answer"),
                           ({"say": " ", "times": 3 << 20, "then": "1"}, "longer than 1 MB"),
                           ({**SEALED, "say": '"secret"'}, "not encrypted")]:
        add_flow(db, {"needed": message})
        db.sql("SELECT queen.enqueue('parts', %s)", json.dumps(message))
        needed, other = db.rows("work", "parts", "--until-empty", *SPEAKER)
        equal((needed["outcome"], other["outcome"]), ("dead", "completed"))
        contains(needed["error"], fault, "--results none")
    equal(db.sql("SELECT DISTINCT state FROM queen.list_jobs('sums')"), [("waiting",)])


@test
def which_results(db):
    """other jobs have results where their queue keeps them, unless --results says otherwise"""
    db.sql("""SELECT queen.create_queue('kept', 'work', '{"keep_finished": "1 day"}')""")
    for options, result in ([], 7), (["--results", "all"], 7), (["--results", "needed"], None):
        id = db.value("""SELECT queen.enqueue('kept', '{"say": "7"}'), queen.enqueue('plain', '{"say": "7"}')""")
        equal(work(db, "kept", "plain", *options, *SPEAKER), "7\n7\n")
        equal(db.value("SELECT result FROM queen.get_job('kept', %s)", id), result)
    add_flow(db, {"a": {"say": "7"}})
    work(db, "parts", "--results", "none", *SPEAKER)
    equal(results_of_parts(db), {"a": None})


@test
def denied_needs(db):
    """a role that may not read needs runs no job without them"""
    db.sql("CREATE ROLE taker LOGIN; SELECT queen.grant_consumer('taker')")
    db.sql("REVOKE ALL ON FUNCTION queen.await_step FROM taker")
    add_flow(db, {"a": {}})
    work(db, "parts", *SPEAKER)
    [line] = db.rows("work", "-n", "1", "-U", "taker", "sums", *SPEAKER)
    equal(line["outcome"], "failed")
    contains(line["error"], "could not read the results", "await_step")


@test
def other_encoding(db):
    """a result that the database's encoding lacks fails only its own job"""
    db.sql("CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    db.sql("CREATE EXTENSION queen", dbname="latin")
    add_flow(db, {"a": "é"}, dbname="latin")
    add_flow(db, {"b": "other"}, dbname="latin")
    lines = db.rows("work", "--until-empty", "-d", "latin", "parts", "--", "sed", "s/other/€/")
    equal([line["outcome"] for line in lines], ["completed", "dead"])
    equal(results_in(json.loads(work(db, "-d", "latin", "sums", *SPEAKER))), {"a": "é"})
    db.sql("DROP DATABASE latin WITH (FORCE)")


@test
def many_needs(db):
    """needs are read beyond their first page, and fail the job above 16 MB"""
    for count, result in [(10001, 1), (17, "x" * (1 << 20))]:
        add_flow(db, {str(n): 0 for n in range(count)})
        while db.sql("SELECT queen.complete(message_id, receipt, %s) FROM queen.dequeue('parts', 1000)",
                     json.dumps(result)):
            pass
        done = db.queen("work", "sums", "-n", "1", "--results", "none", "--", sys.executable, "-c", """if True:
            import json, os
            print(len(json.load(open(os.environ["QUEEN_NEEDS_FILE"]))))""")
        if result == 1:
            equal(int(done.stderr), count)
        else:
            contains(done.stdout.decode(), '"failed"', "exceed 16 MB")


@test
def url_results(db):
    """a response is a result if it is whole; needs wait for --needs, and come in a header or in the signed body"""
    answers = {b'"json"': (200, {}, b'{"a": "100%"}'), b'"text"': (200, {}, b"OK"),
               b'"cut"': (200, {"Content-Length": 9, "Connection": "close"}, iter([b"123"])),
               b'"long"': (200, {}, json.dumps("x" * 500000).encode())}
    with Endpoint(lambda request: answers.get(request.body, 204)) as endpoint:
        def post_sum(*options):
            """The worker's line, and the request if there was one."""
            before = len(endpoint.requests)
            [line] = db.rows("work", "sums", "-n", "1", "--url", endpoint.url, *options,
                             QUEEN_WEBHOOK_SECRET=base64.b64encode(b"k" * 32).decode())
            return line, endpoint.requests[-1] if len(endpoint.requests) > before else None

        def finish_part(name):
            id = add_flow(db, {name: name})
            return id, db.rows("work", "parts", "--until-empty", "--url", endpoint.url)[0]["outcome"]

        equal([finish_part(name)[1] for name in ("text", "cut")], ["dead", "dead"])
        id, _ = finish_part("json")
        db.sql("SELECT queen.enqueue('sums', '0', priority => 'low')")
        withheld, plain = db.rows("work", "sums", "-n", "1", "--url", endpoint.url)
        equal((withheld["outcome"], plain["outcome"]), ("returned", "completed"))
        equal([request.body for request in endpoint.requests[3:]], [b"0"])
        equal(db.sql("SELECT state, attempts FROM queen.get_job('sums', %s)", id), [("scheduled", 0)])
        contains(withheld["error"], "--needs")
        db.queen("run", "sums", id)
        assert "Queen-Needs" not in post_sum("--needs", "none")[1].headers
        finish_part("json")
        request = post_sum("--needs", "header")[1]
        equal(request.body, b"{}")
        equal(results_in(json.loads(urllib.parse.unquote(request.headers["Queen-Needs"]))), {"json": {"a": "100%"}})
        assert "Queen-Needs" not in endpoint.requests[0].headers
        id, _ = finish_part("long")
        line, request = post_sum("--needs", "header")
        equal((line["outcome"], request), ("failed", None))
        contains(line["error"], "--needs body")
        request = post_sum("--needs", "body")[1]
    body = json.loads(request.body)
    equal((body["message"], results_in(body["needs"])), ({}, {"long": "x" * 500000}))
    signed = f"{request.headers['webhook-id']}.{request.headers['webhook-timestamp']}.".encode() + request.body
    equal(base64.b64decode(request.headers["webhook-signature"][3:]), hmac.digest(b"k" * 32, signed, "sha256"))


@test
def held_up_flow(db):
    """a flow that waits for a dead job has a metric until that is retried, which waits for no lock"""
    def queues():
        found = series(db.queen("metrics", "-U", "flow_watcher", PGOPTIONS="-c lock_timeout=1").stdout.decode())
        return [dict(labels)["queue"] for name, labels in found if name == "queen_flow_trouble_seconds"]

    db.sql("CREATE ROLE flow_watcher LOGIN IN ROLE pg_monitor")
    add_flow(db, {"a": 0})
    job = take(db, "parts")
    db.sql("SELECT queen.fail(%s, %s, 'broken')", *job)
    assert until(lambda: queues() == ["sums"])
    with locked(db, "LOCK queen.queues"):
        equal(queues(), [])
    db.queen("dead", "parts", job[0], "--retry")
    assert until(lambda: not queues())


main()
