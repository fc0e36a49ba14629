"""Types the commands of docs/reference/clusters.md, then uses that cluster: every route, rights, waiting, outbox."""
import os
import re
import subprocess

from jobs import jobs
from servers import Background, Server, Session, Site, check, run_test, until
from slips import slips
from steering import steering
from workers import workers

PAGE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../docs/reference/clusters.md")
TENANT = "6f1c9a52-31c8-4f4e-9c1d-2b7a0e4f8d10"


def blocks(kind: str) -> list[str]:
    with open(PAGE, encoding="utf-8") as page:
        return re.findall(rf"^```{kind}\n(.*?)^```", page.read(), re.S | re.M)


def log_queues(p: Session, nodes: list[Session], keys: list[str]) -> None:
    check("buckets never change", p.rows("SELECT queen.bucket('q', 'a'), queen.bucket('abc')"), [(0x16f, 0x2b0)])
    check("the functions are queen's", p.column("""
        WITH f AS (SELECT pronamespace::regnamespace::text s, proname::text n,
            replace(pg_get_function_arguments(oid), 'handler regprocedure', 'handler text') a,
            pg_get_function_result(oid) r FROM pg_proc)
        SELECT n, a, r FROM f JOIN queen.list_rights() ON routine = n WHERE s = 'queen' AND right_of <> 'owner'
        EXCEPT SELECT n, a, r FROM f WHERE s = 'queen_cluster' ORDER BY 1"""),
          ["backfill", "capture", "declare_capture", "drop_capture", "event_row", "list_captures", "list_rights",
           "optional", "rebuild", "wait_results", "write_results"])
    for call in ("push('q', '1',", "push_batch('q', '[1]',", "push_many('q', '{1}',",
                 "push('q', '1', delay => '1h',",
                 "schedule('q', 'k', '1', delay => '1h',", "declare_cron('q', 'k', '@daily', '1',"):
        check(f"a node refuses {call} ...) for another's key",
              nodes[1].sqlstate(f"SELECT queen.{call} partition => %s)", keys[2]), "QN005")
    p.rows("BEGIN; SELECT push('q', '1', %s); ROLLBACK", keys[1])
    lease = p.value("SELECT lease FROM pop('q', 'g', lease_time => '1h')")
    check("a push survives ROLLBACK, and the lease names its node", lease[-2:], "01")
    check("a pop subscribes on all nodes",
          [n.column("SELECT consumer_group FROM queen.list_groups('q')") for n in nodes], [["g"]] * 3)
    backend = "SELECT pid FROM pg_stat_activity WHERE query LIKE '%queen\\_node.serve%'"
    check("extend and release", p.rows("SELECT extend(%s, '1h') > now(), release(%s)", lease, lease), [(True, True)])
    before = nodes[1].value(backend)
    check("a lost lease", p.sqlstate("SELECT ack(%s)", lease), "QN001")
    check("nack", p.value("SELECT nack(lease, dead => true) FROM pop('q', 'g')"), "dead")
    check("the lost lease has not cost the connection", nodes[1].value(backend), before)

    p.rows("SELECT push_bytes('q', 'x', %s); SELECT nack(lease, dead => true) FROM pop('q', 'g')", keys[2])
    dead = p.column("SELECT dead_id FROM search_dead('q')")
    check("dead letters have distinct ids", dead, [257, 258])
    check("which select them", p.column("SELECT dead_id FROM search_dead('q', dead_ids => '{258, 1}')"), [258])
    check("also for a change, with and without a limit", p.rows("""
        SELECT delete_dead('q', dead_ids => '{258}'), retry_dead('q', dead_ids => '{257}', max_rows => 5)"""), [(1, 1)])
    p.rows("SELECT push_batch('q', '[2, 3]', k) FROM unnest(%s) k", keys)
    check("lag", p.rows("SELECT lag, (SELECT sum(lag) FROM lag('q', 'g')) FROM list_groups('q')"), [(7, 7)])
    leases = [p.value("SELECT lease FROM pop('q', 'g', 10, lease_time => '1h')") for _ in keys][::-1]
    check("extend_all keeps the order", p.value("SELECT extend_all(%s::uuid[])::text[]", leases), leases)
    check("release_all", p.rows("SELECT release_all(%s::uuid[]), ack_all('{}')", leases), [(3, 0)])
    for _ in keys:
        p.rows("SELECT nack(lease, delay => '1h') FROM pop('q', 'g')")
    check("retry_blocked", p.rows("""SELECT retry_blocked('q', 'g', jsonb_build_object('partition', %s::text)),
        retry_blocked('q', 'g'), deleted_until('q')""", keys[2]), [(1, 2, None)])
    check("ack_all", len(p.drain("q")), 7)
    check("seek", p.rows("SELECT seek('q', 'g', 0, %s), seek_to_time('q', 'g', 'infinity'), seek_to_end('q', 'g')",
                         keys[2]),
          [(1, 3, 3)])
    check("peek and find", p.column("SELECT place FROM peek('q', %s) m, find('q', m.message_id)", keys[0]), ["log"] * 2)
    p.rows("""SELECT push('one', '1'), configure('one', '{"max_deliveries": 9}')""")
    check("options reach nodes that did not have the queue",
          [n.value("SELECT queen.configure('one', '{}')")["max_deliveries"] for n in nodes], [9] * 3)
    check("administration", p.rows("""SELECT pause('one'), resume('one'), purge_queue('one'), drop_queue('one'),
        drop_queue('one'), hotlist_reseed('q', 'g') IS NULL, (SELECT count(*) FROM hotlist_candidates('q', 'g')) > 3,
        unsubscribe('q', 'nobody'), (SELECT count(*) FROM describe_queues() WHERE queue = 'q'),
        (SELECT count(DISTINCT left(item, 6)) FROM status() WHERE item ~ '^node')"""),
          [(True,) * 4 + (False,) * 4 + (1, 3)])


def split_batches(p: Session, nodes: list[Session], keys: list[str]) -> None:
    partitions = [keys[2], keys[0], None, keys[2], keys[0]]
    call = "SELECT push_many('many', %s, %s, partition => %s)::text[]"
    check("an invalid element stops the whole batch",
          p.sqlstate(call, ["1", "2", "3", "x", "5"], partitions, keys[1]), "22P02")
    check("a node refuses a batch with another's partition",
          nodes[1].sqlstate("SELECT queen.push_many('many', '{1, 2}', %s)", keys[1:]), "QN005")
    ids = p.value(call, ["1", "2", "3", "4", "5"], partitions, keys[1])
    ids += p.value("SELECT push_many('many', '{6}', dedup_keys => '{k}', partition => %s)::text[]", keys[1])
    check("push_many splits its batch, and keeps the order of messages and ids",
          [n.rows("SELECT message, message_id::text FROM queen.peek('many', %s)", k) for n, k in zip(nodes, keys)],
          [[(m, ids[m - 1]) for m in part] for part in ((2, 5), (3, 6), (1, 4))])
    check("an empty batch", p.value("SELECT push_many('many', '{}', '{}')::text"), "{}")
    p.rows("SELECT drop_queue('many')")


def partial_groups(p: Session, nodes: list[Session], keys: list[str]) -> None:
    expires = """SELECT g.expires / 1000000 FROM queen.log_groups g JOIN queen.queues q USING (queue_id)
        WHERE q.name = 'half'"""
    p.rows("SELECT push('half', '1', k) FROM unnest(%s) k", keys)
    p.rows("SELECT queen_proxy.subscribe(0, 'half', 'g', 'latest', '1h')")
    check("a pop completes a subscription at latest",
          (p.drain("half"), [n.value(expires) for n in nodes]), ([], [3600] * 3))
    for node, call in ((1, "wait('half', 'g', '0')"), (2, "subscribe('half', 'g', 'latest')")):
        nodes[node].rows("SELECT queen.unsubscribe('half', 'g')")
        p.rows("SELECT push('half', '2', %s)", keys[node])
        p.rows(("CALL " if node == 1 else "SELECT ") + call)
        check(f"a group that one node has lost keeps its start after {call}",
              (p.drain("half"), nodes[node].value(expires)), ([2], 3600))


def timers_and_work(p: Session, keys: list[str]) -> None:
    p.rows("""BEGIN; SET LOCAL DateStyle = 'SQL, DMY'; SELECT schedule('t', k, '1', '2099-02-03 00:00Z', NULL, k),
        declare_cron('c', k, '@yearly', '1', partition => k) FROM unnest(%s) k; COMMIT""", keys)
    check("times do not depend on DateStyle", p.value("SELECT next_timer('t') = '2099-02-03 00:00Z'"))
    check("timers are merged", p.column("SELECT timer_key FROM list_timers('t', NULL, 2)"), sorted(keys)[:2])
    check("timers are found by key", p.rows("""SELECT (SELECT message FROM peek_timer('t', k)), cancel('t', k),
        cancel('t', k), count_timers('t'), cancel_prefix('t', 'key'), unschedule_cron('c', k),
        (SELECT count(*) FROM list_cron_rules('c')) FROM lower(%s) k""", keys[2]),
          [(1, "cancelled", "absent", 2, 2, "cancelled", 2)])
    p.rows("SELECT enqueue('w', '1') FROM generate_series(1, 58); SELECT enqueue_batch('w', '[1, 2]')")
    check("count_jobs", p.column("SELECT count FROM count_jobs('w', 'ready')"), [60])
    jobs = [p.rows("SELECT message_id, receipt FROM dequeue('w', 1, '1h')")[0] for _ in keys]
    check("dequeues take turns", sorted(job[1][-2:] for job in jobs), ["00", "01", "02"])
    check("receipts find their node",
          p.value("SELECT change_visibility(%s, %s, '1h') > now() AND complete(%s, %s)", *jobs[0] * 2))
    check("complete_batch", p.column("SELECT complete_batch(%s::uuid[], %s::uuid[])", *map(list, zip(*jobs))),
          [False, True, True])
    check("duplicate jobs meet on one node",
          p.value("SELECT count(DISTINCT enqueue('once', '1', dedup_key => 'x')) FROM generate_series(1, 20)"), 1)
    p.rows("SELECT drop_queue('once')")
    p.rows("SELECT enqueue('w' || n, '1') FROM generate_series(1, 10) n")
    check("a work queue is known on the node of its timers",
          {p.sqlstate("SELECT push(%s, '1')", f"w{n}") for n in range(1, 11)}, {"42809"})
    check("retry", p.value("SELECT retry(message_id, receipt) FROM dequeue('w', 1, '1h')"))


def tracing(p: Session, keys: list[str]) -> None:
    context = {"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "tracestate": "a=1,b=2 3"}
    for name, value in context.items():
        p.rows("SELECT set_config(%s, %s, false)", f"queen.{name}", value)
    p.rows("SELECT push('traced', '1', %s), push_outbox('traced', '2', %s)", keys[1], keys[1])
    p.rows("RESET queen.traceparent; RESET queen.tracestate")
    until("the outbox", lambda: not p.rows("SELECT 1 FROM outbox"))
    check("the trace context travels", p.column("SELECT headers FROM peek('traced', %s)", keys[1]), [context] * 2)


def bad_input(p: Session) -> None:
    for statement, state in {
            "SELECT pop('q', auto_ack => true)": "0A000", "SELECT push(NULL, '1')": "22004",
            "SELECT pop('q', wait => '-1s')": "22023", "SELECT pop('w')": "42809", "SELECT pop('q', NULL)": "22004",
            "SELECT pop('none')": "00000", "SELECT ack(gen_random_uuid())": "22023", "SELECT ack_all(NULL)": "22004",
            "SELECT complete_batch(ARRAY[gen_random_uuid()], '{}')": "22023", "SELECT pause('none')": "42704",
            "SELECT add_node(256, 'dbname=app')": "22023", "SELECT add_node(3, 'dbname=app password=x')": "22023",
            "SELECT add_node(3, 'port=5433 dbname=app')": "55000", "SELECT add_node(3, 'port=9 dbname=app')": "08001",
            "SELECT add_node(3, 'port=5433 dbname=postgres')": "55000", "CALL remove_node(9)": "42704",
            "CALL rebalance(0)": "22023", "SELECT 1; CALL wait('q')": "2D000",
            "SELECT list_timers('t', NULL, 0)": "22023", "SELECT search_dead('q', max_rows => -1)": "22023",
            "SELECT push_outbox('', '1')": "22023"}.items():
        check(statement, p.sqlstate(statement), state)


def waiting(proxy: Server, p: Session, nodes: list[Session], keys: list[str]) -> None:
    def is_asleep(condition: str) -> bool:
        return bool(p.rows(f"SELECT FROM pg_stat_activity WHERE wait_event_type = 'Extension' AND {condition}"))

    def asleep(query: str, condition: str = "true") -> Background:
        """Queues share channels, so a late hint for another one may end a wait, which then begins again."""
        while True:
            wait = Background(waiter.value, query)
            until("sleep", lambda: not wait.is_alive() or is_asleep(f"pid = {waiter.pid} AND {condition}"))
            if wait.is_alive():
                return wait
            wait.result()

    for node in nodes:
        until("one listener", lambda: node.column(
            "SELECT state FROM pg_stat_activity WHERE query LIKE '%node.ping()'") == ["idle"])
    waiter = proxy.proxy()
    waiter.rows("SET queen.wait_poll_interval = '1h'; SELECT subscribe('mesh', 'g')")
    until("a wait times out", lambda: waiter.value("CALL wait('mesh', 'g', '10ms')") is False)
    for node, key in zip(nodes, keys):
        wait = asleep("CALL wait('mesh', 'g', '1h')", "backend_xmin IS NULL")
        node.rows("SELECT queen.push('mesh', '1', %s)", key)
        check("a hint wakes a waiter, which holds no snapshot", (wait.result(), p.drain("mesh")), (True, [1]))
    wait = asleep("SELECT message FROM dequeue('jobs', wait => '1h')")
    nodes[2].rows("SELECT queen.enqueue('jobs', '7')")
    check("and a waiting dequeue", wait.result(), 7)
    wait = asleep("CALL wait_any('{none, jobs}', timeout => '1h')", "backend_xmin IS NULL")
    nodes[1].rows("SELECT queen.enqueue('jobs', '8')")
    check("and wait_any", (wait.result(), p.value("SELECT message FROM dequeue('jobs', 1, '1h')")), (["jobs"], 8))
    wait = asleep("SELECT message FROM dequeue_any('{none, jobs}', wait => '1h')")
    nodes[0].rows("SELECT queen.enqueue('jobs', '9')")
    check("and dequeue_any", wait.result(), 9)
    p.rows("SELECT push('mesh', '2'); SELECT pop('mesh', 'g', lease_time => '1s')")
    check("work without a hint is found by polling",
          Background(p.value, "SELECT message FROM pop('mesh', 'g', wait => '1h')").result(), 2)
    client = subprocess.Popen(["psql", "-X", proxy.dsn + " application_name=dying", "-c",
                               "SELECT queen_cluster.pop('none', wait => '1h')"])
    until("sleep", lambda: is_asleep("application_name = 'dying'"))
    client.kill()
    client.wait()
    until("a dead client's wait ends",
          lambda: not p.rows("SELECT FROM pg_stat_activity WHERE application_name = 'dying'"))


def hints(p: Session, servers: list[Server], keys: list[str]) -> None:
    def hear(number: int, queue: str) -> list[str]:
        """Pushes to the queue on a node; what that node has announced once it has announced this."""
        listener = listeners[number]
        listener.rows("SELECT queen_node.has_work(%s, 'g', NULL)", queue)
        listener.rows("SELECT queen.push(%s, '1', %s) FROM generate_series(1, 1000)", queue, keys[number])
        until("a hint", lambda: listener.rows("SELECT 1") and channels[queue] in heard(listener))
        return heard(listener)

    def heard(listener: Session) -> list[str]:
        return [notification.channel for notification in listener.connection.notifies]

    channels = {queue: f"queen_6d657368{p.value('SELECT queen_proxy.hint_channel(%s)', queue):08x}"
                for queue in ("burst", "marker")}
    listeners = [server.session() for server in servers[:2]]
    for listener in listeners:
        listener.rows(";".join("LISTEN " + channel for channel in channels.values()))
    hear(1, "burst")
    listeners[1].rows("SELECT queen.push('burst', '1', %s)", keys[1])
    check("a node sends one hint until it is asked again", hear(1, "marker"), [channels["burst"], channels["marker"]])
    check("which the proxy does not send on", hear(0, "marker"), [channels["marker"]])


def rights(proxy: Server, p: Session, nodes: list[Session], keys: list[str]) -> None:
    for node in nodes:
        node.rows("""CREATE ROLE shop LOGIN; ALTER ROLE shop SET queen.tenant = %s; CREATE ROLE nobody LOGIN;
            CREATE ROLE watcher LOGIN IN ROLE pg_monitor; CREATE ROLE api LOGIN;
            GRANT SET ON PARAMETER queen.tenant TO api""", TENANT)
    p.rows("SELECT grant_producer('shop', queue => 'mine'), grant_consumer('api', queue => 'mine')")
    shop, api, watcher = (proxy.proxy(role) for role in ("shop", "api", "watcher"))
    check("no rights without a grant", proxy.proxy("nobody").sqlstate("SELECT queen_cluster.push('q','1')"), "42501")
    shop.rows("SELECT push('mine', '1', k) FROM unnest(%s) k", keys)
    for statement in ("SELECT push('q', '1')", "SELECT pop('mine')", "CALL wait('mine')", "SELECT drop_queue('mine')",
                      "CALL wait_any('{mine}')",
                      "CALL rebalance()", "SELECT grant_admin('shop')", "SELECT FROM pg_stat_queen_queues",
                      "SELECT message FROM outbox", "INSERT INTO outbox (role) VALUES ('postgres')",
                      "SELECT queen_proxy.move_buckets(0, 1, '{1}', '0')"):
        check(f"a producer may not {statement}", shop.sqlstate(statement), "42501")
    calls = ("SELECT pop('mine')", "CALL wait('mine', 'g', '0')", "SELECT list_groups('mine')")
    check("a role that may choose its tenant must, and no node is blamed",
          ([api.sqlstate(call) for call in calls], api.connection.notices), (["55000"] * 3, []))
    api.rows("SET queen.tenant = '00000000-0000-0000-0000-000000000000'")
    check("a consumer may not wait for other queues", api.sqlstate("CALL wait('q', 'g', '0')"), "42501")
    p.rows("SELECT grant_consumer('nobody'), subscribe('half', 'free')")
    check("unless its grant has no limit",
          [proxy.proxy("nobody").sqlstate(s) for s in ("CALL wait('q', 'g', '0')", "SELECT pop('half', 'free')")],
          ["00000"] * 2)
    for function in ("confirm_group", "confirmed_group", "read_group", "has_other_groups"):
        check(f"{function} holds a consumer to its queues",
              api.sqlstate(f"SELECT queen_node.{function}('q', 'other')"), "42501")
    shop.rows("SELECT push_outbox('other', '2'), push_outbox('mine', '1')")
    until("the outbox", lambda: p.rows("SELECT queue, last_error ~ 'permission' FROM outbox") == [("other", True)])
    p.rows("DELETE FROM outbox")
    check("another tenant finds nothing", api.drain("mine"), [])
    api.rows("SET queen.tenant = %s", TENANT)
    check("the tenant travels", (api.value("CALL wait('mine', 'g')"), api.drain("mine")), (True, [1] * 4))
    p.rows("SELECT revoke_producer('shop')")
    check("revoke", [shop.sqlstate(f"SELECT {f}('mine', '1')") for f in ("push", "push_outbox")], ["42501"] * 2)
    check("a limit that a query leaves null", p.sqlstate("SELECT grant_admin('shop', (SELECT 'q' LIMIT 0))"), "22004")
    p.rows("SELECT grant_admin('nobody')")
    check("an admin does not see the sums of all tenants",
          proxy.proxy("nobody").sqlstate("SELECT lag FROM queen_proxy.summary(0)"), "42501")
    p.rows("SELECT push('dies', '1', %s); SELECT nack(lease, dead => true) FROM pop('dies')", keys[2])
    for node in nodes:
        node.rows("SELECT queen.collect()")
    for view in p.column("SELECT viewname FROM pg_views WHERE schemaname = 'queen'"):
        check(view, watcher.sqlstate(f"SELECT node FROM {view}"), "00000")
    check("rows of all nodes", watcher.column("SELECT node FROM pg_stat_queen_queues WHERE queue = 'q'"), [0, 1, 2])
    check("lag at a glance", watcher.rows("SELECT state, lag > 0 FROM list_nodes()"), [("up", True)] * 3)
    check("and dead letters", watcher.column("SELECT dead FROM list_nodes()"), [0, 0, 1])


def handlers(p: Session, nodes: list[Session]) -> None:
    on_nodes, on_proxy = blocks("pgsql")[3:]
    for node in nodes:
        node.rows(on_nodes)
    check("the page's handler is on each node", p.column(on_proxy), [0, 1, 2])
    until("the handler", lambda: any(node.rows("TABLE invoices") for node in nodes))
    p.rows("SELECT drop_queue('invoices')")


def transactions(proxy: Server, p: Session, nodes: list[Session], keys: list[str]) -> None:
    outbox, on_nodes, on_proxy = blocks("pgsql")[:3]
    p.rows(outbox)
    p.rows("BEGIN; SELECT push_outbox('mail', '0'); ROLLBACK")
    until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
    check("the outbox forwards what was committed", p.drain("mail"), [{"welcome": "ada"}])
    forwarder = proxy.proxy()
    forwarder.rows("BEGIN; LOCK queen_proxy.forwarder_lock")
    p.rows("SELECT push_outbox('mail', '1')")
    forwarder.rows("SELECT forward_outbox()")
    check("a forwarder fails after its push", (p.drain("mail"), p.value("SELECT count(*) FROM outbox")), ([1], 1))
    p.rows("SELECT push_outbox('mail', '2')")
    forwarder.rows("ROLLBACK")
    until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
    check("the message is not pushed again", p.drain("mail"), [2])
    p.rows("UPDATE queen_proxy.spent_tokens SET spent_at = '2000-01-01'; SELECT queen_proxy.wake_forwarder()")
    until("tokens are forgotten", lambda: not any(n.rows("SELECT FROM queen_node.forwarded") for n in nodes))

    for node in nodes:
        node.rows(on_nodes)
    p.rows(on_proxy)
    fresh = proxy.proxy()
    check("a function on the nodes",
          [fresh.sqlstate("SELECT place_order(%s, %s)", keys[2], n) for n in (5, -5)], ["00000", "23514"])
    check("commits row and message together",
          ([n.column("SELECT amount FROM shop.orders") for n in nodes], p.drain("placed")), ([[], [], [5]], [5]))


def node_away(servers: list[Server], p: Session, keys: list[str]) -> None:
    p.rows("SELECT subscribe('away', 'g'); SELECT push('away', to_jsonb(k), k) FROM unnest(%s) k", keys)
    p.rows("SELECT push('held', '1', k) FROM unnest(%s) k", keys)
    leases = [p.value("SELECT lease FROM pop('held', 'g', lease_time => '1h')") for _ in keys]
    jobs = [p.rows("SELECT message_id, receipt FROM dequeue('w', 1, '1h')")[0] for _ in keys]
    ids = [server.session().value("SELECT queen.enqueue('found', '1')") for server in servers]
    servers[1].stop()
    check("ack_all goes on to the other nodes, and then fails",
          (p.sqlstate("SELECT ack_all(%s::uuid[])", leases)[:2],
           servers[2].session().value("SELECT lag FROM queen.list_groups('held')")), ("08", 0))
    check("so does complete_batch",
          (p.sqlstate("SELECT complete_batch(%s::uuid[], %s::uuid[])", *map(list, zip(*jobs)))[:2],
           [p.sqlstate("SELECT complete(%s, %s)", *job) for job in jobs if job[1][-2:] != "01"]), ("08", ["QN001"] * 2))
    for function in ("get_job", "run_job", "cancel_job"):
        check(f"{function} finds jobs on the other nodes, and does not call a job of this one absent",
              [p.sqlstate(f"SELECT {function}('found', %s)", job)[:2] for job in ids], ["00", "08", "00"])
    del p.connection.notices[:]
    check("lists go on, with a warning", (p.sqlstate("SELECT list_jobs('w')"),
                                          sum("without node 1" in n for n in p.connection.notices)), ("00000", 1))
    check("counts do not", p.sqlstate("SELECT count_jobs('w')"), "08001")
    check("wait_any goes on", p.value("CALL wait_any('{w}', timeout => '0')"), ["w"])
    check("class 08", [p.sqlstate("SELECT push('away', '1', %s)", keys[1])[:2] for _ in range(2)], ["08"] * 2)
    fresh = servers[0].proxy()
    check("pops go on", set(fresh.drain("away")), {keys[0], keys[2]})
    check("and warn", any("WARNING" in n and "node 1" in n for n in fresh.connection.notices))
    fresh.rows("SELECT subscribe('away', 'new')")
    check("also for a new group", set(fresh.drain("away", "new")), {keys[0], keys[2]})
    check("enqueues go on", p.sqlstate("SELECT enqueue('w', '1') FROM generate_series(1, 30)"), "00000")
    check("except those that only one node may take",
          [p.sqlstate(f"SELECT enqueue(%s, '1', {argument} => '1h')", keys[1])
           for argument in ("key", "dedup_key", "delay")], ["08001"] * 3)
    check("list_nodes", p.column("SELECT state FROM list_nodes()"), ["up", "away", "up"])
    check("views go on", p.column("SELECT node FROM pg_stat_queen_collector"), [0, 2])
    p.rows("SELECT push_outbox('away', to_jsonb(n), %s) FROM generate_series(1, 3) n", keys[1])
    until("a failure", lambda: p.value("SELECT count(last_error) FROM outbox"))
    servers[1].start()
    until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
    check("the rest arrives in order", servers[0].proxy().drain("away"), [keys[1], 1, 2, 3])
    check("the new group gets them too", servers[0].proxy().drain("away", "new"), [keys[1], 1, 2, 3])


def test(site: Site) -> None:
    servers = [site.server(extension="queen") for _ in range(3)]
    servers[0].session().rows("SELECT queen.push('old', to_jsonb(n), n::text) FROM generate_series(1, 50) n")
    os.environ["PGDATA"] = servers[0].data
    commands = blocks("sh")[0].splitlines()
    for command in commands:
        site.run("sh", "-ec", command)
    check("ten commands lead to three nodes", (len(commands), site.output.split()), (10, blocks("text")[0].split()))
    # the page's restart has not kept the log file
    servers[0].stop()
    servers[0].start()
    p, nodes = servers[0].proxy(), [server.session() for server in servers]
    check("the first server's messages are still there", set(p.drain("old")), set(range(1, 51)))
    keys = p.column("""SELECT min(k), node_of('q', k) FROM generate_series(1, 50) n, concat('key''"\\', n) k
        GROUP BY 2 ORDER BY 2""")
    log_queues(p, nodes, keys)
    split_batches(p, nodes, keys)
    partial_groups(p, nodes, keys)
    timers_and_work(p, keys)
    tracing(p, keys)
    bad_input(p)
    slips(p, keys)
    waiting(servers[0], p, nodes, keys)
    hints(p, servers, keys)
    rights(servers[0], p, nodes, keys)
    transactions(servers[0], p, nodes, keys)
    for node in nodes:
        node.rows("CREATE ROLE own LOGIN")
    p.rows("SELECT grant_producer('own', queue_prefix => 'own'), grant_consumer('own', queue_prefix => 'own')")
    jobs(p, servers[0].proxy(), servers[0].proxy("own"), nodes, keys)
    steering(servers[0], p, servers[0].proxy("own"), servers[0].proxy("watcher"), nodes, keys)
    workers(p, servers[0].proxy("own"), nodes, keys)
    handlers(p, nodes)
    node_away(servers, p, keys)


run_test(test)
