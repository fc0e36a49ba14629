"""A cluster behaves as one server: values, kinds, read-only transactions, erasure, statistics; and direct calls."""
import os
import random
import subprocess

from servers import PROXY, Background, Server, Session, Site, check, join, run_test, until

TENANT = "9a2e4b60-7d13-4f58-b3c9-1e5d8a0f6c27"


def values(proxy: Server, keys: list[str]) -> None:
    p = proxy.proxy()
    p.rows("SET DateStyle = 'ISO, DMY'; SET IntervalStyle = sql_standard; SET bytea_output = escape")
    texts = ['"3:ü;-="', None, '{"a": [null, "\\\\"]}', "null", '""']
    p.rows("SELECT push_many('v', %s, payloads => %s, partition => '2[-')", texts, [None, b"\0;\xff", None, None, None])
    check("values keep their form", p.rows("""SELECT partition, messages::jsonb[]::text[], encode(payloads[2], 'hex')
        FROM pop_many('v')"""), [("2[-", texts, "003bff")])
    p.rows("SELECT push_batch('v', '[1, 1, null, 1]', 'a', '[{}, null, {\"h\": 1}, null]')")
    p.rows("SELECT subscribe('v', 'g')")
    columns = "partition, msg_offset, message_id, message::text, payload, headers, enqueued_at"
    check("also where rows repeat them",
          p.rows(f"SELECT {columns} FROM pop('v', 'g', 9, 'a')"), p.rows(f"SELECT {columns} FROM peek('v', 'a')"))
    payloads = [random.Random(size).randbytes(size) for size in range(100)]
    p.rows("SELECT push_many('v', payloads => %s, partition => 'b')", payloads)
    check("bytes of any length", list(map(bytes, p.column("SELECT payload FROM pop('v', 'g', 100, 'b')"))), payloads)
    p.rows("SELECT enqueue('ttl', '1', ttl => '1 mon -1 day +1 s')")
    check("intervals",
          p.value("SELECT extract(epoch FROM expires_at - enqueued_at) FROM dequeue('ttl')"), 29 * 86400 + 1)
    check("arrays of other bounds", p.value("SELECT cardinality(push_many('v', '[5:6]={1,2}'))"), 2)
    p.rows("SELECT push('large', to_jsonb(repeat(n::text, 700000)), %s) FROM generate_series(1, 9) n", keys[1])
    check("a result of many replies", p.drain("large") == [str(n) * 700000 for n in range(1, 10)])


def malformed(node: Session, key: str) -> None:
    """Any role of a node can send it any text."""
    request = f"9:push_many;1:0;1:0;1:0;---1:1;-4:fuzz;2[-4:\"ü\";---2[3#{'A' * 32}-{len(key)}:{key};-"
    check("a packed request", node.value("SELECT queen_node.serve(%s)", request)[:10], "1:0;1:1;2[")
    generator, refused = random.Random(1), 0
    for _ in range(1000):
        at = generator.randrange(len(request))
        text = request[:at] + generator.choice(["", *"0139:;[#-=ü", "9" * 20])
        text += request[at + generator.choice([0, 1, 99]):]
        refused += not node.value("SELECT queen_node.serve(%s)", text).startswith("1:0;")
    check("malformed ones get an error as their reply", refused > 700)
    check("and so does binary jsonb, which the node could not check", "malformed" in node.value(
        "SELECT queen_node.serve(%s)", f"4:push;1:0;1:0;1:0;---1:1;-4:fuzz;9#{'A' * 32}{len(key)}:{key};----"))


def empty_pops(proxy: Server, nodes: list[Session], keys: list[str]) -> None:
    def visits(query: str) -> int:
        activity = "SELECT query_start FROM pg_stat_activity WHERE application_name = 'poller'"
        before = [node.rows(activity) for node in nodes]
        assert poller.rows(query) == []
        return sum(node.rows(activity) != earlier for node, earlier in zip(nodes, before))

    def rest(query: str = "SELECT pop('idle', 'g')") -> None:
        until("empty calls ask one node", lambda: [visits(query) for _ in nodes] == [1] * len(nodes))

    pop = "SELECT message, lease FROM pop('idle', 'g', lease_time => '1h')"
    poller, other = proxy.proxy(), proxy.proxy()
    poller.rows("SET application_name = poller; SET queen.wait_poll_interval = '1h'; SELECT subscribe('idle', 'g')")
    rest("SELECT dequeue('idle jobs')")
    rest("SELECT dequeue_any('{idle jobs, others}')")
    for key in keys:
        rest()
        other.rows("SELECT push_batch('idle', '[1, 2]', %s)", key)
        seen = poller.rows(pop)
        for session, call in ((other, "release(%s)"), (poller, "ack(%s)")):
            rest()
            session.rows("SELECT " + call, seen[-1][1])
            seen += poller.rows(pop)
        other.rows("SELECT pause('idle'), release(%s)", seen[-1][1])
        rest()
        other.rows("SELECT resume('idle')")
        check("empty pops ask one node, yet see each push, release, ack and resume at once",
              [row[0] for row in seen] + poller.drain("idle"), [1, 1, 2, 2])


def kinds(proxy: Server, p: Session, nodes: list[Session], keys: list[str]) -> None:
    def kinds_of(queue: str) -> list[str]:
        return [k for n in nodes for k in n.column("SELECT kind FROM queen.describe_queues(%s)", queue)]

    for n, call in enumerate(("push(%s, '1', %s)", "push(%s, '1', %s, delay => '1h')", "subscribe(%s, %s)",
                              "push_many(%s, '{1}', ARRAY[%s])", "create_queue(%s), %s",
                              "declare_queue(%s, 'log'), %s")):
        nodes[2].rows("SELECT queen.enqueue(%s, '1')", f"kind {n}")
        check(f"{call} knows of a work queue on another node",
              (p.sqlstate("SELECT " + call, f"kind {n}", keys[0]), set(kinds_of(f"kind {n}"))), ("42809", {"work"}))
    nodes[2].rows("SELECT queen.enqueue('timed', '1')")
    state = p.sqlstate("SELECT schedule('timed', 't', '2', delay => '1h', partition => %s)", keys[0])
    check("so does a timer", (state, kinds_of("timed")), ("42809", ["work"] * 3))
    p.rows("SELECT drop_queue('timed'), push('timed', '1')")
    check("a dropped name can get the other kind", kinds_of("timed"), ["log"] * 3)
    other = proxy.proxy()
    for n in range(10):
        race = [Background(s.sqlstate, f"SELECT {f}('race {n}', '1')") for s, f in ((p, "push"), (other, "enqueue"))]
        check("of a first push and a first enqueue, one wins",
              (sorted(call.result() for call in race), len(set(kinds_of(f"race {n}")))), (["00000", "42809"], 1))
    nodes[0].rows("SELECT queen.subscribe('timed', 'lone')")
    p.rows("SELECT pop('timed', 'lone', partition => %s)", keys[0])
    check("a pop spreads a group that one node has alone", len(nodes[2].rows("SELECT queen.list_groups('timed')")), 1)
    shop = proxy.proxy("shop")
    check("a role creates only the queues that it may push to",
          ([shop.sqlstate("SELECT queen_proxy.settle_kind(0, 'other', 'log', %s)", f)
            for f in ("push", "stat_queue_states")],
           shop.sqlstate("SELECT push('shop', '1')"), kinds_of("shop")), (["42501"] * 2, "00000", ["log"] * 3))


def read_only(proxy: Server, p: Session) -> None:
    lease = p.value("SELECT push('ro', '1'), enqueue('ro jobs', '1'); SELECT lease FROM pop('ro', lease_time => '1h')")
    reader = proxy.proxy()
    reader.rows("SET default_transaction_read_only = on")
    for call in ("drop_queue('ro')", "push('ro', '1')", "pop('ro')", f"ack('{lease}')", "dequeue_any('{ro jobs}')",
                 "seek('ro', 'default', 0)", "pause('ro')", "cancel_job('ro jobs', gen_random_uuid())", "verify(true)",
                 "schedule('ro', 'k', '1', delay => '1h')", "grant_admin('shop')", "skip('ro', 'default', 'Default')"):
        check(f"a read-only transaction refuses {call.partition('(')[0]}", reader.sqlstate("SELECT " + call), "25006")
    check("and erase", reader.sqlstate("CALL erase('ro', ARRAY[gen_random_uuid()])"), "25006")
    for call in ("peek('ro')", "list_jobs('ro jobs')", "status()", "list_nodes()", "bucket_map()", "verify()",
                 "follow('ro')", "get_job(queue, message_id) FROM list_jobs('ro jobs')", "list_outbox('ro')"):
        check(f"but not {call}", reader.error("SELECT " + call), "")
    check("nothing has changed", p.value("SELECT ack(%s)", lease), 1)


def erasure(proxy: Server, nodes: list[Session], keys: list[str]) -> None:
    p, forwarder = proxy.proxy(), proxy.proxy()
    traces = "SELECT count(*) FROM queen.log_segments WHERE position('annabel' IN blob) > 0"
    forwarder.rows("BEGIN; LOCK queen_proxy.forwarder_lock")
    forwarder.rows("""SELECT push('people', '{"who": "annabel"}')""")
    p.rows("SET queen.tenant = %s", TENANT)
    p.rows("""SELECT create_queue('people', options => '{"compression": "none"}');
        SELECT push('people', m, k), push_outbox('people', m, k)
        FROM unnest(%s) k, unnest('{annabel, bob}'::text[]) w, jsonb_build_object('who', w) m""", keys)
    for source, target in ((0, 1), (1, 0)):
        p.rows("SELECT queen_proxy.move_buckets(%s, %s, ARRAY[bucket('q', %s)], '1min')", source, target, keys[0])
    move = p.value("SELECT gen_random_uuid()")     # one whose target has not heard of its end
    p.rows("""SELECT queen_proxy.begin_departure(2, %s, 0, ARRAY[bucket('q', %s)]);
        SELECT queen_proxy.catch_up(%s, 2, 0, '1min'); SELECT queen_proxy.end_departure(2, %s, false)""",
           move, keys[2], move, move)
    for call, state in {"'people'": "22023", "'nobody', partition => 'a'": "42704", "'people', key => 'a'": "42809",
                        "'people', containing => '{}'": "22023"}.items():
        check(f"erase({call}) erases nothing",
              (p.sqlstate(f"CALL erase({call})"), p.value("SELECT count(*) FROM outbox")), (state, 6))
    check("nor does a producer", proxy.proxy("shop").sqlstate("CALL erase('shop', partition => 'Default')"), "42501")
    check("nor may it clear the outbox", (proxy.proxy("shop").sqlstate(
        "SELECT push_outbox('shop', '1'); SELECT queen_proxy.erase_outbox('shop', 'Default', %s, %s, %s, %s, %s)",
        *[None] * 5)), "42501")
    check("erase reaches all nodes and the outbox",
          p.value("""CALL erase('people', matching => '$.who == $w', vars => '{"w": "annabel"}')"""), 6)
    forwarder.rows("COMMIT")
    until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
    check("and leaves the others", p.drain("people"), [{"who": "bob"}] * 6)
    check("also those of other tenants",
          proxy.proxy("admin").value("""CALL erase('people', containing => '{"who": "annabel"}')"""), 1)
    check("no copy from a move is left", [node.value(traces) for node in nodes], [0] * 3)
    check("verify", p.rows("SELECT * FROM verify()"), [])
    nodes[1].rows("UPDATE queen.log_segments"
                  " SET blob = set_byte(blob, length(blob) - 1, 1 # get_byte(blob, length(blob) - 1))"
                  " WHERE position('bob' IN blob) > 0")
    check("which names the node of a problem", p.column("SELECT DISTINCT left(item, 6) FROM verify()"), ["node 1"])


def statistics(proxy: Server, nodes: list[Session]) -> None:
    for node, sizes in zip(nodes, ((5, 2, 1), (0, 2, 1), (0, 2, 1))):
        for name, size in zip("abc", sizes):
            node.rows("SELECT queen.enqueue(%s, '1') FROM generate_series(1, %s)", "stat:" + name, size)
        node.rows("SELECT queen.collect()")
    admin, after, pages = proxy.proxy("admin"), None, []
    while rows := admin.rows("SELECT queue, ready, resume_after"
                             " FROM list_queue_stats(NULL, 'stat:', 'backlog', true, %s, 1)", after):
        pages.append(rows[0][:2])
        after = rows[0][2]
    check("list_queue_stats orders and pages the sums", pages, [("stat:b", 6), ("stat:a", 5), ("stat:c", 3)])
    check("and checks its arguments", {admin.sqlstate(f"SELECT list_queue_stats({a})")
                                       for a in ("after => 'x'", "order_by => 'x'", "max_rows => 0")}, {"22023"})
    holders = "SELECT node FROM pg_stat_queen_queues WHERE queue = 'stat:b' GROUP BY 1 ORDER BY 1"
    check("an admin reads the views, a producer does not",
          (admin.column(holders), proxy.proxy("shop").sqlstate(holders)), ([0, 1, 2], "42501"))
    for session in (proxy.session(), *nodes):
        session.rows("GRANT SET ON PARAMETER queen.tenant TO admin")
    check("but only those of its tenant", admin.rows("SET LOCAL queen.tenant = %s; " + holders, TENANT), [])
    for session in (proxy.session(), *nodes):
        session.rows("REVOKE SET ON PARAMETER queen.tenant FROM admin")
    check("sum_queue_stats", admin.rows("SELECT queues, messages FROM sum_queue_stats()"),
          admin.rows("SELECT count(*), sum(messages) FROM list_queue_stats()"))
    admin.rows("""SELECT configure('stat:b', '{"max_in_flight": 1}'); SELECT push('stuck', '1');
        SELECT nack(lease, delay => '1h') FROM pop('stuck')""")
    admin.rows("SELECT enqueue('queen.skip', '1'); SELECT pause('queen.skip')")
    for node in nodes:
        node.rows("SELECT queen.collect()")
    check("hints name the proxy's functions",
          set(admin.column("SELECT hint FROM list_problems('queen.skip') WHERE hint ~ 'resume'")),
          {"queen_cluster.resume('queen.skip') resumes it."})
    check("list_limit_stats and list_blocked",
          (len(admin.rows("SELECT list_limit_stats('stat:b')")),
           admin.column("SELECT partition FROM list_blocked('stuck')")), (3, ["Default"]))
    admin.rows("SELECT push('wanted', '1', 'p' || n) FROM generate_series(1, 40) n")
    admin.rows("SELECT subscribe('wanted', 'g')")
    for node in nodes:
        node.rows("SELECT queen.collect()")
    check("demand is the sum of the nodes", admin.column("SELECT demand('wanted', 'g')"), [40])


def direct_calls(proxy: Server, p: Session, servers: list[Server], keys: list[str]) -> None:
    shop, node = proxy.proxy("shop"), servers[1].session("shop")
    rows = shop.rows("SELECT epoch, buckets, options FROM bucket_map()")
    check("the map has each bucket once", sorted(b for row in rows for b in row[1]), list(range(1024)))
    check("and the connections", rows[1][2], {"host": proxy.site.directory, "port": "5433", "dbname": "app"})
    check("a mere node has no map", servers[1].proxy().rows("SELECT bucket_map()"), [])
    epoch, push = rows[1][0], "SELECT queen.push(queen_cluster.routed(%s, %s, %s), '1', %s)"
    check("a routed push", node.sqlstate(push, "shop", 1, epoch, keys[1]), "00000")
    check("is refused for another node, epoch or bucket",
          {node.sqlstate(push, "shop", *wrong) for wrong in (
              (0, epoch, keys[1]), (1, epoch - 1, keys[1]), (1, epoch + 1, keys[1]), (1, epoch, keys[0]))}, {"QN005"})
    owner = servers[1].session()
    check("routed calls create no queue or group on one node alone",
          {owner.sqlstate(f"SELECT queen.{f}(queen_cluster.routed(%s, 1, NULL), {rest})", queue) for f, queue, rest in (
              ("push", "none", f"'1', '{keys[1]}'"), ("enqueue", "none", "'1'"), ("pop", "shop", "'new'"))}, {"QN006"})
    owner.rows("BEGIN; SELECT queen.dequeue(queen_cluster.routed('stat:c', 1, %s))", epoch)
    check("a job that is worked on in a transaction does not hold off a move",
          p.sqlstate("SELECT queen_proxy.move_buckets(1, 2, %s, '1min')", rows[1][1][-1:]), "00000")
    owner.rows("COMMIT")


def pooler(site: Site, p: Session, node: Server, key: str) -> None:
    with open(f"{site.directory}/pgbouncer.ini", "w") as file:
        file.write(f"""[databases]\napp = {node.dsn} user=postgres\n[pgbouncer]\nunix_socket_dir = {site.directory}
listen_port = 6432\nauth_type = any\npool_mode = transaction\n""")
    with subprocess.Popen([os.environ["QUEEN_PGBOUNCER"], "-q", file.name], user=site.user) as process:
        try:
            dsn = f"host='{site.directory}' port = 6432 dbname=app sslmode=disable passfile=none"
            until("pgbouncer", lambda: site.run("pg_isready", "-d", dsn, check=False))
            p.rows("SELECT add_node(2, %s)", dsn)
            p.rows("SELECT push('pooled', '1', %s)", key)
            check("a node behind pgbouncer", p.drain("pooled"), [1])
            p.rows("SELECT bucket_map()")
            pids = node.session().column("SELECT pid FROM pg_stat_activity WHERE application_name ~ 'queen_cluster'")
            check("which compiles no query", {node.session().value(
                "SELECT pg_read_file(%s, 0, 9999999, true) ~ 'llvmjit' IS TRUE", f"/proc/{pid}/maps") for pid in pids},
                {False})
            check("the map unquotes values, and omits the proxy's TLS and passwords",
                  p.value("SELECT options FROM bucket_map() WHERE node = 2"),
                  {"host": site.directory, "port": "6432", "dbname": "app", "options": ""})
            p.rows("SELECT add_node(2, %s)", dsn + " options='-c work_mem=8MB'")
            check("options that it refuses are left out with a warning",
                  any("refuses the options" in notice for notice in p.connection.notices))
        finally:
            process.kill()


def turns(p: Session, nodes: list[Session]) -> None:
    p.rows("SELECT create_queue('turns', 'work')")
    for node in nodes:
        node.rows("SELECT queen.enqueue('turns', '1') FROM generate_series(1, 300)")
    order = "".join(p.value("SELECT receipt FROM dequeue('turns', 1, '1h')")[-1] for _ in range(300))
    check("under a backlog, no node has more than 16 turns in a row", [n for n in "012" if n * 17 in order], [])


def required_tenant(proxy: Server, nodes: list[Session]) -> None:
    for session in (proxy.session(), *nodes):
        session.rows("CREATE ROLE watcher LOGIN IN ROLE pg_monitor; ALTER ROLE watcher SET queen.require_tenant = on")
    watcher = proxy.proxy("watcher")
    check("pg_monitor needs no tenant", [watcher.error(f"SELECT * FROM {source}") for source in (
        "list_problems()", "status()", "list_nodes()", "list_moves()", "count_outbox()", "pg_stat_queen_queues")]
        + watcher.connection.notices, [""] * 6)


def test(site: Site) -> None:
    servers, proxy = site.nodes(3), site.server(PROXY)
    for server in (*servers, proxy):
        server.session().rows("CREATE ROLE shop LOGIN; CREATE ROLE admin LOGIN")
    p, nodes = proxy.proxy(), [server.session() for server in servers]
    join(p, servers)
    p.rows("CALL rebalance(1024)")
    p.rows("SELECT grant_producer('shop', 'shop'), grant_admin('admin')")
    keys = p.keys()
    values(proxy, keys)
    malformed(nodes[0], keys[0])
    empty_pops(proxy, nodes, keys)
    kinds(proxy, p, nodes, keys)
    turns(p, nodes)
    required_tenant(proxy, nodes)
    read_only(proxy, p)
    statistics(proxy, nodes)
    direct_calls(proxy, p, servers, keys)
    erasure(proxy, nodes, keys)
    if "QUEEN_PGBOUNCER" in os.environ:
        pooler(site, p, servers[2], keys[2])
    else:
        check("# SKIP not available: pgbouncer", True)


run_test(test)
