"""Looking, steering, pages and metrics on a proxy. The tests share a cluster of two nodes."""
# tier: more
import contextlib
import importlib.util
import json
import os
import re
import subprocess
import sys
import uuid
from pathlib import Path
from unittest import mock

from harness import PATIENCE, Database, contains, equal, main, test, until
from scrapes import get, running_exporter, series
from site_harness import Site, address
from workers import Worker

# the harness has imported another module "servers"
spec = importlib.util.spec_from_file_location("cluster", Path(__file__).parents[1] / "cluster/servers.py")
cluster = importlib.util.module_from_spec(spec)
spec.loader.exec_module(cluster)

TENANT = "00000000-0000-0000-0000-000000000007"
LEFT_OUT = "A node was left out"


class Member(Database):
    def __init__(self, server, user="postgres", name="app"):
        self.name = name
        self.where = {"host": server.site.directory, "port": str(server.port), "user": user}
        self.environment = {**os.environ, "PGDATABASE": name, "LC_ALL": "C.UTF-8",
                            **{"PG" + key.upper(): value for key, value in self.where.items()}}

    def sql(self, query, *arguments):
        return super().sql(query, *arguments, **self.where)

    def column(self, name, *arguments, **options):
        return sorted(row[name] for row in self.rows(*arguments, **options))

    def text(self, *arguments, **options):
        return self.queen(*arguments, "--format", "table", **options).stdout.decode()


def fill(name):
    """On each node a ready and a dead job; and of the log NAME.log a message, a dead letter, a timer and a rule."""
    log = name + ".log"
    proxy.sql("SELECT queen_cluster.create_queue(%s, 'work'), queen_cluster.create_queue(%s, 'log')", name, log)
    proxy.sql("SELECT queen_cluster.subscribe(%s, 'g')", log)
    for number, (node, key) in enumerate(zip(map(Member, nodes), keys)):
        node.sql("SELECT queen.enqueue(%s, %s) FROM generate_series(1, 2)", name, json.dumps({"node": number}))
        node.sql("SELECT queen.fail(message_id, receipt, 'broken') FROM queen.dequeue(%s)", name)
        node.sql("SELECT queen.push(%s, %s, %s)", log, json.dumps({"node": number}), key)
        node.sql("SELECT queen.skip(%s, 'g', %s, 0)", log, key)
        node.sql("SELECT queen.schedule(%s, %s, '1', delay => '1 day', partition => %s)", log, key, key)
        node.sql("SELECT queen.declare_cron(%s, %s, '0 0 29 2 *', '1', partition => %s)", log, "r" + key, key)
        node.sql("SELECT queen.collect()")


def states(db):
    return [row["state"] for row in db.rows("status", "--nodes", "--fail-on", "never")]


@contextlib.contextmanager
def without_node_1():
    nodes[1].stop()
    try:
        yield
    finally:
        nodes[1].start()
        # until the listener has had an answer, it may still declare the node away
        assert until(lambda: Member(nodes[1]).sql("SELECT 1 FROM pg_stat_activity WHERE application_name ~ 'listener' "
                                                  "AND state = 'idle' AND query ~ 'queen_node.ping[(]'"))
        assert until(lambda: states(proxy) == ["up", "up"] and not proxy.value("SELECT queen_proxy.is_away(1)"))


def failed_parts(page):
    return "".join(re.findall(r'problem">\n(.*?)</div>', page.body, re.S))


def of_cluster(text):
    """The gauges of a cluster."""
    return {(name.removeprefix("queen_cluster_"), *(v for k, v in labels if k != "datname")): value
            for (name, labels), value in series(text).items()
            if name.startswith("queen_cluster") and not name.endswith("_total")}


def metrics(*options):
    done = watcher.queen("metrics", *options)
    equal(done.stderr, b"")
    return of_cluster(done.stdout.decode())


@test
def pages(single):
    """all pages show the cluster, and say when they lack a node"""
    fill("paged")
    own = ["/", "/queues", "/dead", "/schedules", "/messages", "/messages?queue=paged", "/queue?name=paged.log"]
    with Site(proxy) as site:
        visitor = site.visitor()
        for link, page in visitor.crawl("/").items():
            assert page.status == 400 or not failed_parts(page), (link, page.text)
        contains(visitor.get("/cluster").text, "Nodes up2of 2", "Buckets served1,024")
        [(job,)] = Member(nodes[1]).sql("SELECT message_id::text FROM queen.list_jobs('paged', 'ready')")
        with without_node_1():
            text = visitor.get(address("/message", queue="paged", id=job, existed="yes")).text
            assert "This page lacks what is on that node" in text and "It was completed" not in text, text
            for link in own:
                page = visitor.get(link)
                contains(page.text, "This page lacks what is on that node", "paged" if "=" in link else "")
                equal((link, page.status, failed_parts(page)), (link, 200, ""))
            contains(visitor.get("/cluster").text, "Nodes up1of 2", "Buckets served512", "away")
            contains(visitor.get("/dead/download?queue=paged&format=csv").text, "needs all nodes")
            contains(visitor.outcome(visitor.confirm(address("/action", do="pause", queue="paged"))).text, LEFT_OUT)
        page = visitor.outcome(visitor.confirm(address("/action", do="resume", queue="paged")))
        assert "Resumed" in page.text and LEFT_OUT not in page.text and "page lacks" not in page.text
    with Site(Member(server, "boss"), "--read-only") as site:
        contains(site.visitor().get("/cluster").text, "Nodes up2of 2")
        contains(site.visitor().get("/queue?name=paged.log").body, "group=g#charts")
    with Site(single) as site:
        assert 'href="/cluster"' not in site.visitor().get("/").body
        equal(site.visitor().get("/cluster").status, 404)


@test
def looking(_):
    """lists and counts cover all nodes, also for an admin; --local and a node show one server"""
    fill("seen")
    for db in (proxy, Member(server, "boss")):
        equal([(q["ready"], q["dead"], q["consumers"] >= 0) for q in db.rows("ls") if q["queue"] == "seen"],
              [(2, 2, True)])
        equal(db.column("state", "ls", "seen"), ["dead", "dead", "ready", "ready"])
        for options in ([], ["--partitions"], ["--timers"], ["--crons"], ["--state", "dead"]):
            equal(db.column("partition", "ls", "seen.log", *options), sorted(keys))
        equal(db.column("count", "dead", "seen"), [2])
        equal(len(db.rows("search", '{"node": 1}', "seen")), 2)
        equal(db.rows("show", "seen.log")[0]["groups"][0]["consumer_group"], "g")
        for message in db.column("message_id", "ls", "seen.log"):
            equal(db.rows("show", message)[0]["groups"][0]["state"], "dead")
        assert db.rows("throughput", "seen")
    sessions = [node.session() for node in nodes]
    for session in sessions:
        session.rows("SELECT queen.pop('seen.log', 'g')")
    equal(Member(server, "boss").column("node", "workers", "seen.log"), [0, 1])
    equal(Member(server, "other").rows("workers"), [])
    equal(proxy.rows("--local", "ls"), [])
    contains(Member(nodes[0]).error("ls", status=0), "only its own messages")
    contains(Member(nodes[0]).error("work", "seen.none", "--until-empty", "--", "true", status=0), "only its own")
    equal(Member(nodes[0]).error("ls", "--local", status=0), "")


@test
def job_types(_):
    """types and causes are summed over the nodes, and seek, purge and drop reach them all"""
    fill("typed")
    boss = Member(server, "boss")
    for node in map(Member, nodes):
        node.sql("""SELECT queen.enqueue('typed', '42', priority => 'high', headers => '{"queen_type": "Sync"}')""")
        node.sql("SELECT queen.retry(message_id, receipt, '1 hour', 'boom') FROM queen.dequeue('typed')")
    [row] = boss.rows("types", "typed", "--type", "Sync")
    equal((row["failed"], sum(row["failed_by_minute"]), len(row["failed_by_minute"]), row["last_error"]),
          (2, 2, 60, "boom"))
    equal([(row["type"], row["count"]) for row in boss.rows("retrying", "typed")], [("Sync", 2)])
    contains(boss.error("retrying", "typed", "--cause", "boom", "--run", "-y", status=0), "Types: 2 Sync")
    first, _ = boss.column("message_id", "search", "sync 42", "typed")
    equal(boss.column("count", "cancel", "typed", first[-8:]), [1])
    contains(boss.error("seek", "typed.log", "-g", "g", "--time", "1d", "-y", status=0), "2 delivered again")
    equal(boss.column("lag", "ls", "typed.log", "--groups"), [2])
    for queue, left in ("typed", 2), ("typed.log", 0):
        contains(boss.error("purge", queue, "-y", status=0), '{"node": 0}', '{"node": 1}')
        equal(len(boss.rows("ls", queue)), left)
        boss.queen("drop", queue, "-y")
        contains(boss.error("ls", queue), "does not exist")


@test
def rights(_):
    """the rights on the nodes and the role's tenant decide"""
    fill("guarded")
    job = proxy.column("message_id", "ls", "guarded")[0]
    equal(Member(server, "sender").column("message_id", "show", "guarded", job), [job])
    equal(Member(server, "reader").column("queue", "ls"), ["guarded"])
    contains(Member(server, "reader").error("pause", "guarded"), "permission denied")
    contains(Member(server, "stranger").error("ls"), "--local")
    contains(watcher.column("queue", "ls"), "guarded")
    other = Member(server, "other")
    other.queen("configure", "theirs", "--create", "work")
    equal(other.column("queue", "ls"), ["theirs"])
    equal(states(other), ["up", "up"])


@test
def steering(_):
    """changes reach all nodes, a dry run reaches none, and names are left as they are"""
    name = "queen.steered("
    log = name + ".log"
    fill(name)
    for change in (["dead", name, "--retry", "--all"], ["cancel", name, "--all"], ["pause", name]):
        contains(proxy.rows(*change, "--dry-run")[0]["sql"], "SELECT queen_cluster.", f"('{name}'")
    equal([(q["paused"], q["ready"], q["dead"]) for q in proxy.rows("show", name)], [(False, 2, 2)])
    equal(proxy.column("count", "dead", name, "--retry", "--all"), [2])
    proxy.queen("pause", name)
    proxy.queen("configure", name, "max_delivery_attempts=9")
    proxy.queen("limit", name, "big", "--max-in-flight", "2")
    for node in map(Member, nodes):
        queue = node.rows("show", name)[0]
        equal((queue["paused"], queue["options"]["max_delivery_attempts"], len(queue["key_limits"])), (True, 9, 1))
    equal(proxy.column("count", "run", name, *proxy.column("message_id", "ls", name)), [4])
    equal(proxy.column("count", "cancel", name, "--all", "--yes"), [4])
    for key in keys:
        proxy.queen("run", log, "--cron", "r" + key)
        proxy.queen("skip", log, "--group", "g", "--partition", key, "--yes")
        proxy.queen("run", log, "--timer", key)
        proxy.queen("cancel", log, "--cron", "r" + key)
    letters = proxy.queen("dead", log, "--list").stdout
    equal(proxy.column("count", "dead", log, "-", "--discard", "--yes", input=letters), [4])


@test
def correcting(_):
    """a dead letter stays if its correction cannot be pushed"""
    fill("wrong")
    letter = str(proxy.column("dead_id", "dead", "wrong.log", "--list")[0])
    correct = ("dead", "wrong.log", letter, "--retry", "--message", '"right"')
    for node in map(Member, nodes):
        node.sql("REVOKE EXECUTE ON FUNCTION queen.push FROM fixer")
    contains(Member(server, "fixer").error(*correct), "permission denied for function push")
    equal(proxy.column("count", "dead", "wrong.log"), [2])
    proxy.queen(*correct)
    equal((proxy.column("count", "dead", "wrong.log"), len(proxy.rows("search", "right", "wrong.log"))), ([1], 1))


@test
def following(_):
    """tail follows all nodes, and goes on without one"""
    fill("followed")
    with subprocess.Popen(["queen", "tail", "followed.log"], env=proxy.environment, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.PIPE) as tail:
        def line(stream):
            return cluster.Background(stream.readline).result()

        try:
            equal({json.loads(line(tail.stdout))["partition"] for _ in keys}, set(keys))
            with without_node_1():
                assert until(lambda: "node 1" in line(tail.stderr))
                proxy.sql("SELECT queen_cluster.push('followed.log', '17', %s)", keys[0])
                equal(json.loads(line(tail.stdout))["message"], 17)
        finally:
            tail.terminate()


@test
def in_part(_):
    """without a node, a list warns once, and a change that may concern the node fails"""
    fill("half")
    here, there = (Member(node).column("message_id", "ls", "half", "--state", "ready")[0] for node in nodes)
    with without_node_1():
        for command in (["ls"], ["ls", "half"], ["show", "half"], ["dead"], ["show", here]):
            done = proxy.queen(*command)
            equal((b'"half"' in done.stdout, done.stderr.count(b"warning")), (True, 1))
        contains(proxy.error("show", "half", there), "needs all nodes")
        contains(proxy.error("dead", "half", "--retry", "--all"), "Retried 1 dead letter", LEFT_OUT)
        contains(proxy.error("dead", "half", "--retry", "--all"), "No dead letter", LEFT_OUT)
        contains(proxy.error("pause", "half"), "Paused", LEFT_OUT)
        contains(proxy.error("configure", "half", "max_delivery_attempts=9"), "node 1")
        letter = str(proxy.column("dead_id", "dead", "half.log", "--list")[0])
        contains(proxy.error("dead", "half.log", letter, "--retry", "--message", "1"), "needs all nodes")
        proxy.queen("dead", "half.log", letter, "--retry")
        contains(proxy.error("cancel", "half", there), "node 1")
        proxy.queen("cancel", "half", here)
    equal(metrics()["problems", "queue_differs"], 1)
    proxy.queen("resume", "half")


@test
def trouble(single):
    """status, the page and the metrics show a node that is down, a stuck move and the outbox"""
    contains(single.error("status", "--nodes"), "needs a proxy")
    contains(proxy.text("status", "--fail-on", "never"), "512", "No buckets are moving", "Nothing waits")
    healthy = metrics()
    equal({key: value for key, value in healthy.items() if value},
          {("node_up", "0"): 1, ("node_up", "1"): 1, ("node_buckets", "0"): 512, ("node_buckets", "1"): 512})
    equal(metrics("--local"), {})
    hints = [name for name, _ in series(watcher.queen("metrics").stdout.decode()) if "_hints_" in name]
    equal(sorted(hints), sorted(f"queen_cluster_hints_{count}_total"
                                for count in ("sent", "received", "coalesced", "dropped") for _ in nodes))
    with running_exporter(server.dsn + " user=watcher sslmode=disable") as port:
        assert until(lambda: of_cluster(get(port)[1]) == healthy)
    with without_node_1(), Site(watcher) as site:
        proxy.sql("SELECT queen_cluster.push_outbox('late', '1', %s)", keys[1])
        move = str(uuid.uuid4())
        # with timers it counts as sealed, and cannot end without its target
        Member(nodes[0]).sql("""SELECT queen_node.begin_departure(%s, 1, ARRAY[queen.bucket('q', %s)]);
            SELECT queen_node.set_state(%s, 'frozen');
            UPDATE queen_node.departure SET timers = '{}', touched_at = '2020-01-01'""", move, keys[0], move)
        assert until(lambda: watcher.column("failed", "status", "--outbox", status=4) == [1])
        contains(watcher.column("code", "status", status=4), "node_away", "move_stuck", "outbox_failing")
        equal([(m["target"], len(m["buckets"])) for m in watcher.rows("status", "--moves", status=4)], [(1, 1)])
        for text in (watcher.text("status", status=4), Member(server, "boss").text("status", status=4),
                     site.visitor().get("/cluster").text):
            contains(text, "away", "frozen", "late")
        contains(metrics().items(), (("node_up", "1"), 0), (("node_moving_buckets", "0"), 1),
                 (("problems", "move_stuck"), 1), (("outbox_failed_messages",), 1))
    assert until(lambda: metrics() == healthy)


@test
def lacking(_):
    """a proxy that lacks a node and its workers says so, as does one whose node refuses"""
    proxy.sql("CREATE DATABASE second")
    second = Member(server, name="second")
    second.sql("CREATE EXTENSION queen_cluster CASCADE")
    second.sql("SELECT queen_cluster.add_node(0, %s)", nodes[0].dsn)
    equal(second.column("code", "status", status=4), ["map_incomplete", "no_forwarder", "no_listener"])
    contains(second.error("ls"), "512 buckets")
    equal(sum(value for key, value in metrics("-d", "second").items() if key[0] == "problems"), 3)
    nodes[1].set("queen.node", "9")
    try:
        equal((states(proxy), metrics()["node_refusing", "1"]), (["up", "failing"], 1))
    finally:
        nodes[1].set("queen.node", "1")


@test
def handlers(_):
    """a handler is listed for each node, first where it is blocked"""
    proxy.sql("SELECT queen_cluster.create_queue('handled', 'work')")
    for node in map(Member, nodes):
        node.sql("CREATE FUNCTION public.book() RETURNS int RETURN 1")
        node.sql("SELECT queen.declare_handler('handled', 'public.book()')")
    Member(nodes[1]).sql("DROP FUNCTION public.book")
    try:
        boss = Member(server, "boss")
        equal([(row["node"], row["state"]) for row in boss.rows("workers", "--handlers")],
              [(1, "blocked"), (0, "idle")])
        with Site(boss) as site:
            contains(site.visitor().get("/queue?name=handled").text, "node 0 · as postgres", "node 1 · as postgres",
                     "does not run (node 1)")
        Member(nodes[1]).sql("SELECT queen.drop_handler('handled')")
        equal(metrics()["problems", "handler_differs"], 1)
    finally:
        proxy.sql("SELECT queen_cluster.drop_queue('handled')")


@test
def type_metrics(_):
    """each node exports the figures of its own job types, and the proxy does not repeat them"""
    fill("exported")
    labels = frozenset({("datname", "app"), ("queue", "exported")})
    scrapes = [series(Member(each, "watcher").queen("metrics").stdout.decode()) for each in (server, *nodes)]
    for name in ("queen_job_type_failed_total", "queen_job_run_seconds_count"):
        equal([scrape.get((name, labels)) for scrape in scrapes], [None, 1, 1])


@test
def hung(_):
    """status, the page and the metrics answer while all nodes hang"""
    server.set("queen_cluster.node_timeout", "1s")
    with Site(watcher) as site, nodes[0].hung(), nodes[1].hung():
        equal(watcher.column("code", "status", status=4), ["node_away", "node_away"])
        equal(states(watcher), ["away", "away"])
        contains(site.visitor().get("/cluster").text, "Nodes up0of 2")
        equal(metrics()["node_up", "0"], 0)


@test
def hung_proxy(_):
    """a command can be interrupted while the proxy itself hangs"""
    holder = server.session()
    holder.rows("BEGIN; LOCK queen_cluster.outbox")
    with subprocess.Popen(["queen", "status"], env=proxy.environment, stderr=subprocess.DEVNULL) as status:
        try:
            assert until(lambda: proxy.sql(
                "SELECT 1 FROM pg_stat_activity WHERE application_name = 'queen' AND wait_event_type = 'Lock'"))
            with server.hung():
                status.terminate()
                equal(status.wait(PATIENCE), 130)
        finally:
            holder.rows("ROLLBACK")


@test
def _(db):
    """a flow is shown and counted through the proxy, and shown while another node is away"""
    jobs = [{"queue": "flow", "message": 1, "name": "first"}, {"queue": "flow", "message": 2, "needs": ["first"]}]
    proxy.sql("SELECT queen_cluster.create_queue('flow', 'work')")
    [first], [last] = Member(nodes[0]).sql("SELECT message_id FROM queen.enqueue_flow(%s)", json.dumps(jobs))
    for node in nodes:
        Member(node).sql("SELECT queen.collect()")
    equal([row["waiting"] for row in proxy.rows("ls") if row["queue"] == "flow"], [1])
    contains(proxy.text("show", "flow", last), "Held up by", f"queen show flow {first}")
    with Site(proxy) as site:
        contains(site.visitor().get(address("/message", queue="flow", id=last)).text, "Held up by first")
        contains(site.visitor().get("/queue?name=flow").text, "Waiting1")
    with without_node_1():
        contains(proxy.text("show", "flow", last), f"queen show flow {first}")


@test
def _(_):
    """a producer signals by id and by dedup key, failures are forgotten, and queen work passes on results"""
    proxy.sql("SELECT queen_cluster.create_queue('steps', 'work')")
    ids = [proxy.value("SELECT queen_cluster.enqueue('steps', '1', dedup_key => %s)::text", key) for key in "ab"]
    proxy.queen("signal", "-U", "sender", "steps", ids[0], "approval")
    proxy.error("signal", "-U", "sender", "steps", "--key", "a", "approval", status=5)
    contains(proxy.text("signal", "-U", "sender", "steps", "--key", "a", "approval", "--keep"), "Kept")
    contains(proxy.error("signal", "-U", "sender", "steps", "--key", "c", "approval"), "--missing-ok")
    for node in map(Member, nodes):
        node.sql("""SELECT queen.save_step(message_id, receipt, 'ship', '{}', '{"failure": 1}'),
            queen.fail(message_id, receipt, 'broken') FROM queen.dequeue('steps', 2)""")
    for id, selection in zip(ids, (ids[0], "--all")):
        proxy.queen("dead", "-U", "boss", "steps", selection, "--retry", "--forget", "ship")
        [job] = proxy.rows("show", "steps", id)
        equal((job["state"], [step for step in job.get("steps", []) if step["kind"] == "failure"]), ("ready", []))
    proxy.sql("SELECT queen_cluster.enqueue_flow(%s)", json.dumps([
        {"queue": "results", "name": "first", "message": 7}, {"queue": "results", "message": 0, "needs": ["first"]}]))
    contains(proxy.error("work", "results", "-n", "2", "--", "sh", "-c", "cat $QUEEN_NEEDS_FILE", status=0),
             '"result": 7')


@test
def old_versions(_):
    """an extension that is too old is named, on the proxy and on a node"""
    node = Member(nodes[0])
    proxy.claim_version("1.4", "queen_cluster")
    try:
        contains(proxy.error("ls"), '"queen_cluster" has version 1.4', "Run ALTER EXTENSION queen_cluster UPDATE.")
        equal(proxy.column("code", "status", status=4), ["update_needed"])
        assert "update_needed" in proxy.column("code", "check", "--fail-on", "never")
        proxy.queen("ls", "--local")
    finally:
        proxy.claim_version("2.0", "queen_cluster")
    proxy.sql("SELECT queen_cluster.create_queue('outdated', 'work')")
    node.claim_version("1.4")
    try:
        with Worker(proxy, "outdated", "--", "true") as worker:
            worker.wait(lambda: 'extension "queen" has version 1.4' in worker.notes())
    finally:
        node.claim_version("2.0")


if not cluster.has_plproxy():
    print("ok proxy # SKIP not available: PL/Proxy")
    sys.exit()
with contextlib.ExitStack() as stack:
    # a site points the variables of libpq at itself
    with mock.patch.dict(os.environ):
        servers = stack.enter_context(cluster.open_site())
    server, nodes = servers.server(cluster.PROXY), servers.nodes(2)
    proxy, watcher = Member(server), Member(server, "watcher")
    for each in (server, *nodes):
        for role in ("boss", "fixer", "reader", "sender", "stranger", "other", "watcher IN ROLE pg_monitor"):
            each.session().rows(f"CREATE USER {role}")
        each.session().rows("ALTER ROLE other SET queen.tenant = %s", TENANT)
    cluster.join(server.proxy(), nodes)
    proxy.sql("CALL queen_cluster.rebalance(512)")
    server.proxy().rows("""SELECT grant_admin('boss'), grant_admin('fixer'), grant_admin('other'),
        grant_consumer('reader', 'guarded'), grant_producer('sender')""")
    keys = server.proxy().keys()
    main()
