"""Known jobs against the charts, the CLI and the metrics, with clocks that the test moves. SEED picks the jobs."""
# tier: more
import collections
import datetime
import os
import random
import re
import struct
import subprocess
import time
from pathlib import Path

from harness import Postgres, contains, equal, main, test, until
from servers import AS_USER
from site_harness import Site, address

SEED = int(os.environ.get("SEED", "1"))
HOUR, DAY = 3600, 86400
# The length of each period, and of its steps.
PERIODS = {"1h": (HOUR, 60), "1d": (DAY, 900), "1w": (7 * DAY, HOUR), "90d": (90 * DAY, DAY)}
TYPES = {"mail": ["Send", "Bounce"], "billing": ["Invoice"]}
# The ways in which the only attempt of a job fails. A timeout is counted by the first dequeue after it.
MISHAPS = {
    "error": "SELECT queen.fail(message_id, receipt) FROM queen.dequeue('{}', 9)",
    "timeout": "SELECT queen.dequeue('{}', 9, '1 s')",
    # Each of the next calls only buries one of them.
    "rollback": "BEGIN; SELECT queen.dequeue('{0}', 9); ROLLBACK" + "; SELECT queen.dequeue('{0}'); COMMIT" * 3,
    "discard": """SELECT queen.worker_report(NULL, json_agg(json_build_object(
            'id', id, 'lease', lease, 'outcome', 'complete', 'error', 'no')))
        FROM json_to_recordset(queen.worker_take(NULL, '{{{}}}', slots => 9) -> 'deliveries')
            d (id uuid, lease uuid)""",
}


class MovedPostgres(Postgres):
    """Its clocks run, and are only ever moved forward. See test/clock.c."""

    def __init__(self):
        folder = Path(os.environ["QUEEN_SERVER_DATA"]).parent
        self.library, self.clocks, self.offset = folder / "clock.so", folder / "clocks", 0
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", self.library, "test/clock.c", "-ldl"], check=True)
        self.clocks.write_bytes(bytes(48))
        self.clocks.chmod(0o666)
        has_tsc = b"timing_clock_source" in subprocess.check_output(["postgres", "--describe-config"])
        super().__init__("queen.sleep_after=-1", "autovacuum=off", *["timing_clock_source=system"] * has_tsc)

    def pg_ctl(self, *arguments):
        subprocess.run([AS_USER, "env", f"CLOCK_FILE={self.clocks}", f"LD_PRELOAD={self.library}",
                        "pg_ctl", "-s", "-D", self.data, *arguments], cwd="/", check=True)

    def now(self):
        return time.time() + self.offset

    def move_to(self, moment):
        assert moment > self.now(), "the test has spent a whole minute in one"
        self.offset = moment - time.time()
        with self.clocks.open("r+b", buffering=0) as file:
            file.write(struct.pack("6q", *[int(self.offset * 1e6), 0, 0] * 2))


server = MovedPostgres()
os.environ["PGPORT"] = str(server.port)


def rows_of(body, title):
    """The cells of a chart's table, by the start of their step."""
    figure = re.search(rf"<h3>{title}.*?<tbody>(.*?)</tbody>", body, re.S)
    assert figure, f"no chart {title!r}"
    rows = {}
    for label, *cells in (re.findall(r"<td>(.*?)</td>", row) for row in figure[1].split("</tr>")[:-1]):
        moment = re.search(r'data-time="(\d+)"', label)
        rows[int(moment[1]) if moment else epoch_of(label[:10] + "T00:00:00+00:00")] = cells
    return rows


def epoch_of(text):
    return int(datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp())


class Shop:
    """Sends jobs, and remembers in which minute each has ended."""

    def __init__(self, db, site, first_minute):
        self.db, self.visitor, self.random = db, site.visitor(), random.Random(SEED)
        self.jobs, self.discarded = [], collections.Counter()
        db.sql("""SELECT queen.create_queue(name, 'work', '{"max_delivery_attempts": 1}') FROM unnest(%s) name""",
               list(TYPES))
        self.go_to(first_minute)

    def go_to(self, minute):
        server.move_to(minute + 1)
        self.minute = minute
        self.await_keeper()

    def await_keeper(self):
        """It does not notice that a clock has moved until it is woken."""
        assert until(lambda: self.db.value(
            """SELECT pg_reload_conf() AND bool_or(last_run > to_timestamp(%s)) FROM queen.pg_stat_queen_workers
            WHERE task = 'throughput' AND database = current_database()""", self.minute), pause=0.005)

    def run(self, queue, name, completed, failed, mishap):
        steps = [f"""SELECT queen.enqueue('{queue}', '1', headers => '{{"queen_type": "{name}"}}')
            FROM generate_series(1, {completed + failed})"""]
        if completed:
            steps.append(f"SELECT queen.complete(message_id, receipt) FROM queen.dequeue('{queue}', {completed})")
        if failed:
            steps.append(MISHAPS[mishap].format(queue))
        self.db.sql("; COMMIT; ".join(steps))
        self.jobs.append((self.minute, queue, name, completed, failed))
        self.discarded[queue] += failed if mishap == "discard" else 0

    def await_timeouts(self, queues):
        server.move_to(server.now() + 1.1)
        equal(self.db.sql("SELECT queen.dequeue(name) FROM unnest(%s) name", list(queues)), [])

    def work(self):
        for queue, types in TYPES.items():
            for name in types:
                self.run(queue, name, self.random.randint(1, 9), self.random.choice([0, 1, 2]),
                         self.random.choice(list(MISHAPS)))
        self.await_timeouts(TYPES)

    def restart(self, mode):
        log = Path(os.environ["QUEEN_SERVER_LOG"])
        logged = log.stat().st_size
        server.stop(mode)
        # A keeper that is stopped in the middle of a task records nothing more.
        was_busy = re.search(rb"FATAL: +terminating background worker.*keeper", log.read_bytes()[logged:])
        if mode == "immediate" or was_busy:
            self.jobs = [job for job in self.jobs if job[0] != self.minute]
        server.start()
        self.await_keeper()
        assert until(lambda: self.visitor.get("/").status == 200)

    def expected(self, period, queue, name):
        length, step = PERIODS[period]
        first = self.minute // step * step + step - length
        steps = collections.defaultdict(lambda: [0, 0])
        for minute, of_queue, of_type, completed, failed in self.jobs:
            if minute >= first and queue in (None, of_queue) and name in (None, of_type):
                steps[minute // step * step][0] += completed
                steps[minute // step * step][1] += failed
        return dict(steps)

    def page(self, period, queue=None, name=None):
        answer = self.visitor.get(address("/type", queue=queue, name=name, period=period) if name
                                  else address("/queue", name=queue, period=period) if queue
                                  else address("/", period=period))
        equal(answer.status, 200)
        return answer.body

    def check_chart(self, period, queue=None, name=None):
        body, expected = self.page(period, queue, name), self.expected(period, queue, name)
        drawn = {start: [int(cell.replace(",", "")) for cell in cells[:2]]
                 for start, cells in rows_of(body, "(?:Messages|Attempts) per").items() if cells[0] != "unknown"}
        where = f"{period} of {queue}, {name} at minute {self.minute % DAY // 60} of the day, SEED={SEED}"
        equal((where, {start: counts for start, counts in drawn.items() if any(counts)}), (where, expected))
        for title in ("Running time", "Mean waiting time") if queue else ():
            equal((where, title, {start for start, cells in rows_of(body, title).items() if cells[0] != "none"}),
                  (where, title, set(expected)))

    def check_command(self, period, queue=None, name=None):
        rows = self.db.rows("throughput", *[queue] * bool(queue), *["--type", name] * bool(name),
                            "--period", f"{PERIODS[period][0] // HOUR}h")
        equal([period, queue, name] + [sum(row[column] or 0 for row in rows) for column in ("completed", "failed")],
              [period, queue, name] + [sum(counts) for counts in zip(*self.expected(period, queue, name).values())])

    def check_all(self):
        for period in PERIODS:
            for subject in (), ("mail",), ("mail", "Bounce"):
                self.check_chart(period, *subject)
                self.check_command(period, *subject)


def next_midnight():
    return (int(server.now()) // DAY + 2) * DAY


@test
def every_minute(db):
    """each range's chart shows the known jobs in every minute, over midnight, a crash, a restart and a reset"""
    with Site(db) as site:
        shop = Shop(db, site, next_midnight() - 40 * 60)
        crash, restart, reset = shop.random.sample(range(5, 60), 3)
        for minute in range(77):
            shop.work()
            if minute == reset:
                db.sql("SELECT queen.reset_state_stats()")
                equal(db.rows("types"), [])
            elif minute in (crash, restart):
                shop.restart("immediate" if minute == crash else "fast")
            if minute in (crash, restart, reset):
                shop.check_all()
                shop.work()
            for period in PERIODS:
                shop.check_chart(period, "mail")
            subject = shop.random.choice([(), ("mail", "Send"), ("billing", "Invoice")])
            shop.check_chart(shop.random.choice(list(PERIODS)), *subject)
            shop.go_to(shop.minute + 60)
        shop.check_all()
        equal(db.sql("SELECT type IS NULL, max(minutes) FROM queen.history WHERE queue_id > 0 GROUP BY 1 ORDER BY 1"),
              [(False, 15), (True, 1)])


@test
def over_days(db):
    """so it does while the rows are merged into hours and days, and the metrics and the types have the same totals"""
    with Site(db) as site:
        shop = Shop(db, site, next_midnight())
        first = shop.minute
        while shop.minute < first + 10 * DAY:
            for _ in range(2):
                shop.work()
                shop.go_to(shop.minute + 60)
            for period in PERIODS:
                shop.check_chart(period, *shop.random.choice([(), ("mail",), ("mail", "Send")]))
            shop.go_to(shop.minute + 60 * shop.random.randint(2, 20 * 60))
        shop.work()
        shop.check_all()
        equal(db.sql("SELECT DISTINCT minutes FROM queen.history WHERE queue_id > 0 AND series = 0 ORDER BY 1"),
              [(1,), (60,), (1440,)])
        db.sql("SELECT queen.collect()")
        completed, failed = map(sum, zip(*shop.expected("90d", "mail", None).values()))
        metrics = db.queen("metrics").stdout.decode()
        equal([sum(row[column] for row in db.rows("types", "mail")) for column in ("completed", "failed")],
              [completed, failed])
        equal([sum(map(int, re.findall(rf'^queen_{name}_total\{{.*queue="mail".*\}} (\d+)$', metrics, re.M)))
               for name in ("job_type_completed", "job_type_failed", "queue_messages_completed")],
              [completed, failed, completed + shop.discarded["mail"]])
        shop.go_to(shop.minute + 60)
        shop.work()
        shop.restart("immediate")
        shop.work()
        shop.check_all()


@test
def mishaps(db):
    """however all jobs of a queue fail, its rates and charts show failures and no completion, like its type"""
    with Site(db) as site:
        shop = Shop(db, site, next_midnight())
        for mishap in MISHAPS:
            db.sql("""SELECT queen.create_queue(%s, 'work', '{"max_delivery_attempts": 1}')""", mishap)
            db.sql("SELECT queen.collect()")
            shop.run(mishap, "Send", 0, 3, mishap)
            shop.await_timeouts([mishap])
            db.sql("SELECT queen.collect()")
            equal(db.sql("SELECT queue, completed_rate, failed_rate > 0 FROM queen.list_queue_stats(%s)", mishap),
                  [(mishap, 0, True)])
            equal([(row["completed"], row["failed"]) for row in db.rows("types", mishap)], [(0, 3)])
            for subject in (), (mishap,), (mishap, "Send"):
                shop.check_command("1h", *subject)
        shop.check_chart("1h")
        # These counters keep their own meaning.
        equal(db.sql("""SELECT queue, completed, rejected FROM queen.pg_stat_queen_queues
            WHERE completed + rejected > 0 ORDER BY 1"""), [("discard", 3, 3), ("error", 0, 3)])


@test
def outage(db):
    """the minutes of an outage are unknown, and quiet ones are zero"""
    with Site(db) as site:
        shop = Shop(db, site, next_midnight())
        for works in True, False, True:
            if works:
                shop.work()
            shop.go_to(shop.minute + 60)
        shop.work()
        server.stop("immediate")
        server.move_to(shop.minute + 180)
        server.start()
        shop.minute += 180
        shop.restart("fast")
        # The first record after the outage also stores it.
        for works in False, True, False:
            rows = rows_of(shop.page("1h", "mail"), "Messages per minute")
            shown = "".join({"unknown": "?", "0": "0"}.get(rows[start][0], "x") for start in sorted(rows))
            contains(shown, "?x0x???0")
            if works:
                shop.work()
            shop.go_to(shop.minute + 60)


main()
