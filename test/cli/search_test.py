"""What a search finds, in lists and in changes."""
# tier: more
import json

from harness import Database, contains, equal, main, test

UUID = "42424242-4711-4042-8042-424242424242"
JOB_ID = "0b9d7c1e-42ab-4711-9c42-f42e11d0a7b3"


def active_job(*arguments):
    return {"job_class": "Billing::InvoiceJob", "job_id": JOB_ID, "arguments": arguments, "executions": 42,
            "priority": 42, "exception_executions": {"[Timeout]": 42}, "locale": "en", "queue_name": "ann"}


def task(*args, **kwargs):
    return {"task": "shop.step_42", "task_id": UUID, "args": args, "kwargs": kwargs, "priority": 42}


def finds(db, text, wanted, unwanted, *options):
    queue = db.value("SELECT gen_random_uuid()::text")
    db.sql("SELECT queen.enqueue_batch(%s, %s)", queue, json.dumps(wanted + unwanted))
    found = [row["message"] for row in db.rows("search", *options, "--", text, queue)]
    equal((text, found), (text, json.loads(json.dumps(wanted))))


@test
def numbers(db):
    """a number is found whole, and not in uuids, times, fractions or base64"""
    finds(db, "42",
          [42, "42", [[42.0]], {"a": {"b": "order-42"}}, "gid://app2/V2/42", "#42.", "7,42", "订单42", "42.pdf"],
          [420, 4.2, -42, "142", "a42f", UUID, JOB_ID, "2026-12-30T10:42:07Z", "10:07:42", "1.42", "42.5", "10.42.0.1",
           {"42": 1}, "ä42", "QUJD" * 40 + "+42/", {"queen_codec": "k", "json": "a+42/b=="}])
    finds(db, "12", ["12 boxes"], ["2026-12-30", "2026-01-12", "12/30/2026", "12.1.2026", "Sat, 12 Dec 2026", "Dec 12"])
    finds(db, "2026", [2026], ["2026-12-30", "30 Dec 2026", "12/30/2026"])
    finds(db, "4711", ["order-4711", "20261230-4711-1"], [UUID, "gid://app/Order/" + JOB_ID.upper(), "10:00:00.4711"])
    for digits in "42424242", "424242424242":
        finds(db, digits, [digits], [UUID])
    finds(db, "-5", [-5, "at -5"], [5, "order-5"])


@test
def words(db):
    """a word is found whole, unless a star, an equals sign or --substring says otherwise"""
    whole, begins, within = ["ANN", "Dear Ann,", "ann@example.com"], ["annual", "anné"], ["Joanna"]
    finds(db, "ann", whole, begins + within)
    finds(db, "ann*", whole + begins, within)
    finds(db, "*ann*", whole + begins + within, ["an"])
    finds(db, "ann", whole + begins + within, ["an"], "--substring")
    finds(db, '"ear an"', ["Dear Ann"], ["an ear"], "--substring")
    finds(db, "=ann", ["ANN"], whole[1:])
    finds(db, "ann@example.com", ["<ann@example.com>."], ["jo.ann@example.com", "ann@example.com.au"])
    finds(db, '"a*"', ["a*"], ["ab"])
    finds(db, "東京", ["東京都"], ["京都"])
    for text in "*", "**", "=", "-", 'ann ""':
        contains(db.error("search", text, status=2), "is empty")


@test
def envelopes(db):
    """of a framework's job, only the arguments, the type and the id are searched, also at version 1.2"""
    for db in db, Database("1.2"):
        finds(db, "42", [active_job({"_aj_globalid": "gid://app/Order/42"}), task(42), task(order="42"),
                         {**task(), "order": 42}, {"priority": 42}], [active_job(7), task(7)])
        finds(db, "ann", [active_job("ann")], [active_job(7)])
        named = {"ann": 1, "_aj_ruby2_keywords": ["ann"]}
        finds(db, "ann", [active_job({**named, "to": to}) for to in ("ann", ["ann"], [[["ann"]]], [{"a": "ann"}])],
              [active_job(named), active_job([{"a": named}]), active_job({"a": {"_aj_serialized": "Ann"}})])
        finds(db, "42*", [active_job(["42a"])], [active_job(UUID), {**task(), "retries": 42}])
        finds(db, "invoicejob 7", [active_job(7)], [active_job(8), task(7)])
        for text in JOB_ID, JOB_ID[:8], "*ann*":
            finds(db, text, [active_job()], [task()])
        for text in UUID, "shop.step_42":
            finds(db, text, [task()], [active_job()])


@test
def types_and_ids(db):
    """a search finds a type that is only a header, and a short id, wherever the message is"""
    header = '{"queen_type": "Resize"}'
    db.sql("SELECT queen.create_queue('log', 'log'), queen.enqueue('q', '0')")
    db.sql("SELECT queen.enqueue_bytes('q', 'x', headers => %s), queen.enqueue('q', '\"resize\"'), "
           "queen.enqueue('q', '1', headers => %s, delay => '1 day'), queen.push('log', '2', headers => %s), "
           "queen.schedule('log', 'k', '3', delay => '1 day', headers => %s)", *[header] * 4)
    rows = db.rows("search", "resize")
    equal((len(rows), len(db.rows("ls", "--type", "Resize"))), (5, 4))
    for row in rows:
        for command in "search", "show":
            equal([found["message_id"] for found in db.rows(command, row["message_id"][-8:])], [row["message_id"]])
    equal(db.rows("cancel", "q", "--search", "resize", "--yes")[0]["count"], 3)


@test
def changes(db):
    """cancel, run and dead select what search finds"""
    db.sql("SELECT queen.enqueue_batch('q', %s)", json.dumps([active_job(n) for n in (41, 42, 420, "x42")]))
    db.sql("SELECT queen.fail(message_id, receipt) FROM queen.dequeue('q', 9)")
    equal(db.rows("dead", "q", "--retry", "-s", "42", "--delay", "1h")[0]["count"], 1)
    equal(db.rows("dead", "q", "--retry", "-s", "x", "--substring", "--delay", "1h")[0]["count"], 1)
    equal(db.rows("run", "q", "--state", "scheduled", "-s", "42", "--yes")[0]["count"], 1)
    equal(db.rows("cancel", "q", "-s", "42", "--yes")[0]["count"], 1)
    equal({row["arguments"][0] for row in db.rows("ls", "q")}, {41, 420, "x42"})
    contains(db.error("cancel", "q", "--substring", "--all", "--yes", status=2), "needs --search")


@test
def unfinished(db):
    """a list that has not reached its end says so"""
    db.sql("SELECT queen.enqueue(q, '1') FROM unnest('{a,a,b}'::text[]) q")
    equal(["may be more" in db.error("search", "1", "-n", n, status=0) for n in "123"], [True, True, False])
    db.sql("""SELECT queen.configure_key('a', n::text, '{"max_in_flight_per_key": 1}')
              FROM generate_series(0, 100) n""")
    contains(db.error("show", "a", status=0), "only the first 100")


main()
