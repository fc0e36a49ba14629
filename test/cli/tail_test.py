"""queen tail, and looking through a pooler."""
# tier: more
import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading

import psycopg2
from harness import PATIENCE, Pooler, Postgres, contains, equal, main, test, until

server = Postgres()
os.environ["PGPORT"] = str(server.port)


class Tail:
    def __init__(self, db, *arguments):
        self.rows, self.notes = [], []
        self.process = subprocess.Popen(["queen", "tail", "--interval", "20ms", *arguments], env=db.environment,
                                        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.readers = [threading.Thread(target=into.extend, args=[lines]) for into, lines in
                        ((self.rows, map(json.loads, self.process.stdout)), (self.notes, self.process.stderr))]

    def __enter__(self):
        for reader in self.readers:
            reader.start()
        return self

    def __exit__(self, *_):
        self.process.send_signal(signal.SIGINT)
        self.status = self.process.wait(PATIENCE)
        for reader in self.readers:
            reader.join()

    def messages(self):
        return [row["message"] for row in self.rows]

    def wait_for(self, condition):
        assert until(lambda: condition() or self.process.poll() is not None), self.notes
        assert self.process.poll() is None or condition(), self.notes


@contextlib.contextmanager
def pooled():
    with tempfile.TemporaryDirectory() as directory:
        pooler = Pooler(directory, server)
        try:
            yield ["-h", "127.0.0.1", "-p", str(pooler.port)]
        finally:
            pooler.stop()


def push(db, first, last):
    db.sql("SELECT queen.push('log', to_jsonb(n), partition => 'p' || n %% 7) FROM generate_series(%s, %s) n",
           first, last)


@test
def as_text(db):
    """prints JSON text as it was pushed, in one line"""
    push(db, 1, 1)
    with Tail(db, "log", "-n", "1") as tail:
        tail.wait_for(lambda: tail.rows)
        db.sql("SELECT queen.push_many('log', ARRAY[%s])", '{"bb":1,\n"a":2}\n')
        tail.wait_for(lambda: len(tail.rows) == 2)
    equal(list(tail.messages()[1].items()), [("bb", 1), ("a", 2)])


@test
def retried(db):
    """prints a retried event once"""
    def die_and_retry():
        db.sql("SELECT queen.nack(lease, dead => true) FROM queen.pop('log')")
        db.sql("SELECT queen.retry_dead('log', before => 'infinity', out_of_order => true)")

    db.sql("SELECT queen.push('log', '1')")
    with Tail(db, "log") as tail:
        tail.wait_for(lambda: tail.rows)
        db.sql("SELECT queen.push('log', '2')")
        for _ in range(3):
            die_and_retry()
        db.sql("SELECT queen.push('log', '3')")
        tail.wait_for(lambda: 3 in tail.messages())
    equal(tail.messages(), [1, 2, 3])


@test
def log(db):
    """prints the last messages and then the new ones, also of a commit that comes late, and takes nothing"""
    for number in range(1, 6):
        push(db, number, number)
    late = psycopg2.connect(dbname=db.name)
    late.cursor().execute("SELECT queen.push('log', '7', partition => 'p1')")
    with Tail(db, "log", "-n", "2") as tail:
        tail.wait_for(lambda: len(tail.rows) == 2)
        push(db, 6, 6)
        tail.wait_for(lambda: 6 in tail.messages())
        late.commit()
        tail.wait_for(lambda: 7 in tail.messages())
    late.close()
    equal((tail.messages(), tail.notes, tail.status), ([4, 5, 6, 7], [], 130))
    equal(db.sql("SELECT * FROM queen.list_groups('log')"), [])


def at_the_seam(db, newest):
    """What tail prints if the messages from 2 on arrive between taking the position and reading the last ones."""
    push(db, 1, 1)
    # a stand-in that pushes at just that moment
    db.sql("""ALTER FUNCTION queen.list_messages RENAME TO list_before;
              CREATE FUNCTION queen.list_messages(queue text, max_rows integer) RETURNS TABLE (partition text,
                  msg_offset bigint, message_id uuid, message jsonb, payload bytea, headers jsonb,
                  enqueued_at timestamptz, resume_after text) LANGUAGE sql
              AS 'SELECT pg_advisory_xact_lock(1); SELECT * FROM queen.list_before(queue, max_rows)'""")
    gate = psycopg2.connect(dbname=db.name)
    gate.cursor().execute("SELECT pg_advisory_xact_lock(1)")
    with Tail(db, "log", "-n", "2") as tail:
        tail.wait_for(lambda: db.sql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'advisory'"))
        db.sql("SELECT queen.push_batch('log', %s)", json.dumps(list(range(2, newest))))
        gate.close()
        tail.wait_for(lambda: newest - 1 in tail.messages())
        db.sql("SELECT queen.push('log', %s)", str(newest))
        tail.wait_for(lambda: newest in tail.messages())
    return tail.messages()


@test
def seam(db):
    """a message that arrives between taking the position and reading the last ones is printed once"""
    equal(at_the_seam(db, 5), [2, 3, 4, 5])


@test
def burst(db):
    """a burst of several pages at that moment keeps its order"""
    equal(at_the_seam(db, 1500), list(range(2, 1501)))


@test
def filters(db):
    """the filters apply to the last messages and to the new ones"""
    push(db, 1, 20)
    with Tail(db, "log", "--partition", "p1", "--matching", "$ > 10") as tail:
        tail.wait_for(lambda: tail.rows)
        db.sql("SELECT queen.push('log', '1', partition => 'p1')")
        push(db, 21, 30)
        tail.wait_for(lambda: 29 in tail.messages())
    equal(tail.messages(), [15, 22, 29])


@test
def restart(db):
    """misses nothing of a log when the server restarts, directly and through the pooler"""
    push(db, 0, 0)
    with pooled() as through, Tail(db, "log") as direct, Tail(db, "log", *through) as behind:
        for tail in direct, behind:
            tail.wait_for(lambda: tail.rows)
        push(db, 1, 1500)
        server.stop()
        direct.wait_for(lambda: direct.notes)
        direct.process.send_signal(signal.SIGSTOP)
        server.start()
        push(db, 1501, 4000)
        direct.process.send_signal(signal.SIGCONT)
        for tail in direct, behind:
            tail.wait_for(lambda: len(tail.rows) > 4000)
    for tail in direct, behind:
        equal(sorted(tail.messages(), key=lambda n: n % 7), sorted(range(4001), key=lambda n: n % 7))
    contains("".join(direct.notes), "trying again", "connected again")


@test
def failover(db):
    """waits for a standby that is behind, warns once it is promoted, and prints all that is pushed there"""
    push(db, 0, 0)
    server.stop()
    subprocess.run(["cp", "-a", server.data, f"{server.data}.old"], check=True)
    open(f"{server.data}.old/standby.signal", "w").close()
    server.start()
    for number in range(1, 9):
        push(db, number, number)
    with Tail(db, "log", "-n", "1") as tail:
        tail.wait_for(lambda: tail.rows)
        server.stop()
        shutil.rmtree(server.data)
        os.rename(f"{server.data}.old", server.data)
        server.start()
        tail.wait_for(lambda: "ahead of this server; trying again" in "".join(tail.notes))
        server.pg_ctl("promote")
        for number in range(9, 20):
            push(db, number, number)
        tail.wait_for(lambda: len(tail.rows) == 12)
    equal(tail.messages(), list(range(8, 20)))
    contains("".join(tail.notes), "may have missed messages")


@test
def jobs(db):
    """prints a job of a work queue once in each state"""
    db.sql("""SELECT queen.create_queue('q', 'work', '{"keep_finished": "1 day"}')""")
    for number in 1, 2:
        db.sql("SELECT queen.enqueue('q', %s, priority => 'low')", str(number))
    with Tail(db, "q", "-n", "1") as tail:
        tail.wait_for(lambda: tail.rows)
        db.sql("SELECT queen.enqueue('q', '3', priority => 'high')")
        tail.wait_for(lambda: len(tail.rows) > 1)
        taken, = db.sql("SELECT message_id, receipt FROM queen.dequeue('q', visibility => '1 hour')")
        tail.wait_for(lambda: len(tail.rows) > 2)
        db.sql("SELECT queen.complete(%s, %s)", *taken)
        tail.wait_for(lambda: len(tail.rows) > 3)
    equal([(row["message"], row["state"]) for row in tail.rows],
          [(2, "ready"), (3, "ready"), (3, "running"), (3, "completed")])


@test
def ends(db):
    """ends when its reader has gone, and when its queue is dropped"""
    push(db, 1, 1)
    done = subprocess.run("queen tail log | head -1; exit ${PIPESTATUS[0]}", shell=True, executable="bash",
                          env=db.environment, capture_output=True, timeout=PATIENCE)
    equal((done.returncode, done.stderr), (0, b""))
    with Tail(db, "log") as tail:
        tail.wait_for(lambda: tail.rows)
        db.sql("SELECT queen.drop_queue('log')")
        equal(tail.process.wait(PATIENCE), 1)


@test
def pooler(db):
    """the other commands work through the pooler, whatever the database's DateStyle is"""
    db.sql(f"ALTER DATABASE {db.name} SET DateStyle = German")
    push(db, 1, 500)
    with pooled() as through:
        rows = db.rows("ls", "log", "--since", "3650d", *through)
        equal((len(rows), {row["enqueued_at"][10] for row in rows}), (500, {"T"}))
        for arguments in ["ls"], ["show", "log"], ["show", rows[0]["message_id"]], ["search", "7"], ["throughput"]:
            assert db.rows(*arguments, *through)


main()
