"""What a search finds, in lists and in changes; correcting and sending a job's arguments."""
# tier: more
import copy
import json

from harness import contains, equal, main, test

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
          [42, "42", [[42.0]], {"a": {"b": "order-42"}}, "gid://app2/V2/42", "#42.", "订单42", "42.pdf"],
          [420, 4.2, -42, "142", "a42f", UUID, JOB_ID, "2026-12-30T10:42:07Z", "10:07:42", "1.42", "42.5", "10.42.0.1",
           {"42": 1}, "ä42", "QUJD" * 40 + "+42/", {"queen_codec": "k", "json": "a+42/b=="}])
    finds(db, "12", ["12 boxes"], ["2026-12-30", "2026-01-12", "12/30/2026", "12.1.2026", "Sat, 12 Dec 2026", "Dec 12"])
    finds(db, "2026", [2026], ["2026-12-30", "30 Dec 2026", "12/30/2026"])
    finds(db, "4711", ["order-4711", "20261230-4711-1"], [UUID, "gid://app/Order/" + JOB_ID.upper(), "10:00:00.4711"])
    for digits in "42424242", "424242424242":
        finds(db, digits, [digits], [UUID])
    finds(db, "42", ["/orders/42/7", "/users/7/42", "shop1:42", "INV-2026-42", "7, 42, 9"],
          ["42,000", "12,42 EUR", "-42", "at -42", "42/100", "1/2/42", "1-2-42", "2026-12-30T10:42"])
    finds(db, "30", ["/users/7/30"], ["report-2026-12-30", "/blog/2026/12/30"])
    finds(db, "2026-12-30", ["2026-12-30T10:00:00Z", "report-2026-12-30"], ["2026-12-301"])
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
    for word, other in (("big-corp", "big-corp-eu"), ("order-42", "order-42-7"), ("acme", "eu-acme"), ("김민", "김민수"),
                        ("ann@example.com", "o'ann@example.com"), ("محمد", "محمدي"), ("Nguy", "Nguyễn")):
        finds(db, word, [word, f"to '{word}'."], [other])
    finds(db, "東京", ["東京都"], ["京都"])
    for text in "*", "**", "=", "-", 'ann ""':
        contains(db.error("search", text, status=2), "is empty")


@test
def envelopes(db):
    """of a framework's job, only the arguments, the type and the id are searched"""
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
def encodings(db):
    """in the C locale and any encoding, words are whole and of any case, and no character is cut in half"""
    for encoding in "UTF8", "EUC_JP", "SQL_ASCII":
        other = copy.copy(db)
        other.name = encoding.lower()
        other.environment = {**db.environment, "PGDATABASE": other.name}
        db.sql(f"CREATE DATABASE {other.name} ENCODING {encoding} LOCALE 'C' TEMPLATE template0")
        other.sql("CREATE EXTENSION queen")
        other.sql("SELECT queen.enqueue_batch('q', %s)", f'["Иван", "Иванов", "{"я" * 1000}"]', client_encoding="UTF8")
        equal([row["message"] for row in other.rows("search", "иван")], ["Иван"])
        other.sql("SELECT queen.fail(message_id, receipt, %s) FROM queen.dequeue('q', 3)", "x" + "я" * 40000,
                  client_encoding="UTF8")
        contains(other.queen("ls", "q", "--format", "table").stdout.decode(), '"яя')
        contains(other.error("cancel", "q", "--all", status=2), '"яя')
        db.sql(f"DROP DATABASE {other.name} WITH (FORCE)")


@test
def json_arguments(db):
    """JSON is found in a message, and in a job's arguments as they are shown"""
    order, named = {"_aj_globalid": "gid://app/Order/1"}, {"id": 42, "_aj_ruby2_keywords": ["id"]}
    finds(db, '{"id": 42}', [{"id": 42}, task(id=42, b=1), task({"id": 42}), active_job(order, named)],
          [task(42), task(id=[42]), task(id="42"), task(a={"id": 42}), {"kwargs": {"id": 42}}, [{"id": 42}], 42])
    finds(db, '["gid://app/Order/1", {"id": 42}]', [active_job(order, named)], [active_job(named), active_job(order)])
    finds(db, r' { "a\"" : [ null , -1e2, { } ] } ', [{'a"': [{"b": 1}, -100, None]}], [{'a"': [-100, {}]}])


@test
def merged_arguments(db):
    """--merge corrects one keyword argument, refuses what a worker would ignore, and shows the result"""
    def merge(message, fields, status=0):
        job = db.value("SELECT queen.enqueue('q', %s)::text", json.dumps(message))
        done = db.queen("run", "q", job, "--merge", json.dumps(fields), "--format", "table", status=status)
        return db.rows("show", job)[0]["message"], (done.stdout + done.stderr).decode()

    equal(merge(task(1, a=1, b=2), {"a": 9, "c": 3, "priority": 1})[0],
          {**task(a=9, b=2, c=3), "args": [1], "priority": 1})
    equal(merge(active_job(1, {"a": 1, "b": 2}), {"a": 9})[0]["arguments"], [1, {"a": 9, "b": 2}])
    contains(merge(task(a=1, b=2), {"kwargs": {"a": 9}})[1], '[{"a": 1, "b": 2}]\n  New arguments: [{"a": 9}]')
    for message, name in ((active_job(1), "a"), (active_job({"a": {"_aj_globalid": "x"}}), "a"),
                          (active_job({"locale": "de"}), "locale"), ({**task(), "kwargs": "{}", "body": ""}, "a")):
        contains(merge(message, {name: "y"}, 2)[1], "cannot merge")


@test
def sent_arguments(db):
    """send makes each message the arguments of a task or a job"""
    for option in "--task", "--job-class":
        db.queen("send", "q", option, "A", "--create", "work", input="id,name\n42,Ann\n")
        db.queen("send", "q", option, "A", "--input", "lines", input='a "b"\n')
        for message in "[1, 2]", "{ }":
            db.queen("send", "q", option, "A", "-m", message)
    rows, row = db.rows("ls", "q"), {"id": "42", "name": "Ann"}
    equal([job["arguments"] for job in rows], [[row], ['a "b"'], [1, 2], []] * 2)
    equal([job["headers"] for job in rows], [{"queen_type": "A"}] * 8)
    equal(rows[0]["message"], {"task": "A", "args": [], "kwargs": row})
    equal(rows[4]["message"], {"job_class": "A", "arguments": [{**row, "_aj_ruby2_keywords": ["id", "name"]}]})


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
