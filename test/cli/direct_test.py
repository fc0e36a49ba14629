"""queen send and queen work on a proxy, from where they go straight to the nodes. The tests share one cluster."""
# tier: more
import contextlib
import importlib.util
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

from harness import PATIENCE, Database, Pooler, contains, equal, main, test
from workers import HELD, HOUR, Endpoint, Worker, is_running, lines, wait

# the harness has another module of this name
spec = importlib.util.spec_from_file_location("cluster_servers", Path(__file__).parents[1] / "cluster/servers.py")
servers = importlib.util.module_from_spec(spec)
spec.loader.exec_module(servers)

BATCH = 5000
TENANT = "00000000-0000-0000-0000-000000000007"
BY_K = "--input", "ndjson", "--partition-from", "k"
OURS = "FROM pg_stat_activity WHERE application_name = 'queen' AND (query !~ 'queen_node' OR query ~ 'routed')"


class Client(Database):
    def __init__(self, server, name="app", **environment):
        self.server, self.name = server, name
        self.environment = {**os.environ, "PGHOST": server.site.directory, "PGPORT": str(server.port),
                            "PGUSER": "postgres", "PGDATABASE": name, "LC_ALL": "C.UTF-8", **environment}

    def sql(self, query, *arguments):
        return self.server.proxy(database=self.name).rows(query, *arguments)


def create(queue, kind):
    option = "lease_time" if kind == "log" else "visibility_timeout"
    db.sql("SELECT create_queue(%s, %s, %s)", queue, kind, json.dumps({option: HOUR, "retry_delay": 0}))


def keys():
    return proxy.proxy().keys()


def events(names, count, first=0):
    return "".join(json.dumps({"k": names[n % len(names)], "n": n}) + "\n" for n in range(first, first + count))


def in_order(messages, count):
    equal(sorted(one["n"] for one in messages), list(range(count)))
    equal(sorted(messages, key=lambda one: one["k"]), sorted(messages, key=lambda one: (one["k"], one["n"])))


def jobs_on(node, queue):
    return node.session().value("SELECT sum(count) FROM queen.count_jobs(%s, 'ready, running, retrying')", queue)


def enqueue(node, queue, *messages):
    node.session().rows("SELECT queen.enqueue_batch(%s, %s)", queue, json.dumps(messages))


def await_session(node, condition):
    wait(lambda: node.session().rows(f"SELECT {OURS} AND {condition}"))


def await_nodes():
    wait(lambda: db.value("SELECT bool_and(epoch IS NOT NULL) FROM bucket_map()"))


@contextlib.contextmanager
def stopped(server):
    server.stop()
    try:
        yield
    finally:
        server.start()
        await_nodes()


@contextlib.contextmanager
def stalled(node, event):
    """Statements wait at this event, until the function that it yields is called."""
    session = node.session()
    session.rows(f"""CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        CREATE TRIGGER stall AFTER {event} FOR EACH ROW EXECUTE FUNCTION stall(); SELECT pg_advisory_lock(1)""")

    def release():
        session.rows("SELECT pg_advisory_unlock_all(); DROP FUNCTION IF EXISTS stall CASCADE")

    try:
        yield release
    finally:
        release()


@contextlib.contextmanager
def reached_at(number, address):
    db.sql("SELECT add_node(%s, %s)", number, address + " dbname=app")
    try:
        yield
    finally:
        db.sql("SELECT add_node(%s, %s)", number, nodes[number].dsn)
        await_nodes()


@contextlib.contextmanager
def pooled(server, *roles):
    """Yields the address of a pooler in transaction mode."""
    with tempfile.TemporaryDirectory() as directory:
        with mock.patch.dict(os.environ, PGHOST=site.directory):
            pooler = Pooler(directory, server, ["postgres", *roles])
        try:
            yield f"host=127.0.0.1 port={pooler.port}"
        finally:
            pooler.stop()


def role_with_tenant(name):
    """It has its tenant only on the proxy, and may set it on the nodes."""
    for server in proxy, *nodes:
        server.session().rows(f"CREATE ROLE {name} LOGIN; GRANT SET ON PARAMETER queen.tenant TO {name}")
    db.sql(f"CREATE USER MAPPING FOR {name} SERVER queen_cluster OPTIONS (password 'unused')")
    db.sql("SELECT grant_producer(%s), grant_consumer(%s)", name, name)
    db.sql(f"ALTER ROLE {name} SET queen.tenant = %s", TENANT)
    return Client(proxy, PGUSER=name)


class Send(subprocess.Popen):
    """queen send, reading from the test."""

    def __init__(self, *arguments):
        super().__init__(["queen", "send", *arguments], env=db.environment, text=True,
                         stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def __exit__(self, kind, *_):
        self.kill()
        self.wait()
        if kind and not self.stderr.closed:
            print(self.stderr.read())

    def write(self, text):
        self.stdin.write(text)
        self.stdin.flush()

    def end(self, status=0, text=""):
        out, err = self.communicate(text, PATIENCE)
        assert self.returncode == status, (self.returncode, err)
        return out + err


@test
def log(_):
    """send creates a log on all nodes, and takes each partition to its node, in order"""
    names = ["Default", *(f"{stem}{n}" for n in range(20) for stem in ("k", "größe", "鍵" * n, "x" * 13 * n))]
    equal(db.rows("send", "bücher", "--create", "log", *BY_K, input=events(names, 11000))[0]["sent"], 11000)
    in_order(proxy.proxy().drain("bücher"), 11000)
    assert db.rows("send", "one", "--create", "log", "-m", "{}")[0]["message_id"]
    db.queen("send", "none", "--create", "work")
    for node in nodes:
        equal(node.session().value("SELECT count(*) FROM queen.describe_queues() WHERE queue IN ('one', 'none')"), 2)
    db.queen("send", "one", "--delay", "1h", *BY_K, input=events(keys(), 6))
    equal(db.value("SELECT count_timers('one')"), 6)
    contains(db.error("send", "missing", "-m", "{}"), "does not exist")


@test
def bad_lines(_):
    """a line that one node refuses leaves nothing on any, or is skipped"""
    create("bad", "log")
    for key in keys():
        text = events(keys(), 6000) + json.dumps({"k": key, "n": "\0"}) + "\n" + events(["y" * 300], 1)
        contains(db.error("send", "bad", *BY_K, input=text), "line 600", "Nothing was sent")
        contains(db.error("send", "bad", *BY_K, "--delay", "soon", input=events([key], 2), status=2), "soon")
    equal(db.rows("send", "bad", *BY_K, "--skip-bad", input=text)[0]["skipped"], 2)
    in_order(proxy.proxy().drain("bad"), 6000)


@test
def jobs(_):
    """the jobs of a transaction stay together, and those with keys go where a proxy sends them"""
    create("plain", "work")
    create("keyed", "work")
    db.queen("send", "plain", input=events(["a"], 2 * BATCH + 1))
    equal(sorted(jobs_on(node, "plain") for node in nodes), [0, 0, 2 * BATCH + 1])
    db.queen("send", "plain", "--commit-every", "1", input=events(["a"], 70))
    assert all(jobs_on(node, "plain") for node in nodes)
    for option in ("--key-from", "k"), ("--dedup-key-from", "n"), ("--headers", '{"queen_key":"a"}'), ("--delay", "1h"):
        db.queen("send", "keyed", *option, "--commit-every", "1", input=events(keys(), 10))
    equal(jobs_on(nodes[db.value("SELECT node_of('keyed')")], "keyed"), 30)
    equal(db.rows("send", "keyed", "--dedup-key-from", "n", input=events(["a"], 12))[0]["duplicates"], 10)


@test
def encoding(_):
    """names are hashed in the database's encoding"""
    for server in nodes[:2]:
        server.session().rows("CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0")
        server.session(database="latin").rows("CREATE EXTENSION queen_cluster CASCADE")
    latin = Client(nodes[0], "latin")
    for number in 0, 1:
        latin.sql("SELECT add_node(%s, %s)", number, nodes[number].dsn.replace("=app", "=latin"))
    latin.sql("CALL rebalance(512)")
    text = events(["Default", "鍵", *(f"größe{n}" for n in range(30))], 32)
    contains(latin.error("send", "bücher", "--create", "log", *BY_K, input=text), "line 2", "LATIN1")
    equal(latin.rows("send", "bücher", "--create", "log", *BY_K, "--skip-bad", input=text)[0]["sent"], 31)
    equal(len(latin.rows("work", "bücher", "--until-empty", "--", "true")), 31)
    for server in nodes[:2]:
        server.session().rows("DROP DATABASE latin WITH (FORCE)")


@test
def lost_before_commit(_):
    """nothing is sent if a node is lost before the commits"""
    create("lost", "log")
    with Send("lost", *BY_K) as send:
        send.write(events(keys(), 3) + events(keys()[:1], 6 * BATCH))
        await_session(nodes[2], "query = 'RELEASE batch' AND state <> 'active'")
        nodes[2].session().rows(f"SELECT pg_terminate_backend(pid, 60000) {OURS}")
        contains(send.end(3), "node 2", "Nothing was sent")
    equal(proxy.proxy().drain("lost"), [])


@test
def lost_in_commit(_):
    """a failure during the commits is reported for each node, and dedup keys mend it"""
    create("split", "log")
    arguments = "split", *BY_K, "--dedup-key-from", "n"
    with stalled(nodes[1], "INSERT ON queen.log_segments"), Send(*arguments) as send:
        end = servers.Background(send.end, 3, events(keys(), 9))
        await_session(nodes[1], "query = 'COMMIT' AND wait_event_type = 'Lock'")
        nodes[1].session().rows(f"SELECT pg_terminate_backend(pid, 60000) {OURS}")
        contains(end.result(), "Of messages 1 to 9 of the input, node 0 has committed its 3, "
                 "node 1 has committed either all or none of its 3, node 2 has committed its 3.")
    db.queen("send", *arguments, input=events(keys(), 9))
    in_order(proxy.proxy().drain("split"), 9)


@test
def frozen(_):
    """a node that refuses a later batch keeps the earlier ones, and gets that one again"""
    create("frozen", "log")
    names, session = keys(), nodes[1].session()
    state = "UPDATE queen_node.buckets SET state = %s WHERE bucket = queen.bucket('frozen', %s)"
    late = db.value("""SELECT k FROM generate_series(1, 99) n, concat('late', n) k
        WHERE node_of('q', k) = 1 AND bucket('q', k) <> bucket('q', %s)""", names[1])
    session.rows(state, "frozen", late)
    with Send("frozen", *BY_K) as send:
        end = servers.Background(send.end, 0, events(names, BATCH) + events([*names, late], BATCH + 9, BATCH))
        wait(lambda: f'"{late}" of queue "frozen"' in nodes[1].log() or send.poll() is not None)
        session.rows(state, "open", late)
        end.result()
    in_order(proxy.proxy().drain("frozen"), 2 * BATCH + 9)


@test
def transfer(_):
    """export and import refuse a proxy, and --local means its own database"""
    db.queen("send", "own", "--local", "--create", "work", "-m", "{}")
    contains(db.error("export", "own"), "--local")
    exported = db.queen("export", "own", "--local").stdout
    equal(len(db.rows("work", "own", "--local", "--until-empty", "--", "true")), 1)
    contains(db.error("import", input=exported), "--local")
    db.queen("import", "--local", "--queue", "copy", input=exported)
    equal(jobs_on(proxy, "copy"), 1)


@test
def rights(_):
    """the role, its password and its tenant hold on the nodes"""
    for server in proxy, *nodes:
        rules = Path(server.data, "pg_hba.conf")
        rules.write_text("local all ann scram-sha-256\n" + rules.read_text())
        server.session().rows("""CREATE ROLE ann LOGIN PASSWORD 'it''s a secret';
            GRANT SET ON PARAMETER queen.tenant TO ann; SELECT pg_reload_conf()""")
    db.sql("CREATE USER MAPPING FOR ann SERVER queen_cluster OPTIONS (password 'it''s a secret')")
    db.sql("SELECT grant_producer('ann', queue => 'hers')")
    db.sql("SELECT grant_consumer('ann', queue => 'hers', consumer_group => 'g')")
    ann = Client(proxy, PGUSER="ann")
    login = "-d", rf"password='it\'s a secret' options='-c queen.tenant={TENANT}'"
    ann.queen("send", *login, "hers", "--create", "log", *BY_K, input=events(keys(), 6))
    equal(db.sql("SELECT FROM describe_queues('hers')"), [])
    contains(ann.error("send", *login, "his", "-m", "{}"), "permission denied")
    contains(ann.error("work", *login, "hers", "--", "true"), "permission denied")
    with Worker(ann, *login, "hers", "-g", "g", "--", "true") as worker:
        worker.log(6)
        db.sql("SELECT revoke_consumer('ann', queue => 'hers', consumer_group => 'g')")
        ann.queen("send", *login, "hers", *BY_K, input=events(keys(), 3))
        worker.end(1)


@test
def identity(_):
    """a tenant and a role that only the proxy gives to a login hold on the nodes, or it fails"""
    bea = role_with_tenant("bea")
    create("whose", "log")
    bea.queen("send", "whose", "--create", "log", *BY_K, input=events(keys(), 6))
    equal(proxy.proxy().drain("whose"), [])
    for server in proxy, *nodes:
        server.session().rows("CREATE ROLE cy LOGIN NOINHERIT IN ROLE bea")
    db.sql("ALTER ROLE cy SET role = bea; ALTER ROLE cy SET queen.tenant = %s", TENANT)
    cy = Client(proxy, PGUSER="cy")
    equal(len(cy.rows("work", "whose", "--until-empty", "--", "true")), 6)
    nodes[1].session().rows("REVOKE bea FROM cy")
    contains(cy.error("send", "whose", *BY_K, input=events(keys(), 6)), "node 1", "permission denied", "Nothing was")


@test
def poolers(_):
    """both work through poolers before the proxy and a node, but set no tenant on a shared session"""
    dan = role_with_tenant("dan")
    arguments = "pooled", "--create", "log", *BY_K
    with pooled(proxy, "dan") as front:
        with pooled(nodes[1], "dan") as address, reached_at(1, address):
            contains(dan.error("send", "-d", front, *arguments, input=events(keys(), 6)), "node 1", "pooler", TENANT)
        nodes[1].session().rows("ALTER ROLE dan SET queen.tenant = %s", TENANT)
        with pooled(nodes[1], "dan") as address, reached_at(1, address):
            dan.queen("send", "-d", front, *arguments, input=events(keys(), 6))
            with Worker(dan, "-d", front, "pooled", "--", "true") as worker:
                worker.log(6)
                dan.queen("send", "-d", front, *arguments, "--commit-every", "2", input=events(keys(), 6))
                equal(worker.outcomes(12), [("pooled", 1, "completed")] * 12)
                worker.stop()


@test
def same_keys(_):
    """two runs that bring the same dedup keys to the nodes in opposite orders do not deadlock"""
    create("twice", "log")
    arguments = "twice", *BY_K, "--dedup-key-from", "n"
    halves = [events([name], 3 * BATCH, 3 * BATCH * n) for n, name in enumerate(keys()[:2])]
    with Send(*arguments) as one, Send(*arguments) as other:
        for send, half, node in zip((one, other), halves, nodes[:2], strict=True):
            send.write(half)
            await_session(node, "query LIKE '%push_many%' AND state = 'idle in transaction'")
        end = servers.Background(one.end, 0, halves[1])
        other.end(0, halves[0])
        end.result()
    in_order(proxy.proxy().drain("twice"), 6 * BATCH)


@test
def budget(_):
    """concurrency and --max-messages count all nodes, and a stop gives messages back to theirs"""
    create("budget", "work")
    for node in nodes:
        enqueue(node, "budget", *range(10))
    with Worker(db, "budget", "-c", "4", "--stop-timeout", "0", "--", *HELD) as worker:
        worker.started(4)
        worker.stop()
        equal(len(lines(worker.directory / "started")), 4)
    equal(db.value("SELECT count FROM count_jobs('budget', 'ready')"), 30)
    for options, count in (("-n", "7"), 7), (("--until-empty",), 23):
        rows = db.rows("work", "budget", "-c", "5", *options, "--", "true")
        equal([row["attempt"] for row in rows if row["outcome"] == "completed"], [1] * count)


@test
def fairness(_):
    """a node that always has more does not starve the others"""
    create("fair", "work")

    def answer(request):
        enqueue(nodes[0], "fair", 0)
        return 204

    with Endpoint(answer) as endpoint, Worker(db, "fair", "--url", endpoint.url) as worker:
        enqueue(nodes[0], "fair", 0, 0, 0)
        worker.log(5)
        enqueue(nodes[2], "fair", 2, 2, 2)
        worker.wait(lambda: jobs_on(nodes[2], "fair") == 0)
        worker.stop()


@test
def later_queue(_):
    """a log that appears later gets the group on all nodes; failures are recorded on their node"""
    with Worker(db, "later", "-g", "g", "--", "sh", "-c", "exit 65") as worker:
        for node in nodes:
            await_session(node, "query LIKE 'CALL queen.worker_wait%' AND wait_event_type = 'Extension'")
        equal(sorted(row["node"] for row in db.rows("workers", "later", "--processes")), [0, 1, 2])
        db.queen("send", "later", "--create", "log", "-m", "{}")
        equal(worker.outcomes(1), [("later", 1, "dead")])
        wait(lambda: all(node.session().rows("SELECT FROM queen.list_groups('later')") for node in nodes))
        contains(db.rows("configure", "later"), {"option": "worker_timeout", "value": "00:05:00", "source": "server"})
        worker.stop()


@test
def hung_for_work(_):
    """a node that hangs unnoticed by the proxy keeps no slot, no heartbeat and no stop waiting"""
    create("hung", "work")
    enqueue(nodes[1], "hung", 1, 1)
    with Worker(db, "hung", "--stop-timeout", "1h", "--", *HELD) as worker:
        worker.started(1)
        with nodes[1].hung():
            worker.let_go()
            enqueue(nodes[0], "hung", 0, 0, 0)
            worker.log(3)
        worker.log(5)
        (worker.directory / "go").unlink()
        with nodes[1].hung():
            job = nodes[2].session().value("SELECT queen.enqueue('hung', '2')")
            pid = worker.started(6)[-2]
            nodes[2].session().rows("SELECT queen.cancel_job('hung', %s)", job)
            worker.wait(lambda: not is_running(pid))
            worker.stop()


@test
def late_messages(_):
    """messages that come after their slots have gone to others wait for one"""
    create("slow", "work")
    enqueue(nodes[1], "slow", 1)
    with stalled(nodes[1], "UPDATE ON queen.messages") as release, Worker(db, "slow", "--", *HELD) as worker:
        await_session(nodes[1], "wait_event = 'advisory'")
        enqueue(nodes[0], "slow", 0)
        worker.started(1)
        release()
        worker.let_go()
        equal(worker.outcomes(2), [("slow", 1, "completed")] * 2)
        worker.stop()


@test
def alone(_):
    """a last attempt after a crash waits for the work of other nodes, and then has the worker to itself"""
    create("lone", "work")
    db.queen("configure", "lone", "max_delivery_attempts=2")
    enqueue(nodes[0], "lone", 0)
    with Worker(db, "lone", "--", *HELD) as crashing:
        crashing.started(1)
    enqueue(nodes[1], "lone", 1)
    program = "echo start >>order; " + HELD[2] + "; echo end >>order"
    with Worker(db, "lone", "-c", "4", "--", "sh", "-c", program) as worker:
        worker.started(1)
        session = nodes[0].session()
        session.rows("""SELECT queen.change_visibility(message_id, receipt, '1 ms') FROM queen.messages
            WHERE message_id IN (SELECT message_id FROM queen.list_jobs('lone'))""")
        worker.wait(lambda: session.value("SELECT attempts FROM queen.list_jobs('lone')") == 2)
        enqueue(nodes[2], "lone", 2)
        worker.let_go()
        worker.log(3)
        equal(lines(worker.directory / "order"), ["start", "end"] * 3)
        equal([line.split()[0] for line in lines(worker.directory / "started")], ["1", "0", "2"])


@test
def hung_for_send(_):
    """send gives up a node that hangs"""
    create("stuck", "log")
    names = keys()
    with Send("stuck", *BY_K, "--commit-every", "1") as send:
        send.write(events(names, 3))
        wait(lambda: db.value("SELECT count(*) FROM list_messages('stuck')") == 3)
        try:
            with nodes[1].hung():
                proxy.set("queen_cluster.node_timeout", "2s")
                contains(send.end(3, events(names[1:], 1)), "away", "--resume-after 3")
        finally:
            proxy.set("queen_cluster.node_timeout", "1h")
            await_nodes()


@test
def stopped_node(_):
    """without a node, what can go on does, and --until-empty waits for it"""
    create("down", "work")
    create("downlog", "log")
    names = keys()
    enqueue(nodes[0], "down", 0)
    with contextlib.ExitStack() as stack:
        with stopped(nodes[0]):
            db.queen("send", "down", "--commit-every", "1", input=events(["a"], 10))
            contains(db.error("send", "downlog", *BY_K, input=events(names, 3), status=3), "node 0", "Nothing was sent")
            db.queen("send", "downlog", *BY_K, input=events(names[1:], 2))
            worker = stack.enter_context(Worker(db, "down", "downlog", "--until-empty", "--", "true"))
            worker.log(12)
        worker.end()
        equal(len(worker.log()), 13)
        contains(worker.notes(), "node 0 answers again")


@test
def stopped_proxy(_):
    """both go on without the proxy"""
    create("alone", "log")
    names = keys()
    with Worker(db, "alone", "--", "true") as worker, Send("alone", *BY_K, "--commit-every", "1") as send:
        send.write(events(names, 1))
        worker.log(1)
        with stopped(proxy):
            worker.wait(lambda: "going on" in worker.notes())
            send.end(0, events(names, 6))
            worker.log(7)
            worker.stop()


@test
def failover(_):
    """both follow a failover, which repeats the running message without using an attempt"""
    create("over", "log")
    names = keys()[2:]
    with Worker(db, "over", "--", *HELD) as worker, Send("over", *BY_K, "--commit-every", "1") as send:
        send.write(events(names, 1))
        worker.wait((worker.directory / "started").exists)
        old, nodes[2] = nodes[2], nodes[2].backup(standby=True)
        nodes[2].start()
        nodes[2].promote_after(old)
        old.stop()
        db.sql("SELECT add_node(2, %s)", nodes[2].dsn)
        await_nodes()
        send.end(0, events(names, 1))
        worker.let_go()
        equal(worker.outcomes(3), [("over", 1, "completed")] * 2 + [("over", 1, "lost")])
        contains(worker.notes(), "warning: node 2: message", "delivered again")
        worker.stop()


@test
def host_list(_):
    """work passes over a standby in a list of hosts"""
    create("listed", "work")
    enqueue(nodes[0], "listed", 1)
    standby = nodes[0].backup(standby=True)
    standby.start()
    try:
        both = Client(standby, PGHOST=f"{site.directory},{site.directory}", PGPORT=f"{standby.port},{nodes[0].port}")
        equal(len(both.rows("work", "listed", "--local", "-n", "1", "--", "true")), 1)
        Client(standby).error("work", "listed", "--local", "--", "true")
    finally:
        standby.stop()


@contextlib.contextmanager
def moving_address():
    """Yields a function that fails node 2 over behind its address. Nobody tells the old primary, which runs on."""
    old, link = nodes[2], Path(site.directory, ".s.PGSQL.5000")

    def point():
        link.unlink(missing_ok=True)
        link.symlink_to(f".s.PGSQL.{nodes[2].port}")

    def fail_over():
        nodes[2] = old.backup(standby=True)
        nodes[2].start()
        with stopped(proxy):
            nodes[2].promote_after(old)
            point()
        db.sql("SELECT add_node(2, connection) FROM bucket_map() WHERE node = 2")

    point()
    with reached_at(2, f"host={site.directory} port=5000"):
        yield fail_over
    old.stop()


@test
def replaced_for_work(_):
    """work leaves a replaced primary that runs on"""
    create("left", "work")
    old, waiting = nodes[2], "query LIKE 'CALL queen.worker_wait%'"
    with moving_address() as fail_over, Worker(db, "left", "--", "true") as worker:
        await_session(old, waiting)
        fail_over()
        await_session(nodes[2], waiting)
        for server in old, nodes[2]:
            enqueue(server, "left", 1)
        worker.log(1)
        worker.stop()
        equal([jobs_on(server, "left") for server in (old, nodes[2])], [1, 0])


@test
def replaced_for_send(_):
    """send does not commit on a replaced primary that runs on"""
    create("stale", "log")
    with moving_address() as fail_over, Send("stale", *BY_K) as send:
        send.write(events(keys(), 3) + events(keys()[:1], 6 * BATCH))
        await_session(nodes[2], "query = 'RELEASE batch' AND state <> 'active'")
        fail_over()
        # once the second reading has begun, the first is in use
        for _ in range(2):
            now = db.value("SELECT now()")
            await_session(proxy, f"query ~ 'bucket_map' AND state = 'idle' AND query_start > '{now}'")
        contains(send.end(1), "node 2 is out of date", "Nothing was sent")
    equal(proxy.proxy().drain("stale"), [])


@test
def rebalance(_):
    """partitions stay in order while a node joins and leaves"""
    create("moving", "log")
    names, count = [f"p{n}" for n in range(30)], 0
    extra = site.server("queen.node = 3")
    extra.session().rows("CREATE ROLE ann; CREATE ROLE bea; CREATE ROLE dan")
    with (Endpoint() as endpoint, Worker(db, "moving", "-c", "4", "--url", endpoint.url) as worker,
          Send("moving", *BY_K, "--commit-every", "60") as send):
        for change in ("SELECT", f"SELECT add_node(3, '{extra.dsn}')", "CALL rebalance(128)", "SELECT",
                       "CALL remove_node(3, 128)", "SELECT"):
            call = servers.Background(db.sql, change)
            while True:
                send.write(events(names, 60, count))
                count += 60
                worker.log(count - 120 * call.is_alive())
                if not call.is_alive():
                    break
            call.result()
            worker.log(count)
        send.end()
        wait(lambda: not extra.session().rows(f"SELECT {OURS}"))
        worker.stop()
    in_order([json.loads(request.body) for request in endpoint.requests], count)
    equal(db.rows("work", "moving", "--until-empty", "--", "true"), [])


if not servers.has_plproxy():
    print("ok direct # SKIP not available: PL/Proxy")
    sys.exit()
with contextlib.ExitStack() as cleanup:
    # the harness keeps its own server
    with mock.patch.dict(os.environ):
        site = cleanup.enter_context(servers.open_site())
    proxy, nodes = site.server(servers.PROXY + "queen_cluster.node_timeout = 1h"), site.nodes(3)
    db = Client(proxy)
    servers.join(proxy.proxy(), nodes)
    db.sql("CALL rebalance(512)")
    main()
