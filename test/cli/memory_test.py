"""Lists whose pages are cut, because large messages follow small ones. bench/listing.sh measures their memory."""
# tier: more
import json
import subprocess
import threading

from harness import PATIENCE, equal, main, test

ALL = list(range(1, 71))
MESSAGES = """(SELECT n, jsonb_build_array(n, repeat('x', CASE WHEN n BETWEEN 31 AND 38 THEN 2200000 END)) AS m
               FROM generate_series(1, 70) n) messages"""


def numbers(db, *arguments, **options):
    return [row["message"][0] for row in db.rows(*arguments, **options)]


def followed(db, queue, then=None):
    """The last 70, and after the statement 70 more."""
    with subprocess.Popen(["queen", "tail", queue, "-n", "70"], stdout=subprocess.PIPE, env=db.environment) as tail:
        watchdog = threading.Timer(PATIENCE, tail.kill)
        watchdog.start()
        try:
            lines = [tail.stdout.readline() for _ in ALL]
            if then:
                db.sql(then)
                lines += [tail.stdout.readline() for _ in ALL]
        finally:
            watchdog.cancel()
            tail.kill()
    return [json.loads(line)["message"][0] for line in lines]


@test
def jobs(db):
    """ls, tail and dead print each job once"""
    db.sql(f"SELECT queen.enqueue('q', m) FROM {MESSAGES}")
    equal(numbers(db, "ls", "q"), ALL)
    equal(followed(db, "q"), ALL)
    db.sql("SELECT queen.fail(message_id, receipt) FROM queen.dequeue('q', 70)")
    equal(numbers(db, "dead", "q", "--list"), ALL)
    equal(numbers(db, "dead", "q", *map(str, ALL)), ALL)


@test
def log(db):
    """tail prints each message of a log once and in order, and ls each timer"""
    push = f"SELECT queen.push('log', m) FROM {MESSAGES}"
    db.sql(push)
    equal(followed(db, "log", then=push), ALL + ALL)
    db.sql(f"SELECT queen.schedule('log', (100 + n)::text, m, delay => '1 day') FROM {MESSAGES}")
    equal(numbers(db, "ls", "log", "--timers"), ALL)


main()
