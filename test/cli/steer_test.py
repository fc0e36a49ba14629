"""The commands that change something: dead, cancel, run, skip, seek, purge, drop, pause, resume, configure, limit."""
# tier: more
import csv
import io
import json
import os
import re
import subprocess
import tempfile
import types

import psycopg2

from harness import Pooler, ask, contains, equal, main, test, until

ABSENT = "01a22986-7a10-7c42-8f6e-a3d9e1c24715"
HOSTILE = "=1+1<b>'\"\\\x1b[2J\u202e"


def enqueue(db, message, queue="mail", **arguments):
    named = "".join(f", {name} => %s" for name in arguments)
    return db.value(f"SELECT queen.enqueue(%s, %s{named})", queue, json.dumps(message), *arguments.values())


def kill_jobs(db, *errors, queue="mail", **connection):
    """A dead job for each error; returns their ids."""
    db.sql("SELECT queen.create_queue(%s, 'work', '{\"max_delivery_attempts\": 1}')", queue, **connection)
    ids = []
    for number, error in enumerate(errors):
        ids.append(db.value("SELECT queen.enqueue(%s, %s)", queue, json.dumps({"n": number}), **connection))
        db.sql("SELECT queen.retry(message_id, receipt, error => %s) FROM queen.dequeue(%s)",
               error, queue, **connection)
    return ids


def kill_messages(db, *errors, group="billing"):
    """A message of the log "orders" for each error, which is dead for one group and completed by "audit"."""
    db.sql("SELECT queen.subscribe('orders', %s), queen.subscribe('orders', 'audit')", group)
    for number, error in enumerate(errors):
        db.sql("SELECT queen.push('orders', %s, 'p', '{\"h\": 1}')", json.dumps({"n": number}))
        db.sql("SELECT queen.nack(lease, error => %s, dead => true) FROM queen.pop('orders', %s, 1, 'p')", error, group)
    equal(len(pop(db, "audit")), len(errors))


def pop(db, group):
    db.sql("SELECT queen.subscribe('orders', %s)", group)
    return [row[0] for row in db.sql("SELECT message FROM queen.pop('orders', %s, 100, 'p', auto_ack => true)", group)]


def job(db, id, columns="state"):
    return (db.sql(f"SELECT {columns} FROM queen.get_job('mail', %s)", id) or [None])[0]


def dead_errors(db, queue="mail", **connection):
    return [row[0] for row in db.sql("SELECT error FROM queen.search_dead(%s)", queue, **connection)]


def count(db, *arguments, **options):
    (row,) = db.rows(*arguments, **options)
    return row["count"]


@test
def cancel_by_id(db):
    """cancel takes ids, and too late is no success"""
    running = enqueue(db, 0)
    receipt = db.value("SELECT receipt FROM queen.dequeue('mail', 1, '1 hour')")
    first, second = enqueue(db, 1), enqueue(db, 2, delay="1 day")
    equal(db.rows("cancel", "mail", first),
          [{"action": "cancel-job", "queue": "mail", "count": 1, "outcome": f"Job {first} was cancelled."}])
    contains(db.error("cancel", "mail", first), "There is no job", "Nothing was changed")
    contains(db.error("cancel", "mail", second, ABSENT), "Only 1 of 2 jobs was cancelled", ABSENT)
    equal((job(db, first), job(db, second)), (None, None))
    contains(db.rows("cancel", "mail", running)[0]["outcome"], "may still complete it")
    db.queen("cancel", "mail", running, "--force")
    try:
        raise AssertionError(db.sql("SELECT queen.complete(%s, %s)", running, receipt))
    except psycopg2.Error as error:
        equal(error.pgcode, "QN001")
    contains(db.error("cancel", "mail", "4711", status=2), "4711", "whole message_id")


@test
def cancel_by_filter(db):
    """cancel by a filter needs consent, and --dry-run prints SQL that does the same"""
    kept = enqueue(db, {"a": 1}, key="small")
    for delay in ("0", "1 day"):
        enqueue(db, {"a": 1}, key=HOSTILE[:8], delay=delay)
    contains(db.error("cancel", "mail", "--key", HOSTILE[:8], status=2), "2 jobs", "--yes")
    (preview,) = db.rows("cancel", "mail", "--key", HOSTILE[:8], "--dry-run")
    equal((preview["count"], db.value(preview["sql"])), (2, 2))
    equal(count(db, "cancel", "mail", "--containing", '{"a": 2}', "--yes"), 0)
    equal([count(db, "cancel", "mail", "--search", text, "--dry-run") for text in ("1", "2")], [1, 0])
    equal(job(db, kept), ("ready",))
    enqueue(db, 2, delay="1 day")
    equal(count(db, "cancel", "mail", "--state", "ready", "--state", "scheduled", "--dry-run"), 2)
    equal(count(db, "cancel", "mail", "--all", "--yes"), 2)


@test
def nothing_by_accident(db):
    """a forgotten argument or an empty filter destroys nothing"""
    kill_jobs(db, "boom")
    waiting = enqueue(db, 1, delay="1 day")
    for words in (["cancel", "mail"], ["cancel", "mail", "--force"], ["cancel", "mail", ""], ["cancel", "mail", " "],
                  ["cancel", "mail", "--error", ""], ["cancel", "mail", "--all", "--key", ""],
                  ["cancel", "mail", ABSENT, "--all"], ["cancel", "mail", "--timer", ""], ["cancel", "", "--all"],
                  ["dead", "mail", "--discard"], ["dead", "--discard", "--all"],
                  ["dead", "mail", "--discard", "-n", "5"],
                  ["dead", "mail", "", "--discard"], ["dead", "mail", "--discard", "--all", "--cause", ""],
                  ["dead", "mail", "--discard", "--before", ""], ["dead", "mail", "1", "--discard", "--error", "x"],
                  ["dead", "mail", "--retry"], ["dead", "mail", "--retry", "--discard", "--all"],
                  ["dead", "mail", "--retry", "--all", "--message", "1"], ["configure", "mail", "dead_retention="],
                  ["configure", "mail", "dead_retention=7"],
                  ["cancel", "mail", "--state", "", "--state", "dead"], ["cancel", "mail", "--containing", "{ }"],
                  ["dead", "mail", "--discard", "--error", " "], ["dead", "mail", "--discard", "--headers", "{}"],
                  ["dead", "mail", "--discard", "--before", "30"], ["dead", "mail", "--discard", "--before", "d"]):
        db.error(*words, "--yes", status=2)
    for blank in "", " ":
        db.error("run", "mail", waiting, "--delay", blank, status=2)
    for words in (["ls", "mail", "--containing", "{}"], ["ls", "mail", "--error", " "], ["search", "{}", "mail"]):
        contains(db.error(*words, status=2), "empty")
    db.error("pause", "mail", "--group", "", status=2)
    for words in (["cancel", "mail", "-"], ["dead", "mail", "-", "--discard"], ["dead", "mail", "-", "--retry", "-a"]):
        equal(count(db, *words, "--yes", input="\n"), 0)
    db.error("cancel", "mail", "--search", "", "--yes", status=2)
    equal((dead_errors(db), job(db, waiting)), (["boom"], ("scheduled",)))


@test
def piped_ids(db):
    """ids come through a pipe, bare or as rows"""
    ids = [enqueue(db, {"message_id": ABSENT}, delay="1 day") for _ in range(3)]
    rows = "\n".join(row[0] for row in db.sql("SELECT to_json(j)::text FROM queen.list_jobs('mail') j"))
    equal(count(db, "run", "mail", "-", input=rows), 3)
    equal([job(db, id) for id in ids], [("ready",)] * 3)
    contains(db.error("cancel", "mail", "-", input=rows, status=2), "3 jobs", "--yes")
    contains(db.error("cancel", "mail", "-", "-y", input=f"{ids[0]}\nmessage_id,state\n"), "line 2")
    contains(db.error("cancel", "mail", "-", "-y", input='{"queue": "mail"}', status=2), "no message_id")
    equal(count(db, "cancel", "mail", "-", "-y", input="\r\n".join(ids + ids)), 3)
    kill_messages(db, "a", "b")
    equal(count(db, "dead", "orders", "-", "--retry", input=db.queen("dead", "orders", "--list").stdout), 2)


@test
def piped_letters(db):
    """a piped dead letter stands for its job, and for no letter of another group"""
    ids = kill_jobs(db, "a", "b")
    equal(count(db, "run", "mail", "-", input=db.queen("dead", "mail", "--list", "--error", "a").stdout), 1)
    equal([row["error"] for row in db.rows("dead", "mail", "-", input=ids[1])], ["b"])
    equal(count(db, "dead", "mail", ids[1].upper(), ids[1], "--retry"), 1)
    db.sql("SELECT queen.push('orders', '1')")
    for group in "billing", "audit":
        db.sql("SELECT queen.subscribe('orders', %s)", group)
        db.sql("SELECT queen.nack(lease, error => %s, dead => true) FROM queen.pop('orders', %s)", group, group)
    listed = db.queen("ls", "orders", "--state", "dead", "--error", "billing").stdout
    db.queen("dead", "orders", "-", "--discard", "--yes", input=listed)
    equal(dead_errors(db, "orders"), ["audit"])


@test
def closed_pipe(db):
    """a partial change fails even if nobody reads its outcome"""
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run(["queen", "cancel", "mail", enqueue(db, 1), ABSENT], stdout=writer, stderr=subprocess.PIPE,
                          env=db.environment)
    os.close(writer)
    equal((done.returncode, b"Only 1 of 2" in done.stderr), (1, True))


@test
def letters_of_options(db):
    """an option has the same letter in all commands"""
    letters = {}
    for letter, name in re.findall(r"^  (-\w,|   ) --([\w-]+)", "".join(
            db.queen(command, "--help").stdout.decode()
            for command in re.findall(r"^  ([a-z]+)  ", db.queen("--help").stdout.decode(), re.M)), re.M):
        letters.setdefault(name, set()).add(letter)
    equal((letters["group"], [name for name in letters if len(letters[name]) > 1]), ({"-g,"}, []))


@test
def asking(db):
    """on a terminal the command asks, and touches no more than it has shown"""
    kill_jobs(db, HOSTILE, HOSTILE)
    status, seen = ask(db, 'queen dead mail --discard --error "$0"', HOSTILE, answer=b"\n")
    equal((status, len(dead_errors(db))), (1, 2))
    contains(seen, "2 dead letters", "cannot be undone")
    assert "\x1b" not in seen and "\u202e" not in seen
    status, seen = ask(db, "queen dead mail --discard --all", answer=b"y\n", meanwhile=lambda: kill_jobs(db, "later"))
    equal((status, dead_errors(db)), (0, ["later"]))
    contains(seen, "Discarded 2 dead letters.")
    equal(ask(db, "queen dead mail --list | queen dead mail - --discard", answer=b"y\n")[0], 0)
    equal(dead_errors(db), [])


@test
def bounds(db):
    """letters that die after the preview are not taken in place of those that it counted"""
    first, _ = kill_jobs(db, "a", "b")
    (preview,) = db.rows("dead", "mail", "--discard", "--all", "--dry-run")
    db.queen("cancel", "mail", first)
    kill_jobs(db, "later")
    equal((db.value(preview["sql"]), dead_errors(db)), (1, ["later"]))
    contains(preview["sql"], "max_rows => 2")


@test
def run(db):
    """run makes a job ready now or later, and corrects it without rounding its numbers"""
    (dead,) = kill_jobs(db, "boom")
    db.queen("run", "mail", dead, "--delay", "10min")
    equal(job(db, dead, "state, run_at - now() BETWEEN '5 min' AND '10 min'"), ("scheduled", True))
    db.queen("run", "mail", dead, "--merge", '{"big": 12345678901234567890.10}', "--priority", "high")
    equal(job(db, dead, "state, message::text, priority"),
          ("ready", '{"n": 0, "big": 12345678901234567890.10}', "high"))
    contains(db.error("run", "mail", dead, "--merge", "[1]", status=2), "only a JSON object")
    contains(db.error("run", "mail", dead, "--message", "{oops"), "json")
    contains(db.error("run", "mail", dead, "--delay", "soon", status=2), "soon")
    db.queen("run", "mail", dead, "--message", json.dumps(HOSTILE))
    equal(db.value("SELECT message FROM queen.dequeue('mail', 1, '1 hour')"), HOSTILE)
    contains(db.error("run", "mail", dead), "is running", "Nothing was changed")
    contains(db.error("run", "mail", dead, ABSENT), "is running", "There is no job", "Nothing was changed")


@test
def causes(db):
    """dead counts by cause, in one queue or all, and lists the letters"""
    kill_jobs(db, "timeout after 5003 ms", "timeout after 17 ms", None, HOSTILE)
    kill_messages(db, "no such product")
    db.sql("SELECT queen.create_queue('healthy')")
    rows = db.rows("dead")
    equal([(row["queue"], row["count"]) for row in rows], [("mail", 2), ("mail", 1), ("mail", 1), ("orders", 1)])
    equal([row["queue"] for row in db.rows("dead", "--group", "billing")], ["orders"])
    equal([row["cause"] is None for row in db.rows("dead", "mail", "-n", "1")].count(True), 1)
    equal(len(db.rows("dead", "--list")), 5)
    equal([row["message"] for row in db.rows("dead", "--list", "--search", "3")], [{"n": 3}])
    equal(len(db.rows("dead", "--list", "-n", "3", "--since", "1h")), 3)
    equal(db.rows("dead", "mail", "--list", "--before", "1 hour"), [])
    equal(db.rows("dead", "mail", str(rows[0]["example_dead_id"]))[0]["error"], "timeout after 17 ms")
    for words in ([], ["--list"], ["4"]):
        assert b"\x1b" not in db.queen("dead", "mail", *words, "--format", "table").stdout
    letters = list(csv.DictReader(io.StringIO(db.queen("dead", "mail", "--list", "--format", "csv").stdout.decode())))
    assert letters[3]["error"].startswith("'=1+1"), letters[3]
    for row in rows:
        equal(count(db, "dead", row["queue"], "--retry", "--cause", row["cause"]), row["count"])
    equal(db.rows("dead"), [])
    contains(db.error("dead", "nowhere"), "nowhere")


@test
def many_letters(db):
    """a list has all letters, each once, across pages"""
    db.sql("SELECT count(*) FROM queen.enqueue_batch('mail', (SELECT jsonb_agg(n) FROM generate_series(1, 1110) n))")
    db.sql("SELECT count(queen.fail(message_id, receipt, 'e')) FROM queen.dequeue('mail', 2000)")
    letters = db.queen("dead", "mail", "--list").stdout
    equal(sorted(json.loads(line)["message"] for line in letters.splitlines()), list(range(1, 1111)))
    contains(ask(db, "queen dead mail --list", answer=b"")[1], "Only the first 100")
    assert len(ask(db, "queen dead mail --list --all", answer=b"")[1].splitlines()) > 1110
    equal(count(db, "dead", "mail", "-", "--retry", input=letters), 1110)


@test
def retry_jobs(db):
    """a retried job keeps its id, whether it is selected by id or by filter"""
    ids = kill_jobs(db, "a", "b", "timeout 1", "timeout 2", "c", "d")
    equal(count(db, "dead", "mail", "--retry", "--error", "timeout", "--delay", "1h", "-n", "1"), 1)
    equal(count(db, "dead", "mail", ids[0], "2", "--retry"), 2)
    db.queen("dead", "mail", "5", "--retry", "--merge", '{"ok": true}')
    contains(db.error("dead", "mail", ids[0], "--discard"), "has no dead letter")
    contains(db.error("dead", "mail", ids[0], ids[5], "--discard"), "Discarded 1 dead letter", "1 had none")
    equal([job(db, id) for id in ids], [("ready",), ("ready",), ("scheduled",), ("dead",), ("ready",), None])
    equal(job(db, ids[4], "message"), ({"n": 4, "ok": True},))


@test
def retry_log(db):
    """a message of a log is retried only for the group in which it failed, and a corrected one for all"""
    kill_messages(db, "a", "b", "c", "d")
    letters = db.rows("dead", "orders", "--list")
    db.queen("dead", "orders", letters[0]["message_id"], "--retry")
    db.queen("dead", "orders", "--retry", "--group", "billing", "--error", "b")
    equal((pop(db, "billing"), pop(db, "audit")), ([{"n": 0}, {"n": 1}], []))
    contains(db.error("dead", "orders", "--retry", "--all", "--delay", "1h", status=2), "work queue")
    correction = ["dead", "orders", str(letters[2]["dead_id"]), "--retry", "--message", '"right"', "--out-of-order"]
    sql = db.rows(*correction, "--dry-run")[0]["sql"]
    db.queen(*correction)
    equal(db.sql(sql), [])
    equal(db.sql("SELECT message, headers FROM queen.pop('orders', 'audit', 9, 'p')"), [("right", {"h": 1})])
    equal(dead_errors(db, "orders"), ["d"])


@test
def skip(db):
    """skip is safe to repeat"""
    db.sql("SELECT queen.push('orders', to_jsonb(n), p) FROM generate_series(0, 2) n, unnest('{p2,p}'::text[]) p")
    db.sql("SELECT queen.nack(lease, error => 'poison', delay => '1 hour') FROM queen.pop('orders', 'billing', 1, 'p')")
    words = ["skip", "orders", "--group", "billing", "--partition", "p"]
    contains(db.rows(*words)[0]["outcome"], "offset 0")
    contains(db.error(*words, status=2), "not waiting for a retry", "Offset: 1")
    contains(db.error(*words, "--offset", "0"), "offset 1, not 0")
    db.queen(*words, "--offset", "1")
    equal((dead_errors(db, "orders")[0], pop(db, "billing")), ("poison", [2]))
    contains(db.error(*words, "--yes"), "no message left")
    contains(db.error("skip", "orders", "--group", "billing"), 'no partition "Default"', "queen show orders")
    assert "subscribe" not in db.error("skip", "orders")


@test
def skip_past_retries(db):
    """skip passes over what was retried for another group"""
    kill_messages(db, "a")
    db.queen("dead", "orders", "--retry", "--all")
    db.sql("SELECT queen.push('orders', '1', 'p')")
    for group, offset in (("audit", 2), ("billing", 1)):
        (row,) = db.rows("skip", "orders", "--group", group, "--partition", "p", "-y")
        contains(row["outcome"], f"offset {offset}")


@test
def seek(db):
    """seek shows what it would skip or repeat, and moves only its group"""
    for n in range(4):
        db.sql("SELECT queen.push('orders', %s, p) FROM unnest('{p,p2}'::text[]) p", json.dumps(f"m{n}"))
    equal(pop(db, "billing"), pop(db, "audit"))
    words = ["seek", "orders", "-g", "billing"]
    third = db.value("SELECT enqueued_at::text FROM queen.peek('orders', 'p', 2)")
    contains(db.error(*words, "--time", third, status=2), "2 skipped, 2 delivered again", '"m2"  repeated',
             '"m0"  skipped', "--yes")
    equal(pop(db, "billing"), [])
    contains(db.error(*words, "--time", third, "--yes"), "would skip them", "--allow-gap")
    for options, partitions, messages in ((["--time", third, "--allow-gap"], 2, 2), (["--beginning"], 2, 4),
                                          (["--offset", "3", "--partition", "p"], 1, 1), (["--end"], 2, 0)):
        equal((count(db, *words, *options, "--yes"), len(pop(db, "billing"))), (partitions, messages))
    equal(db.sql("SELECT consumer_group, lag FROM queen.list_groups('orders') ORDER BY 1"),
          [("audit", 4), ("billing", 0)])
    contains(db.error(*words, "--offset", "1", "--yes"), 'no partition "Default"')
    for wrong in words, ["seek", "orders", "--end"], [*words, "--end", "--partition", ""], [*words, "--time", "30"]:
        db.error(*wrong, "--yes", status=2)


@test
def seek_beyond_retention(db):
    """seek says before it asks that retention has deleted a part, and then needs --allow-gap"""
    db.sql("SELECT queen.create_queue('orders', options => '{\"retention\": \"1 s\"}')")
    db.sql("SELECT queen.subscribe('orders', 'billing'), queen.push('orders', '1', 'p')")
    until(lambda: db.sql("CALL queen.maintain()") or db.value("SELECT queen.deleted_until('orders') IS NOT NULL"))
    db.sql("SELECT queen.configure('orders', '{\"retention\": \"1 day\"}')")
    now = db.value("SELECT now()::text")
    db.sql("SELECT queen.push('orders', '2', 'p')")
    words = ["seek", "orders", "-g", "billing"]
    for options in ["--time", "7d"], ["--beginning"], ["--offset", "0", "--partition", "p"]:
        contains(db.error(*words, *options, status=2), "This replay is incomplete: retention has deleted")
        contains(db.error(*words, *options, "--yes"), "--allow-gap")
        db.queen(*words, *options, "--yes", "--allow-gap")
    for options in ["--time", now], ["--offset", "1", "--partition", "p"], ["--end"]:
        assert "incomplete" not in db.error(*words, *options, "--yes", status=0)


@test
def retry_behind_newer(db):
    """dead --retry behind a newer message needs --out-of-order, also with a correction, and ls shows the copy"""
    kill_messages(db, "boom")
    db.sql("SELECT queen.push('orders', '2', 'p')")
    id = str(db.rows("dead", "orders", "--list")[0]["dead_id"])
    contains(db.error("dead", "orders", "--retry", "--all"), "--out-of-order",
             "queen.seek('orders', 'billing', 0, partition => 'p')")
    for options in [id], [id, "-m", "3"]:
        contains(db.error("dead", "orders", "--retry", *options), "--out-of-order")
    contains(db.rows("dead", "orders", "--retry", id, "-m", "3", "--out-of-order", "--dry-run")[0]["sql"], "push")
    db.queen("dead", "orders", "--retry", "--all", "--out-of-order")
    equal([row["msg_offset"] for row in db.rows("ls", "orders")], [2, 1, 0])


@test
def run_blocked(db):
    """run --blocked ends the retry delays of a group, in one partition or in all"""
    db.sql("SELECT queen.push('orders', '1', p) FROM unnest('{p,q,r}'::text[]) p")
    db.sql("SELECT queen.nack(lease, delay => '1 h') FROM queen.pop('orders', 'billing', 3, max_partitions => 3)")
    contains(db.queen("show", "orders", "--format", "table").stdout.decode(), "queen run orders --blocked")
    words = ["run", "orders", "--blocked", "-g", "billing"]
    equal([count(db, *words, *more) for more in (["--partition", "p"], [], [])], [1, 2, 0])
    equal(db.value("SELECT blocked FROM queen.list_groups('orders')"), 0)
    for wrong in ([*words, ABSENT], [*words, "--delay", "1h"], ["run", "orders", "-g", "billing"],
                  [*words, "--partition", ""]):
        db.error(*wrong, status=2)


@test
def purge_and_drop(db):
    """purge and drop show what would be lost, and ask"""
    kill_jobs(db, "boom")
    kill_messages(db, "boom")
    enqueue(db, {"n": 0})
    for queue, purged, dropped in ("mail", "1 job (1 ready)", "1 dead"), ("orders", "1 message", "Dead letters: 1"):
        for command, text in ("purge", purged), ("drop", dropped):
            status, seen = ask(db, f"queen {command} {queue}", answer=b"n\n")
            contains(seen, text, '{"n": 0}', "cannot be undone", "nothing was changed")
        db.queen("purge", queue, "--yes")
        equal([row["state"] for row in db.rows("search", "0", queue)], ["dead"])
        equal(ask(db, f"queen drop {queue}", answer=b"y\n")[0], 0)
    equal(db.rows("ls"), [])
    for command in "purge", "drop":
        contains(db.error(command, "mail", "--yes"), "There is no queue")
    equal(count(db, "drop", "mail", "--if-exists"), 0)
    enqueue(db, 1, queue="unborn", delay="1 day")
    equal((count(db, "drop", "unborn", "--yes"), db.value("SELECT queen.count_timers('unborn')")), (1, 0))


@test
def pause(db):
    """pause and resume take a queue or a group"""
    kill_messages(db, "a")
    db.sql("SELECT queen.push('orders', '1', 'p')")
    db.queen("pause", "orders", "--group", "billing")
    equal((count(db, "pause", "orders", "-g", "billing"), count(db, "resume", "orders")), (0, 0))
    equal((pop(db, "billing"), pop(db, "audit")), ([], [1]))
    db.queen("resume", "orders", "--group", "billing")
    db.queen("pause", "orders", "--dry-run")
    equal(pop(db, "billing"), [1])


@test
def configure(db):
    """configure creates a queue, shows and sets options, and asks before it deletes"""
    def options():
        return {row["option"]: row["value"] for row in db.rows("configure", "mail")}

    contains(db.error("configure", "mail"), "--create")
    for _ in range(2):
        db.queen("configure", "mail", "--create", "work", "keep_finished=1d")
    contains(db.error("configure", "mail", "--create", "log"), "work")
    contains(db.rows("configure", "mail", "max_in_flight=20", "notify=true", "retry_delay=1.5")[0]["outcome"],
             "max_in_flight = 20, notify = true, retry_delay = 00:00:01.5")
    contains(db.error("configure", "mail", "max_in_flight=1", "colour=red"), "colour")
    equal(options()["max_in_flight"], 20)
    db.queen("configure", "mail", "max_in_flight=default", "keep_finished=2d", "dead_retention=off")
    for deleting in ("keep_finished=7s", "keep_finished=off", "keep_finished=default", "dead_retention=1 year"):
        contains(db.error("configure", "mail", deleting, status=2), "will be deleted")
    db.error("configure", "mail", "--create", "work", "keep_finished=1h", status=2)
    equal((options()["max_in_flight"], options()["keep_finished"]), ("off", "2 days"))
    db.queen("configure", "mail", "keep_finished=off", "--yes")
    db.sql("""SELECT queen.declare_queue('orders', 'log', '{"retention": "1 hour"}')""")
    db.queen("configure", "orders", "retention=off", "group_expiry=default")
    contains(db.error("configure", "orders", "retention=default", status=2), "will be deleted")


@test
def limit(db):
    """limit changes what is given, and keeps the key's other limits"""
    db.queen("configure", "mail", "--create", "work", "max_in_flight_per_key=1")
    for _ in range(4):
        enqueue(db, 1, key="big-corp")
    db.queen("limit", "mail", "big-corp", "--max-in-flight", "3")
    db.queen("limit", "mail", "big-corp", "--rate-limit", "100", "--rate-interval", "1min")
    db.queen("limit", "mail", "other", "--max-in-flight", "off")
    equal([list(row.values())[:4] for row in db.rows("limit", "mail")],
          [["big-corp", 3, 100, 60], ["other", "off", None, None]])
    equal(db.value("SELECT count(*) FROM queen.dequeue('mail', 9)"), 3)
    db.queen("limit", "mail", "big-corp", "--reset")
    equal(db.rows("limit", "mail", "big-corp"), [])
    db.error("limit", "mail", "--max-in-flight", "0", status=2)


@test
def timers(db):
    """timers and cron rules of both kinds of queue are run and cancelled"""
    db.sql("SELECT queen.create_queue('mail', 'work'), queen.create_queue('orders')")
    for queue in ("mail", "orders"):
        db.sql("SELECT queen.schedule(%s, k, '1', delay => '1 day'), queen.declare_cron(%s, k, '@every 24h', '2') "
               "FROM unnest('{é,éé,gone}'::text[]) k", queue, queue)
        for option in ("--timer", "--cron"):
            db.queen("run", queue, option, "éé")
            db.queen("cancel", queue, option, "gone")
            for command in ("run", "cancel"):
                contains(db.error(command, queue, option, "gone"), "There is no", "Nothing was changed")
    equal(db.sql("SELECT message FROM queen.list_jobs('mail', 'ready') ORDER BY 1"), [(1,), (2,)])
    db.sql("SELECT queen.schedule_bytes('orders', 'b', '\\x00ff', delay => '1 day', "
           "partition => 'p', headers => '{\"h\": 1}')")
    db.queen("run", "orders", "--timer", "b")
    assert until(lambda: db.value("SELECT queen.count_timers('orders')") == 1)
    equal(db.sql("SELECT message, payload::text, partition, headers FROM queen.list_messages('orders') ORDER BY 1"),
          [(1, None, "Default", None), (2, None, "Default", None), (None, "\\x00ff", "p", {"h": 1})])
    early = enqueue(db, 1, queue="unborn", delay="1 day")
    contains(db.rows("run", "unborn", "--timer", early)[0]["outcome"], early)


@test
def rights(db):
    """a role with few rights does what it may, and is told which right it lacks"""
    kill_jobs(db, "mine", queue="shop.mail")
    kill_jobs(db, "theirs")
    waiting = enqueue(db, 1, delay="1 day")
    db.sql("SELECT queen.schedule('mail', 't', '1', delay => '1 day')")
    db.sql("CREATE ROLE sender LOGIN; CREATE ROLE shop LOGIN; SELECT queen.grant_producer('sender'), "
           "queen.grant_admin('shop', queue_prefix => 'shop.'), queen.grant_consumer('shop', 'mail')")
    for role in ("sender", "shop"):
        for words in (["run", "mail", waiting], ["pause", "mail"], ["dead", "mail", "--retry", "--all"],
                      ["cancel", "mail", "--all", "-y"]):
            contains(db.error(*words, PGUSER=role), "admin")
        contains(db.error("limit", "mail", PGUSER=role), "reader")
    db.queen("cancel", "mail", waiting, PGUSER="sender")
    db.queen("cancel", "mail", "--timer", "t", PGUSER="sender")
    db.error("dead", "mail", PGUSER="sender")
    kill_jobs(db, "hidden", queue="other")
    equal([row["cause"] for row in db.rows("dead", PGUSER="shop")], ["theirs", "mine"])


@test
def tenants(db):
    """a second tenant sees and changes only its own queue of the same name"""
    db.sql("CREATE ROLE tenant LOGIN; ALTER ROLE tenant SET queen.tenant = %s", ABSENT)
    db.sql("SELECT queen.grant_admin('tenant')")
    (theirs,) = kill_jobs(db, "theirs")
    kill_jobs(db, "mine", user="tenant")
    equal([row["cause"] for row in db.rows("dead", PGUSER="tenant")], ["mine"])
    for id in (theirs, "1"):
        db.error("dead", "mail", id, "--discard", PGUSER="tenant")
    db.queen("dead", "mail", "--discard", "--all", "-y", PGUSER="tenant")
    equal((dead_errors(db), dead_errors(db, user="tenant")), (["theirs"], []))


@test
def pooler(db):
    """the commands work through a pooler in transaction mode"""
    first, second = kill_jobs(db, "a", "b")
    with tempfile.TemporaryDirectory() as directory:
        bouncer = Pooler(directory, types.SimpleNamespace(port=db.value("SHOW port")))
        try:
            for words in (["dead"], ["dead", "mail", "--retry", "--error", "a"],
                          ["run", "mail", second, "--merge", "{}"], ["cancel", "mail", first],
                          ["pause", "mail"], ["limit", "mail", "k", "--max-in-flight", "1"]):
                assert db.rows(*words, PGHOST="127.0.0.1", PGPORT=str(bouncer.port))
        finally:
            bouncer.stop()
    equal((job(db, first), job(db, second)), (None, ("ready",)))


main()
