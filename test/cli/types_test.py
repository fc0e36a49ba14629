"""Job types in lists, filters and previews, and the commands types and retrying."""
# tier: more
import json
import re
import shlex

from harness import contains, equal, main, test, until

AT_ONCE = {"PGOPTIONS": "-c queen.failing_after=0"}
TRACEBACK = "Traceback (most recent call last):\n" + '  File "a.py", line 1\n' * 60 + "OSError: disk full"


def add(db, type, count=1, end=None, error=None):
    """Enqueues the numbers from 1, and ends them with queen.END."""
    db.sql("""SELECT queen.create_queue('q', 'work', '{"retry_delay": "1 hour"}')""")
    db.sql("SELECT queen.enqueue('q', to_jsonb(n), headers => %s) FROM generate_series(1, %s) n",
           type and json.dumps({"queen_type": type}), count)
    if end:
        more = [error] if error else []
        argument = ", error => %s" if end == "retry" else ", %s"
        db.sql(f"SELECT queen.{end}(message_id, receipt{argument * len(more)}) FROM queen.dequeue('q', %s)",
               *more, count)


def table(db, *arguments, **options):
    text = db.queen(*arguments, "--format", "table", **options).stdout.decode()
    return [re.split(" {2,}", line.strip()) for line in text.splitlines()]


def count(db, *arguments):
    return db.rows(*arguments, "--yes")[0]["count"]


@test
def typed(db):
    """states match in any letter case, unlike errors, and a running job shows its progress in place of an old error"""
    add(db, "A", 2, "fail", "Disk full")
    add(db, "A", 1, "fail", "no")
    equal(len(db.rows("ls", "q", "--state", " Dead", "--priority", "Medium", "--error", "Disk")), 2)
    equal(db.rows("ls", "q", "--error", "disk"), [])
    db.sql("SELECT queen.enqueue('q', '7', headers => %s)",
           json.dumps({"queen_progress": {"at": 1e14, "done": 0.5, "total": 1000, "text": "rows"}}))
    db.sql("SELECT queen.retry(message_id, receipt, '0', 'timeout') FROM queen.dequeue('q')")
    db.sql("SELECT queen.dequeue('q', visibility => '1 hour')")
    equal(table(db, "ls", "q", "--state", "running")[1][-1], "0.5 of 1,000 rows")


@test
def lists(db):
    """lists begin with type and arguments, and scripts get them last"""
    job = {"task": "shop.receipt", "args": [42], "kwargs": {"to": "ann"}, "task_id": "x"}
    id = db.value("SELECT queen.enqueue('q', %s)::text", json.dumps(job))
    db.sql("SELECT queen.fail(message_id, receipt, %s) FROM queen.dequeue('q')", TRACEBACK)
    for words in ["ls", "q"], ["search", "42"], ["dead", "--list"]:
        row = table(db, *words)[1]
        equal((row[:2], "OSError: disk full" in row), (["shop.receipt", '[42, {"to": "ann"}]'], True))
        equal(list(db.rows(*words)[0].items())[-2:],
              [("type", "shop.receipt"), ("arguments", [42, {"to": "ann"}])])
    for command in "show", "dead":
        equal(table(db, command, "q", id)[:2], [["type", "shop.receipt"], ["arguments", '[42, {"to": "ann"}]']])
    equal(table(db, "dead", "q")[1][:2], ["shop.receipt", "1"])

    _, arguments, _, short, _ = table(db, "ls", "q", COLUMNS="80")[1]
    equal((arguments, len(short), count(db, "cancel", "q", short)), ('[42, {"to": "ann"}]', 8, 1))
    contains(db.error("cancel", "q", short), "no job whose id ends in")


@test
def filters(db):
    """--type narrows every command that selects jobs"""
    for type in "A", 'B"', None:
        add(db, type, 2, "fail")
        add(db, type, 3, "retry")
    equal([len(db.rows(*words, "--type", 'B"')) for words in (["ls", "q"], ["search", "1"], ["dead", "--list"],
                                                              ["retrying", "--list"], ["types"])], [5, 2, 2, 3, 1])
    equal([row["type"] for row in db.rows("ls", "q", "--type", "(none)")], [None] * 5)
    equal(db.rows("ls", "q", "--type", "A", "--headers", '{"x": 1}'), [])
    equal(count(db, "dead", "q", "--discard", "--type", "A"), 2)
    equal(count(db, "run", "q", "--state", "retrying", "--type", "A"), 3)
    equal(count(db, "cancel", "q", "--type", 'B"'), 5)
    for words in ["cancel", "q", "--type", ""], ["run", "q", "--type", "A"], ["retrying", "q", "--cancel"]:
        db.error(*words, "--yes", status=2)
    equal(len(db.rows("ls", "q")), 8)


@test
def retrying(db):
    """retrying groups by type and cause, and acts on one cause"""
    add(db, "A", 2, "retry", "timeout after 5003 ms")
    add(db, "A", 1, "retry", "timeout after 17 ms")
    add(db, "A", 2, "retry", TRACEBACK)
    add(db, "B", 1, "retry", "timeout after 1 ms")
    add(db, "A")
    db.sql("SELECT queen.create_queue('log', 'log')")
    timeout = "timeout after ? ms"
    equal([(row["type"], row["cause"], row["count"]) for row in db.rows("retrying")],
          [("A", timeout, 3), ("A", "OSError: disk full", 2), ("B", timeout, 1)])
    equal(table(db, "retrying", "q", "-n", "1")[-1][-1], "(other causes)")
    equal(count(db, "retrying", "q", "--cause", timeout, "--type", "A", "--run"), 3)
    equal([row["count"] for row in db.rows("retrying", "--cause", timeout)], [3, 1])
    equal(count(db, "retrying", "q", "--cause", timeout, "--cancel"), 4)
    db.sql("SELECT queen.enqueue('q', '0', delay => '1 day')")
    equal(count(db, "retrying", "q", "--all", "--run", "--delay", "1h"), 2)
    equal((len(db.rows("ls", "--failed")), db.rows("retrying")[0]["count"]), (2, 2))
    equal(count(db, "retrying", "q", "--all", "--run"), 2)
    equal([len(db.rows(*words)) for words in (["ls", "--failed"], ["retrying", "--list"])], [2, 2])
    equal(count(db, "retrying", "q", "--all", "--cancel"), 2)
    equal([row["state"] for row in db.rows("ls", "q")], ["ready", "scheduled"])


@test
def running(db):
    """a retry does not count as running, and a small selection is shown whole"""
    add(db, "A", 10, "retry", "boom")
    assert until(lambda: db.rows("ls")[0]["in_flight"] == db.rows("ls")[0]["retrying"] == 10)
    equal([row[3:5] for row in table(db, "ls")], [["running", "retrying"], ["0", "10"]])
    contains(db.error("cancel", "q", "--all", status=2), "All of them")


@test
def samples(db):
    """each bulk action first shows how many of which types it touches, and one of each"""
    add(db, "Common", 30, "fail")
    add(db, "Rare\x1b[2J", 1, "fail")
    add(db, None, 2, "fail")
    rows = db.queen("ls", "q").stdout
    for words, status in ((["cancel", "q", "--all"], 2), (["cancel", "q", "-"], 2), (["drop", "q"], 2),
                          (["dead", "q", "-", "--discard", "--dry-run"], 0),
                          (["dead", "q", "--retry", "--all", "--delay", "1h"], 0),
                          (["run", "q", "--state", "scheduled", "--yes"], 0), (["purge", "q", "--yes"], 0)):
        shown = db.error(*words, input=rows, status=status)
        contains(shown, "Types: 30 Common, 2 without a type, 1 Rare\\x1b[2J\n", "    Rare\\x1b[2J  1 ")
    add(db, "Many", 10001)
    contains(db.error("purge", "q", status=2), "10,001 jobs", "10,000 Many among the first 10,000")


@test
def failing(db):
    """types and status name what fails or is postponed, and the command that lists it"""
    add(db, "Fine", 3, "complete")
    add(db, "Invoice's", 20, "retry", "no such column")
    add(db, "Later", 12, "postpone", "1 hour")
    db.sql("CREATE ROLE looker LOGIN; SELECT queen.grant_reader('looker')")
    equal([(row["type"], row["state"], row["completed"], row["failed"])
           for row in db.rows("types", PGUSER="looker", **AT_ONCE)],
          [("Invoice's", "failing", 0, 20), ("Later", "postponed", 0, 0), ("Fine", "ok", 3, 0)])
    equal(len(db.rows("types", "q", "--failing", **AT_ONCE)), 2)
    equal(table(db, "types", "q", "--sort", "completed")[1][0], "Fine")
    contains(db.error("types", "-n", "2", status=0), "may be more")
    contains(db.error("types", "nowhere"), "does not exist")
    shown = db.queen("status", "--format", "table", status=4, **AT_ONCE).stdout.decode()
    contains(shown, "\"Invoice's\", since 2", "no such column", "queen retrying q")
    equal([[row["type"] for row in db.rows(*shlex.split(command), PGUSER="looker")]
           for command in re.findall("See: queen (ls .*)", shown)], [["Invoice's"] * 20, ["Later"] * 12])
    for words in ["dead"], ["retrying"], ["show", "q"], ["search", "1"], ["ls"]:
        db.queen(*words, PGUSER="looker")
    contains(db.error("purge", "q", "--yes", PGUSER="looker"), "admin")


main()
