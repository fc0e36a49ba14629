"""The outbox: jobs, rows that fail beside rows that do not, and a proxy that is restored.

The proxy has no workers, so the tests count rounds, not seconds.
"""
from servers import Server, Session, Site, check, join, run_test, until

TENANT = "3d1f0c7e-52ab-4c19-8e0d-6a4b9f2c7e15"


def forward(p: Session) -> None:
    """Until every row has arrived or failed."""
    until("the outbox", lambda: p.value("SELECT forward_outbox(); SELECT count(*) = count(retry_at) FROM outbox"))


def retry(p: Session) -> None:
    p.rows("UPDATE outbox SET retry_at = now() WHERE retry_at IS NOT NULL")
    until("the outbox", lambda: p.value("SELECT forward_outbox(); SELECT count(*) = 0 FROM outbox"))


def jobs(proxy: Server, p: Session, nodes: list[Server]) -> None:
    shop = proxy.proxy("shop")
    node = nodes[0].proxy()
    check("the outbox of a database without nodes refuses jobs, and warns of messages",
          (node.sqlstate("SELECT push_outbox('q', '1'); SELECT enqueue_outbox('jobs', '1')"),
           len(node.connection.notices)), ("55000", 1))
    shop.rows("BEGIN; SELECT enqueue_outbox('jobs', '0'); ROLLBACK")
    shop.rows("""SELECT enqueue_outbox('jobs', 'null', 'high', '1 day', '{"a": 1}', key => 'k');
        SELECT enqueue_outbox('jobs', '2', delay => '1h');
        SELECT enqueue_outbox('jobs', to_jsonb(n), dedup_key => 'drop') FROM generate_series(3, 4) n;
        SELECT enqueue_outbox('jobs', to_jsonb(n), 'low', dedup_key => 'new', on_duplicate => 'replace')
        FROM generate_series(5, 6) n;
        SELECT enqueue_outbox('plain', to_jsonb(n)) FROM generate_series(1, 100) n""")
    due = p.value("SELECT (job ->> 'deliver_at')::timestamptz FROM outbox WHERE queue = 'jobs' AND message = '2'")
    p.rows("BEGIN; SELECT forward_outbox(); ROLLBACK")
    forward(p)
    check("jobs arrive once, with their options", p.rows("SELECT message, state, priority, key FROM list_jobs('jobs')"),
          [(None, "ready", "high", "k"), (3, "ready", "medium", None), (6, "ready", "low", None),
           (2, "scheduled", "medium", None)])
    check("a delay counts from the call", p.value("SELECT run_at FROM list_jobs('jobs', 'scheduled')"), due)
    check("headers and ttl", p.rows("SELECT headers -> 'a', (expires_at - enqueued_at)::text FROM dequeue('jobs')"),
          [(1, "1 day")])
    counts = [node.session().value("SELECT count FROM queen.count_jobs('plain', 'ready')") for node in nodes]
    check("plain jobs are spread", (sum(counts), min(counts) > 0), (100, True))
    check("a message that no node would take is refused at the call",
          p.sqlstate("SELECT push_outbox('q', jsonb_agg(1e131071)) FROM generate_series(1, 9000)"), "54000")
    check("a duplicate cannot be an error",
          p.sqlstate("SELECT enqueue_outbox('jobs', '1', dedup_key => 'k', on_duplicate => 'error')"), "0A000")
    for arguments in ("NULL", "'1', 'urgent'", "'1', ttl => '-1s'", "'1', headers => '1'", "'1', key => ''",
                      "'1', delay => '1s', deliver_at => now()", "'1', dedup_key => 'k', on_duplicate => 'keep'"):
        errors = [p.error(f"SELECT {f}('jobs', {arguments})").split("\n")[0] for f in ("enqueue_outbox", "enqueue")]
        check(f"enqueue_outbox refuses {arguments} as enqueue does", (errors[0][:2], errors[0]), ("22", errors[1]))


def refusals(proxy: Server, p: Session, nodes: list[Server]) -> None:
    shop, reports, admin = proxy.proxy("shop"), proxy.proxy("reports"), proxy.proxy("admin")
    reports.rows("SELECT push_outbox('orders', '-1'), push_outbox('orders', '-2')")
    shop.rows("SELECT push_outbox('orders', to_jsonb(n)) FROM generate_series(1, 3) n")
    shop.rows("SELECT push_outbox('jobs', '1'), enqueue_outbox('jobs', '7', key => 'k')")
    p.rows("SET ROLE absent; SELECT push_outbox('orders', '0', n::text) FROM generate_series(1, 3000) n; RESET ROLE")
    shop.rows("SELECT push_outbox('orders', '4')")
    forward(p)
    check("refused rows and a role that cannot log in hold up nobody else", p.drain("orders"), [1, 2, 3, 4])
    check("nor does a row of the wrong kind", len(p.rows("SELECT list_jobs('jobs', containing => '7')")), 1)
    check("each has its reason", proxy.proxy("watcher").rows("""
        SELECT role, failed, substring(last_error FROM 'work queue|log in|permission') FROM count_outbox()"""),
          [("shop", 1, "work queue"), ("absent", 3000, "log in"), ("reports", 2, "permission")])
    check("which status shows", len(p.rows("SELECT FROM status() WHERE item = 'cluster: outbox_failing'")), 3)
    check("and the log", "could not forward row" in proxy.log())
    check("the nodes stay up", p.column("SELECT state FROM list_nodes()"), ["up"] * 2)

    check("an admin sees the queues that it manages", admin.column("SELECT queue FROM count_outbox()"), ["jobs"])
    check("a producer sees none", shop.rows("SELECT FROM count_outbox()"), [])
    check("only admins of a queue read or discard its rows",
          {s.sqlstate(f"SELECT {call}") for s in (admin, shop, proxy.proxy("watcher"))
           for call in ("list_outbox('orders')", "discard_outbox('orders', '{1}')")}, {"42501"})
    other = proxy.proxy()
    other.rows("SET queen.tenant = %s", TENANT)
    ids = p.column("SELECT id FROM outbox")
    check("and only in their tenant",
          (other.rows("SELECT list_outbox('jobs')"), other.value("SELECT discard_outbox('jobs', %s)", ids)), ([], 0))
    check("null discards nothing", admin.sqlstate("SELECT discard_outbox('jobs', NULL)"), "22004")
    check("an admin discards a row", (admin.column("SELECT message FROM list_outbox('jobs')"),
                                      admin.value("SELECT discard_outbox('jobs', %s)", ids)), ([1], 1))

    p.rows("UPDATE outbox SET retry_at = 'infinity'; SELECT grant_producer('reports', 'orders')")
    reports.rows("SELECT push_outbox('orders', '-3')")
    forward(p)
    check("a role's rows keep their order", p.drain("orders"), [])
    for node in nodes:
        node.session().rows("ALTER ROLE absent LOGIN")
    retry(p)
    got = p.drain("orders")
    check("and arrive once the cause has ended", ([n for n in got if n], len(got)), ([-1, -2, -3], 3003))


def retries(proxy: Server, p: Session, nodes: list[Server]) -> None:
    p.rows("SELECT push_outbox('jobs', '1', n::text) FROM generate_series(1, 400) n")
    forward(p)
    p.rows("SELECT push_outbox('orders', '1', 'earliest'), push_outbox('orders', '2', 'latest')")
    p.rows("""UPDATE outbox SET last_error = 'passing',
        retry_at = now() - interval '1 h' * CASE partition WHEN 'earliest' THEN 3 WHEN 'latest' THEN 1 ELSE 2 END""")
    p.rows("SELECT forward_outbox(20)")
    check("rows that keep failing starve neither earlier nor later retries", sorted(p.drain("orders")), [1, 2])
    p.rows("DELETE FROM outbox")

    for node in nodes:
        node.session().rows("ALTER DATABASE app CONNECTION LIMIT 0")
    proxy.proxy("shop").rows("SELECT push_outbox('orders', '1')")
    p.rows("SELECT push_outbox('orders', '2')")
    forward(proxy.proxy())
    for node in nodes:
        node.session().rows("ALTER DATABASE app CONNECTION LIMIT -1")
    retry(proxy.proxy())
    check("a login that fails for want of connections keeps the order between roles", p.drain("orders"), [1, 2])


def locked_row(proxy: Server, p: Session) -> None:
    p.rows("SELECT push_outbox('orders', '1', 'a'), push_outbox('orders', '2', 'a'), push_outbox('orders', '3', 'b')")
    deleter = proxy.proxy()
    deleter.rows("BEGIN; DELETE FROM outbox WHERE message = '1'")
    p.rows("SELECT forward_outbox()")
    check("an open DELETE holds up only its partition", p.drain("orders"), [3])
    p.rows("SELECT push_outbox('other', '4', 'a'); SELECT forward_outbox(1)")
    check("and does not use up its bucket's turn", p.drain("other"), [4])
    deleter.rows("ROLLBACK")
    forward(p)
    check("which keeps its order", p.drain("orders"), [1, 2])


def locked_key(proxy: Server, nodes: list[Server]) -> None:
    for node in nodes:
        node.session().rows("ALTER ROLE shop SET statement_timeout = '100ms'")
    p = proxy.proxy()
    holder = nodes[p.value("SELECT node_of('jobs')")].session()
    holder.rows("BEGIN; SELECT queen.enqueue('jobs', '8', dedup_key => 'held')")
    proxy.proxy("shop").rows("SELECT enqueue_outbox('jobs', '9', dedup_key => 'held')")
    p.rows("SELECT push_outbox('other', '5')")
    forward(p)
    check("neither a lock on a node nor a role's statement_timeout ends a round", p.drain("other"), [5])
    holder.rows("ROLLBACK")
    for node in nodes:
        node.session().rows("ALTER ROLE shop RESET statement_timeout")
    retry(proxy.proxy())


def dead_node(proxy: Server, p: Session, nodes: list[Server]) -> None:
    good, bad = p.keys()
    for n in range(6):
        proxy.proxy(("shop", "reports")[n % 2]).rows("SELECT push_outbox('orders', %s, %s)", str(n), bad)
    count = len(p.rows("""SELECT push_outbox('backlog', '1', n::text) FROM generate_series(1, 24000) n
        WHERE node_of('backlog', n::text) = 1"""))
    nodes[1].stop()
    p.rows("SELECT push_outbox('probe', '1', %s)", good)
    check("a dead node's backlog does not cost another row a round", proxy.proxy().value("SELECT forward_outbox()"), 1)
    check("all its rows say why they wait", p.rows("SELECT sum(failed), min(last_error) FROM count_outbox()"),
          [(count + 6, "could not connect to node 1")])
    nodes[1].start()
    p.rows("SELECT push_outbox('probe', '2', %s)", good)
    proxy.proxy().rows("SELECT forward_outbox()")
    check("nor does it when the node is back", proxy.proxy().drain("probe"), [1, 2])
    retry(p)
    check("rows of two roles keep their order", p.drain("orders"), list(range(6)))


def restored_proxy(proxy: Server, nodes: list[Server]) -> None:
    p = proxy.proxy()
    p.rows("""SELECT push_outbox('once', to_jsonb(n), n::text), enqueue_outbox('job once', '1', delay => '1h')
        FROM generate_series(1, 50) n""")
    backup = proxy.backup()
    forward(p)
    # enough later tokens that a move copies the earlier ones before it freezes their buckets
    p.rows("SELECT push_outbox('backlog', '1', %s) FROM generate_series(1, 12000)", p.keys()[1])
    forward(p)
    p.rows("UPDATE queen_proxy.spent_tokens SET spent_at = now() - interval '23 h'; SELECT forward_outbox()")
    p.rows("SELECT queen_proxy.move_buckets(1, 0, buckets, '1min') FROM bucket_map() WHERE node = 1")
    proxy.restore(backup)
    p = proxy.proxy()
    check("a restored proxy has its rows again", p.value("SELECT count(*) FROM outbox"), 100)
    forward(p)
    check("but after 23 hours and a move, none arrives twice",
          (sorted(p.drain("once")), p.value("SELECT count_timers('job once')")), (list(range(1, 51)), 50))
    tokens = p.column("SELECT unnest(tokens) FROM queen_proxy.spent_tokens")
    p.rows("UPDATE queen_proxy.spent_tokens SET spent_at = now() - interval '2 h'")
    p.rows("ALTER SYSTEM SET queen_cluster.outbox_memory = '1h'")
    p.rows("SELECT pg_reload_conf()")
    until("forgetting", lambda: not p.rows("SELECT forward_outbox(); SELECT FROM queen_proxy.spent_tokens"))
    check("the nodes forget them after queen_cluster.outbox_memory", [node.session().value(
        "SELECT count(*) FROM queen_node.forwarded WHERE token = ANY (%s::uuid[])", tokens) for node in nodes], [0, 0])


def test(site: Site) -> None:
    nodes, proxy = site.nodes(2), site.server()
    for server in (*nodes, proxy):
        server.session().rows("""CREATE ROLE shop LOGIN; CREATE ROLE reports LOGIN; CREATE ROLE admin LOGIN;
            CREATE ROLE absent; CREATE ROLE watcher LOGIN IN ROLE pg_monitor""")
    p = proxy.proxy()
    join(p, nodes)
    p.rows("CALL rebalance(1024)")
    p.rows("""SELECT grant_producer('shop'), grant_producer('absent'), grant_producer('reports', 'reports'),
        grant_admin('admin', queue_prefix => 'job')""")
    jobs(proxy, p, nodes)
    refusals(proxy, p, nodes)
    retries(proxy, p, nodes)
    locked_row(proxy, p)
    locked_key(proxy, nodes)
    dead_node(proxy, p, nodes)
    restored_proxy(proxy, nodes)


run_test(test)
